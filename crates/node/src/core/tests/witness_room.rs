//! The leader's limit on the entries that a witness has not measured.

use super::*;
use crate::monitoring::witness_report::WitnessStatus;

const WITNESS: NodeId = NodeId(3);
const MIB: usize = 1 << 20;

fn leader_with_witness() -> Core {
    let mut membership = core(0, &[OWN, OTHER, WITNESS]).replica.membership().clone();
    let witness = membership.members.get_mut(&WITNESS).expect("a member");
    witness.witness = true;
    let mut core = core_with(0, membership);
    elect(&mut core);
    acknowledge(&mut core, OTHER);
    acknowledge(&mut core, WITNESS);
    core
}

fn acknowledge(core: &mut Core, from: NodeId) {
    let match_index = core.replica.last().index;
    let outcome = consensus::AppendOutcome::Accepted { match_index };
    let envelope = Envelope {
        from,
        to: OWN,
        term: core.replica.term(),
        message: Message::AppendReply { outcome },
    };
    step(core, Event::Received(vec![envelope]), 0);
    step(core, Event::Applied(core.replica.commit()), 1);
}

fn report(core: &mut Core, measured: LogIndex, room_mib: usize) {
    report_state(core, measured, room_mib, room_mib == 0);
}

fn report_state(core: &mut Core, measured: LogIndex, room_mib: usize, is_full: bool) {
    let report = WitnessStatus {
        held_entries: measured.0,
        room_bytes: (room_mib * MIB) as u64,
        is_full,
        ..WitnessStatus::default()
    };
    let peer = WITNESS;
    step(core, Event::WitnessReported { peer, report }, 0);
}

/// How many commands of `mib`, up to 12, are admitted while only `follower` acknowledges them.
fn admitted(core: &mut Core, follower: NodeId, mib: usize) -> usize {
    for count in 0..12 {
        if let Some(outcome) = propose(core, mib * MIB) {
            assert!(matches!(outcome, ProposeOutcome::Overloaded) && core.is_stalled());
            return count;
        }
        // The second reply covers a command that had waited for its round.
        acknowledge(core, follower);
        acknowledge(core, follower);
    }
    12
}

#[test]
fn each_report_admits_half_of_the_room_and_at_least_one_command() {
    for (room_mib, command_mib, count) in [(16, 1, 8), (16, 3, 3), (16, 20, 1), (1, 1, 2)] {
        let mut core = leader_with_witness();
        for _ in 0..2 {
            let measured = core.replica.last().index;
            report(&mut core, measured, room_mib);
            assert_eq!(admitted(&mut core, WITNESS, command_mib), count);
            // An old measurement allows nothing more.
            report(&mut core, measured, room_mib);
            assert_eq!(admitted(&mut core, WITNESS, command_mib), 0);
        }
    }
}

#[test]
fn commits_that_do_not_need_the_witness_do_not_wait_for_its_report() {
    let mut core = leader_with_witness();
    report(&mut core, LogIndex(0), 1);
    assert_eq!(admitted(&mut core, OTHER, 3), 12);
}

#[test]
fn uncommitted_entries_stay_within_the_allowance_before_a_failure_is_noticed() {
    for (room_mib, silent_ticks, count) in [
        (Some(16), 0, 8),
        (Some(16), 200, 8),
        (None, 0, 2),
        (None, 200, 12),
    ] {
        let mut core = leader_with_witness();
        for _ in 0..silent_ticks {
            acknowledge(&mut core, OTHER);
        }
        if let Some(room_mib) = room_mib {
            report(&mut core, LogIndex(1), room_mib);
        }
        let admitted = (0..12).take_while(|_| propose(&mut core, MIB).is_none());
        assert_eq!(admitted.count(), count);
    }
}

/// A witness whose unsynced entries take all of its room is not full yet.
#[test]
fn a_report_without_room_stops_only_the_commits_that_need_the_witness() {
    for (is_full, follower, count) in [
        (true, WITNESS, 0),
        (true, OTHER, 12),
        (false, WITNESS, 0),
        (false, OTHER, 12),
    ] {
        let mut core = leader_with_witness();
        report(&mut core, LogIndex(1), 16);
        assert_eq!(admitted(&mut core, follower, 0), 12);
        let measured = core.replica.last().index;
        report_state(&mut core, measured, 0, is_full);
        assert_eq!(admitted(&mut core, follower, 1), count);
        let measured = core.replica.last().index;
        report(&mut core, measured, 64);
        assert_eq!(admitted(&mut core, follower, 1), 12);
    }
}
