//! Cluster-wide safety properties: Figure 3 of the Raft paper, and linearizable reads.

use std::collections::BTreeMap;

use consensus::{
    Effects, Entry, EntryKind, LogIndex, LogPosition, Membership, Message, NodeId, ReadTicket,
    Replica, RoleName, Term,
};

pub struct Checker {
    first_membership: Membership,
    leaders: BTreeMap<Term, NodeId>,
    committed: BTreeMap<LogIndex, Term>,
    applied: BTreeMap<LogIndex, Entry>,
    /// The committed memberships, which a leader may know before any replica applies them.
    memberships: BTreeMap<LogIndex, Membership>,
    reads: BTreeMap<ReadTicket, LogIndex>,
    pub reads_ready: usize,
    pub reads_failed: usize,
    pub fetches: usize,
    pub snapshots: usize,
    pub log_batches: usize,
    pub witness_resets: usize,
}

impl Checker {
    pub fn new(first_membership: Membership) -> Checker {
        Checker {
            first_membership,
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
            applied: BTreeMap::new(),
            memberships: BTreeMap::new(),
            reads: BTreeMap::new(),
            reads_ready: 0,
            reads_failed: 0,
            fetches: 0,
            snapshots: 0,
            log_batches: 0,
            witness_resets: 0,
        }
    }

    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// The number of committed membership changes.
    pub fn membership_changes(&self) -> usize {
        let kinds = self.applied.values().map(|entry| &entry.kind);
        kinds
            .filter(|kind| matches!(kind, EntryKind::Membership(_)))
            .count()
    }

    /// The number of committed joint memberships, which change several voters at once.
    pub fn joint_memberships(&self) -> usize {
        let kinds = self.applied.values().map(|entry| &entry.kind);
        kinds
            .filter(|kind| matches!(kind, EntryKind::Membership(next) if next.is_joint()))
            .count()
    }

    pub fn committed_through(&self) -> LogIndex {
        self.committed
            .last_key_value()
            .map_or(LogIndex(0), |(index, _)| *index)
    }

    pub fn term_of(&self, index: LogIndex) -> Term {
        self.committed.get(&index).copied().unwrap_or_default()
    }

    /// Registers entries that were committed before the test began.
    pub fn assume_committed(&mut self, entries: &[Entry], through: LogIndex) {
        for entry in entries.iter().filter(|entry| entry.index <= through) {
            self.committed.insert(entry.index, entry.term);
            self.applied.insert(entry.index, entry.clone());
        }
    }

    pub fn membership_as_of(&self, index: LogIndex) -> Membership {
        let last = self.memberships.range(..=index).next_back();
        last.map_or(&self.first_membership, |(_, it)| it).clone()
    }

    fn note_memberships<'a>(&mut self, committed: impl Iterator<Item = &'a Entry>) {
        for entry in committed {
            if let EntryKind::Membership(membership) = &entry.kind {
                self.memberships.insert(entry.index, membership.clone());
            }
        }
    }

    /// Records the highest committed index of the cluster when reads start. Each read must observe
    /// at least that index.
    pub fn read_asked(&mut self, tickets: &[ReadTicket]) {
        for ticket in tickets {
            self.reads.insert(*ticket, self.committed_through());
        }
    }

    pub fn effects(&mut self, effects: &Effects) {
        self.fetches += effects.fetch.len();
        self.snapshots += usize::from(effects.install_snapshot.is_some());
        self.witness_resets += usize::from(effects.reset_witness.is_some());
        for envelope in &effects.send_now {
            self.log_batches += usize::from(matches!(envelope.message, Message::LogReply(_)));
        }
        self.note_memberships(effects.apply.iter());
        for entry in &effects.apply {
            let first = self
                .applied
                .entry(entry.index)
                .or_insert_with(|| entry.clone());
            assert_eq!(
                first, entry,
                "state-machine safety: two entries are applied at one index"
            );
        }
        for (ticket, index) in &effects.reads_ready {
            let floor = self.reads.remove(ticket).expect("a read is answered once");
            assert!(
                *index >= floor,
                "a stale read: {index} is served, {floor} was committed before"
            );
            self.reads_ready += 1;
        }
        for ticket in &effects.reads_failed {
            self.reads.remove(ticket).expect("a read is answered once");
            self.reads_failed += 1;
        }
    }

    /// Checks election safety, and leader completeness when a new leader appears.
    pub fn watch(&mut self, replica: &Replica) {
        if replica.role() != RoleName::Leader {
            return;
        }
        let new = !self.leaders.contains_key(&replica.term());
        let leader = *self.leaders.entry(replica.term()).or_insert(replica.id());
        assert_eq!(
            leader,
            replica.id(),
            "election safety: two leaders in {}",
            replica.term()
        );
        if new {
            self.check_completeness(replica);
        }
    }

    fn check_completeness(&self, leader: &Replica) {
        for (index, term) in &self.committed {
            if *index >= leader.first_index() {
                assert_eq!(
                    leader.term_at(*index),
                    Some(*term),
                    "leader completeness: {} of {} misses {index}",
                    leader.id(),
                    leader.term()
                );
            }
        }
    }

    /// Records the replica's committed entries, and checks that no replica has committed a
    /// different entry at the same index (state machine safety).
    pub fn note_commit(&mut self, replica: &Replica, running: &[&Replica]) {
        let before = self.committed_through();
        self.note_memberships(replica.unreleased_after(before));
        let from = replica.first_index().previous().0;
        for index in (from..=replica.commit().0).rev().map(LogIndex) {
            let term = replica
                .term_at(index)
                .expect("what is committed is in the log");
            if index == LogIndex(0) {
                continue;
            }
            match self.committed.get(&index) {
                Some(known) => {
                    assert_eq!(
                        *known,
                        term,
                        "{} committed another entry at {index}",
                        replica.id()
                    );
                    if index <= before {
                        break;
                    }
                }
                None => {
                    self.committed.insert(index, term);
                }
            }
        }
        if self.committed_through() > before {
            let newest = running
                .iter()
                .filter(|other| other.role() == RoleName::Leader)
                .max_by_key(|other| other.term());
            if let Some(leader) = newest {
                self.check_completeness(leader);
            }
        }
    }

    /// Checks the log matching property between two replicas.
    pub fn check_matching(&self, one: &Replica, other: &Replica) {
        let low = one.first_index().max(other.first_index());
        let high = one.last().index.min(other.last().index);
        let mut must_match = false;
        for index in (low.0..=high.0).rev().map(LogIndex) {
            let same = one.term_at(index) == other.term_at(index);
            assert!(
                same || !must_match,
                "log matching: {} and {} agree after {index} but not there",
                one.id(),
                other.id()
            );
            must_match |= same;
        }
    }

    pub fn position(&self, index: LogIndex) -> LogPosition {
        LogPosition {
            index,
            term: self.term_of(index),
        }
    }
}
