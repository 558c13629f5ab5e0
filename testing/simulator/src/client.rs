//! What a client does, as the world drives it: one operation at a time, carried to a member, worked on there, answered.
//!
//! An operation: [`Workload::begin`] at the client; the request travels to a member the world chooses (usually the leader); a
//! read waits there for its read index; [`Workload::proceed`] on that member's reader makes a command, the world proposes it,
//! and `proceed` is called again with the reply, until it says [`Proceed::Done`]; the answer travels back;
//! [`Workload::end`] at the client. Anything on this way may be lost.
//!
//! A transaction is several operations, one for each statement and one for its end. What they have in common is kept by the
//! member that they come to: see [`Member::transaction`].

use state_machine::{Command, Reader, Reply, SessionStamp, TransactionView};

use crate::Random;

/// A client. Each has one operation under way at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// What the operation that a client begins needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The leader, who proposes commands.
    Write,
    /// Any member, at a read index: [`Workload::proceed`] is called once, and must say [`Proceed::Done`].
    Read,
    /// The member that the client's last operation went to, if it leads: it has something of the client's.
    WriteAgain,
}

/// A member, as an operation finds it.
pub struct Member<'a> {
    /// Its state.
    pub reader: &'a Reader,
    /// The feature level of its cluster.
    pub feature_level: u32,
    /// Its wall clock.
    pub now_ms: i64,
    /// The transaction that the client has open there: its number, and what it sees.
    pub transaction: Option<(i64, TransactionView)>,
}

/// What comes next of an operation that has come to a member.
#[derive(Debug)]
pub enum Proceed {
    /// This command is proposed; `proceed` is called with its reply.
    Propose(Command),
    /// A transaction is opened for the client, in place of one that is open; `proceed` is called again, and finds it.
    Begin {
        /// Its session and number.
        stamp: SessionStamp,
        /// Whether it is to be as if no other had run meanwhile.
        is_strict: bool,
    },
    /// This write becomes a part of the open transaction; `proceed` is called with its reply. Without one the transaction
    /// is over: others have written to the same.
    Execute {
        /// The write.
        command: Command,
        /// Whether an earlier statement of the same request has a result, which fixes the snapshot.
        has_results: bool,
    },
    /// The transaction is committed, or it is looked up whether it was; `proceed` is called with [`Reply::Committed`] or,
    /// if nothing of it will ever take effect, with [`Reply::Failed`].
    Commit(SessionStamp),
    /// The open transaction is given up, and that is the answer to the client.
    Abort,
    /// The workload has noted the answer; it travels back to the client.
    Done,
}

/// How an operation ended, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The answer arrived.
    Done,
    /// Nothing of it was proposed, and nothing will be.
    Failed,
    /// A command of it was proposed or may have been, and no answer came: it may take effect any time, or never.
    Unknown,
}

/// What a number of clients do, and what they must have seen. Holds the state of each client's operation itself.
pub trait Workload {
    /// The client's next operation; `None`: it pauses. `now` is the simulated time in microseconds.
    fn begin(&mut self, client: ClientId, random: &mut Random, now: u64) -> Option<Kind>;

    /// The client's operation is at a member; `reply` is that of the command proposed last. `Err` is a finding, a reply
    /// that must not be given for example.
    fn proceed(
        &mut self,
        client: ClientId,
        member: &Member<'_>,
        reply: Option<Reply>,
    ) -> Result<Proceed, String>;

    /// The client learns how its operation ended. After [`End::Unknown`] or [`End::Failed`] the next `begin` may try the same
    /// again (as a driver retries a write under the same session stamp), without a sign to the world.
    fn end(&mut self, client: ClientId, end: End, now: u64) -> Result<(), String>;

    /// Whether enough was done; the world stops asking then.
    fn is_over(&self) -> bool {
        false
    }

    /// After everything has healed and every member has applied everything: what a member holds, against what the clients
    /// were told. Called once, with the reader of one member; all members are known to hold the same.
    fn judge(&mut self, reader: &Reader) -> Result<(), String>;
}
