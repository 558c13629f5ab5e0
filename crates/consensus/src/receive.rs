//! Dispatches a message from a peer, according to how its term compares with the replica's.

use crate::messages::{Envelope, Message};
use crate::position::{LogIndex, NodeId, Term};
use crate::replica::{NUMBER_MAX, Replica};

impl Replica {
    pub(crate) fn receive(&mut self, envelope: Envelope) {
        let Envelope {
            from,
            to,
            term,
            message,
        } = envelope;
        if to != self.config.id || from == to || !is_plausible(term, &message) {
            return;
        }
        match message {
            Message::PreVoteRequest { last } => return self.pre_vote_requested(from, term, last),
            Message::PreVoteReply { granted } => {
                self.reply_times.answered(from);
                if granted {
                    return self.pre_vote_granted(from, term);
                }
            }
            Message::VoteReply { .. } | Message::LogOffer { .. } => self.reply_times.answered(from),
            Message::WitnessOffer { last } => return self.witness_offered(from, term, last),
            Message::VoteRequest {
                transfer: false, ..
            } if (term > self.term || self.config.lease_ticks.is_some()) && self.hears_leader() => {
                return;
            }
            _ => {}
        }
        if term < self.term {
            return self.receive_outdated(from, &message);
        }
        if term > self.term {
            let leads = matches!(
                message,
                Message::AppendRequest { .. }
                    | Message::Heartbeat { .. }
                    | Message::WitnessReset { .. }
            );
            self.become_follower(term, leads.then_some(from));
        }
        self.receive_current(from, message);
    }

    /// Handles a message of an older term. A request is answered with the current term; a reply is
    /// ignored.
    fn receive_outdated(&mut self, from: NodeId, message: &Message) {
        match message {
            Message::AppendRequest { .. }
            | Message::Heartbeat { .. }
            | Message::WitnessReset { .. } => {
                self.adaptive_timeouts.still_leads(from, &self.config);
                let disk_full = self.disk_full;
                let reply = Message::HeartbeatReply {
                    read_round: 0,
                    disk_full,
                    abstains: self.abstains,
                    applied: self.applied,
                };
                self.send_now(from, reply);
            }
            Message::VoteRequest { .. } => {
                self.send_now(from, Message::VoteReply { granted: false });
            }
            Message::ReadIndexRequest { request } => {
                let request = *request;
                self.send_now(
                    from,
                    Message::ReadIndexReply {
                        request,
                        index: None,
                    },
                );
            }
            // A newer log is of use whatever its owner's term.
            Message::LogOffer { last } => self.log_offered(from, *last),
            Message::PreVoteRequest { .. }
            | Message::LogRequest { .. }
            | Message::LogReply(_)
            | Message::WitnessOffer { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::TimeoutNow => {}
        }
    }

    /// Handles a message of the current term.
    fn receive_current(&mut self, from: NodeId, message: Message) {
        match message {
            Message::PreVoteRequest { .. } | Message::WitnessOffer { .. } => {}
            Message::PreVoteReply { granted } => {
                if !granted {
                    self.pre_vote_refused(from);
                }
            }
            Message::VoteRequest { last, transfer } => {
                self.out.transfer_term = transfer.then_some(self.term);
                self.vote_requested(from, last);
                if transfer {
                    self.prepare_to_replace_successor();
                }
            }
            Message::VoteReply { granted } => self.vote_replied(from, granted),
            Message::AppendRequest {
                previous,
                entries,
                commit,
            } => {
                self.append_requested(from, previous, entries, commit);
            }
            Message::AppendReply { outcome } => self.append_replied(from, outcome),
            Message::Heartbeat {
                commit,
                read_round,
                witness_floor,
                needed_after: _,
            } => {
                self.heartbeat_received(from, commit, read_round, witness_floor);
            }
            Message::HeartbeatReply {
                read_round,
                disk_full,
                abstains,
                applied: _,
            } => {
                self.record_disk_state(from, disk_full);
                self.record_abstention(from, abstains);
                self.heartbeat_replied(from, read_round);
            }
            Message::ReadIndexRequest { request } => self.read_index_requested(from, request),
            Message::ReadIndexReply { request, index } => self.read_index_replied(request, index),
            Message::TimeoutNow => self.timeout_now(from),
            Message::LogOffer { last } => {
                self.pre_vote_refused(from);
                self.log_offered(from, last);
            }
            Message::LogRequest { previous } => self.log_requested(from, previous),
            Message::LogReply(batch) => self.log_received(from, batch),
            Message::WitnessReset {
                position,
                membership,
            } => self.reset_requested(from, position, membership),
        }
    }
}

/// Whether the term and index of a message are in range.
fn is_plausible(term: Term, message: &Message) -> bool {
    let index = match message {
        Message::AppendRequest { previous, .. } => previous.index,
        Message::LogReply(batch) => batch.previous.index,
        Message::WitnessReset { position, .. } => position.index,
        Message::PreVoteRequest { last } | Message::VoteRequest { last, .. } => last.index,
        _ => LogIndex(0),
    };
    // The only valid message with term 0 is a refused pre-vote.
    let refusal = matches!(message, Message::PreVoteReply { granted: false });
    (term > Term(0) || refusal) && term.0 <= NUMBER_MAX && index.0 <= NUMBER_MAX
}
