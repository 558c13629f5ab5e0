//! The last committed entry that writes each collection, so that a read need not wait until the
//! entries of other collections are applied.
//!
//! The core worker records each entry once it is committed, on every member and whichever leader
//! proposed it, so no record is ever revoked. That can be before the local WAL has synced the entry,
//! which takes long for a large one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::{Entry, EntryKind, LogIndex};
use state_machine::{TargetScanner, WriteTarget};

use crate::events::{ReadDone, ReadError};
use crate::workers::applied_waiters::WAITERS_MAX;

/// The table that readers consult, without a lock.
pub(crate) struct CommittedWrites {
    /// The log index of the last entry with each target.
    last_writes: Box<[AtomicU64]>,
    /// The last entry that `last_writes` includes. Storing it publishes them.
    recorded: AtomicU64,
}

impl Default for CommittedWrites {
    fn default() -> Self {
        CommittedWrites {
            last_writes: (0..WriteTarget::SLOTS).map(|_| AtomicU64::new(0)).collect(),
            recorded: AtomicU64::new(0),
        }
    }
}

impl CommittedWrites {
    /// An index after which no entry up to `read_index` has any of `targets`.
    pub fn required_index(&self, targets: &[WriteTarget], read_index: u64) -> u64 {
        if self.recorded.load(Ordering::Acquire) < read_index {
            return read_index;
        }
        let slots = targets.iter().map(|it| &self.last_writes[it.slot()]);
        let last_write = slots.map(|slot| slot.load(Ordering::Relaxed)).max();
        last_write.unwrap_or(0).min(read_index)
    }

    fn record(&self, targets: &[WriteTarget], index: u64) {
        for target in targets {
            self.last_writes[target.slot()].store(index, Ordering::Relaxed);
        }
        self.recorded.store(index, Ordering::Release);
    }
}

/// The only writer of a [`CommittedWrites`].
pub(crate) struct WriteRecorder {
    writes: Arc<CommittedWrites>,
    scanner: TargetScanner,
    /// Confirmed reads whose index is not yet committed here, in order of arrival.
    reads: VecDeque<(LogIndex, ReadDone)>,
}

impl WriteRecorder {
    pub fn new(writes: Arc<CommittedWrites>) -> Self {
        WriteRecorder {
            writes,
            scanner: TargetScanner::default(),
            reads: VecDeque::new(),
        }
    }

    /// The last entry that is recorded.
    pub fn recorded(&self) -> LogIndex {
        LogIndex(self.writes.recorded.load(Ordering::Relaxed))
    }

    /// Ignores an entry that is recorded already.
    pub fn record(&mut self, entry: &Entry) {
        if entry.index <= self.recorded() {
            return;
        }
        let previous = entry.index.0 - 1;
        // The entries from before a restart or in a snapshot may have written anything.
        if self.recorded().0 != previous {
            self.scanner = TargetScanner::default();
            self.writes.record(&[WriteTarget::ALL], previous);
        }
        let targets: &[WriteTarget] = match &entry.kind {
            EntryKind::Command(command) => self.scanner.scan(command),
            EntryKind::Noop | EntryKind::Membership(_) => &[WriteTarget::ALL],
        };
        self.writes.record(targets, entry.index.0);
    }

    /// Answers the new and the waiting reads whose index is recorded or applied, and keeps the rest.
    pub fn answer_reads(&mut self, confirmed: Vec<(LogIndex, ReadDone)>, applied: u64) {
        let known = self.recorded().max(LogIndex(applied));
        while let Some((index, done)) = self.reads.pop_front_if(|(index, _)| *index <= known) {
            done(Ok(index.0));
        }
        for (index, done) in confirmed {
            if index <= known {
                done(Ok(index.0));
            } else if self.reads.len() < WAITERS_MAX {
                self.reads.push_back((index, done));
            } else {
                done(Err(ReadError::Overloaded));
            }
        }
    }

    /// At shutdown, fails the waiting reads.
    pub fn abandon(&mut self) {
        for (_, done) in self.reads.drain(..) {
            done(Err(ReadError::Stopping));
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus::Term;
    use state_machine::Command;

    use super::*;

    fn time_mark(index: u64) -> Entry {
        Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Command(Command::time_mark(1).encode().into()),
        }
    }

    #[test]
    fn an_entry_that_was_not_recorded_is_required() {
        let writes = Arc::new(CommittedWrites::default());
        let mut recorder = WriteRecorder::new(writes.clone());
        let required = |read_index| writes.required_index(&[WriteTarget::ALL], read_index);
        recorder.record(&time_mark(5));
        recorder.record(&time_mark(6));
        recorder.record(&time_mark(5));
        assert_eq!([3, 6, 7].map(required), [3, 4, 7]);
        recorder.record(&time_mark(9));
        assert_eq!([7, 9].map(required), [7, 8]);
    }

    #[test]
    fn a_read_waits_for_its_entry_or_a_snapshot_or_the_shutdown() {
        let mut recorder = WriteRecorder::new(Arc::default());
        let (sender, answers) = crossbeam_channel::unbounded();
        let read = |index| -> (LogIndex, ReadDone) {
            let sender = sender.clone();
            let done = move |result| sender.send(result).expect("the test listens");
            (LogIndex(index), Box::new(done))
        };
        recorder.answer_reads(vec![read(1), read(5), read(9)], 0);
        assert!(answers.is_empty());
        recorder.record(&time_mark(1));
        recorder.answer_reads(Vec::new(), 0);
        assert_eq!(answers.len(), 1);
        recorder.answer_reads(Vec::new(), 5);
        recorder.abandon();
        let answers: Vec<_> = answers.try_iter().collect();
        assert_eq!(answers, [Ok(1), Ok(5), Err(ReadError::Stopping)]);
    }
}
