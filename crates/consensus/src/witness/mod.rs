//! Witnesses: members that vote and keep the log, but have no state machine and never lead.
//!
//! To Raft, a witness is an ordinary voter that does not campaign, so elections and commits are as
//! safe as without it. The new risk is to *recoverability*: a witness cannot send a snapshot, so an
//! entry that it drops could be left on the leader alone. The rules below ensure that every
//! majority contains a data voter that can obtain that majority's newest log, and win with it.
//!
//! 1. **A witness offers its log instead of campaigning**, and a stale data voter fetches it
//!    (`offers.rs`).
//! 2. **A witness removes no entry above the *floor***, an index that is committed and durable on
//!    every data voter (`floor.rs`).
//! 3. **A witness that is behind the leader's log is reset**, but only to a position that every
//!    data voter has (`reset.rs`).
//! 4. **A data learner is promoted only if it has every floor** and every such position.
//! 5. **Witnesses alone never form a majority**, so every majority has a data voter. Their priority
//!    counts as 0, so a membership also needs a data voter that can lead.
//!
//! # Safety
//! The invariant is that *the start of a witness's log is durable on every data voter*, in the
//! committed membership and in each one that may still commit. A majority's newest log has all
//! committed entries. If a data voter holds it, that voter can win. Otherwise any data voter of the
//! majority has the start of that log, and can fetch the rest.
//!
//! - **A floor is an entry of its leader's term.** A data voter that has it cannot lose it: every
//!   later leader has it, and so has every log that is newer and may be fetched. An older committed
//!   entry would not do, because a fetch can replace it (Figure 8 of the Raft paper).
//! - **Uncommitted memberships.** A floor also shows that its leader has committed in its own term,
//!   so no uncommitted membership of an earlier leader can return. The leader's own may be rolled
//!   back, so the floor covers the data voters of both the committed and the latest membership.
//! - **Later memberships.** A leader promotes a data learner only if the learner has the first
//!   entry of the leader's term, and whatever the leader has itself announced. Every floor of an
//!   earlier term is committed, and so precedes that entry, even if the leader never heard of it.
//!   Removals and demotions only reduce the set of data voters.
//! - **Leader changes and restarts.** A floor therefore stays valid, and a new leader starts from
//!   the last one that it heard. It is not persisted: a lower floor only retains more. Rule 4
//!   lapses while a cluster has no witness, so a data member forgets the floor when it appends such
//!   a membership, or installs a snapshot that may hide one.
//! - **Truncation.** A witness's uncommitted entries are above the floor, and are replaced like any
//!   follower's. A reset discards only entries that every data voter has, or that cannot commit.
//!
//! # Caveats
//! - While a data voter is absent, the floor stands still and the witnesses' logs grow. A witness
//!   whose disk is full is a slow follower; its host reports that with [`crate::Input::DiskFull`].
//! - While a data member is absent, a witness that is new or behind the leader's log may have to
//!   wait until that member returns or is removed ([`crate::PeerProgress::awaits_floor`]). The
//!   witness of exactly two data members does not wait, once the leader knows that their membership
//!   of three voters is committed.
//! - A data voter of priority 0 does not lead in place of a witness.

pub(crate) mod batching;
pub(crate) mod floor;
mod offers;
mod reset;
