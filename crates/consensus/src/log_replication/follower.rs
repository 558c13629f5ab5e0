//! The follower's side of replication: appends and heartbeats.
//!
//! A late or repeated request never truncates matching entries, and never touches committed ones.
//! A rejected request changes neither the log nor the commit index.

use crate::messages::{AppendOutcome, Message};
use crate::position::{Entry, EntryKind, LogIndex, LogPosition, NodeId, Term};
use crate::replica::Replica;

/// Whether `entries` can follow `previous` in the log of a leader of `term`.
pub(crate) fn is_well_formed(previous: LogPosition, entries: &[Entry], term: Term) -> bool {
    let mut before = previous;
    previous.term <= term
        && entries.iter().all(|entry| {
            let follows = entry.index == before.index.next() && entry.term >= before.term;
            before = entry.position();
            follows && entry.term <= term && entry.term > Term(0)
        })
}

impl Replica {
    pub(crate) fn append_requested(
        &mut self,
        from: NodeId,
        previous: LogPosition,
        entries: Vec<Entry>,
        commit: LogIndex,
    ) {
        if !is_well_formed(previous, &entries, self.term) || !self.hear_leader(from) {
            return;
        }
        let (previous, entries) = self.without_committed(previous, entries);
        if self.log.term_at(previous.index) != Some(previous.term) {
            let conflict = self.conflict_hint(previous);
            let previous = previous.index;
            let outcome = AppendOutcome::Rejected { previous, conflict };
            self.send_now(from, Message::AppendReply { outcome });
            return;
        }
        let match_index = entries.last().map_or(previous.index, |entry| entry.index);
        self.take_entries(entries);
        self.advance_commit(commit.min(match_index).max(self.commit));
        let outcome = AppendOutcome::Accepted { match_index };
        self.send_after_sync(from, Message::AppendReply { outcome });
    }

    /// Skips committed entries, which are identical in every leader's log.
    fn without_committed(
        &self,
        previous: LogPosition,
        mut entries: Vec<Entry>,
    ) -> (LogPosition, Vec<Entry>) {
        if previous.index >= self.commit {
            return (previous, entries);
        }
        entries.retain(|entry| entry.index > self.commit);
        let committed = self
            .log
            .position_at(self.commit)
            .expect("the log holds what is committed");
        (committed, entries)
    }

    /// The last local position that may match the leader's log, given that `previous` does not.
    pub(crate) fn conflict_hint(&self, previous: LogPosition) -> LogPosition {
        self.log
            .last_index_with_term_at_most(previous.index, previous.term)
            .and_then(|index| self.log.position_at(index))
            .unwrap_or(self.log.start())
    }

    /// Appends entries whose predecessor matches. Truncates the log only at a conflicting term.
    pub(crate) fn take_entries(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            match self.log.term_at(entry.index) {
                Some(term) if term == entry.term => continue,
                Some(_) => self.truncate(entry.index),
                None => {}
            }
            self.append_entry(entry);
        }
    }

    fn truncate(&mut self, from: LogIndex) {
        assert!(
            from > self.commit,
            "{} is told to truncate at {from}, but {} is committed: two leaders disagree on committed entries",
            self.config.id,
            self.commit
        );
        self.log.truncate(from);
        self.durability.truncated(from);
        self.memberships.truncate(from);
        // Withdraw the acknowledgements of the truncated entries that earlier inputs of this batch
        // have queued.
        self.out.send_after_sync.retain(|envelope| {
            !matches!(
                envelope.message,
                Message::AppendReply { outcome: AppendOutcome::Accepted { match_index } }
                    if match_index >= from
            )
        });
    }

    /// Appends an entry. A membership entry takes effect immediately.
    pub(crate) fn append_entry(&mut self, entry: Entry) {
        self.durability.appended(entry.index);
        if let EntryKind::Membership(membership) = &entry.kind {
            self.memberships.append(entry.index, membership.clone());
            if !membership.has_witness() {
                self.forget_witness_floor();
            }
        }
        self.log.append(entry);
    }

    pub(crate) fn heartbeat_received(
        &mut self,
        from: NodeId,
        commit: LogIndex,
        read_round: u64,
        witness_floor: LogIndex,
    ) {
        if !self.hear_leader(from) {
            return;
        }
        self.witness_floor = self.witness_floor.max(witness_floor);
        self.advance_commit(commit.min(self.log.last_index()).max(self.commit));
        let disk_full = self.disk_full;
        let reply = Message::HeartbeatReply {
            read_round,
            disk_full,
            abstains: self.abstains || !self.reaches_quorum(from),
            applied: self.applied,
        };
        self.send_now(from, reply);
    }
}
