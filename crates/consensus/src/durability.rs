//! Tracks which log writes have been issued and which are durable.
//!
//! A *persist* is one such write. A pending persist may hold entries that have since been
//! truncated. When the persist completes, only its entries before every later truncation point
//! count as durable.

use std::collections::VecDeque;

use crate::position::{LogIndex, LogPosition, PersistPosition};

/// A write that was issued but is not durable yet.
#[derive(Clone, Debug, Hash)]
struct PendingPersist {
    position: PersistPosition,
    /// The durable index once this persist completes, lowered by later truncations.
    last: LogIndex,
    age_ticks: u32,
}

/// The state of the log on disk.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Durability {
    issued: VecDeque<PendingPersist>,
    issued_position: PersistPosition,
    durable_position: PersistPosition,
    durable_last: LogIndex,
    /// The first index changed since the last persist was issued.
    changed_from: Option<LogIndex>,
    reset_to: Option<LogPosition>,
    /// The persist that holds the latest reset.
    reset_at: PersistPosition,
}

impl Durability {
    pub(crate) fn new(last: LogIndex) -> Durability {
        Durability {
            issued: VecDeque::new(),
            issued_position: PersistPosition(0),
            durable_position: PersistPosition(0),
            durable_last: last,
            changed_from: None,
            reset_to: None,
            reset_at: PersistPosition(0),
        }
    }

    /// The last entry that is durable and has not been truncated.
    pub(crate) fn last(&self) -> LogIndex {
        self.durable_last
    }

    pub(crate) fn issued_position(&self) -> PersistPosition {
        self.issued_position
    }

    /// The position the next persist will have.
    pub(crate) fn next_position(&self) -> PersistPosition {
        PersistPosition(self.issued_position.0 + 1)
    }

    pub(crate) fn is_durable(&self, position: PersistPosition) -> bool {
        self.durable_position >= position
    }

    pub(crate) fn appended(&mut self, index: LogIndex) {
        self.changed_from = Some(self.changed_from.map_or(index, |from| from.min(index)));
    }

    /// Entries at or after `from` no longer count as durable, even when pending persists complete.
    pub(crate) fn truncated(&mut self, from: LogIndex) {
        let keep = from.previous();
        self.durable_last = self.durable_last.min(keep);
        for issued in &mut self.issued {
            issued.last = issued.last.min(keep);
        }
        if let Some(changed) = &mut self.changed_from {
            *changed = (*changed).min(from);
        }
    }

    /// Schedules the replacement of the whole log by a snapshot.
    pub(crate) fn reset(&mut self, to: LogPosition) {
        self.truncated(LogIndex(1));
        self.changed_from = None;
        self.reset_to = Some(to);
        self.reset_at = self.next_position();
    }

    /// Whether a reset is not yet durable.
    pub(crate) fn is_resetting(&self) -> bool {
        !self.is_durable(self.reset_at)
    }

    /// The changes not yet issued: the position to which the log is reset, and the first index to
    /// write.
    pub(crate) fn pending(&self) -> (Option<LogPosition>, Option<LogIndex>) {
        (self.reset_to, self.changed_from)
    }

    /// Issues a persist after which the log ends at `last`.
    pub(crate) fn issue(&mut self, last: LogIndex) -> PersistPosition {
        let position = self.next_position();
        self.issued_position = position;
        self.issued.push_back(PendingPersist {
            position,
            last,
            age_ticks: 0,
        });
        self.changed_from = None;
        self.reset_to = None;
        position
    }

    /// Marks persists up to `position` as durable. Returns how many ticks the oldest pending
    /// persist had been waiting before this call.
    pub(crate) fn durable(&mut self, position: PersistPosition) -> u32 {
        assert!(
            position <= self.issued_position,
            "{position} is reported durable, but only {} was issued",
            self.issued_position
        );
        let waited = self.waiting_ticks();
        while let Some(issued) = self
            .issued
            .front()
            .filter(|issued| issued.position <= position)
        {
            self.durable_position = issued.position;
            self.durable_last = issued.last;
            self.issued.pop_front();
        }
        waited
    }

    pub(crate) fn tick(&mut self) {
        for issued in &mut self.issued {
            issued.age_ticks = issued.age_ticks.saturating_add(1);
        }
    }

    /// The age of the oldest pending persist; 0 if there is none.
    pub(crate) fn waiting_ticks(&self) -> u32 {
        self.issued.front().map_or(0, |issued| issued.age_ticks)
    }

    /// The end of the log after the persists that have been pending for at least `ticks`; the
    /// durable index if there are none.
    pub(crate) fn last_pending_for(&self, ticks: u32) -> LogIndex {
        let old = (self.issued).partition_point(|issued| issued.age_ticks >= ticks);
        let newest = old.checked_sub(1).map(|at| self.issued[at].last);
        newest.unwrap_or(self.durable_last)
    }

    pub(crate) fn check_invariants(&self, last: LogIndex) {
        assert!(self.durable_last <= last, "durable past the end of the log");
        assert!(
            self.durable_position <= self.issued_position,
            "durable before it was issued"
        );
        assert!(
            self.issued.iter().all(|issued| issued.last <= last),
            "a persist under way counts entries past the end of the log"
        );
        assert!(
            self.changed_from.is_none() && self.reset_to.is_none(),
            "a step ended with changes it did not hand to the disk"
        );
    }
}

#[cfg(test)]
mod tests;
