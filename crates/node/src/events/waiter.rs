//! The requesters that wait for a proposal, and the reply that each kind receives for each outcome.

use consensus::{Membership, MembershipRefusal};
use crossbeam_channel::Sender;
use peer_transport::JoinReply;
use state_machine::Reply;

use crate::directory::entry_codec::encode_membership;
use crate::events::{MembershipDone, MembershipOutcome, ProposeDone, ProposeOutcome};
use crate::membership::member_context::MemberContext;

/// The requester of a proposal.
pub(crate) enum Waiter {
    Client(ProposeDone),
    /// A join request.
    Join {
        directory: [u8; 16],
        reply: Sender<JoinReply>,
    },
    /// An operator's membership change.
    Change(MembershipDone),
    /// No local requester.
    Nobody,
}

impl Waiter {
    /// Reports that the command was applied at `index`.
    pub fn command_applied(self, index: u64, reply: Reply) {
        if let Waiter::Client(done) = self {
            done(ProposeOutcome::Applied { index, reply });
        }
    }

    /// Reports that the membership was applied at `index`.
    pub fn membership_applied(self, index: u64, membership: &Membership, cluster_id: [u8; 16]) {
        match self {
            Waiter::Join { directory, reply } => {
                send_reply(&reply, admission(directory, membership, cluster_id));
            }
            Waiter::Change(done) => done(MembershipOutcome::Applied { index }),
            Waiter::Client(_) | Waiter::Nobody => {}
        }
    }

    /// Reports that this member has not applied the proposal; `outcome` is all that is known about
    /// it.
    pub fn not_applied(self, outcome: ProposeOutcome) {
        match self {
            Waiter::Client(done) => done(outcome),
            Waiter::Join { reply, .. } => {
                send_reply(
                    &reply,
                    not_now("the leader changed while joining".to_owned()),
                );
            }
            Waiter::Change(done) => done(match outcome {
                ProposeOutcome::NotLeader { leader } => MembershipOutcome::NotLeader { leader },
                ProposeOutcome::Overloaded
                | ProposeOutcome::DiskFull { .. }
                | ProposeOutcome::TooLarge(_)
                | ProposeOutcome::HeldBy(_)
                | ProposeOutcome::CheckAgain { .. }
                | ProposeOutcome::TransactionOvertaken => {
                    MembershipOutcome::NotLeader { leader: None }
                }
                ProposeOutcome::Stopping => MembershipOutcome::Stopping,
                ProposeOutcome::Unknown | ProposeOutcome::Applied { .. } => {
                    MembershipOutcome::Unknown
                }
            }),
            Waiter::Nobody => {}
        }
    }

    /// Reports that consensus rejected the membership change.
    pub fn refused(self, refusal: MembershipRefusal) {
        match self {
            Waiter::Join { reply, .. } => {
                let reason = format!("the membership cannot be changed now: {refusal}");
                send_reply(&reply, not_now(reason));
            }
            Waiter::Change(done) => done(MembershipOutcome::Refused(refusal)),
            Waiter::Client(_) | Waiter::Nobody => {}
        }
    }
}

/// Sends a join reply. A failure is ignored, because the requester may have stopped waiting.
fn send_reply(reply: &Sender<JoinReply>, answer: JoinReply) {
    reply.try_send(answer).ok();
}

fn not_now(reason: String) -> JoinReply {
    JoinReply::NotNow { reason }
}

/// The reply to a join request, once its membership entry is applied.
fn admission(directory: [u8; 16], membership: &Membership, cluster_id: [u8; 16]) -> JoinReply {
    let admitted = membership
        .members
        .iter()
        .find(|(_, member)| MemberContext::decode(&member.context).directory == directory);
    match admitted {
        Some((id, _)) => JoinReply::Accepted {
            cluster_id,
            node_id: *id,
            context: encode_membership(membership),
        },
        None => not_now("the replaced member has been removed; try again".to_owned()),
    }
}
