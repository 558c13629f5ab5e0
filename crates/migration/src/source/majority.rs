//! Bounds the waits for the source's majority commit point.
//!
//! A primary can keep its role without a majority of data-bearing members, for example with an
//! arbiter's vote. It then reports no error: majority reads block, and the change stream stays
//! empty. A wait that times out is repeated for the same cluster time. Restarting the migration
//! attempt instead would wait for a later time, and so never catch up with a majority that merely
//! lags.

use std::time::{Duration, Instant};

use bson::raw::cstr;
use bson::{Timestamp, rawdoc};
use state_machine::Namespace;

use super::driver::{Failure, MAX_TIME_EXPIRED};
use super::{Deployment, PROBE_COLLECTION, Topology};
use crate::change::Time;
use crate::{Error, Result};

/// How long a healthy primary may take to replicate a write to a majority.
pub(super) const MAJORITY_MS: i32 = 10_000;
/// The wait before a sharded source counts as stalled. It is longer because an idle shard advances
/// its change stream only every ten seconds.
const SHARDED_GRACE: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Deployment<'_> {
    /// Waits until majority reads are possible. After a crash, the source must first commit a
    /// write.
    pub fn await_majority(&self) -> Result<()> {
        let database = self.only_database().unwrap_or("admin");
        self.await_commit(&Namespace::new(database, PROBE_COLLECTION), None)
    }

    /// Waits until a majority read of `namespace` at `time` does not block. This uses a separate
    /// probe, because `maxTimeMS` on the real read would also limit its scan.
    pub(super) fn await_commit(&self, namespace: &Namespace, time: Option<Time>) -> Result<()> {
        let collection = match self.topology {
            _ if !self.can_follow() => return Ok(()),
            Topology::Standalone | Topology::ReplicaSet => PROBE_COLLECTION,
            // Probe the collection itself: without a filter, mongos asks every shard that holds it.
            Topology::Sharded => &namespace.collection,
        };
        let mut concern = rawdoc! { "level": "majority" };
        if let Some(time) = time {
            concern.append(cstr!("afterClusterTime"), Timestamp::from(time));
        }
        let probe = rawdoc! {
            "find": collection,
            "limit": 1,
            "projection": { "_id": 1 },
            "readConcern": concern,
            "maxTimeMS": MAJORITY_MS,
        };
        let started = Instant::now();
        loop {
            match self.driver.all(&namespace.database, probe.clone()) {
                Err(Failure {
                    code: Some(MAX_TIME_EXPIRED),
                    ..
                }) => self.tolerate_stall(started.elapsed())?,
                // Ignore a rejected probe. If the cause matters, the read that follows reports it.
                Err(Failure {
                    error: Error::Failed(_),
                    ..
                }) => return Ok(()),
                finished => return Ok(finished.map(drop)?),
            }
        }
    }

    /// Handles a commit point that has been stalled for `waited`: warns after a grace period, and
    /// fails after `--retry-for`.
    pub(super) fn tolerate_stall(&self, waited: Duration) -> Result<()> {
        let grace = match self.topology {
            Topology::Sharded => SHARDED_GRACE,
            _ => Duration::from_millis(MAJORITY_MS.unsigned_abs().into()),
        };
        if waited < grace {
            return Ok(());
        }
        let cause = format!(
            "source: recent writes have not reached a majority of the members for {} s",
            waited.as_secs()
        );
        if waited >= self.retry_for {
            return Err(Error::Failed(format!(
                "{cause}; restore the members that are down or lagging, and run the same command again"
            )));
        }
        let mut warned = self.stall_warned.lock();
        if warned.is_none_or(|it| it.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            self.progress.warn(&format!("{cause}; waiting"));
        }
        Ok(())
    }
}
