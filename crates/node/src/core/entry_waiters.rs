//! Waiters for entries that are in the log but not applied yet. The waiters are kept for a while
//! after this member loses leadership.
//!
//! The entry that is applied at a proposal's index decides its outcome (Raft §5.4: at most one
//! entry per index is ever committed). A deposed leader soon learns from its successor which
//! entries survived, so waiters do not get "unknown" at once: the successor's log shows that the
//! entry was applied, or that it never will be. The outcome is unknown only after a timeout.

use std::collections::VecDeque;

use consensus::LogPosition;

use crate::events::waiter::Waiter;

/// How long waiters are kept after leadership is lost; drivers block meanwhile. If a majority is
/// available, a successor is elected and makes contact within an election timeout.
pub(super) const DEPOSED_WAIT_TICKS_MAX: u32 = 50;
/// The network round trips that are added to `DEPOSED_WAIT_TICKS_MAX`: one each for the successor's
/// pre-vote, vote, first commit, and announcement of that commit.
const DEPOSED_WAIT_ROUND_TRIPS: u32 = 4;

/// Waiters in the order of their entries: by term, then by index.
#[derive(Default)]
pub(super) struct EntryWaiters {
    waiters: VecDeque<(LogPosition, Waiter)>,
    led: bool,
    suspense_ticks: u32,
}

/// The waiters whose outcome an applied entry decides.
pub(super) struct Settlement {
    /// The waiter of the applied entry, if this member proposed that entry.
    pub own: Waiter,
    /// Waiters whose entries can never be applied.
    pub lost: Vec<Waiter>,
    /// Waiters whose entries are in a part of the log that a snapshot replaced.
    pub unknown: Vec<Waiter>,
}

impl EntryWaiters {
    /// Adds the waiter of the entry at `position`, which must be after all positions added before.
    pub fn push(&mut self, position: LogPosition, waiter: Waiter) {
        let newest = self.waiters.back().map(|(position, _)| *position);
        assert!(
            newest.is_none_or(|newest| order(newest) < order(position)),
            "the entry at {position:?} was proposed after the one at {newest:?}"
        );
        self.waiters.push_back((position, waiter));
    }

    /// Removes the waiters whose outcome is decided by the entry at `applied`, which is about to be
    /// applied. Must be called in index order.
    pub fn settle(&mut self, applied: LogPosition) -> Settlement {
        let mut settlement = Settlement {
            own: Waiter::Nobody,
            lost: Vec::new(),
            unknown: Vec::new(),
        };
        while let Some((position, _)) = self.waiters.front() {
            let position = *position;
            if position != applied
                && position.index >= applied.index
                && position.term >= applied.term
            {
                break;
            }
            let Some((_, waiter)) = self.waiters.pop_front() else {
                break;
            };
            if position == applied {
                settlement.own = waiter;
                break;
            } else if position.index < applied.index {
                settlement.unknown.push(waiter);
            } else {
                // No entry of an older term is ever committed after one of a newer term.
                settlement.lost.push(waiter);
            }
        }
        settlement
    }

    /// Advances time, and returns the waiters that have timed out since leadership was lost. The
    /// timeout grows with `round_trip_ticks`, the round-trip time to the voters.
    pub fn pass(&mut self, leads: bool, ticks: u32, round_trip_ticks: u32) -> Vec<Waiter> {
        if leads || self.led || self.waiters.is_empty() {
            self.suspense_ticks = 0;
        } else {
            self.suspense_ticks = self.suspense_ticks.saturating_add(ticks);
        }
        self.led = leads;
        if self.suspense_ticks
            < DEPOSED_WAIT_TICKS_MAX + DEPOSED_WAIT_ROUND_TRIPS * round_trip_ticks
        {
            return Vec::new();
        }
        self.give_up()
    }

    /// Removes and returns all waiters.
    pub fn give_up(&mut self) -> Vec<Waiter> {
        self.suspense_ticks = 0;
        self.waiters.drain(..).map(|(_, waiter)| waiter).collect()
    }
}

fn order(position: LogPosition) -> (consensus::Term, consensus::LogIndex) {
    (position.term, position.index)
}

#[cfg(test)]
mod tests;
