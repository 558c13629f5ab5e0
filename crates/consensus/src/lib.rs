//! Raft as a pure function of its inputs.
//!
//! A [`Replica`] receives events ([`Input`]) and returns the actions to perform ([`Effects`]). It
//! has no clock (time arrives as ticks), no randomness but its seed, no files, sockets or threads,
//! and returns no errors: misuse by the host panics, and an invalid message from a peer is ignored.
//!
//! The *host* is the code that drives a replica and does its I/O. A *wake-up* is one batch of
//! inputs that the host passes to the replica. A *persist* is one write to the log on disk,
//! identified by a sequence number, its *position*.
//!
//! # Requirements on the host
//! 1. Persists reach the disk in position order, and the parts of one persist in field order.
//!    `send_after_sync` is held until `sync_position` is durable; `send_now` is sent at once.
//! 2. Messages may be lost, duplicated, delayed and reordered, but not altered, and reach only this
//!    group of this cluster.
//! 3. `apply` is applied in order, and [`Input::Applied`] reports progress. [`Input::LogCompacted`]
//!    never reports an index beyond the durably applied index.
//! 4. After a failed write or sync the process stops; it neither reports [`Input::Durable`] nor
//!    retries.
//! 5. Every [`Fetch`] and every `send_snapshot` is answered, even if it fails.
//! 6. Each start uses a new seed, from which the ids of forwarded reads are derived.
//! 7. With leases, ticks meet the requirements of [`Config::lease_ticks`], and dropped ticks are
//!    reported with [`Input::TicksSkipped`].
//! 8. A removed member stays reachable until shortly after its removal commits, so that the leader
//!    can notify it.
//! 9. A witness removes no entry above [`Replica::witness_floor`], whatever its limits.
//!
//! # The protocol
//! **Elections.** A follower whose randomized election timeout expires requests pre-votes, which
//! are not binding. With a quorum of pre-votes it starts a term, persists its own vote, and
//! requests votes once that vote is durable. A replica in contact with a leader refuses these
//! requests, so a partitioned or removed replica cannot disrupt the cluster. Concurrent
//! pre-candidates do not split the vote: the one with the longer log, or else the higher priority
//! or id, refuses the other's pre-vote.
//!
//! If only a voter with a stale log reaches a quorum, it fetches the newest log of that quorum and
//! then campaigns; `leader_election/log_fetch.rs` has the safety argument.
//!
//! A leader steps down if it hears from no quorum for the maximum election timeout (check-quorum),
//! or if its disk stalls for four such timeouts while another voter's disk works. When the
//! leader's connection is reset, its followers consider it unreachable and campaign within two
//! ticks (later at a lower priority), with quick retries. If the leader is in fact alive, the
//! leader and its connected followers refuse the pre-votes, and its next heartbeat ends the
//! campaign.
//!
//! Timeouts grow with the measured round trips to the leader and the voters ([`Input::RoundTrip`]).
//! They also grow, within bounds, after a leader that was presumed dead returns or the local disk
//! is slow, because on a busy machine a new leader would be equally slow. Voters of lower priority
//! wait longer before they campaign. A leader transfers leadership once a voter of higher priority
//! has been active and caught up for a while.
//!
//! **Replication.** The leader appends proposals to its log and sends them at the end of the
//! wake-up; its disk write overlaps the followers'. A follower is probed until the match index is
//! known, and then entries are pipelined. A rejection carries the last position that may match, so
//! that whole terms are skipped. An entry of the leader's term commits when it is durable on a
//! quorum, and all earlier entries commit with it. A replica applies entries that are committed and
//! locally durable.
//!
//! **Membership.** One change is in progress at a time; it takes effect when appended and is rolled
//! back when truncated. A leader makes no change before it has committed an entry of its term. A
//! change of more than one voter goes through joint consensus, in which a quorum is a majority of
//! both the old and the new voters (the two *halves*); the leader ends the joint membership once
//! that membership is committed (Raft §6). A change is refused if no majority of the new voters is
//! reachable, or if it promotes a lagging learner. A leader whose removal is committed transfers
//! leadership and steps down. A voter still campaigns until it knows that its removal is committed.
//!
//! **Reads.** The leader confirms its leadership with one heartbeat round for all queued reads, and
//! returns the commit index from the start of the round (ReadIndex). Followers request that index
//! from the leader. With leases, which are off by default, a leader recently acknowledged by a
//! quorum needs no round; [`Config::lease_ticks`] lists the assumptions.
//!
//! **Snapshots.** A follower that needs compacted entries gets a snapshot, streamed and staged by
//! the hosts. A snapshot holds only committed state, so the follower may install one from any
//! sender, unless the follower's log already has those entries.
//!
//! **Witnesses.** A witness votes and keeps the log, but has no state machine and never leads. It
//! retains every entry that some data voter lacks, and a stale data voter fetches them before it
//! campaigns; `witness/mod.rs` has the rules and the safety argument.
//!
//! `tests/pitfalls.md` maps Raft's known pitfalls to tests, and `tests/golden/` holds golden
//! scripts. `tests/exploration.rs` checks every interleaving of small clusters, and
//! `tests/random_schedules.rs` random interleavings of larger clusters.
//!
//! # Caveats
//! - Without leases every linearizable read costs a heartbeat round, shared by all waiting reads.
//! - A failed transfer disables the leader's lease for the rest of its term, because `TimeoutNow`
//!   may still be in flight.
//! - A voter that lost its disk must not rejoin under its old id.
//! - A removed member is notified once, if reachable; after that it is treated as a non-member.
//! - A cluster's initial membership is in [`Recovered`], not in its log; a joining replica is sent
//!   a membership that includes it.
#![forbid(unsafe_code)]

mod durability;
mod effects;
mod input;
mod invariants;
mod leader_election;
mod linearizable_reads;
mod log;
mod log_replication;
mod membership;
mod messages;
mod position;
mod receive;
mod replica;
mod roles;
mod witness;

pub use effects::{Effects, Fetch, LeadEnd, Persist, ProposalResult, WitnessReset};
pub use input::{Config, HardState, Input, Proposal, Recovered, SnapshotContent, SnapshotMeta};
pub use membership::{
    DEFAULT_PRIORITY, MEMBERS_MAX, Member, Membership, MembershipChange, MembershipRefusal,
    VOTERS_MAX, bootstrap,
};
pub use messages::{AppendOutcome, Envelope, LogBatch, Message};
pub use position::{
    Entry, EntryKind, GroupId, LogIndex, LogPosition, NodeId, Payload, PersistPosition, ProposalId,
    ReadTicket, Term,
};
pub use replica::{PeerProgress, Replica};
pub use roles::RoleName;
