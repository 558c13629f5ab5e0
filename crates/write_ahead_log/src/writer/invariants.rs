//! Invariants of the writer, checked in production at every sync.
//!
//! - A batch is written directly after the synced bytes of the tail segment, and leaves room for
//!   its sync marker in the preallocated file.
//! - After a sync, readers find exactly the entries that the caller has appended. The index is
//!   built from the encoded records, as recovery builds it, so a restart finds them too.
//! - A segment is freed only if no group has an entry in it.
//!
//! [`WriteAheadLog::append`] checks that entries are contiguous, and the segment allocator checks
//! that segments are used and freed in order. Corrupt bytes on disk are errors, never assertions.

use platform::Disk;

use super::WriteAheadLog;
use crate::format::MARK_BYTES;
use crate::groups::Groups;

impl<D: Disk> WriteAheadLog<D> {
    /// Panics unless the padded batch in the buffer may be written at the tail.
    pub(super) fn check_before_write(&self) {
        let tail = self.tail.as_ref().expect("a segment was begun");
        let sequence = u32::try_from(tail.sequence).expect("sequences stay below 2^32");
        let published = self.published.read();
        let synced = published.files.get(&sequence).map_or(0, |file| file.synced);
        assert_eq!(
            tail.offset, synced,
            "a batch would not follow the synced bytes of WAL segment {sequence}"
        );
        let end = tail.offset + (self.buffer.len() + MARK_BYTES) as u64;
        assert!(
            end <= tail.len,
            "a batch would end at byte {end} of WAL segment {sequence}, which has {}",
            tail.len
        );
    }

    /// Panics unless each group's start and last index, as readers see them, match what the writer
    /// had buffered before the sync.
    pub(super) fn check_after_sync(&self) {
        let published = self.published.read();
        for (id, end) in &self.ends {
            // A group without records is empty.
            let group = published.groups.0.get(id);
            let (start, last) = group.map(|it| (it.start, it.last())).unwrap_or_default();
            assert_eq!(
                start, end.start,
                "the synced WAL of group {id} does not start where it was truncated"
            );
            assert_eq!(
                last.max(start.index),
                end.last.max(start.index),
                "the synced WAL of group {id} does not end with the last appended entry"
            );
        }
    }
}

/// Panics if a group may have an entry in a segment before `first_kept`.
pub(super) fn check_before_free(groups: &Groups, first_kept: u32) {
    for (id, group) in &groups.0 {
        assert!(
            group.is_whole(),
            "WAL segments would be freed while entries of group {id} are not indexed"
        );
        for (segment, entries) in group.locations.by_segment() {
            assert!(
                segment >= first_kept,
                "WAL segment {segment} would be freed, but holds entries {entries:?} of group {id}"
            );
        }
    }
}
