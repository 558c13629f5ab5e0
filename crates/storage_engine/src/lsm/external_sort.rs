//! Lets level 0 serve as the external sort of an index build.
//!
//! A flush writes the build's sorted batches as a table, a *bulk run*. Ordinary compaction would merge
//! a few of those at a time, and then merge the results again. But an index is not read before it is
//! complete, and reads of other keys skip its runs by their extents. So bulk runs accumulate, and one
//! wide merge writes the index's tables.
//!
//! This is only a schedule. After a restart, bulk runs are compacted like any others.

use crate::lsm::list::Run;
use crate::lsm::view::SealedMemtable;

/// The widest merge, in multiples of the number of runs that starts an ordinary one.
const FAN_IN_FACTOR: usize = 5;
/// Sorted batches make up all of a bulk run but at most its size divided by this.
const OTHER_WRITES_DIVISOR: u64 = 8;

/// Whether this memtable's flush is a bulk run.
pub(crate) fn is_bulk(sealed: &SealedMemtable) -> bool {
    sealed.memtable.size() <= sealed.size() / OTHER_WRITES_DIVISOR
}

/// The number of runs that count towards a write stall. Bulk runs wait on purpose, so they count less.
pub(crate) fn backlog(level_0: &[Run]) -> usize {
    let bulk = level_0.iter().filter(|run| run.is_bulk).count();
    level_0.len() - bulk + bulk.div_ceil(FAN_IN_FACTOR)
}

/// Whether level 0 should wait for further bulk runs. It does not once other writes fill memtables.
pub(crate) fn may_accumulate(level_0: &[Run], trigger: usize) -> bool {
    level_0.first().is_some_and(|newest| newest.is_bulk) && level_0.len() < trigger * FAN_IN_FACTOR
}
