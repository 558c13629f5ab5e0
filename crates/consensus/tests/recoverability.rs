//! The invariant that witnesses put at risk: every majority can recover every committed entry.
//!
//! It is checked on disks alone, so it holds whichever members crash, and whichever disks outside
//! the majority are destroyed.

use std::collections::{BTreeMap, BTreeSet};

use consensus::{Entry, EntryKind, LogIndex, LogPosition, Membership, NodeId, Term};

/// A member's log as a restart would find it. A data member also has the state up to `start`.
#[derive(Clone, Copy, Hash)]
pub struct Disk<'a> {
    start: LogPosition,
    entries: &'a [Entry],
}

impl<'a> Disk<'a> {
    /// `state` is the durably applied position. If the log lacks it, a snapshot or a reset has
    /// replaced the log.
    pub fn new(state: LogPosition, start: LogPosition, entries: &'a [Entry]) -> Disk<'a> {
        if state == start || entries.iter().any(|it| it.position() == state) {
            return Disk { start, entries };
        }
        Disk {
            start: state,
            entries: &[],
        }
    }
}

/// The disks of a cluster, and what the cluster has committed.
pub struct Disks<'a, F> {
    /// A destroyed disk is missing.
    pub disks: BTreeMap<NodeId, Disk<'a>>,
    pub commit: LogIndex,
    /// The term of the committed entry at an index.
    pub term_of: F,
    /// The membership as of `commit`.
    pub membership: &'a Membership,
}

impl<'a, F: Fn(LogIndex) -> Term> Disks<'a, F> {
    pub fn check(&self) {
        for membership in self.memberships() {
            if membership.has_witness() {
                for majority in self.majorities(&[membership]) {
                    self.check_majority(membership, &majority);
                }
                self.check_log_starts(membership);
            }
        }
    }

    /// The committed membership, and those that may still commit.
    pub fn memberships(&self) -> Vec<&'a Membership> {
        let mut memberships = vec![self.membership];
        for (id, disk) in &self.disks {
            let is_complete = self.committed_on(*id) == self.commit;
            let entries = disk.entries.iter().rev();
            for entry in entries.take_while(|it| is_complete && it.index > self.commit) {
                if let EntryKind::Membership(membership) = &entry.kind
                    && !memberships.contains(&membership)
                {
                    memberships.push(membership);
                }
            }
        }
        memberships
    }

    /// The minimal sets of existing disks that are a majority of each half of each membership.
    pub fn majorities(&self, memberships: &[&Membership]) -> Vec<BTreeSet<NodeId>> {
        let ids: Vec<NodeId> = self.disks.keys().copied().collect();
        let bits = |half: &BTreeSet<NodeId>| -> u32 {
            let places = ids.iter().enumerate().filter(|(_, id)| half.contains(id));
            places.map(|(place, _)| 1 << place).sum()
        };
        let halves = memberships.iter();
        let halves = halves.flat_map(|it| it.outgoing.iter().chain([&it.voters]));
        let halves: Vec<(u32, usize)> = halves.map(|half| (bits(half), half.len())).collect();
        let is_majority = |set: u32| {
            let mut halves = halves.iter();
            halves.all(|(half, size)| 2 * (set & half).count_ones() as usize > *size)
        };
        let places = |set: u32| (0..ids.len()).filter(move |place| set & (1 << place) != 0);
        let is_minimal = |set: u32| places(set).all(|place| !is_majority(set & !(1 << place)));
        (0..1 << ids.len())
            .filter(|set| is_majority(*set) && is_minimal(*set))
            .map(|set| places(set).map(|place| ids[place]).collect())
            .collect()
    }

    /// The most complete data voter, extended by the witnesses' logs, has every committed entry.
    fn check_majority(&self, membership: &Membership, majority: &BTreeSet<NodeId>) {
        let (mut witnesses, data): (Vec<NodeId>, Vec<NodeId>) = majority
            .iter()
            .partition(|id| membership.members[id].witness);
        let recovered = data.iter().map(|id| self.committed_on(*id)).max();
        let mut recovered = recovered.expect("recoverability: witnesses alone form a majority");
        witnesses.sort_by_key(|id| self.disks[id].start.index);
        for id in witnesses {
            if self.disks[&id].start.index <= recovered {
                recovered = recovered.max(self.committed_on(id));
            }
        }
        assert_eq!(
            recovered, self.commit,
            "recoverability: {majority:?} cannot recover every committed entry"
        );
    }

    /// The stronger invariant of `src/witness/mod.rs`, which fails earlier.
    fn check_log_starts(&self, membership: &Membership) {
        for (witness, disk) in &self.disks {
            for voter in membership.data_voters() {
                assert!(
                    !membership.is_witness(*witness)
                        || !self.disks.contains_key(&voter)
                        || disk.start.index <= self.committed_on(voter),
                    "recoverability: the log of {witness} starts after {}, which {voter} lacks",
                    disk.start
                );
            }
        }
    }

    /// The last committed entry on this member's disk.
    fn committed_on(&self, id: NodeId) -> LogIndex {
        let disk = &self.disks[&id];
        let mut entries = disk.entries.iter().rev();
        let last =
            entries.find(|it| it.index <= self.commit && it.term == (self.term_of)(it.index));
        last.map_or(disk.start.index, |it| it.index)
    }
}

/// Whether a witness of this membership may have to wait for an absent data member before it is
/// reset. With at most two data members and one witness, all of them voters, it never does.
pub fn may_await_floor(membership: &Membership) -> bool {
    let (members, data) = (membership.members.len(), membership.data_voters().len());
    membership.is_joint() || membership.voters.len() != members || members > 3 || data + 1 < members
}
