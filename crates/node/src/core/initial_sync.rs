//! Decides when a new member has caught up for the first time and may serve reads.
//!
//! It must have applied the entry that added it, which follows every write from before it joined.
//! A vote does not show that, because the leader promotes a member for its log, not its state.
//!
//! It also applies what the leader had committed by the time that entry arrived, as far as append
//! requests have announced it. That target then stays fixed, so that continuing writes cannot keep
//! a distant member from reaching it.

use consensus::{Envelope, LogIndex, Message, Replica};

/// The catch-up progress of a node that started without being listed in its committed
/// membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialSync {
    /// Receiving entries; holds the leader's commit index as last announced.
    Copying(Option<LogIndex>),
    /// Its addition is committed; the entries up to this index remain to be applied.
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
            && is_member(replica)
        {
            *self = InitialSync::Applying(replica.commit().max(target.unwrap_or_default()));
        }
        if matches!(*self, InitialSync::Applying(end) if replica.applied() >= end) {
            *self = InitialSync::Done;
        }
    }
}

fn is_member(replica: &Replica) -> bool {
    replica
        .committed_membership()
        .members
        .contains_key(&replica.id())
}
