//! Keeps the leader's log within the room that its witnesses have reported.
//!
//! A witness must store every entry that precedes the removal of an absent member. Its notice that
//! it is full comes too late for that: the commands in flight can exceed its reserve. So each
//! report allows the leader a share of the room, and further commands that would need that witness
//! wait for the next report. The reserve then takes only the least allowance and one command.
//!
//! Any commit may come to need the witness, so the uncommitted entries also stay within its
//! allowance. The committed ones do not: a witness that no commit needs can fill its reserve too.

use std::collections::BTreeMap;

use consensus::{LogIndex, NodeId};

use super::Core;
use crate::monitoring::witness_report::WitnessStatus;

/// A batch that does not fit begins a new segment, so entries can take twice their size.
const ROOM_DIVISOR: u64 = 2;
/// The least allowance. It exceeds the error of `LogSizes`, so that the last of the room is used.
const ALLOWANCE_BYTES_MIN: u64 = 2 << 20;

struct Allowance {
    /// The end of the witness's log when it measured its room.
    measured: LogIndex,
    bytes: u64,
    used_bytes: u64,
    basis: Basis,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Basis {
    NoReport,
    Room,
    /// The witness is full, or will be once it has stored the entries that it has received. A new
    /// leader has this report before the witness's first heartbeat reply.
    NoRoom,
}

impl Allowance {
    fn new(basis: Basis, measured: LogIndex, room_bytes: u64) -> Self {
        Allowance {
            basis,
            measured,
            bytes: (room_bytes / ROOM_DIVISOR).max(ALLOWANCE_BYTES_MIN),
            used_bytes: 0,
        }
    }

    fn is_used_up(&self) -> bool {
        self.basis == Basis::NoRoom || self.used_bytes >= self.bytes
    }
}

/// The allowances of the witnesses. Every data member keeps them, because it may lead next.
#[derive(Default)]
pub(super) struct WitnessRooms {
    allowances: BTreeMap<NodeId, Allowance>,
    uncommitted_bytes: u64,
}

impl WitnessRooms {
    /// Charges a command that the leader has admitted.
    pub fn charge(&mut self, bytes: usize) {
        self.uncommitted_bytes += bytes as u64;
        for allowance in self.allowances.values_mut() {
            allowance.used_bytes += bytes as u64;
        }
    }
}

impl Core {
    pub(super) fn witness_reported(&mut self, witness: NodeId, report: &WitnessStatus) {
        let measured = LogIndex(report.floor_index.saturating_add(report.held_entries));
        let basis = if report.room_bytes == 0 {
            Basis::NoRoom
        } else {
            Basis::Room
        };
        let allowance = Allowance::new(basis, measured, report.room_bytes);
        self.witness_rooms.allowances.insert(witness, allowance);
        self.count_witness_rooms();
    }

    /// Counts the entries that each report does not include, and that the witness must keep.
    pub(super) fn count_witness_rooms(&mut self) {
        let (membership, last) = (self.replica.membership(), self.replica.last().index);
        let rooms = &mut self.witness_rooms;
        rooms.allowances.retain(|id, _| membership.is_witness(*id));
        if !membership.has_witness() {
            return;
        }
        let waiting = self.waiting_proposals.iter();
        let waiting_bytes: u64 = waiting.map(|it| it.payload.len() as u64).sum();
        let bytes_after = |index: LogIndex| {
            waiting_bytes + u64::from(index < last) * self.retention.sizes.after(index)
        };
        rooms.uncommitted_bytes = bytes_after(self.replica.commit());
        let discarded = self.replica.witness_floor().max(self.removed);
        for (id, _) in membership.members.iter().filter(|(_, it)| it.witness) {
            let allowance = rooms.allowances.entry(*id);
            let allowance = allowance.or_insert_with(|| Allowance::new(Basis::NoReport, last, 0));
            // The entries of a longer log may be replaced.
            allowance.measured = allowance.measured.min(last);
            allowance.used_bytes = bytes_after(allowance.measured.max(discarded));
        }
    }

    /// Whether proposals must wait for a commit, or for the next report of a witness.
    pub(super) fn lacks_witness_room(&self) -> bool {
        let rooms = &self.witness_rooms;
        let is_used_up = |id| rooms.allowances.get(&id).is_some_and(Allowance::is_used_up);
        let is_active =
            |id| (self.replica.progress().get(&id)).is_some_and(|it| it.recently_active);
        rooms.allowances.iter().any(|(id, allowance)| {
            // A witness that was never heard from must not slow the data members for good.
            let limits_uncommitted = || allowance.basis != Basis::NoReport || is_active(*id);
            allowance.is_used_up()
                && self.replica.membership().is_voter(*id)
                && ((rooms.uncommitted_bytes >= allowance.bytes && limits_uncommitted())
                    || self.needed_witness(|id, _| is_used_up(id)).is_some())
        })
    }
}
