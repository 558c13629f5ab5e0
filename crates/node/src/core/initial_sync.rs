//! Decides when a new non-voting member has caught up for the first time and may serve reads.
//!
//! A new voter gets this guarantee from its promotion. A non-voting member has no such event, and
//! its own commit index cannot tell it how far behind it is, because that never passes the end of
//! its log. Append requests carry the leader's.

use consensus::{Envelope, LogIndex, Message, Replica};

/// The progress of a directory that was not in its own membership when it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialSync {
    /// Receiving entries; holds the leader's commit index as last announced.
    Copying(Option<LogIndex>),
    /// The log has reached this commit index of the leader; it remains to be applied.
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
