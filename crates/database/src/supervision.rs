//! The leader's task that brings background work to an end, whichever client or leader began it.
//!
//! It drops abandoned temporary collections, aborts unattended index builds that were killed or meet a
//! full disk, and speeds up builds and scans whose collections grow faster than they advance. It
//! also passes the distance between the members to `pacing`.

pub(crate) mod scan_pacer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use state_machine::limits::{ENTRY_BYTES_MAX, SORTED_BUILD_CHUNK_MAX};
use state_machine::{Command, IndexChange, Namespace};

use self::scan_pacer::ScanPacer;
use crate::index_build::{self, Abort, UnattendedBuild};
use crate::proposals::propose;
use crate::{Database, Error, temporary, transactions};

const PERIOD: Duration = Duration::from_secs(1);
/// Builds are aborted after this many passes on a full disk. A compaction or a transfer of leadership
/// may end a shorter shortage.
const FULL_PASSES_MAX: u32 = 4;
/// The most steps that one pass adds to a build.
const EXTRA_STEPS_MAX: u64 = 64;

/// The data of an operation that has ended, which the leader has yet to remove.
#[derive(Debug, PartialEq, Eq)]
pub enum Leftover {
    /// The unpublished output of `$out` or of a conversion to a capped collection.
    TemporaryCollection(Namespace),
    /// The stored parts of a large commit, whatever its outcome.
    CommitParts,
}

/// What one pass remembers for the next.
#[derive(Default)]
pub(crate) struct Supervisor {
    full_passes: u32,
    progress: BTreeMap<u32, Progress>,
    /// Each extra step holds a clone until it is applied.
    steps_in_flight: Arc<()>,
}

/// The documents of one index build.
#[derive(Clone, Copy)]
struct Progress {
    indexed: u64,
    remaining: u64,
    extra_steps: u64,
}

/// The leftovers; none unless this member leads.
pub fn leftovers(database: &Database) -> Vec<Leftover> {
    if !database.topology.view().is_primary() {
        return Vec::new();
    }
    let collections = temporary::abandoned(database).into_iter();
    let parts = transactions::has_unused_parts(database).then_some(Leftover::CommitParts);
    collections
        .map(Leftover::TemporaryCollection)
        .chain(parts)
        .collect()
}

pub(crate) async fn run(database: Arc<Database>) {
    let mut supervisor = Supervisor::default();
    let mut pacer = ScanPacer::default();
    loop {
        pacer.run_for(&database, PERIOD).await;
        database
            .pacer
            .record_round_trip(quorum_round_trip(&database));
        supervisor.pass(&database).await;
    }
}

/// The time within which a quorum has answered the latest pings; zero if none is connected.
fn quorum_round_trip(database: &Database) -> Duration {
    let status = database.node.status();
    let peers = database.node.peer_health().into_iter();
    let mut times: BTreeMap<_, _> = peers
        .filter_map(|(id, peer)| Some((id, peer.round_trip.filter(|_| peer.connected)?)))
        .collect();
    times.insert(status.id, Duration::ZERO);
    let suffices = |limit: &Duration| {
        let has_answered = |id| times.get(&id).is_some_and(|time| time <= limit);
        status.membership.has_quorum(has_answered)
    };
    let sufficient = times.values().copied().filter(suffices);
    sufficient.min().unwrap_or_default()
}

impl Supervisor {
    pub(crate) async fn pass(&mut self, database: &Arc<Database>) {
        temporary::drop_abandoned(database).await;
        let is_full = database.node.lacks_disk_space();
        self.full_passes = if is_full {
            self.full_passes.saturating_add(1)
        } else {
            0
        };
        for build in index_build::unattended(database) {
            let reason = if build.is_killed {
                "it was killed"
            } else if self.full_passes >= FULL_PASSES_MAX {
                "the disk is full"
            } else {
                continue;
            };
            // After an error, the next pass tries again.
            if let Ok(Abort::Done) = abort(database, &build).await {
                let names =
                    Vec::from_iter(build.indexes.iter().map(|it| it.name.as_str())).join(", ");
                let sentence = format!(
                    "aborted the index build of {names} on {}: {reason}",
                    build.namespace
                );
                database.notices.warn(node::Part::Storage, sentence);
            }
        }
        if !database.topology.view().is_primary() {
            self.progress.clear();
        } else if Arc::strong_count(&self.steps_in_flight) == 1 {
            self.speed_up_builds(database);
        }
    }

    /// A build ends at the last document, and ordinarily gets one small step for each batch of writes.
    fn speed_up_builds(&mut self, database: &Arc<Database>) {
        let snapshot = database.local_snapshot();
        let before = std::mem::take(&mut self.progress);
        for (index_id, collection) in snapshot.catalog().building_indexes() {
            let index = collection.index_by_id(index_id);
            let first = index.filter(|it| it.build().is_none_or(|build| build == index_id));
            let Some((index, counts)) = first.zip(snapshot.counts(&collection.namespace)) else {
                continue;
            };
            let indexed = index.documents_indexed;
            let remaining = counts.documents.saturating_sub(indexed);
            let advanced = before.get(&index_id).filter(|it| it.indexed < indexed);
            let extra_steps = advanced.map_or(0, |last| {
                let gained = last.remaining.saturating_sub(remaining);
                if 4 * gained < indexed - last.indexed {
                    (2 * last.extra_steps).clamp(1, EXTRA_STEPS_MAX)
                } else {
                    last.extra_steps
                }
            });
            self.progress.insert(
                index_id,
                Progress {
                    indexed,
                    remaining,
                    extra_steps,
                },
            );
            // No measurement of the free space comes between these steps.
            let fitting = database.node.free_disk_bytes() / (4 * ENTRY_BYTES_MAX as u64);
            let limit = SORTED_BUILD_CHUNK_MAX;
            for _ in 0..extra_steps.min(fitting) {
                self.add_step(database, Command::IndexBuildChunk { index_id, limit });
            }
        }
    }

    fn add_step(&self, database: &Arc<Database>, step: Command) {
        let (stepping, in_flight) = (database.clone(), self.steps_in_flight.clone());
        database.runtime.spawn(Box::pin(async move {
            // The ordinary steps report any error.
            propose(&stepping, &step).await.ok();
            drop(in_flight);
        }));
    }
}

async fn abort(database: &Database, build: &UnattendedBuild) -> Result<Abort, Error> {
    let index = &build.indexes[0];
    if !index.is_ready() {
        return index_build::abort(database, &[build.id]).await;
    }
    if !build.can_be_aborted() {
        return Ok(Abort::TooLate);
    }
    let cancel = Command::ModifyCollection {
        namespace: build.namespace.clone(),
        changes: Default::default(),
        index: Some(IndexChange {
            name: index.name.clone(),
            prepare_unique: Some(false),
            ..IndexChange::default()
        }),
    };
    propose(database, &cancel).await.map(|_| Abort::Done)
}
