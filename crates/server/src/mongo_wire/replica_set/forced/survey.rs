//! Finds the members that can be reached, and the best of their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use node::directory::entry_codec::decode_membership;
use node::succession::{LogExtent, LogPosition};
use node::{FEATURE_LEVEL_FORCED_RECONFIG, MemberContext, Membership, NodeId, NodeStatus, Term};
use server_messages::forced::{Answer, Report, Step};

use super::exchange::{Setback, ask, message_of, position_of, unexpected};
use crate::failure::{Code, Failure};
use crate::mongo_wire::server::Server;

/// A member that has answered.
pub(super) struct Survivor {
    pub id: NodeId,
    /// The peer address at which it answered; `None` for this member.
    pub peer: Option<String>,
    /// The record that it announces.
    pub record: MemberContext,
    pub log: LogExtent,
    term: Term,
    has_live_leader: bool,
    membership: Membership,
}

/// The survivors of a cluster that cannot elect a leader.
pub(super) struct Survey {
    /// Includes this member.
    pub survivors: BTreeMap<NodeId, Survivor>,
    /// The survivor with the best log.
    pub source: NodeId,
    /// This member's status as if it had that log, with the highest term of any survivor.
    pub status: NodeStatus,
}

impl Survey {
    /// Blocks until every member has answered or timed out.
    pub fn take(server: &Server) -> Result<Survey, Setback> {
        let survivors = find_survivors(server)?;
        if let Some(led) = survivors.values().find(|it| it.has_live_leader) {
            return Err(has_majority(&format!(
                "{led} is in contact with the primary"
            )));
        }
        let source = best_log(&survivors, |survivor, at| holds(server, survivor, at))?;
        let mut status = NodeStatus::clone(&server.database.status());
        status.membership = survivors[&source].membership.clone();
        status.term = survivors
            .values()
            .map(|it| it.term)
            .fold(status.term, Term::max);
        let levels = status.members().map(|(_, member)| member.feature_level);
        status.feature_level = levels.min().unwrap_or(0);
        // A majority of witnesses and members with priority 0 elects no leader either.
        let membership = &status.membership;
        let can_lead = |id: &NodeId| membership.is_voter(*id) && membership.priority(*id) > 0;
        if membership.has_quorum(|id| survivors.contains_key(&id)) && survivors.keys().any(can_lead)
        {
            return Err(has_majority("a majority of the voters can be reached"));
        }
        // An older release would neither report its log nor stop when it is fenced.
        if status.feature_level < FEATURE_LEVEL_FORCED_RECONFIG {
            let message = format!(
                "a forced reconfiguration without a majority requires feature level \
                 {FEATURE_LEVEL_FORCED_RECONFIG}, and the set is at level {}; stop this member \
                 and run `cstore recover`",
                status.feature_level
            );
            return Err(Failure::new(Code::NotWritablePrimary, message).into());
        }
        Ok(Survey {
            survivors,
            source,
            status,
        })
    }

    /// This member.
    pub fn own(&self) -> &Survivor {
        &self.survivors[&self.status.id]
    }

    /// The survivor with the best log.
    pub fn best(&self) -> &Survivor {
        &self.survivors[&self.source]
    }

    /// The lowest id that no survivor has seen in use.
    pub fn next_node_id(&self) -> u64 {
        let survivors = self.survivors.values();
        let unused = survivors.map(|it| it.membership.next_node_id.max(it.id.0 + 1));
        unused.fold(1, u64::max)
    }
}

impl Survivor {
    /// Orders logs as an election does.
    pub fn log_rank(&self) -> (Term, u64) {
        (self.log.last.term, self.log.last.index.0)
    }

    fn of(peer: Option<String>, report: &Report) -> Result<Survivor, Setback> {
        let membership = decode_membership(&report.membership.bytes)
            .map_err(|error| Failure::new(Code::InternalError, error.to_string()))?;
        Ok(Survivor {
            id: NodeId(report.member),
            peer,
            record: MemberContext::decode(report.record.as_bytes()),
            log: LogExtent {
                start: position_of(report.start),
                applied: position_of(report.applied),
                last: position_of(report.last),
            },
            term: Term(report.term),
            has_live_leader: report.has_live_leader,
            membership,
        })
    }
}

impl fmt::Display for Survivor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = self.membership.members.get(&self.id);
        let listed = listed.map(|member| MemberContext::decode(&member.context));
        let host = &listed.as_ref().unwrap_or(&self.record).addresses.client;
        write!(formatter, "member {} ({host})", self.id.0)
    }
}

/// Asks this member's peers, and then the members that only their logs name.
fn find_survivors(server: &Server) -> Result<BTreeMap<NodeId, Survivor>, Setback> {
    let mut survivors = BTreeMap::new();
    let mut asked = BTreeSet::new();
    let dialed = server.database.node().peer_health().into_values();
    let mut next: BTreeSet<Option<String>> = dialed.map(|it| Some(it.address.0)).collect();
    next.insert(None);
    while !next.is_empty() {
        let answers: Vec<_> = std::thread::scope(|scope| {
            let asking = |peer: Option<String>| {
                scope.spawn(move || (ask(server, peer.as_deref(), Step::Report), peer))
            };
            let threads: Vec<_> = next.iter().cloned().map(asking).collect();
            threads.into_iter().map(|thread| thread.join()).collect()
        });
        for answer in answers {
            let (answer, peer) = answer.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            if let Some(Answer::Report(report)) = answer? {
                // `None` sorts first, so this member is never taken for a peer.
                let survivor = Survivor::of(peer, &report)?;
                survivors.entry(survivor.id).or_insert(survivor);
            }
        }
        asked.append(&mut next);
        let named = survivors.values().flat_map(|it| &it.membership.members);
        let missing = named.filter(|(id, _)| !survivors.contains_key(id));
        let peers =
            missing.map(|(_, member)| MemberContext::decode(&member.context).addresses.peer);
        next = peers.filter(|peer| !peer.is_empty()).map(Some).collect();
        next.retain(|peer| !asked.contains(peer));
    }
    Ok(survivors)
}

/// The survivor whose log would win an election, among those that hold every entry that a survivor
/// has applied. Without a majority the first does not imply the second: a log can end in a later
/// term with entries that were overwritten elsewhere (Figure 8 of the Raft paper).
fn best_log(
    survivors: &BTreeMap<NodeId, Survivor>,
    holds: impl Fn(&Survivor, LogPosition) -> Result<bool, Setback>,
) -> Result<NodeId, Setback> {
    let furthest = survivors.values().max_by_key(|it| it.log.applied.index);
    let furthest = furthest.expect("this member has answered");
    let mut candidates: Vec<&Survivor> = survivors.values().collect();
    // Among equal logs this member's is the best, because it need not be copied.
    candidates.sort_unstable_by_key(|it| (it.log_rank(), it.peer.is_none()));
    for candidate in candidates.into_iter().rev() {
        let committed = furthest.log.applied;
        if candidate.log.applied == committed || holds(candidate, committed)? {
            return Ok(candidate.id);
        }
    }
    Ok(furthest.id)
}

fn holds(server: &Server, survivor: &Survivor, position: LogPosition) -> Result<bool, Setback> {
    let step = Step::Entries {
        after: message_of(position),
        bytes_max: 0,
    };
    match ask(server, survivor.peer.as_deref(), step)? {
        Some(Answer::Entries(entries)) => Ok(entries.is_some()),
        other => Err(unexpected(survivor, other.as_ref())),
    }
}

fn has_majority(evidence: &str) -> Setback {
    let message = format!(
        "the set has not lost its majority: {evidence}. Send the configuration to the primary"
    );
    Failure::new(Code::NotWritablePrimary, message).into()
}

#[cfg(test)]
mod tests {
    use node::succession::LogIndex;

    use super::*;

    /// Each log is the terms of its entries, and its applied index. The first is this member's.
    fn best_of(logs: &[(&[u64], u64)]) -> u64 {
        let at = |id: NodeId, index: u64| {
            let term = Term(*logs[id.0 as usize - 1].0.get(index as usize - 1)?);
            let index = LogIndex(index);
            Some(LogPosition { index, term })
        };
        let survivor = |(id, (terms, applied)): (NodeId, &(&[u64], u64))| {
            let [start, applied, last] =
                [1, *applied, terms.len() as u64].map(|index| at(id, index).expect("in the log"));
            let survivor = Survivor {
                id,
                peer: (id.0 > 1).then(String::new),
                record: MemberContext::default(),
                log: LogExtent {
                    start,
                    applied,
                    last,
                },
                term: last.term,
                has_live_leader: false,
                membership: Membership::default(),
            };
            (id, survivor)
        };
        let survivors = (1..).map(NodeId).zip(logs).map(survivor).collect();
        let best = best_log(&survivors, |it, wanted| {
            Ok(at(it.id, wanted.index.0) == Some(wanted))
        });
        best.expect("every survivor answers").0
    }

    #[test]
    fn a_later_term_beats_a_longer_log_and_equal_logs_need_no_copy() {
        assert_eq!(best_of(&[(&[1, 1, 1, 1], 1), (&[1, 2], 1)]), 2);
        assert_eq!(best_of(&[(&[1, 1], 2), (&[1, 1, 1], 1)]), 2);
        assert_eq!(best_of(&[(&[1, 1], 1), (&[1, 1], 2)]), 1);
    }

    /// The entry of term 2 was committed in term 4, by a leader that is lost.
    #[test]
    fn a_later_term_does_not_beat_a_committed_entry() {
        assert_eq!(best_of(&[(&[1, 3], 1), (&[1, 2], 2)]), 2);
        assert_eq!(best_of(&[(&[1, 3], 1), (&[1, 2], 2), (&[1, 2, 2], 1)]), 3);
    }
}
