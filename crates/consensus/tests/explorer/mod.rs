//! A bounded model checker over every interleaving of a small cluster of production replicas.
//!
//! **What is explored.** At any time a node may receive any message ever sent, crash, time out,
//! lose its connection, compact its log or get a proposal, within the scenario's limits. Messages
//! and snapshots are never removed, which models loss (never received), duplication (received
//! twice), reordering (received late) and partitions. After each step, any number of the node's
//! pending writes may reach the disk; a crash loses the remaining writes.
//!
//! **Reductions.** A write that completes between two steps of its node is equivalent to one that
//! completes right after the earlier step, because the messages that it releases can be delayed
//! arbitrarily. So syncs are not interleaved with other nodes' steps. A crashed node restarts at
//! once, because being down is equivalent to receiving nothing. States are compared by a hash that
//! excludes random values; the search decides when timers fire. Replies of a term below the
//! receiver's durable term are dropped, as they have no effect. The outcomes of each node state and
//! event are memoized.
//!
//! **What is checked** in every state: election safety, log matching, leader completeness, state
//! machine safety and monotonic commit indexes; and the core's own invariants in every step. With
//! witnesses, also that every majority can recover (`recovery.rs`).

pub mod node;
mod recovery;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use consensus::{
    Envelope, LogIndex, Membership, MembershipChange, Message, NodeId, RoleName, Term,
};
use node::{Event, Letter, Node, Outcome, hash_of};

/// How many times each kind of event may occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    pub proposals: u8,
    pub changes: u8,
    pub timeouts: u8,
    pub quiets: u8,
    pub heartbeats: u8,
    pub lost_touches: u8,
    pub resets: u8,
    pub crashes: u8,
    pub compactions: u8,
    /// How many events may leave their node with unsynced writes.
    pub lags: u8,
}

/// The membership changes to propose, and the nodes that each kind of fault may hit, as indexes
/// into `World::nodes`.
#[derive(Clone, Default)]
pub struct Scenario {
    pub changes: Vec<MembershipChange>,
    pub time_out: Vec<usize>,
    pub quiet: Vec<usize>,
    pub crash: Vec<usize>,
    pub lag: Vec<usize>,
    pub compact: Vec<usize>,
    /// The nodes that have no events.
    pub down: Vec<usize>,
    /// A pair of nodes between which all messages are lost, in both directions.
    pub cut: Option<(usize, usize)>,
}

/// History variables: the leader of each term, and the committed entries.
#[derive(Clone, Debug, Default, Hash)]
struct History {
    leaders: BTreeMap<Term, NodeId>,
    /// For each committed entry, starting at index 1: its term, and the term in which it was
    /// committed.
    committed: Vec<(Term, Term)>,
    /// The membership as of the last committed entry.
    membership: Membership,
}

#[derive(Clone)]
pub struct World {
    nodes: Vec<Arc<Node>>,
    /// All messages ever sent, ordered by hash.
    sent: Vec<Arc<Letter>>,
    history: Arc<History>,
    left: Budget,
}

/// How a state was reached.
#[derive(Clone)]
struct Origin {
    from: usize,
    node: usize,
    event: Event,
    synced: usize,
}

pub struct Found {
    pub states: usize,
    pub depth: usize,
    /// Whether every reachable state was explored.
    pub exhausted: bool,
    /// How many different majorities of disks were restarted to check liveness.
    pub recoveries: usize,
}

impl World {
    pub fn new(nodes: Vec<Node>, left: Budget) -> World {
        let history = History {
            membership: nodes[0].replica.membership().clone(),
            ..History::default()
        };
        World {
            nodes: nodes.into_iter().map(Arc::new).collect(),
            sent: Vec::new(),
            history: Arc::new(history),
            left,
        }
    }

    fn hash(&self) -> u64 {
        let nodes: Vec<u64> = self.nodes.iter().map(|node| node.hash).collect();
        let sent = self.sent.iter();
        let sent = sent.fold(0_u64, |sum, letter| sum.wrapping_add(letter.hash));
        hash_of(&(nodes, sent, self.sent.len(), &self.history, self.left))
    }

    /// Sets up a scenario: runs one event, then syncs all writes and delivers all messages in order
    /// until the cluster is idle. These messages are not kept.
    pub fn settle(&mut self, place: usize, event: &Event) {
        self.settle_delaying(place, event, |_| false);
    }

    /// Like [`World::settle`], but leaves the messages that `delays` selects to the search.
    pub fn settle_delaying(
        &mut self,
        place: usize,
        event: &Event,
        delays: impl Fn(&Envelope) -> bool,
    ) {
        let mut events = VecDeque::from([(place, event.clone())]);
        while let Some((place, event)) = events.pop_front() {
            let mut outcomes = self.nodes[place].after(&event);
            let outcome = outcomes.pop().expect("an event has an outcome");
            self.nodes[place] = outcome.node;
            for letter in outcome.sent {
                let to = self.place_of(letter.envelope.to);
                if !delays(&letter.envelope) {
                    events.push_back((to, Event::Deliver(letter)));
                } else if let Err(at) = self.sent.binary_search_by_key(&letter.hash, |it| it.hash) {
                    self.sent.insert(at, letter);
                }
            }
            self.check(place);
        }
    }

    /// Loses the messages that the setup has delayed.
    pub fn lose_delayed(&mut self) {
        self.sent.clear();
    }

    /// Whether a log request awaits delivery.
    pub fn has_log_request(&self) -> bool {
        let mut sent = self.sent.iter();
        sent.any(|it| matches!(it.envelope.message, Message::LogRequest { .. }))
    }

    fn place_of(&self, id: NodeId) -> usize {
        let mut nodes = self.nodes.iter();
        let place = nodes.position(|node| node.replica.id() == id);
        place.expect("messages go to known nodes")
    }

    pub fn with_budget(mut self, left: Budget) -> World {
        self.left = left;
        self
    }

    pub fn replica(&self, place: usize) -> &consensus::Replica {
        &self.nodes[place].replica
    }

    /// The enabled events of the node at index `place`, each with the budget that remains after it.
    fn events(&self, place: usize, scenario: &Scenario) -> Vec<(Event, Budget)> {
        if scenario.down.contains(&place) {
            return Vec::new();
        }
        let node = &self.nodes[place];
        let id = node.replica.id();
        let left = self.left;
        let letters = self.sent.iter().filter(|letter| letter.envelope.to == id);
        let mut events: Vec<(Event, Budget)> = letters
            .filter(|letter| {
                let from = self.place_of(letter.envelope.from);
                let cut = scenario.cut;
                cut.is_none_or(|cut| cut != (from, place) && cut != (place, from))
            })
            .map(|letter| (Event::Deliver(Arc::clone(letter)), left))
            .collect();
        let mut allow = |count: u8, event: Event, spend: fn(&mut Budget)| {
            if count > 0 {
                let mut rest = left;
                spend(&mut rest);
                events.push((event, rest));
            }
        };
        if node.replica.role() == RoleName::Leader {
            let number = u64::from(left.proposals);
            allow(left.proposals, Event::Propose(number), |b| b.proposals -= 1);
            for change in &scenario.changes {
                let change = Event::Change(change.clone());
                allow(left.changes, change, |b| b.changes -= 1);
            }
            allow(left.heartbeats, Event::Heartbeat, |b| b.heartbeats -= 1);
            allow(left.lost_touches, Event::LoseTouch, |b| b.lost_touches -= 1);
        } else {
            let timeouts = left.timeouts * u8::from(scenario.time_out.contains(&place));
            allow(timeouts, Event::Timeout, |b| b.timeouts -= 1);
            if node.replica.leader().is_some() {
                let quiets = left.quiets * u8::from(scenario.quiet.contains(&place));
                allow(quiets, Event::Quiet, |b| b.quiets -= 1);
                allow(left.resets, Event::Reset, |b| b.resets -= 1);
            }
        }
        let compactions = left.compactions * u8::from(scenario.compact.contains(&place));
        allow(compactions, Event::Compact, |b| b.compactions -= 1);
        for kept in 0..=node.writes() {
            let crashes = left.crashes * u8::from(scenario.crash.contains(&place));
            allow(crashes, Event::Crash { kept }, |b| b.crashes -= 1);
        }
        events
    }

    /// The state after the node at index `place` reaches `outcome`; `None` if nothing changed.
    fn next(&self, place: usize, outcome: &Outcome, left: Budget) -> Option<World> {
        let mut sent: Option<Vec<Arc<Letter>>> = None;
        if outcome.node.term_on_disk() > self.nodes[place].term_on_disk() {
            let id = outcome.node.replica.id();
            let live = self.sent.iter().filter(|letter| {
                letter.envelope.to != id || outcome.node.may_be_affected_by(&letter.envelope)
            });
            sent = Some(live.cloned().collect());
        }
        for letter in &outcome.sent {
            let to = &self.nodes[self.place_of(letter.envelope.to)];
            if !to.may_be_affected_by(&letter.envelope) {
                continue;
            }
            let known = sent.as_ref().unwrap_or(&self.sent);
            if let Err(at) = known.binary_search_by_key(&letter.hash, |known| known.hash) {
                let sent = sent.get_or_insert_with(|| self.sent.clone());
                sent.insert(at, Arc::clone(letter));
            }
        }
        if sent.is_none() && outcome.node.hash == self.nodes[place].hash {
            return None;
        }
        let mut nodes = self.nodes.clone();
        nodes[place] = Arc::clone(&outcome.node);
        Some(World {
            nodes,
            sent: sent.unwrap_or_else(|| self.sent.clone()),
            history: Arc::clone(&self.history),
            left,
        })
    }

    /// Checks the safety properties of Figure 3 of the Raft paper for the node at `place`.
    fn check(&mut self, place: usize) {
        let node = Arc::clone(&self.nodes[place]);
        let replica = &node.replica;
        if replica.role() == RoleName::Leader {
            let known = self.history.leaders.get(&replica.term());
            assert!(
                known.is_none_or(|leader| *leader == replica.id()),
                "election safety: two leaders in {}",
                replica.term()
            );
            if known.is_none() {
                let history = Arc::make_mut(&mut self.history);
                history.leaders.insert(replica.term(), replica.id());
            }
        }
        for (index, (term, _)) in (1..=replica.commit().0).zip(&self.history.committed) {
            assert!(
                has_or_compacted(replica, index, *term),
                "state machine safety: {} committed another entry at {index}",
                replica.id()
            );
        }
        let known = self.history.committed.len() as u64;
        for index in known + 1..=replica.commit().0 {
            let term = replica.term_at(LogIndex(index)).expect("a whole log");
            let history = Arc::make_mut(&mut self.history);
            history.committed.push((term, replica.term()));
            history.membership = replica.committed_membership().clone();
        }
        for leader in &self.nodes {
            let leader = &leader.replica;
            if leader.role() != RoleName::Leader {
                continue;
            }
            for (index, (term, committed_in)) in (1..).zip(&self.history.committed) {
                assert!(
                    *committed_in >= leader.term() || has_or_compacted(leader, index, *term),
                    "leader completeness: {} of {} misses {index}",
                    leader.id(),
                    leader.term()
                );
            }
        }
        for other in &self.nodes {
            check_matching(replica, &other.replica);
        }
    }
}

fn has_or_compacted(replica: &consensus::Replica, index: u64, term: Term) -> bool {
    index + 1 < replica.first_index().0 || replica.term_at(LogIndex(index)) == Some(term)
}

fn check_matching(one: &consensus::Replica, other: &consensus::Replica) {
    let mut must_match = false;
    let start = one.first_index().max(other.first_index()).previous();
    for index in (start.0..=one.last().index.min(other.last().index).0).rev() {
        let index = LogIndex(index);
        let same = one.term_at(index) == other.term_at(index);
        assert!(
            same || !must_match,
            "log matching: {} and {} agree after {index} but not there",
            one.id(),
            other.id()
        );
        must_match |= same;
    }
}

/// The breadth-first search.
pub struct Explorer {
    scenario: Scenario,
    /// Memoized outcomes, by the hashes of node and event.
    known: BTreeMap<(u64, u64), Arc<Vec<Outcome>>>,
    seen: BTreeSet<u64>,
    origins: Vec<Option<Origin>>,
    recoveries: recovery::Recoveries,
}

impl Explorer {
    pub fn new(scenario: Scenario) -> Explorer {
        Explorer {
            scenario,
            known: BTreeMap::new(),
            seen: BTreeSet::new(),
            origins: Vec::new(),
            recoveries: recovery::Recoveries::default(),
        }
    }

    /// Explores up to `states_max` states. Prints a trace and panics if a property is violated.
    pub fn explore(&mut self, first: World, states_max: usize) -> Found {
        self.seen.insert(first.hash());
        self.origins.push(None);
        let mut level = vec![(0, first)];
        let mut depth = 0;
        while !level.is_empty() {
            let mut next = Vec::new();
            for (number, world) in level {
                for place in 0..world.nodes.len() {
                    for (event, left) in world.events(place, &self.scenario) {
                        self.branch(&world, number, place, &event, left, &mut next);
                    }
                }
                if self.seen.len() >= states_max {
                    return self.found(depth, false);
                }
            }
            level = next;
            depth += 1;
        }
        self.found(depth, true)
    }

    fn found(&self, depth: usize, exhausted: bool) -> Found {
        Found {
            states: self.seen.len(),
            depth,
            exhausted,
            recoveries: self.recoveries.count(),
        }
    }

    fn branch(
        &mut self,
        world: &World,
        number: usize,
        place: usize,
        event: &Event,
        left: Budget,
        next: &mut Vec<(usize, World)>,
    ) {
        let outcomes = self.outcomes(&world.nodes[place], number, place, event);
        for (synced, outcome) in outcomes.iter().enumerate() {
            let mut left = left;
            if outcome.node.writes() > 0 {
                if left.lags == 0 || !self.scenario.lag.contains(&place) {
                    continue;
                }
                left.lags -= 1;
            }
            let Some(mut reached) = world.next(place, outcome, left) else {
                continue;
            };
            let origin = Origin {
                from: number,
                node: place,
                event: event.clone(),
                synced,
            };
            let checked = catch_unwind(AssertUnwindSafe(|| {
                let back = !matches!(event, Event::Crash { .. })
                    && reached.nodes[place].replica.commit() < world.nodes[place].replica.commit();
                assert!(!back, "a commit index went back");
                reached.check(place);
                self.recoveries.check(&reached);
            }));
            if let Err(panic) = checked {
                self.print_trace(&origin);
                resume_unwind(panic);
            }
            if self.seen.insert(reached.hash()) {
                self.origins.push(Some(origin));
                next.push((self.origins.len() - 1, reached));
            }
        }
    }

    fn outcomes(
        &mut self,
        node: &Node,
        number: usize,
        place: usize,
        event: &Event,
    ) -> Arc<Vec<Outcome>> {
        let name = match event {
            Event::Deliver(letter) => letter.hash,
            other => hash_of(&format!("{other:?}")),
        };
        if let Some(known) = self.known.get(&(node.hash, name)) {
            return Arc::clone(known);
        }
        let outcomes = catch_unwind(AssertUnwindSafe(|| node.after(event)));
        match outcomes {
            Ok(outcomes) => {
                let outcomes = Arc::new(outcomes);
                self.known.insert((node.hash, name), Arc::clone(&outcomes));
                outcomes
            }
            Err(panic) => {
                let origin = Origin {
                    from: number,
                    node: place,
                    event: event.clone(),
                    synced: 0,
                };
                self.print_trace(&origin);
                resume_unwind(panic);
            }
        }
    }

    /// Prints the trace that leads to a violation.
    fn print_trace(&self, last: &Origin) {
        let mut way = vec![last.clone()];
        let mut at = last.from;
        while let Some(origin) = &self.origins[at] {
            way.push(origin.clone());
            at = origin.from;
        }
        for origin in way.iter().rev() {
            let what = match &origin.event {
                Event::Deliver(letter) => format!("takes {:?}", letter.envelope),
                other => format!("{other:?}"),
            };
            eprintln!("n{}: {what}; {} synced", origin.node + 1, origin.synced);
        }
    }
}
