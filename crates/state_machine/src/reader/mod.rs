//! The reading side: a [`Reader`] is shared by all threads that answer queries; a [`Snapshot`] is
//! the state as of one log index and keeps that version from being dropped while it lives.
//!
//! The applied index, the catalog and the counters are published together after the engine has the
//! command's writes, so a snapshot never sees half a command.

mod estimate;
mod extended;
mod failed_builds;
mod full_scan;
mod hash;
mod inconsistencies;
mod inspect;
mod prefetch;
mod preparations;
mod scan_growth;
mod shared;
mod snapshot;
mod state;
mod verify;
mod verify_series;
mod verify_shadow;
mod versions;
mod write_stamps;

pub use extended::ExtendedSnapshot;
pub use full_scan::FullScan;
pub use hash::begin_digest;
pub use inspect::Inspection;
pub use prefetch::PrefetchKey;
pub(crate) use preparations::{Preparation, Preparations, key_hash};
pub use scan_growth::ScanGrowth;
pub(crate) use shared::{PublishedState, Shared};
pub use snapshot::{RetainedVersion, Snapshot};
pub use state::{EntryScan, ReadableState};
pub use verify::IndexVerification;
pub use write_stamps::STAMPED_RECORDS;

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bson::Timestamp;
use storage_engine::{Engine, EngineStats, StorageFault};

use crate::catalog::Catalog;
use crate::checksum::Checksum;
use crate::cluster_time::{ClockReading, index_of};
use crate::command::Command;
use crate::error::CommandError;
use crate::limits::READABLE_WINDOW;

/// Provides snapshots. Cheap to clone; lives independently of the [`crate::StateMachine`].
#[derive(Clone)]
pub struct Reader {
    pub(crate) shared: Arc<Shared>,
}

impl Reader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Reader { shared }
    }

    /// The last log index whose effects [`Reader::snapshot`] shows.
    #[inline]
    pub fn applied_index(&self) -> u64 {
        self.shared.applied_index()
    }

    /// The running checksum at the applied index; `None` before the first entry of command format
    /// 7.
    pub fn checksum(&self) -> Option<Checksum> {
        self.shared.published.read().checksum
    }

    /// The cluster time at the applied index.
    pub fn clock(&self) -> ClockReading {
        let published = self.shared.published.read();
        published.clock.at(published.index)
    }

    /// The cluster time of an entry; `None` if it is not applied yet, or too old to be known.
    pub fn time_at(&self, index: u64) -> Result<Option<Timestamp>, StorageFault> {
        snapshot::time_at(&self.shared, index)
    }

    /// The last log index that may have changed users or roles. Users and roles read from a
    /// snapshot taken after this call may be cached for as long as the value is unchanged.
    pub fn access_since(&self) -> u64 {
        self.shared.access_since.load(Ordering::Acquire)
    }

    /// Like `access_since`, for the collection `config.settings`.
    pub fn settings_since(&self) -> u64 {
        self.shared.settings_since.load(Ordering::Acquire)
    }

    /// The catalog at the applied index. Cheaper than a snapshot.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.shared.published.read().catalog.clone()
    }

    /// The error that ended the build of this index, if this member applied it recently.
    pub fn build_failure(&self, index_id: u32) -> Option<CommandError> {
        self.shared.failed_builds.lock().error_of(index_id)
    }

    /// The state as of the applied index.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::latest(&self.shared)
    }

    /// The state as of an earlier log index; `None` if it is not applied yet or may have been
    /// dropped already.
    pub fn snapshot_at(&self, index: u64) -> Result<Option<Snapshot>, StorageFault> {
        Snapshot::at(&self.shared, index)
    }

    /// Like [`Reader::snapshot_at`] for a cluster time. An entry is atomic, so the time of any of
    /// its changes gives the state after the whole entry.
    pub fn snapshot_at_time(&self, time: Timestamp) -> Result<Option<Snapshot>, StorageFault> {
        match index_of(time) {
            Some(index) => self.snapshot_at(index),
            None => Snapshot::at_wall_time(&self.shared, time),
        }
    }

    /// Keeps the state as of `index` readable, although this reader was opened at a later index.
    /// The caller must have kept that version from being dropped before the restart, and must call
    /// this before any entry is applied or any version is released.
    pub fn retain(&self, index: u64) -> RetainedVersion {
        RetainedVersion::new(&self.shared, index)
    }

    /// How many snapshots are held, and the oldest log index whose state is readable.
    pub fn readable_since(&self) -> (usize, u64) {
        self.shared.readable_since()
    }

    /// Releases the window of recent readable versions, except for those that snapshots hold or
    /// snapshot reads have leased. Meant for idle periods, in which no write advances the window.
    pub fn close_window(&self) {
        self.shorten_window(u64::MAX);
    }

    /// Like [`Reader::close_window`], for the versions before `start` only.
    pub fn shorten_window(&self, start: u64) {
        let start = start.min(self.applied_index());
        self.shared.release(|versions| versions.shorten(start));
    }

    /// Keeps the state as of `index` readable for [`crate::limits::SNAPSHOT_LEASE`], unless it has
    /// left the window. It need not be applied yet. Returns whether it now stays for longer.
    pub fn lease(&self, index: u64) -> bool {
        self.shared.versions.lock().lease(index)
    }

    /// Like [`Reader::end_leases`], for versions that are over [`READABLE_WINDOW`] entries old.
    pub fn end_old_leases(&self) {
        let end = self.applied_index().saturating_sub(READABLE_WINDOW);
        self.shared.versions.lock().end_leases_below(end);
    }

    /// Lets the versions that snapshot reads have leased leave the window like any other.
    pub fn end_leases(&self) {
        self.shared.versions.lock().end_leases_below(u64::MAX);
    }

    /// Releases every old version that no snapshot holds, even if a snapshot read has leased it.
    pub fn release_old_versions(&self) {
        self.end_leases();
        self.close_window();
    }

    /// Releases the versions of closed snapshots and expired leases, and those from before a drop
    /// once [`crate::limits::DROPPED_DATA_READABLE`] has passed. The host calls this periodically
    /// with its monotonic time.
    pub fn expire_versions(&self, now: Duration) {
        self.shared.release(|versions| versions.expire(now));
    }

    /// Statistics of the storage engine.
    pub fn engine_stats(&self) -> EngineStats {
        self.shared.engine.stats()
    }

    /// The storage engine, for administrative operations on its files.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.shared.engine
    }

    /// The number of sorted runs of recent writes that await compaction.
    pub fn runs_waiting(&self) -> u64 {
        self.shared.engine.runs_waiting()
    }

    /// The keys of the documents that applying an encoded [`Command`] will look up, as far as the
    /// command contains their `_id`s. Pass them to [`Reader::prefetch`].
    pub fn keys_to_apply(&self, command: &[u8]) -> Vec<PrefetchKey> {
        prefetch::keys(&self.shared, command)
    }

    /// Looks up a key to warm the engine's cache for the next lookup.
    ///
    /// # Errors
    /// A storage fault, which the engine has also reported to its host, as for every read.
    pub fn prefetch(&self, key: &PrefetchKey) -> Result<(), StorageFault> {
        key.look_ahead(&*self.shared.engine)
    }

    /// The next background command for the leader to propose: a step of an index build, or the
    /// reclaiming of dropped data. `None` when there is none.
    pub fn background_command(&self) -> Option<Command> {
        self.shared.background_command()
    }

    /// Like [`Reader::background_command`], for the reclaiming alone.
    pub fn reclaim_command(&self) -> Option<Command> {
        self.shared.published.read().reclaim_command()
    }

    /// The next step of the scan that records at which paths older multikey indexes have arrays.
    /// The command needs feature level 9, and no operation waits for the scan to finish.
    pub fn array_scan_command(&self) -> Option<Command> {
        let collection_id = self.catalog().unscanned_collection()?;
        Some(Command::ScanForArrays { collection_id })
    }

    /// The scans with steps of a fixed size that can run at `feature_level`, and their growth since
    /// the previous call.
    pub fn scan_growth(&self, feature_level: u32) -> Vec<ScanGrowth> {
        let catalog = self.catalog();
        self.shared.scans.lock().measure(&catalog, feature_level)
    }
}
