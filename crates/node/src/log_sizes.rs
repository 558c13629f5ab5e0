//! Estimates the size of ranges of the WAL without reading it.

use std::collections::VecDeque;

use consensus::{Entry, LogIndex};
use write_ahead_log::WalReader;

use crate::config::GROUP;

/// The approximate distance between two marks, in bytes; see `LogSizes::marks`.
const MARK_BYTES: u64 = 1 << 20;

/// The WAL's overhead per entry.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 48;

/// At this many marks, every other one is dropped. Only a witness holds that much log: 64 GiB.
const MARKS_MAX: usize = 1 << 16;

/// Estimates the size of the log after an index, from running totals (*marks*) that are recorded
/// about every megabyte.
#[derive(Debug, Default)]
pub(crate) struct LogSizes {
    /// Each mark is a log index and the running total of bytes up to and including that entry.
    marks: VecDeque<(LogIndex, u64)>,
    last: LogIndex,
    total: u64,
}

impl LogSizes {
    /// Builds the marks for an existing WAL.
    pub fn found(reader: &WalReader) -> Self {
        let marks: VecDeque<_> = reader
            .sizes(GROUP.0, MARK_BYTES)
            .into_iter()
            .map(|(index, total)| (LogIndex(index), total))
            .collect();
        let (last, total) = marks.back().copied().unwrap_or_default();
        LogSizes { marks, last, total }
    }

    /// Counts appended entries, which replace any counted entries from the same index on.
    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first()
            && first.index <= self.last
        {
            while self
                .marks
                .pop_back_if(|(mark, _)| *mark >= first.index)
                .is_some()
            {}
            self.total = self.marks.back().map_or(self.total, |(_, total)| *total);
        }
        for entry in entries {
            self.total += entry.bytes() as u64 + ENTRY_OVERHEAD_BYTES;
            self.last = entry.index;
            let marked = self.marks.back().map_or(0, |(_, total)| *total);
            if self.marks.is_empty() || self.total - marked >= MARK_BYTES {
                self.thin_marks();
                self.marks.push_back((entry.index, self.total));
            }
        }
    }

    fn thin_marks(&mut self) {
        if self.marks.len() >= MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
    }

    /// Prepends the marks of `all`, which covers the whole WAL, for the entries that precede the
    /// first mark of `self`.
    pub fn prepend(&mut self, all: LogSizes) {
        let joint = self.marks.front().map_or(self.last, |(index, _)| *index);
        let mut marks = all.marks;
        marks.retain(|(index, _)| *index < joint);
        let bytes = marks.back().map_or(0, |(_, total)| *total);
        marks.extend(
            self.marks
                .iter()
                .map(|(index, total)| (*index, total + bytes)),
        );
        self.marks = marks;
        self.total += bytes;
    }

    /// Drops the marks that are obsolete after the log was truncated up to `through`.
    pub fn removed(&mut self, through: LogIndex) {
        while self.marks.get(1).is_some_and(|(mark, _)| *mark <= through) {
            self.marks.pop_front();
        }
    }

    /// Bytes of the entries after an index, overestimated by at most a megabyte.
    pub fn after(&self, index: LogIndex) -> u64 {
        let at_or_before = self.marks.partition_point(|(mark, _)| *mark <= index);
        let before = match at_or_before.checked_sub(1) {
            Some(mark) => self.marks[mark].1,
            None => 0,
        };
        self.total - before
    }

    /// The index of the first mark that is followed by at most `bytes_max` bytes; 0 if that is the
    /// oldest mark, so that nothing needs to be truncated.
    pub fn within(&self, bytes_max: u64) -> LogIndex {
        let far = self
            .marks
            .partition_point(|(_, total)| self.total - total > bytes_max);
        match far {
            0 => LogIndex(0),
            _ => self.marks.get(far).map_or(self.last, |(mark, _)| *mark),
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus::{EntryKind, Term};

    use super::*;

    fn entries(from: u64, to: u64, bytes: usize) -> Vec<Entry> {
        let entry = |index| Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Command(vec![0; bytes].into()),
        };
        (from..=to).map(entry).collect()
    }

    #[test]
    fn size_estimates_are_accurate_to_about_a_megabyte() {
        let mut sizes = LogSizes::default();
        sizes.append(&entries(1, 100, 300_000));
        let bytes = |count: u64| count * (entries(1, 1, 300_000)[0].bytes() as u64 + 48);
        for index in 0..=100 {
            let (exact, said) = (bytes(100 - index), sizes.after(LogIndex(index)));
            assert!(
                said >= exact && said <= exact + MARK_BYTES + bytes(1),
                "{index}"
            );
        }
        assert_eq!(sizes.within(u64::MAX), LogIndex(0));
        for kept in [bytes(3), bytes(50)] {
            let from = sizes.within(kept);
            assert!(sizes.after(from) <= kept && sizes.after(from) + 2 * MARK_BYTES > kept);
        }
        sizes.removed(LogIndex(50));
        assert!(sizes.marks.len() < 15);
        assert!(sizes.after(LogIndex(60)) >= bytes(40));
        sizes.append(&entries(71, 80, 300_000));
        let said = sizes.after(LogIndex(60));
        assert!(said >= bytes(20) - MARK_BYTES && said <= bytes(20) + 2 * MARK_BYTES);
    }

    #[test]
    fn older_entries_are_counted_once_they_are_indexed() {
        let (mut all, mut newer) = (LogSizes::default(), LogSizes::default());
        all.append(&entries(1, 100, 300_000));
        newer.append(&entries(60, 100, 300_000));
        let expected = [0, 30, 80].map(|index| (index, all.after(LogIndex(index))));
        newer.prepend(all);
        for (index, bytes) in expected {
            assert!(newer.after(LogIndex(index)).abs_diff(bytes) < 2 * MARK_BYTES);
        }
    }
}
