//! One replica and its disk as an immutable value. An event yields one successor for each number of
//! pending writes that may reach the disk.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::recoverability::Disk;
use consensus::{
    Config, Effects, Entry, EntryKind, Envelope, HardState, Input, LogIndex, LogPosition,
    Membership, Message, NodeId, Persist, PersistPosition, Recovered, Replica, RoleName,
    SnapshotContent, SnapshotMeta, Term,
};

pub const ELECTION_TICKS_MIN: u32 = 2;
pub const ELECTION_TICKS_MAX: u32 = 6;

pub fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A message with its hash. A snapshot travels as a `WitnessReset`, which has the same fields.
#[derive(Clone, Debug)]
pub struct Letter {
    pub envelope: Envelope,
    pub hash: u64,
}

/// An event on one node.
#[derive(Clone, Debug)]
pub enum Event {
    Deliver(Arc<Letter>),
    Propose(u64),
    Change(consensus::MembershipChange),
    /// Ticks the node until it requests pre-votes, offers its log or starts a new term.
    Timeout,
    /// Ticks a follower until its leader no longer counts as recently heard, but not until it
    /// campaigns.
    Quiet,
    /// One tick of a leader, which sends heartbeats.
    Heartbeat,
    /// Ticks a leader until it steps down; its messages are lost meanwhile.
    LoseTouch,
    /// Resets the node's connection to its leader.
    Reset,
    /// Removes the log up to the applied index, or on a witness up to the floor.
    Compact,
    /// Crashes and restarts; the first `kept` pending writes survive.
    Crash {
        kept: usize,
    },
}

#[derive(Clone)]
pub struct Node {
    pub replica: Replica,
    is_witness: bool,
    /// The durably applied position, and the membership there.
    state: (LogPosition, Membership),
    hard_state: HardState,
    log_start: LogPosition,
    entries: Vec<Entry>,
    writes: VecDeque<Persist>,
    synced: PersistPosition,
    held: VecDeque<(PersistPosition, Vec<Envelope>)>,
    starts: u64,
    pub hash: u64,
}

/// A node after an event, and the messages that it sent.
pub struct Outcome {
    pub node: Arc<Node>,
    pub sent: Vec<Arc<Letter>>,
}

fn config(id: NodeId, starts: u64, witness: bool) -> Config {
    Config {
        witness,
        // The search delays messages by itself.
        batches_witness_appends: false,
        election_ticks_min: ELECTION_TICKS_MIN,
        election_ticks_max: ELECTION_TICKS_MAX,
        heartbeat_ticks: 1,
        // One entry per message, so that each can be lost separately.
        append_bytes_max: 1,
        inflight_bytes_max: if witness { 1 } else { 1 << 20 },
        ..Config::new(id, id.0 * 1_000 + starts)
    }
}

impl Node {
    pub fn new(id: NodeId, membership: Membership) -> Node {
        Node::with_log(id, membership, Term(0), &[])
    }

    /// A node that starts in `term`. `log` lists the term of each entry on its disk.
    pub fn with_log(id: NodeId, membership: Membership, term: Term, log: &[u64]) -> Node {
        let entries = (1..).zip(log).map(|(index, term)| Entry {
            index: LogIndex(index),
            term: Term(*term),
            kind: EntryKind::Noop,
        });
        let entries: Vec<Entry> = entries.collect();
        let hard_state = HardState {
            term,
            ..HardState::default()
        };
        let recovered = Recovered {
            hard_state,
            membership: membership.clone(),
            entries: entries.clone(),
            ..Recovered::default()
        };
        let is_witness = membership.is_witness(id);
        let (replica, effects) = Replica::new(config(id, 1, is_witness), recovered);
        let mut node = Node {
            replica,
            is_witness,
            state: (LogPosition::ZERO, membership),
            hard_state,
            log_start: LogPosition::ZERO,
            entries,
            writes: VecDeque::new(),
            synced: PersistPosition(0),
            held: VecDeque::new(),
            starts: 1,
            hash: 0,
        };
        let sent = node.take(effects);
        assert!(sent.is_empty(), "a replica that starts says nothing");
        node.rehash();
        node
    }

    fn rehash(&mut self) {
        let disk = (&self.hard_state, &self.entries, &self.writes, &self.held);
        self.hash = hash_of(&(&self.replica, disk, self.starts, self.state.0));
    }

    pub fn disk(&self) -> Disk<'_> {
        Disk::new(self.state.0, self.log_start, &self.entries)
    }

    /// The hash of everything that survives a crash.
    pub fn disk_hash(&self) -> u64 {
        hash_of(&(self.replica.id(), self.hard_state, self.disk()))
    }

    pub fn term_on_disk(&self) -> Term {
        self.hard_state.term
    }

    /// Whether a message may still have an effect, now or after a crash. Replies of an older term
    /// have none.
    pub fn may_be_affected_by(&self, envelope: &Envelope) -> bool {
        let own = self.hard_state.term;
        match envelope.message {
            Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::PreVoteReply { granted: false }
            | Message::LogRequest { .. }
            | Message::LogReply(_)
            | Message::TimeoutNow => envelope.term >= own,
            Message::PreVoteReply { granted: true } => envelope.term > own,
            _ => true,
        }
    }

    pub fn writes(&self) -> usize {
        self.writes.len()
    }

    /// All outcomes of `event`: one for each prefix of the pending writes that reaches the disk.
    pub fn after(&self, event: &Event) -> Vec<Outcome> {
        let mut node = self.clone();
        let mut sent = node.happen(event);
        let mut outcomes = Vec::new();
        loop {
            node.rehash();
            outcomes.push(outcome(&node, &sent));
            match node.sync() {
                Some(released) => sent.extend(released),
                None => return outcomes,
            }
        }
    }

    fn happen(&mut self, event: &Event) -> Vec<Envelope> {
        match event {
            Event::Deliver(letter) => self.receive(letter.envelope.clone()),
            Event::Compact => self.compact(),
            Event::Propose(number) => {
                let payload = Arc::from(number.to_le_bytes().to_vec());
                let id = consensus::ProposalId(*number);
                self.step(Input::Propose(vec![consensus::Proposal { id, payload }]))
            }
            Event::Change(change) => self.step(Input::ProposeMembership {
                id: consensus::ProposalId(0),
                change: change.clone(),
            }),
            Event::Timeout => self.time_out(),
            Event::Quiet => {
                let ticks = 0..ELECTION_TICKS_MIN;
                ticks.flat_map(|_| self.step(Input::Tick)).collect()
            }
            Event::Heartbeat => self.step(Input::Tick),
            Event::LoseTouch => {
                while self.replica.role() == RoleName::Leader {
                    self.step(Input::Tick);
                }
                Vec::new()
            }
            Event::Reset => {
                let leader = self.replica.leader().expect("somebody to lose");
                self.step(Input::PeerDisconnected(leader))
            }
            Event::Crash { kept } => {
                self.crash(*kept);
                Vec::new()
            }
        }
    }

    fn receive(&mut self, envelope: Envelope) -> Vec<Envelope> {
        match envelope.message {
            Message::WitnessReset {
                position,
                membership,
            } if !self.is_witness => self.step(Input::SnapshotStaged(SnapshotMeta {
                leader: envelope.from,
                leader_term: envelope.term,
                position,
                membership,
                content: SnapshotContent::Entries { keys_estimated: 0 },
            })),
            _ => self.step(Input::Receive(envelope)),
        }
    }

    fn compact(&mut self) -> Vec<Envelope> {
        let mut index = self.replica.applied();
        if self.is_witness {
            index = index.min(self.replica.witness_floor());
        }
        if index <= self.state.0.index {
            return Vec::new();
        }
        self.state = self.state_at(index);
        self.log_start = self.state.0;
        self.entries.retain(|entry| entry.index > index);
        self.step(Input::LogCompacted(self.log_start))
    }

    /// The position and the membership of an applied index.
    fn state_at(&self, index: LogIndex) -> (LogPosition, Membership) {
        let mut state = self.state.clone();
        let later = self
            .entries
            .iter()
            .filter(|it| it.index > self.state.0.index);
        for entry in later.take_while(|it| it.index <= index) {
            state.0 = entry.position();
            if let EntryKind::Membership(membership) = &entry.kind {
                state.1 = membership.clone();
            }
        }
        state
    }

    /// Sends the applied state. The sender counts it as delivered, even if it is lost.
    fn send_snapshot(&mut self, to: NodeId) -> Vec<Envelope> {
        let involves_witness = self.is_witness || self.replica.membership().is_witness(to);
        assert!(!involves_witness, "a witness has no state");
        let (position, membership) = self.state_at(self.replica.applied());
        let snapshot = Envelope {
            from: self.replica.id(),
            to,
            term: self.replica.term(),
            message: Message::WitnessReset {
                position,
                membership,
            },
        };
        let mut sent = self.step(Input::SnapshotSent {
            to,
            position,
            delivered: true,
        });
        sent.push(snapshot);
        sent
    }

    /// Ticks the node until it requests pre-votes, offers its log or, as the sole voter, campaigns.
    fn time_out(&mut self) -> Vec<Envelope> {
        let mut sent = Vec::new();
        for _ in 0..2 * ELECTION_TICKS_MAX {
            let term = self.replica.term();
            sent.extend(self.step(Input::Tick));
            let asks = |envelope: &Envelope| {
                matches!(
                    envelope.message,
                    Message::PreVoteRequest { .. } | Message::WitnessOffer { .. }
                )
            };
            if sent.iter().any(asks) || self.replica.term() > term {
                break;
            }
        }
        sent
    }

    fn step(&mut self, input: Input) -> Vec<Envelope> {
        let effects = self.replica.step(input);
        let mut sent = self.take(effects);
        let released = self.replica.commit().min(self.replica.durable());
        if released > self.replica.applied() {
            let effects = self.replica.step(Input::Applied(released));
            sent.extend(self.take(effects));
        }
        sent
    }

    fn take(&mut self, effects: Effects) -> Vec<Envelope> {
        let mut sent = effects.send_now;
        for envelope in &mut sent {
            // Only the host reads `applied`. Clear it, so that replies that differ only in this
            // field do not multiply the states.
            if let Message::HeartbeatReply { applied, .. } = &mut envelope.message {
                *applied = consensus::LogIndex(0);
            }
        }
        self.writes.extend(effects.persist);
        if effects.sync_position <= self.synced {
            sent.extend(effects.send_after_sync);
        } else if !effects.send_after_sync.is_empty() {
            let held = (effects.sync_position, effects.send_after_sync);
            self.held.push_back(held);
        }
        if let Some(snapshot) = effects.install_snapshot {
            self.state = (snapshot.position, snapshot.membership);
        }
        if let Some(reset) = effects.reset_witness {
            self.state = (reset.position, reset.membership);
        }
        for to in effects.send_snapshot {
            sent.extend(self.send_snapshot(to));
        }
        sent
    }

    /// Syncs the oldest write and returns the messages that this releases.
    fn sync(&mut self) -> Option<Vec<Envelope>> {
        let persist = self.writes.pop_front()?;
        let position = persist.position;
        self.write(persist);
        self.synced = position;
        let mut sent = Vec::new();
        while let Some((_, held)) = self.held.pop_front_if(|(needs, _)| *needs <= position) {
            sent.extend(held);
        }
        sent.extend(self.step(Input::Durable(position)));
        Some(sent)
    }

    fn write(&mut self, persist: Persist) {
        if let Some(hard_state) = persist.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(position) = persist.reset_to {
            self.log_start = position;
            self.entries.clear();
        }
        if let Some(first) = persist.entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
        }
        self.entries.extend(persist.entries);
    }

    fn crash(&mut self, kept: usize) {
        let writes: Vec<Persist> = self.writes.drain(..).take(kept).collect();
        for persist in writes {
            self.write(persist);
        }
        self.held.clear();
        self.synced = PersistPosition(0);
        self.starts += 1;
        if self.log_start != self.state.0 {
            // The crash came between the installation of a state and the reset of the log.
            self.log_start = self.state.0;
            self.entries.clear();
        }
        let recovered = Recovered {
            hard_state: self.hard_state,
            membership: self.state.1.clone(),
            log_start: self.log_start,
            applied: self.log_start.index,
            terms: Vec::new(),
            entries: self.entries.clone(),
        };
        let config = config(self.replica.id(), self.starts, self.is_witness);
        let (replica, effects) = Replica::new(config, recovered);
        self.replica = replica;
        let sent = self.take(effects);
        assert!(sent.is_empty(), "a replica that starts says nothing");
        let released = self.replica.commit().min(self.replica.durable());
        if released > self.replica.applied() {
            let effects = self.replica.step(Input::Applied(released));
            let sent = self.take(effects);
            assert!(sent.is_empty(), "applying says nothing");
        }
    }
}

fn outcome(node: &Node, sent: &[Envelope]) -> Outcome {
    let letters = sent.iter().map(|envelope| {
        let hash = hash_of(envelope);
        let envelope = envelope.clone();
        Arc::new(Letter { envelope, hash })
    });
    Outcome {
        node: Arc::new(node.clone()),
        sent: letters.collect(),
    }
}
