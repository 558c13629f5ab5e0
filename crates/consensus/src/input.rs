//! A replica's inputs: its configuration, its recovered state, and the events passed to `step`.

use crate::membership::{Membership, MembershipChange};
use crate::messages::Envelope;
use crate::position::{
    Entry, LogIndex, LogPosition, NodeId, Payload, PersistPosition, ProposalId, ReadTicket, Term,
};

/// The parameters of one replica. Times are in ticks, whose length the host chooses.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this replica.
    pub id: NodeId,
    /// Whether this replica is a witness. Must agree with [`crate::Member::witness`].
    pub witness: bool,
    /// The random seed. Must differ between replicas and between restarts, because the ids of
    /// forwarded reads are derived from it.
    pub seed: u64,
    /// The shortest election timeout.
    pub election_ticks_min: u32,
    /// The longest election timeout.
    pub election_ticks_max: u32,
    /// Keeps election timeouts and check-quorum from growing with [`Input::RoundTrip`]. Timeouts
    /// for the reply to a request include the round trip regardless of this setting.
    pub fixed_election_timeout: bool,
    /// The leader's heartbeat interval.
    pub heartbeat_ticks: u32,
    /// The size limit of one append request; a larger entry is sent alone.
    pub append_bytes_max: usize,
    /// The limit on append requests in flight to one follower.
    pub inflight_messages_max: usize,
    /// The limit on bytes in flight to one follower; the last append request may exceed it.
    pub inflight_bytes_max: usize,
    /// Proposals are refused once uncommitted entries reach this size.
    pub uncommitted_bytes_max: usize,
    /// The size up to which applied entries stay cached for slow followers.
    pub cache_bytes_max: usize,
    /// Whether a leader sends witnesses their entries only once per tick, while the data voters
    /// commit promptly without them.
    pub batches_witness_appends: bool,
    /// The duration of a leader lease. With `None`, the default, every batch of linearizable reads
    /// costs a heartbeat round. With `Some(ticks)`, the leader serves reads without a round for
    /// `ticks` after it sent heartbeats that a quorum acknowledged.
    ///
    /// Leases assume that:
    /// - `ticks` on the leader never last longer than `election_ticks_min - 1` on any voter;
    /// - the clock keeps running while the process or machine is suspended;
    /// - a host that fell behind delivers all missed ticks, or [`Input::TicksSkipped`], before or
    ///   together with the reads that arrived meanwhile.
    ///
    /// All replicas must use the same value, because voters enforce the lease: they do not campaign
    /// at once when the leader's connection is reset, and grant no vote within `election_ticks_min`
    /// of hearing from a leader or of their own start.
    pub lease_ticks: Option<u32>,
}

impl Config {
    /// The defaults for a tick of 10 ms: elections after 150-300 ms, a heartbeat every 50 ms.
    #[must_use]
    pub fn new(id: NodeId, seed: u64) -> Config {
        Config {
            id,
            witness: false,
            seed,
            election_ticks_min: 15,
            election_ticks_max: 30,
            fixed_election_timeout: false,
            heartbeat_ticks: 5,
            append_bytes_max: 1 << 20,
            inflight_messages_max: 64,
            inflight_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            cache_bytes_max: 32 << 20,
            batches_witness_appends: true,
            lease_ticks: None,
        }
    }

    pub(crate) fn check(&self) {
        assert!(
            self.heartbeat_ticks >= 1,
            "config of {}: heartbeat_ticks must be at least 1",
            self.id
        );
        assert!(
            self.election_ticks_min > self.heartbeat_ticks,
            "config of {}: election_ticks_min must exceed heartbeat_ticks",
            self.id
        );
        assert!(
            self.election_ticks_max > self.election_ticks_min,
            "config of {}: election_ticks_max must exceed election_ticks_min",
            self.id
        );
        assert!(
            self.inflight_messages_max >= 1 && self.append_bytes_max >= 1,
            "config of {}: append_bytes_max and inflight_messages_max must be at least 1",
            self.id
        );
        assert!(
            self.lease_ticks
                .is_none_or(|ticks| ticks >= 1 && ticks.saturating_add(1) < self.election_ticks_min),
            "config of {}: lease_ticks must be below election_ticks_min - 1",
            self.id
        );
    }
}

/// The persistent state besides the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The newest term seen.
    pub term: Term,
    /// The candidate that this replica voted for in that term.
    pub vote: Option<NodeId>,
    /// Advisory: a lower bound on the commit index.
    pub commit: LogIndex,
}

/// The state recovered from disk at startup.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Term, vote and the advisory commit index.
    pub hard_state: HardState,
    /// The membership as of `log_start`, or as of any index from there to `applied` (the changes in
    /// between are in `entries`). Empty for a joining replica that waits to be contacted by a
    /// leader.
    pub membership: Membership,
    /// The position just before the first entry still on disk.
    pub log_start: LogPosition,
    /// The durably applied index, between `log_start.index` and the last entry. If the state
    /// machine is ahead of the log, or its last entry has another term than the log's entry at that
    /// index, a snapshot was installed just before a crash. `log_start` must then be the state
    /// machine's position, and `entries` must be empty.
    pub applied: LogIndex,
    /// The terms of the entries after `log_start` that are not loaded into memory, run-length
    /// encoded as (first index, term) pairs. Either empty, or covers all entries up to `applied`.
    pub terms: Vec<(LogIndex, Term)>,
    /// All entries after `log_start`, or after `applied` if `terms` is not empty, in order.
    pub entries: Vec<Entry>,
}

/// A command to be replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The caller's id for the proposal, returned with the result.
    pub id: ProposalId,
    /// The command.
    pub payload: Payload,
}

/// A completely received snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The sender.
    pub leader: NodeId,
    /// The sender's term.
    pub leader_term: Term,
    /// The last entry the snapshot includes. It is committed.
    pub position: LogPosition,
    /// The members as of `position`.
    pub membership: Membership,
    /// The snapshot's format and size. Used only by the hosts, not by this crate.
    pub content: SnapshotContent,
}

/// How the hosts transfer a snapshot, and its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotContent {
    /// The snapshot is sent as keys and their values.
    Entries {
        /// The estimated key count; 0 if unknown.
        keys_estimated: u64,
    },
    /// The snapshot is sent as the files of the storage engine.
    Files {
        /// The total size of the files.
        bytes: u64,
    },
}

/// An event that the host, the code that does a replica's I/O, reports to the replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// A tick of the clock passed.
    Tick,
    /// A message arrived.
    Receive(Envelope),
    /// Commands to replicate.
    Propose(Vec<Proposal>),
    /// A membership change.
    ProposeMembership {
        /// The caller's id for the proposal, returned with the result.
        id: ProposalId,
        /// The change.
        change: MembershipChange,
    },
    /// Linearizable reads that need a read index; a follower forwards them to the leader.
    Read(Vec<ReadTicket>),
    /// All writes up to and including this sequence number are on disk.
    Durable(PersistPosition),
    /// The state machine has applied all entries up to this index.
    Applied(LogIndex),
    /// Part of a message from this peer has arrived, which shows only that the peer is alive.
    /// Without this input, a large message would delay the heartbeats queued behind it and trigger
    /// an election.
    PeerHeard(NodeId),
    /// A sample of the network round trip to a member. The host measures every member about
    /// every 100 ticks, whatever the roles.
    RoundTrip {
        /// The member that answered.
        peer: NodeId,
        /// The round-trip time, rounded down.
        ticks: u32,
    },
    /// The connection to or from this peer was reset.
    PeerDisconnected(NodeId),
    /// The answer to [`crate::Effects::fetch`].
    EntriesFetched {
        /// The follower that needs the entries.
        to: NodeId,
        /// Consecutive entries from the requested index; empty if they were compacted.
        entries: Vec<Entry>,
    },
    /// The answer to [`crate::Effects::send_snapshot`].
    SnapshotSent {
        /// The follower to which the snapshot was sent.
        to: NodeId,
        /// The last entry that the snapshot included.
        position: LogPosition,
        /// Whether the transfer completed.
        delivered: bool,
    },
    /// On a follower: a snapshot is completely received and durably staged. If the resulting
    /// effects lack `install_snapshot`, the snapshot is stale and may be discarded.
    SnapshotStaged(SnapshotMeta),
    /// Entries up to this position were removed from the log on disk. On a witness, the position
    /// must not exceed [`crate::Replica::witness_floor`].
    LogCompacted(LogPosition),
    /// Some member still needs the entries after this index. A leader sends the index in its
    /// heartbeats, so that the followers retain those entries too, in case one of them becomes
    /// leader. It has no effect on the protocol.
    LogNeededAfter(LogIndex),
    /// Requests a leadership transfer.
    TransferLeadership {
        /// The successor; `None` selects the most caught-up voter.
        to: Option<NodeId>,
    },
    /// On a leader: step down at once, and ask the voter with the longest log to campaign. Unlike a
    /// transfer, this needs no append to arrive, and may lose uncommitted entries.
    Resign,
    /// On a leader: send these members a heartbeat now, because the host is waiting for the reply.
    SendHeartbeats(Vec<NodeId>),
    /// Whether this replica's disk is full. A replica with a full disk reports it to the leader and
    /// yields leadership to other voters. It still votes, and leads if no other voter can.
    DiskFull(bool),
    /// Whether this replica declines leadership, as if its priority were 0. The replica reports
    /// this to the leader, which then does not choose it as a successor. It still votes and
    /// replicates.
    Abstain(bool),
    /// The host was delayed and dropped ticks. Invalidates the current lease; has no effect without
    /// leases.
    TicksSkipped,
}
