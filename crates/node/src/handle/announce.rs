//! Announcements: a member keeps its addresses, feature level and priority current in the
//! membership, searches for the others when it has no leader, and learns of its own removal.
//!
//! An announcement goes to the leader, if one is known. Otherwise it goes to every address in the
//! membership and in `--join`, so that members find each other after all of them have moved, or if
//! one was admitted but never received the membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::{NodeId, RoleName};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use peer_transport::{JoinReply, JoinRequest, PeerAddress};
use state_machine::{FEATURE_LEVEL, FEATURE_LEVEL_MEMBERSHIP};

use crate::config::StartMode;
use crate::events::Event;
use crate::handle::Node;
use crate::membership::member_context::{MemberContext, reannounced};
use crate::monitoring::status::NodeStatus;

/// The pause between attempts to update this member's record in the membership.
const ANNOUNCE_PERIOD: Duration = Duration::from_millis(100);
/// Consecutive status checks without a leader, [`ANNOUNCE_PERIOD`] apart, before the others are
/// contacted. Most elections finish by then.
const LEADERLESS_CHECKS: u32 = 10;
/// How long one attempt may take.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks while there is nothing to announce and the status is unchanged.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// An announcement and its recipients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The request to send.
    pub request: JoinRequest,
    /// The peers to try, in order, until one gives a final reply. Pass that reply to
    /// `Node::announced`.
    pub to: Vec<PeerAddress>,
    /// Set if no leader is known. The request should then be sent only if no leader appears for a
    /// while.
    pub leaderless: bool,
}

impl Node {
    /// Returns the request that updates this node's membership record or finds the leader; `None`
    /// if there is nothing to announce or no peer to ask. The caller repeats the request at its own
    /// rate until this returns `None`.
    pub(crate) fn announcement(&self) -> Option<Announcement> {
        let status = self.status();
        let parts = self.parts();
        if status.removed || parts.inboxes.core.is_closed() {
            return None;
        }
        let leads = status.role == RoleName::Leader;
        let leader = status.leader.filter(|_| !leads);
        if (leads || leader.is_some()) && is_recorded(&status, &parts.context) {
            return None;
        }
        let leaderless = !leads && leader.is_none();
        let own = &parts.context.addresses.peer;
        let to: Vec<PeerAddress> = match leader.and_then(|id| status.member(id)) {
            _ if leads => Vec::new(),
            Some(leader) => vec![PeerAddress(leader.addresses.peer)],
            None => all_peer_addresses(&status, &parts.seeds),
        };
        let to: Vec<PeerAddress> = to
            .into_iter()
            .filter(|it| !it.0.is_empty() && it.0 != *own)
            .collect();
        let request = JoinRequest {
            cluster_id: Some(status.cluster_id),
            member: Some(status.id),
            ..JoinRequest::fresh(parts.context.directory, parts.context.encode().to_vec())
        };
        (leads || !to.is_empty()).then_some(Announcement {
            request,
            to,
            leaderless,
        })
    }

    /// The feature level that `--hold-feature-level` pins, if it is below the highest level that
    /// this release supports.
    pub fn held_feature_level(&self) -> Option<u32> {
        Some(self.parts().context.feature_level).filter(|level| *level < FEATURE_LEVEL)
    }

    /// How the node was started.
    pub fn start_mode(&self) -> StartMode {
        self.parts().start_mode
    }

    /// Whether the node must serve no data while [`NodeStatus::is_unconfigured`], that is, until
    /// the replica set is initiated.
    pub fn requires_initiation(&self) -> bool {
        self.parts().requires_initiation
    }

    /// The record that this node announces.
    pub fn announced_record(&self) -> &MemberContext {
        &self.parts().context
    }

    /// Reports a new peer address of `member`, which the caller has verified.
    pub fn introduce(&self, member: NodeId, address: String) {
        self.parts().inboxes.core.push(Event::Introduced {
            peer: member,
            address: PeerAddress(address),
        });
    }

    /// Handles the reply to an announcement.
    pub(crate) fn announced(&self, reply: &JoinReply) {
        if matches!(reply, JoinReply::Removed { .. }) {
            self.parts().inboxes.core.push(Event::Removed);
        }
    }

    /// Submits a join request to this member's core. The reply, if any, arrives on the channel.
    pub(crate) fn admit(&self, request: JoinRequest) -> Receiver<JoinReply> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        let core = &self.parts().inboxes.core;
        core.push(Event::Join { request, reply });
        answer
    }

    /// Starts the thread that sends announcements until the node exits.
    pub(crate) fn announce(&self) {
        let (changed, changes) = crossbeam_channel::bounded(1);
        // If the channel is full, a wake-up is already pending and covers this change.
        self.on_change(Box::new(move |_| {
            changed.try_send(()).ok();
        }));
        let node = self.clone();
        let announcing = std::thread::Builder::new()
            .name("announce".to_owned())
            .spawn(move || node.keep_announcing(&changes));
        if let Err(error) = announcing {
            let what = format!("cannot start a thread: {error}");
            self.parts().inboxes.core.push(Event::fault(what));
        }
    }

    fn keep_announcing(&self, changes: &Receiver<()>) {
        let mut leaderless_looks = 0;
        let mut pause = ANNOUNCE_PERIOD;
        while !self.parts().inboxes.core.is_closed() {
            let Some(announcement) = self.announcement() else {
                leaderless_looks = 0;
                if changes.recv_timeout(IDLE_PERIOD) == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
                continue;
            };
            leaderless_looks = match announcement.leaderless {
                true => leaderless_looks + 1,
                false => 0,
            };
            if !announcement.leaderless || leaderless_looks > LEADERLESS_CHECKS {
                leaderless_looks = 0;
                pause = match self.announce_once(&announcement) {
                    // Back off: a refusal is unlikely to change soon.
                    Some(JoinReply::Refused { .. }) => IDLE_PERIOD,
                    _ => ANNOUNCE_PERIOD,
                };
            }
            std::thread::sleep(pause);
        }
    }

    /// Sends one announcement. Errors are ignored, because the caller checks the membership again
    /// and retries.
    fn announce_once(&self, announcement: &Announcement) -> Option<JoinReply> {
        let request = announcement.request.clone();
        let reply = match announcement.to.is_empty() {
            true => self.admit(request).recv_timeout(ANNOUNCE_TIMEOUT).ok(),
            false => {
                let security = &self.parts().security;
                let asked = &announcement.to;
                peer_transport::request_join(security, asked, &request, ANNOUNCE_TIMEOUT).ok()
            }
        };
        if let Some(reply) = &reply {
            self.announced(reply);
        }
        reply
    }
}

/// Whether this node's membership record is current. The priority counts only once the feature
/// level supports it.
fn is_recorded(status: &NodeStatus, context: &MemberContext) -> bool {
    let known = status.membership.members.get(&status.id);
    known.is_some_and(|member| {
        let stored = MemberContext::decode(&member.context);
        let shown =
            member.priority == stored.priority || status.feature_level < FEATURE_LEVEL_MEMBERSHIP;
        member.context == reannounced(&context.encode(), &member.context, stored.non_voting)
            && shown
    })
}

/// The addresses of all other members, and the seeds.
fn all_peer_addresses(status: &NodeStatus, seeds: &[PeerAddress]) -> Vec<PeerAddress> {
    let members = status.membership.members.keys();
    let addresses = members
        .filter(|id| **id != status.id)
        .filter_map(|id| status.member(*id))
        .map(|member| PeerAddress(member.addresses.peer));
    let all: BTreeSet<PeerAddress> = addresses.chain(seeds.iter().cloned()).collect();
    all.into_iter().collect()
}

/// The `--join` addresses as seed peers.
pub(crate) fn seeds(join: &[String]) -> Arc<[PeerAddress]> {
    join.iter().cloned().map(PeerAddress).collect()
}
