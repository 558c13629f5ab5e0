//! Decides when a new non-voting member has caught up for the first time and may serve reads.
//!
//! A new voter is known to have caught up, because it was promoted. A non-voting member is never
//! promoted, and its own commit index does not show its lag, because that index never passes the
//! end of its log. It therefore uses the leader's commit index, which append requests carry.

use consensus::{Envelope, LogIndex, Message, Replica};

/// The catch-up progress of a node that started without being listed in its own copy of the
/// membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialSync {
    /// Receiving entries; holds the leader's commit index as last announced.
    Copying(Option<LogIndex>),
    /// The log has caught up with the leader's commit index; the entries up to this index remain to
    /// be applied.
    Applying(LogIndex),
    Done,
}

impl InitialSync {
    pub fn of(replica: &Replica) -> InitialSync {
        if is_member(replica) {
            InitialSync::Done
        } else {
            InitialSync::Copying(None)
        }
    }

    pub fn observe(&mut self, envelope: &Envelope) {
        if let InitialSync::Copying(target) = self
            && let Message::AppendRequest { commit, .. } = envelope.message
        {
            *target = (*target).max(Some(commit));
        }
    }

    pub fn advance(&mut self, replica: &Replica) {
        if let InitialSync::Copying(target) = *self
            && target.is_none_or(|target| replica.commit() >= target)
            && is_member(replica)
        {
            *self = InitialSync::Applying(replica.commit());
        }
        let has_vote = *self != InitialSync::Done && replica.membership().is_voter(replica.id());
        if has_vote || matches!(*self, InitialSync::Applying(end) if replica.applied() >= end) {
            *self = InitialSync::Done;
        }
    }
}

fn is_member(replica: &Replica) -> bool {
    replica.membership().members.contains_key(&replica.id())
}
