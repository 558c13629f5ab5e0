//! Keeps disk space in proportion to the live data, and keeps a *reserve* for freeing it.
//!
//! As the free space shrinks, a member first gives up what it holds as a precaution: the WAL's tail,
//! recent versions, and change history beyond a share of the disk. Once only the reserve is left, the
//! core admits nothing but deletes and drops. They and compaction run on the reserve, and writes resume
//! when it is restored. If even they find no room, the rest of the change history goes too.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use platform::FileSystemSpace;
use state_machine::limits::{ENTRY_BYTES_MAX, SNAPSHOT_LEASE};
use state_machine::{Reader, keyspace};
use storage_engine::{EngineStats, Reclaim};

use crate::disk_reserve::reserve_for;
use crate::events::Shortage;

/// Amounts below the reserve divided by this are not worth a reaction.
const MARGIN_DIVISOR: u64 = 8;
/// The change history keeps the file system's size divided by this, as MongoDB's oplog does.
const HISTORY_DISK_DIVISOR: u64 = 20;
/// Recent versions that take less space stay readable however old they are.
const WINDOW_BYTES_FREE: u64 = 32 << 20;
/// The time without a flush after which the engine counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// How long precautions stay given up after a shortage, which may be only a compaction's output.
const TIGHT_LINGERS: Duration = Duration::from_secs(30);
const PERIOD: Duration = Duration::from_secs(1);
/// How long a disk must have been full before the history gives up its share.
const HISTORY_GRACE: Duration = Duration::from_secs(5);
/// By how much ordinary segments can keep the history above its share. A large commit adds more.
const HISTORY_EXCESS_BYTES: u64 = 32 << 20;
/// The room in which flushes and compactions can work, unless a quarter of the reserve is less.
const WORKING_BYTES: u64 = 32 << 20;
/// With this much free space, an index build continues whatever its size.
const BUILD_ABORT_BYTES_MAX: u64 = 1 << 30;

/// The size to which the change history is to shrink.
pub(crate) enum HistoryCut {
    /// At least this much stays.
    Toward(u64),
    /// At most this much stays.
    Below(u64),
}

/// Decides, from periodic measurements, what a member gives up.
#[derive(Default)]
pub(crate) struct SpaceKeeper {
    shortage: Shortage,
    tight_until: Duration,
    full_since: Option<Duration>,
    /// The applied index at each period of the last [`SNAPSHOT_LEASE`].
    applied: VecDeque<(Duration, u64)>,
    /// The engine's count of flushes, and when it was first seen.
    last_flush: Option<(u64, Duration)>,
}

impl SpaceKeeper {
    pub fn shortage(&self) -> Shortage {
        self.shortage
    }

    pub fn is_full(&self) -> bool {
        self.full_since.is_some()
    }

    /// Releases old versions and steers compaction. Precautions are also given up to make room for
    /// `claimed_bytes`.
    pub fn check(
        &mut self,
        now: Duration,
        space: Option<FileSystemSpace>,
        claimed_bytes: u64,
        reader: &Reader,
    ) -> Option<HistoryCut> {
        let engine = reader.engine_stats();
        // Some file systems report no size.
        let space = space.filter(|it| it.total_bytes > 0);
        let before = self.shortage;
        self.shortage = space.map_or(Shortage::None, |it| shortage(it, &engine, before));
        let free = space.and_then(|it| free_bytes(it, &engine));
        if free.is_some_and(|free| !can_abort_builds(reader, free)) {
            self.shortage = Shortage::Reserve;
        }
        let is_full = self.shortage == Shortage::Reserve || engine.is_full;
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        let lacks_claimed = free.is_some_and(|free| free < claimed_bytes);
        if is_full || lacks_claimed {
            self.shortage = self.shortage.max(Shortage::Tight);
        }
        if self.shortage >= Shortage::Tight {
            self.tight_until = now + TIGHT_LINGERS;
        } else if now < self.tight_until {
            self.shortage = Shortage::Tight;
        }
        let is_due = self
            .applied
            .back()
            .is_none_or(|(at, _)| now >= *at + PERIOD);
        if is_due || self.shortage != before {
            let margin = space.map_or(0, |it| reserve(it, &engine) / MARGIN_DIVISOR);
            self.release_versions(now, reader, &engine, margin);
            reader.engine().reclaim(self.reclaim(now, &engine));
        }
        let space = space?;
        let reserve = reserve(space, &engine);
        let share = space.total_bytes / HISTORY_DISK_DIVISOR;
        let free = space.available_bytes.saturating_sub(engine.sealed_bytes);
        let toward = (lacks_claimed || free < reserve * 3 / 2).then_some(HistoryCut::Toward(share));
        // One segment a period, because each may already be enough.
        if !is_due
            || self
                .full_since
                .is_none_or(|since| now < since + HISTORY_GRACE)
        {
            return toward;
        }
        let can_work = free >= WORKING_BYTES.min(reserve / 4);
        Some(HistoryCut::Below(if can_work {
            share + HISTORY_EXCESS_BYTES
        } else {
            0
        }))
    }

    fn release_versions(
        &mut self,
        now: Duration,
        reader: &Reader,
        engine: &EngineStats,
        margin: u64,
    ) {
        while let Some((_, index)) = self
            .applied
            .pop_front_if(|(at, _)| *at + SNAPSHOT_LEASE <= now)
        {
            if engine.space.window_bytes > WINDOW_BYTES_FREE {
                reader.shorten_window(index);
            }
        }
        // The estimate does not cover the memtables that a full disk keeps from being flushed.
        let retains_much = engine.is_full || engine.space.retained_bytes() > margin;
        if self.shortage >= Shortage::Tight && retains_much {
            if self.shortage == Shortage::Reserve || engine.is_full {
                reader.end_leases();
            }
            reader.end_old_leases();
            // The last period stays, for the operations that have only just chosen their version.
            reader.shorten_window(self.applied.back().map_or(0, |(_, index)| *index));
        }
        self.applied.push_back((now, reader.applied_index()));
    }

    fn reclaim(&mut self, now: Duration, engine: &EngineStats) -> Reclaim {
        self.last_flush
            .take_if(|(count, _)| *count != engine.flushes);
        let (_, since) = *self.last_flush.get_or_insert((engine.flushes, now));
        match self.shortage {
            Shortage::Tight | Shortage::Reserve => Reclaim::Urgent,
            Shortage::None if now >= since + IDLE_AFTER => Reclaim::Idle,
            Shortage::None => Reclaim::Busy,
        }
    }
}

/// The space that is left once the sealed memtables are flushed; `None` if the file system has no size.
pub(crate) fn free_bytes(space: FileSystemSpace, engine: &EngineStats) -> Option<u64> {
    (space.total_bytes > 0).then(|| space.available_bytes.saturating_sub(engine.sealed_bytes))
}

/// Whether the index builds could still be aborted after another step.
///
/// Below feature level 9 the reserve is not enough for that. The entries are deleted one by one, with
/// tombstones of their own size, and a compaction frees nothing before it has copied its inputs.
pub(crate) fn can_abort_builds(reader: &Reader, free_bytes: u64) -> bool {
    // The checksum starts with level 9.
    if free_bytes >= BUILD_ABORT_BYTES_MAX || reader.checksum().is_some() {
        return true;
    }
    let catalog = reader.catalog();
    // A failed request also drops those of its indexes that are ready, so all indexes count.
    let indexes = catalog
        .building_indexes()
        .flat_map(|(_, collection)| collection.indexes.iter());
    let ids: BTreeSet<u32> = indexes.map(|index| index.id).collect();
    if ids.is_empty() {
        return true;
    }
    // Read first, so that a concurrent flush is not missed.
    let engine = reader.engine_stats();
    // The engine reports its own faults.
    let sizes = ids
        .into_iter()
        .flat_map(|id| reader.engine().disk_bytes(&keyspace::index_prefix(id)));
    let built = sizes.sum::<u64>() + engine.memtable_bytes + engine.sealed_bytes;
    let step = built.min(ENTRY_BYTES_MAX as u64);
    free_bytes >= step + 2 * (built + step)
}

fn reserve(space: FileSystemSpace, engine: &EngineStats) -> u64 {
    reserve_for(space, engine.disk_bytes)
}

fn shortage(space: FileSystemSpace, engine: &EngineStats, before: Shortage) -> Shortage {
    let reserve = reserve(space, engine);
    let free = space.available_bytes.saturating_sub(engine.sealed_bytes);
    // A state ends only with a margin, so that it does not alternate with each file.
    let is_below =
        |limit: u64, state| free < limit + u64::from(before >= state) * limit / MARGIN_DIVISOR;
    // Little data needs little room to be deleted, and deleting it would not restore a larger reserve.
    if is_below(reserve.min(engine.disk_bytes), Shortage::Reserve) {
        Shortage::Reserve
    } else if is_below(2 * reserve, Shortage::Tight) {
        Shortage::Tight
    } else {
        Shortage::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_window_ends_after_five_minutes() {
        for (window_bytes, oldest) in [(WINDOW_BYTES_FREE, 1), (WINDOW_BYTES_FREE + 1, 100)] {
            let engine = std::sync::Arc::new(storage_engine::MemoryEngine::default());
            let mut machine = state_machine::StateMachine::open(engine).expect("no fault");
            let (mut keeper, reader) = (SpaceKeeper::default(), machine.reader());
            let mut stats = EngineStats::default();
            stats.space.window_bytes = window_bytes;
            for second in 1..=400 {
                machine.apply_noop(second, 1);
                keeper.release_versions(Duration::from_secs(second), &reader, &stats, 0);
            }
            let first = (1..=400).find(|it| reader.snapshot_at(*it).expect("no fault").is_some());
            assert_eq!(first, Some(oldest));
        }
    }

    #[test]
    fn the_reserve_follows_the_disk_and_the_data_and_ends_with_a_margin() {
        use Shortage::{None, Reserve, Tight};
        for (total, tables, free, before, expected) in [
            (400, 100, 201, None, None),
            (400, 100, 201, Tight, Tight),
            (400, 200, 101, Tight, Tight),
            (400, 200, 99, None, Reserve),
            (400, 200, 110, Reserve, Reserve),
            (400, 200, 115, Reserve, Tight),
            (400, 5, 10, Reserve, Tight),
            (1 << 20, 100, 300, None, None),
            (1 << 20, 1 << 19, 2_000, None, Reserve),
        ] {
            let space = FileSystemSpace {
                total_bytes: total << 20,
                available_bytes: free << 20,
            };
            let engine = EngineStats {
                disk_bytes: tables << 20,
                ..EngineStats::default()
            };
            assert_eq!(
                shortage(space, &engine, before),
                expected,
                "{total} {tables} {free}"
            );
        }
    }
}
