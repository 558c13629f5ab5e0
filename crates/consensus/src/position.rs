//! Identifiers, log positions and entries.
//!
//! Each identifier has its own type, so that an index is never compared with a term. Index 0 with
//! term 0 is the position before the first entry ever written.

use std::fmt;
use std::sync::Arc;

use crate::membership::Membership;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number!(
    /// The id of a cluster member. Never reused, not even after the member was removed.
    NodeId, "n"
);
number!(
    /// A Raft term: at most one leader exists in each.
    Term, "t"
);
number!(
    /// A log index; the first entry ever written has index 1.
    LogIndex, "i"
);
number!(
    /// The id of one of the Raft groups that a process may host. This crate does not use it.
    GroupId, "g"
);
number!(
    /// The caller's id for a proposal, echoed with its result.
    ProposalId, "p"
);
number!(
    /// The caller's id for a read; unique for the lifetime of the replica.
    ReadTicket, "r"
);
number!(
    /// The sequence number of a [`crate::Persist`]; 0 is the state on disk at startup.
    PersistPosition, "w"
);

impl LogIndex {
    /// The index after this one.
    #[must_use]
    pub fn next(self) -> LogIndex {
        LogIndex(self.0 + 1)
    }

    /// The index before this one, saturating at 0.
    #[must_use]
    pub fn previous(self) -> LogIndex {
        LogIndex(self.0.saturating_sub(1))
    }
}

impl Term {
    /// The term after this one.
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

/// The index of an entry together with its term: two logs that share a position share everything before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogPosition {
    /// The entry's index.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
}

impl LogPosition {
    /// Before the first entry ever written.
    pub const ZERO: LogPosition = LogPosition {
        index: LogIndex(0),
        term: Term(0),
    };

    /// Whether a log that ends here is at least as complete as one that ends at `other`: the later last
    /// term wins, then the longer log (Raft §5.4.1).
    #[must_use]
    pub fn is_up_to_date_with(self, other: LogPosition) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index.0, self.term.0)
    }
}

/// Opaque bytes: a command, or the host's data about a member. Cheap to clone.
pub type Payload = Arc<[u8]>;

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The entry's log index.
    pub index: LogIndex,
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's content.
    pub kind: EntryKind,
}

impl Entry {
    /// Index and term together.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        LogPosition {
            index: self.index,
            term: self.term,
        }
    }

    /// The size that counts towards byte limits: the payload plus a fixed overhead.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 32;
        OVERHEAD_BYTES
            + match &self.kind {
                EntryKind::Noop => 0,
                EntryKind::Command(payload) => payload.len(),
                EntryKind::Membership(membership) => membership.bytes(),
            }
    }
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// Appended by each new leader, so that it has an entry of its own term to commit.
    Noop,
    /// A command of the state machine.
    Command(Payload),
    /// A new membership, in effect from this entry on.
    Membership(Membership),
}
