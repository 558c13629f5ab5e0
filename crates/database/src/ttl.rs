//! The background task that deletes documents whose time has passed (indexes and time series
//! collections with `expireAfterSeconds`).
//!
//! Works on the leader only, in passes: small batches are found in a snapshot and proposed as
//! replicated commands, which look at each document again; all members delete the same. The clock
//! that counts is the leader's own, read when a batch is looked for: what a stop of the process or
//! a change of the lead delays can only be deleted later.
//!
//! Between two batches it pauses for a multiple of what the last one took, so that clients keep
//! most of the machine, and so much the more when it is busy.

mod measurements;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use node::Part;
use state_machine::{ExpiredBatch, Reply};
use tokio::sync::watch;

use self::measurements::Expiry;
use crate::write_path::{propose, unexpected};
use crate::{Database, Error, containment};

/// Entries of an index that one command names.
const BATCH_ENTRIES: usize = 100;
/// The pause after a batch, in times of what the batch took.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// A pass ends after so many batches of an index: one that gains expired documents without end must
/// not hold it up.
const BATCHES_PER_PASS_MAX: u32 = 10_000;

/// What is set, and what `serverStatus` shows.
pub struct TtlMonitor {
    pace: watch::Sender<Pace>,
    /// Completed passes.
    pub passes: AtomicU64,
    /// Rounds over all indexes; a pass goes on until one finds nothing left.
    pub rounds: AtomicU64,
    /// Documents deleted.
    pub deleted: AtomicU64,
}

/// When passes are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Whether passes are made.
    pub enabled: bool,
    /// The time between two passes.
    pub period: Duration,
}

impl TtlMonitor {
    pub(crate) fn new(period: Duration) -> Self {
        let pace = Pace {
            enabled: true,
            period,
        };
        TtlMonitor {
            pace: watch::Sender::new(pace),
            passes: AtomicU64::new(0),
            rounds: AtomicU64::new(0),
            deleted: AtomicU64::new(0),
        }
    }

    /// The current setting.
    pub fn pace(&self) -> Pace {
        *self.pace.borrow()
    }

    /// Takes effect at once: a period that is over already is followed by a pass.
    pub fn set_pace(&self, change: impl FnOnce(&mut Pace)) {
        self.pace.send_modify(change);
    }
}

/// Makes pass after pass until the task is dropped.
pub async fn run(database: Arc<Database>) {
    let mut pace = database.ttl.pace.subscribe();
    let mut last = database.runtime.now();
    loop {
        let now = *pace.borrow_and_update();
        tokio::select! {
            biased;
            () = database.runtime.sleep_until(last + now.period), if now.enabled => {}
            changed = pace.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        }
        if database.topology.view().is_primary() {
            // What cannot be deleted now is found again by the next pass.
            if let Err(failure) = pass(&database).await {
                tell(&database, &failure);
            }
        }
        last = database.runtime.now();
    }
}

/// A lost lead is no news.
fn tell(database: &Database, failure: &Error) {
    if database.topology.view().is_primary() {
        let sentence = format!("TTL monitor cannot delete expired documents: {failure}");
        database.notices.warn(Part::Storage, sentence);
    }
}

/// Deletes what has expired, a batch of each index in turn.
pub async fn pass(database: &Arc<Database>) -> Result<(), Error> {
    let monitor = &database.ttl;
    // Where the search goes on: what was deleted need not be passed over again.
    let mut places: BTreeMap<u32, Option<Vec<u8>>> = indexes(database)
        .into_iter()
        .map(|index_id| (index_id, None))
        .collect();
    let mut series = Expiry::of_all(
        &database.node.reader().snapshot(),
        database.runtime.wall_ms(),
    )?;
    let mut batches = 0;
    while !(places.is_empty() && series.is_empty()) && batches < BATCHES_PER_PASS_MAX {
        batches += 1;
        for (index_id, after) in std::mem::take(&mut places) {
            let start = database.runtime.now();
            let Some(batch) = find(database, index_id, after.clone()).await? else {
                continue;
            };
            let deleted = match propose(database, &batch.command).await? {
                Reply::DocumentsExpired { deleted } => deleted,
                other => return Err(unexpected(&other)),
            };
            monitor
                .deleted
                .fetch_add(u64::from(deleted), Ordering::Relaxed);
            if (1..batch.entries).contains(&(deleted as usize)) {
                // A batch of large documents is applied only in part.
                places.insert(index_id, after);
            } else if batch.entries == BATCH_ENTRIES {
                places.insert(index_id, Some(batch.last));
            }
            pause(database, database.runtime.since(start)).await;
        }
        for mut expiry in std::mem::take(&mut series) {
            let start = database.runtime.now();
            if let Some(deleted) = expiry.step(database).await? {
                monitor.deleted.fetch_add(deleted, Ordering::Relaxed);
                series.push(expiry);
                pause(database, database.runtime.since(start)).await;
            }
        }
        monitor.rounds.fetch_add(1, Ordering::Relaxed);
    }
    monitor.passes.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

async fn pause(database: &Database, batch_took: Duration) {
    database
        .runtime
        .sleep((batch_took * PAUSE_FACTOR).max(PAUSE_MIN))
        .await;
}

fn indexes(database: &Database) -> Vec<u32> {
    let snapshot = database.node.reader().snapshot();
    let expiring = snapshot.expiring_indexes();
    expiring.into_iter().map(|(_, index)| index.id).collect()
}

async fn find(
    database: &Arc<Database>,
    index_id: u32,
    after: Option<Vec<u8>>,
) -> Result<Option<ExpiredBatch>, Error> {
    let (reader, runtime) = (database.node.reader(), database.runtime.clone());
    let searching = containment::blocking(database, "a TTL pass", move || {
        let snapshot = reader.snapshot();
        let Some(index) = snapshot.expiring_index(index_id) else {
            return Ok(None);
        };
        snapshot.find_expired(&index, after.as_deref(), runtime.wall_ms(), BATCH_ENTRIES)
    });
    match searching.await {
        Ok(found) => Ok(found?),
        // A search that panicked has told so.
        Err(_) => Ok(None),
    }
}
