//! Keeps writes from outrunning the scans whose steps have a fixed size: uniqueness conversions,
//! indexes with entries per series, and the scan for arrays.
//!
//! The leader adds steps in proportion to what is written to the scanned collection or index. Later
//! writes queue behind those steps, so their delay is proportional to the write load.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use state_machine::limits::BUILD_CHUNK_BYTES_MAX;
use state_machine::{CatalogReply, Command, IndexBuildProgress, Reply, ScanGrowth};
use tokio::sync::mpsc;

use crate::Database;
use crate::proposals::propose;

/// The pause while scans need no steps. A longer one would make the bursts of steps longer.
const POLL_PERIOD: Duration = Duration::from_millis(20);
/// A scan reads this many times as fast as it grows.
const SPEED_FACTOR: usize = 2;
const STEPS_IN_FLIGHT_MAX: u64 = 1024;

#[derive(Default)]
pub(crate) struct ScanPacer {
    /// The unfinished builds that the previous round has advanced.
    advanced: BTreeSet<u32>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// No scan can advance on this member.
    Idle,
    Watching,
    Advanced,
}

impl ScanPacer {
    pub(super) async fn run_for(&mut self, database: &Arc<Database>, period: Duration) {
        let start = database.runtime.now();
        let mut left = period;
        while !left.is_zero() {
            match self.round(database).await {
                Round::Idle => return database.runtime.sleep(left).await,
                Round::Watching => database.runtime.sleep(POLL_PERIOD).await,
                Round::Advanced => {}
            }
            left = period.saturating_sub(database.runtime.since(start));
        }
    }

    /// Proposes the steps for the writes since the previous round, and waits for them.
    pub(crate) async fn round(&mut self, database: &Arc<Database>) -> Round {
        let scans = database.node.reader().scan_growth(database.feature_level());
        let advanced = std::mem::take(&mut self.advanced);
        if scans.is_empty()
            || !database.topology.view().is_primary()
            || database.node.lacks_disk_space()
        {
            return Round::Idle;
        }
        // No measurement of the free space comes between these steps.
        let fitting = database.node.free_disk_bytes() / (2 * BUILD_CHUNK_BYTES_MAX as u64);
        let steps_max = (fitting.min(STEPS_IN_FLIGHT_MAX) as usize).div_ceil(scans.len());
        let (sender, mut replies) = mpsc::channel(STEPS_IN_FLIGHT_MAX as usize);
        for ScanGrowth { step, added_steps } in scans {
            let build = match step {
                Command::IndexBuildChunk { index_id, .. } => Some(index_id),
                _ => None,
            };
            // The node stops its own steps of a build when it sees others, so these replace them.
            let is_only_driver =
                build.is_some_and(|id| advanced.contains(&id) && !database.builds.has_request(id));
            let steps = SPEED_FACTOR * added_steps + usize::from(is_only_driver);
            for _ in 0..steps.min(steps_max) {
                let (stepping, step, sender) = (database.clone(), step.clone(), sender.clone());
                database.runtime.spawn(Box::pin(async move {
                    // The ordinary steps report any error.
                    let reply = propose(&stepping, &step).await.ok();
                    sender.send((build, reply)).await.ok();
                }));
            }
        }
        drop(sender);
        let mut round = Round::Watching;
        while let Some((build, reply)) = replies.recv().await {
            if let Some(
                Reply::ArraysScanned
                | Reply::Catalog(CatalogReply::IndexBuild(IndexBuildProgress::More)),
            ) = reply
            {
                self.advanced.extend(build);
                round = Round::Advanced;
            }
        }
        round
    }
}
