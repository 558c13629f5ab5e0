//! A member in maintenance mode starts no election, unless the cluster may need its log: since it
//! last heard from a leader, it has refused a pre-vote, had to probe as a voter of priority 0, or
//! learned that a witness has no leader either.

use std::collections::BTreeMap;

use consensus::{Envelope, Message, NodeId, Term};

use crate::clock::Micros;
use crate::view::{CheckResult, Checker, WorldView};

const EVERY_TERM: Term = Term(u64::MAX);

#[derive(Default)]
pub(super) struct Maintenance(BTreeMap<NodeId, Member>);

#[derive(Default)]
struct Member {
    /// When the mode was requested, and the member's term once its core had seen the request.
    entered: Option<(Micros, Term)>,
    /// The last term in which the member may campaign despite the mode.
    needed_until: Term,
}

impl Checker for Maintenance {
    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult {
        let machine = &view.machines[machine];
        let Some(node) = &machine.node else {
            return Ok(());
        };
        let (replica, since) = (node.replica(), machine.maintenance_since);
        let member = self.0.entry(replica.id()).or_default();
        if member.entered.map(|(since, _)| since) != since {
            let [core_has_work, ..] = node.has_work();
            member.entered = since
                .filter(|_| !core_has_work)
                .map(|it| (it, replica.term()));
        }
        if replica.leader().is_none() && replica.membership().priority(replica.id()) == 0 {
            member.needed_until = EVERY_TERM;
        }
        Ok(())
    }

    fn delivered(&mut self, envelope: &Envelope) {
        if let Message::WitnessOffer { .. } = envelope.message {
            self.0.entry(envelope.to).or_default().needed_until = EVERY_TERM;
        }
    }

    fn sent(&mut self, envelope: &Envelope) -> CheckResult {
        let (from, term) = (envelope.from, envelope.term);
        let member = self.0.entry(from).or_default();
        let abstains = member.entered.is_some_and(|(_, entered)| term > entered);
        match envelope.message {
            Message::PreVoteReply { granted: false } | Message::LogOffer { .. } => {
                member.needed_until = EVERY_TERM
            }
            // A reply to a deposed leader has round 0.
            Message::HeartbeatReply {
                read_round: 1.., ..
            } => member.needed_until = member.needed_until.min(term),
            Message::VoteRequest { .. } if abstains && term > member.needed_until => {
                return Err(format!(
                    "member {from} campaigns in term {term} although it is in maintenance mode"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}
