//! Every committed entry, and so every acknowledged write, can be recovered from every majority:
//! one of its data members has the entry on disk, or can reach it through the logs of the
//! majority's witnesses, without a gap. Also, no witness removes an entry that a data voter lacks.
//!
//! A data member holds a prefix of the committed log, as state or as entries. A witness holds only
//! the entries that are still in its log. A member that is down or destroyed counts with what it
//! held last, because the promise is about the majorities that survive.

use std::collections::BTreeMap;

use consensus::{
    AppendOutcome, Envelope, LogIndex, Membership, Message, NodeId, Replica, RoleName, Term,
};

use super::promises::has_quorum;
use crate::view::{CheckResult, Checker, WorldView};

#[derive(Default)]
pub(super) struct Recoverability {
    logs: BTreeMap<NodeId, StoredLog>,
    /// The highest index that a member has acknowledged to the leader of a term.
    acknowledged: BTreeMap<(NodeId, Term), LogIndex>,
    commit: LogIndex,
    /// The committed membership of the leader that knows `commit`, and its latest one.
    memberships: [Membership; 2],
}

/// The committed entries on a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StoredLog {
    /// On a witness: the entries up to here are gone.
    start: LogIndex,
    end: LogIndex,
}

impl Checker for Recoverability {
    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult {
        let machine = &view.machines[machine];
        let Some(node) = &machine.node else {
            return Ok(());
        };
        let replica = node.replica();
        let log = self.logs.entry(replica.id()).or_default();
        log.end = log.end.max(replica.commit().min(replica.durable()));
        let has_changed = if machine.is_witness {
            // After a restart, consensus knows only the tail of the WAL at first.
            let start = LogIndex(node.backup_source().log_start());
            std::mem::replace(&mut log.start, start) != start
        } else {
            replica.role() == RoleName::Leader && self.follow_leader(replica)
        };
        if !has_changed {
            return Ok(());
        }
        (self.memberships.iter()).try_for_each(|it| check_majorities(it, &self.logs, self.commit))
    }

    fn sent(&mut self, envelope: &Envelope) -> CheckResult {
        if let Message::AppendReply {
            outcome: AppendOutcome::Accepted { match_index },
        } = envelope.message
        {
            let known = self.acknowledged.entry((envelope.from, envelope.term));
            let known = known.or_default();
            *known = match_index.max(*known);
        }
        Ok(())
    }
}

impl Recoverability {
    /// Returns whether the commit index or a membership has changed.
    fn follow_leader(&mut self, leader: &Replica) -> bool {
        let (term, commit) = (leader.term(), leader.commit());
        // A follower can acknowledge an entry and die before its core learns of the sync.
        for (id, log) in &mut self.logs {
            if let Some(index) = self.acknowledged.get(&(*id, term)) {
                log.end = log.end.max(commit.min(*index));
            }
        }
        if commit < self.commit || leader.term_at(commit) != Some(term) {
            return false;
        }
        let mut has_changed = std::mem::replace(&mut self.commit, commit) != commit;
        let current = [leader.committed_membership(), leader.membership()];
        for (known, current) in self.memberships.iter_mut().zip(current) {
            if known != current {
                known.clone_from(current);
                has_changed = true;
            }
        }
        has_changed
    }
}

fn check_majorities(
    membership: &Membership,
    logs: &BTreeMap<NodeId, StoredLog>,
    commit: LogIndex,
) -> CheckResult {
    // Without witnesses, this follows from the quorum of each commit, which `promises` checks.
    if !membership.members.values().any(|member| member.witness) {
        return Ok(());
    }
    let members = membership.members.keys().copied();
    let voters: Vec<NodeId> = members.filter(|id| !membership.is_learner(*id)).collect();
    check_log_starts(membership, &voters, logs)?;
    for subset in 1..1_u32 << voters.len() {
        let chosen = (0..voters.len()).filter(|at| subset & (1 << at) != 0);
        let survivors: Vec<NodeId> = chosen.map(|at| voters[at]).collect();
        if !has_quorum(membership, |id| survivors.contains(&id)) {
            continue;
        }
        let of_kind = |is_witness: bool| {
            let ids = (survivors.iter()).filter(|id| membership.members[*id].witness == is_witness);
            ids.map(|id| logs.get(id).copied().unwrap_or_default())
                .collect::<Vec<_>>()
        };
        let (data, witnesses) = (of_kind(false), of_kind(true));
        let reached = recoverable(&data, &witnesses);
        if reached < commit {
            return Err(format!(
                "entry {commit} is committed, but the majority {survivors:?} can recover only up to {reached}: its data members \
                 hold {data:?}, and its witnesses {witnesses:?}"
            ));
        }
    }
    Ok(())
}

/// The rule that keeps the promise when further members fail or the membership changes.
fn check_log_starts(
    membership: &Membership,
    voters: &[NodeId],
    logs: &BTreeMap<NodeId, StoredLog>,
) -> CheckResult {
    let of_kind = |is_witness: bool| {
        let ids = (voters.iter()).filter(move |id| membership.members[*id].witness == is_witness);
        ids.map(|id| (id, logs.get(id).copied().unwrap_or_default()))
    };
    let shortest = of_kind(false).min_by_key(|(_, log)| log.end);
    match shortest.zip(of_kind(true).max_by_key(|(_, log)| log.start)) {
        Some(((voter, held), (witness, kept))) if held.end < kept.start => Err(format!(
            "witness {witness} has removed the entries up to {}, but voter {voter} has them only up to {}",
            kept.start, held.end
        )),
        _ => Ok(()),
    }
}

/// The last entry that the best of the data members can reach.
fn recoverable(data: &[StoredLog], witnesses: &[StoredLog]) -> LogIndex {
    let Some(mut reached) = data.iter().map(|log| log.end).max() else {
        return LogIndex(0);
    };
    while let Some(log) = (witnesses.iter()).find(|log| log.start <= reached && reached < log.end) {
        reached = log.end;
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(start: u64, end: u64) -> StoredLog {
        StoredLog {
            start: LogIndex(start),
            end: LogIndex(end),
        }
    }

    #[test]
    fn only_a_data_member_recovers_and_only_through_logs_without_a_gap() {
        for (data, witnesses, expected) in [
            (vec![log(0, 5), log(0, 7)], vec![], 7),
            (vec![log(0, 5)], vec![log(5, 9)], 9),
            (vec![log(0, 5)], vec![log(6, 9)], 5),
            (vec![log(0, 5)], vec![log(7, 9), log(2, 7)], 9),
            (vec![], vec![log(0, 9)], 0),
        ] {
            let reached = recoverable(&data, &witnesses);
            assert_eq!(reached, LogIndex(expected), "{data:?} {witnesses:?}");
        }
    }
}
