//! What an outage's script does to a cluster, while an open-loop client inserts numbered documents.
//! The client finds a new leader without delay, and never retries.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::rawdoc;
use consensus::{LogIndex, MembershipChange, NodeId, Replica};
use database::{ErrorKind, OperationContext, ReadLevel, Uninterrupted, read_point, write_path};
use node::MembershipOutcome;
use platform::Clock;
use state_machine::Namespace;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::clock::{Micros, SECOND};
use crate::faults::leader;
use crate::machine::SimulatedNode;
use crate::scenario::{nothing, positions};
use crate::workload::{Change, DATABASE, find};
use crate::world::{CheckResult, Death, World};

pub(super) const PERIOD: Micros = 10_000;
const TIME_LIMIT: Duration = Duration::from_secs(1);
const DOCUMENT_BYTES: usize = 300;
/// How long a script waits for one condition.
const WAIT_MAX: Micros = 20 * SECOND;
/// How long it waits for inserts, which includes an election.
const RESUME_MAX: Micros = 10 * SECOND;
/// Long enough for several attempts to join.
const ADMISSION_MAX: Micros = 2 * SECOND;

pub(super) struct Cluster<'w> {
    pub world: &'w mut World,
    /// Between the starts of two inserts.
    pub period: Micros,
    next_id: i64,
    running: Vec<Insert>,
    acknowledged: BTreeSet<i64>,
    /// The inserts whose error said that nothing was written.
    rejected: BTreeSet<i64>,
    /// When each acknowledged insert began and ended.
    times: Vec<(Micros, Micros)>,
    /// The error of the latest insert that ended, if it named a full disk.
    pub disk_full: Option<String>,
}

struct Insert {
    id: i64,
    began: Micros,
    /// The latency, or the error.
    result: oneshot::Receiver<Result<Micros, database::Error>>,
}

impl<'w> Cluster<'w> {
    pub fn new(world: &'w mut World) -> Cluster<'w> {
        Cluster {
            world,
            period: PERIOD,
            next_id: 0,
            running: Vec::new(),
            acknowledged: BTreeSet::new(),
            rejected: BTreeSet::new(),
            times: Vec::new(),
            disk_full: None,
        }
    }

    /// Inserts until `is_met`, or fails with `failure`.
    pub fn until(&mut self, failure: &str, is_met: impl FnMut(&Self) -> bool) -> CheckResult {
        self.within(WAIT_MAX, failure, is_met)
    }

    fn within(
        &mut self,
        limit: Micros,
        failure: &str,
        mut is_met: impl FnMut(&Self) -> bool,
    ) -> CheckResult {
        let end = self.world.now + limit;
        while !is_met(self) {
            if self.world.now >= end {
                let error = self.disk_full.as_deref().unwrap_or("no full disk");
                return Err(format!("{failure} ({error}): {}", positions(self.world)));
            }
            self.insert_for(self.period)?;
        }
        Ok(())
    }

    pub fn insert_for(&mut self, duration: Micros) -> CheckResult {
        let end = self.world.now + duration;
        while self.world.now < end {
            self.begin_insert();
            let until = end.min(self.world.now + self.period);
            self.world.run(until, |_| false, nothing)?;
            self.collect_results();
        }
        Ok(())
    }

    /// Waits until `count` new inserts are acknowledged. Returns the time until the first was.
    pub fn expect_writes(&mut self, count: usize, when: &str) -> Result<Micros, String> {
        let (since, known) = (self.world.now, self.times.len());
        let ends = |cluster: &Self| -> Vec<Micros> {
            let new = cluster.times[known..].iter().filter(|it| it.0 >= since);
            new.map(|(_, ended)| *ended).collect()
        };
        let failure = format!("writes fail {when}");
        self.within(RESUME_MAX, &failure, |it| ends(it).len() >= count)?;
        Ok(ends(self).into_iter().min().unwrap_or(since) - since)
    }

    pub fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    fn begin_insert(&mut self) {
        let Some(at) = leader(self.world) else {
            return;
        };
        self.next_id += 1;
        let id = self.next_id;
        let document = rawdoc! { "_id": id, "text": "x".repeat(DOCUMENT_BYTES) };
        let clock = self.world.machines[at].clock.clone();
        let began = clock.monotonic();
        let result = self.world.spawn(at, move |database| async move {
            let planner = Change::Insert(vec![document]).planner(&namespace(), None);
            let mut context = OperationContext::new(&database, &Uninterrupted);
            context.deadline = Some(database.runtime().now() + TIME_LIMIT);
            let outcome = write_path::run(&context, planner).await?;
            if outcome.errors().next().is_some() {
                return Err(ErrorKind::TimeLimit.into());
            }
            Ok((clock.monotonic() - began).as_micros() as Micros)
        });
        let began = self.world.now;
        (self.running).extend(result.map(|result| Insert { id, began, result }));
    }

    fn collect_results(&mut self) {
        for mut insert in std::mem::take(&mut self.running) {
            match insert.result.try_recv() {
                Err(TryRecvError::Empty) => self.running.push(insert),
                Err(TryRecvError::Closed) => {}
                Ok(Ok(latency)) => {
                    self.acknowledged.insert(insert.id);
                    self.times.push((insert.began, insert.began + latency));
                    self.disk_full = None;
                }
                Ok(Err(error)) => {
                    self.rejected
                        .extend(error.nothing_written.then_some(insert.id));
                    if matches!(error.kind(), ErrorKind::DiskFull(_)) {
                        self.disk_full = Some(error.to_string());
                    }
                }
            }
        }
    }

    /// Checks that the leader has every acknowledged insert, and none that was rejected.
    pub fn check_inserts(&self) -> CheckResult {
        let snapshot = self.node(self.leader()?).reader().snapshot();
        let documents = find(&snapshot, &namespace(), &rawdoc! {});
        let documents = documents.map_err(|error| error.to_string())?;
        let stored: BTreeSet<i64> = (documents.iter())
            .filter_map(|it| it.get_i64("_id").ok())
            .collect();
        if let Some(id) = self.acknowledged.difference(&stored).next() {
            return Err(format!("the acknowledged insert {id} is lost"));
        }
        match self.rejected.intersection(&stored).next() {
            Some(id) => Err(format!("the rejected insert {id} is stored")),
            None => Ok(()),
        }
    }

    /// Passes a callback to a node, and waits for its argument.
    pub fn ask<T: Send + 'static>(
        &mut self,
        at: usize,
        request: impl FnOnce(&SimulatedNode, Box<dyn FnOnce(T) + Send>),
    ) -> Result<T, String> {
        let (sender, answer) = oneshot::channel();
        request(self.node(at), Box::new(|it| drop(sender.send(it))));
        self.world.poke(at);
        self.await_answer(answer)
    }

    /// Whether the member answers a read at `level` that allows followers.
    pub fn serves_read(&mut self, at: usize, level: ReadLevel) -> Result<bool, String> {
        let answer = self.world.spawn(at, |database| async move {
            let mut context = OperationContext::new(&database, &Uninterrupted);
            context.read_concern.level = Some(level);
            context.read_concern.allows_follower = true;
            context.deadline = Some(database.runtime().now() + TIME_LIMIT);
            let scope = read_point::ReadScope::Collection(&namespace());
            read_point::view_of(&context, scope).await.is_ok()
        });
        self.await_answer(answer.ok_or("the member is down")?)
    }

    pub fn change(&mut self, change: MembershipChange) -> Result<MembershipOutcome, String> {
        (self.world.trace).say(self.world.now, || format!("asks for {change:?}"));
        self.ask(self.leader()?, |node, done| {
            node.change_membership(change, done)
        })
    }

    pub fn remove(&mut self, id: NodeId) -> CheckResult {
        match self.change(MembershipChange::Remove(id))? {
            MembershipOutcome::Applied { .. } => Ok(()),
            outcome => Err(format!("member {id} is not removed: {outcome:?}")),
        }
    }

    fn await_answer<T>(&mut self, mut answer: oneshot::Receiver<T>) -> Result<T, String> {
        let mut received = None;
        self.until("a request is not answered", |_| {
            received = answer.try_recv().ok();
            received.is_some()
        })?;
        Ok(received.expect("`until` has succeeded"))
    }

    pub fn leader(&self) -> Result<usize, String> {
        leader(self.world).ok_or_else(|| format!("there is no leader: {}", positions(self.world)))
    }

    pub fn node(&self, at: usize) -> &SimulatedNode {
        let node = self.world.machines[at].node.as_ref();
        node.expect("the script keeps this machine running")
    }

    pub fn replica(&self, at: usize) -> &Replica {
        self.node(at).replica()
    }

    /// Switches a machine off, and returns the end of its log.
    pub fn stop(&mut self, at: usize, death: Death) -> Result<LogIndex, String> {
        let last = self.replica(at).last().index;
        self.world.hosts[at].off = true;
        self.world.die(at, death)?;
        Ok(last)
    }

    /// Switches a machine off, and empties its disk.
    pub fn destroy(&mut self, at: usize) -> CheckResult {
        self.stop(at, Death::PowerLost)?;
        self.world.wipe(at);
        Ok(())
    }

    pub fn switch_on(&mut self, at: usize) {
        self.world.hosts[at].off = false;
        self.world.plan_start(1_000, at);
    }

    /// Switches a machine on, and waits until its process runs.
    pub fn start(&mut self, at: usize) -> CheckResult {
        self.switch_on(at);
        self.until(&format!("machine {at} does not start"), |it| {
            it.world.machines[at].node.is_some()
        })
    }

    /// Switches an empty machine on, and checks that it is not admitted for now.
    pub fn expect_no_admission(&mut self, at: usize, who: &str) -> CheckResult {
        self.switch_on(at);
        self.insert_for(ADMISSION_MAX)?;
        match self.world.machines[at].node {
            Some(_) => Err(format!("{who} is admitted")),
            None => Ok(()),
        }
    }

    pub fn add_witness(&mut self) -> usize {
        let at = self.world.add_machine(false, node::FEATURE_LEVEL);
        self.world.machines[at].is_witness = true;
        at
    }

    pub fn restart(&mut self, at: usize) -> CheckResult {
        self.stop(at, Death::PowerLost)?;
        self.start(at)
    }

    /// Waits until the member on a machine is a voter with everything that is committed by now.
    pub fn await_voter(&mut self, at: usize) -> CheckResult {
        let nodes = self.world.machines.iter().filter_map(|it| it.node.as_ref());
        let commit = nodes.map(|node| node.indices().commit).max().unwrap_or(0);
        self.until(&format!("machine {at} is no current voter"), |it| {
            it.world.machines[at].node.as_ref().is_some_and(|node| {
                let (replica, indices) = (node.replica(), node.indices());
                replica.committed_membership().is_voter(replica.id())
                    && indices.applied.min(indices.durable) >= commit
            })
        })
    }

    /// Inserts until no log on `machines` continues after `end`.
    pub fn truncate_beyond(&mut self, machines: &[usize], end: LogIndex) -> CheckResult {
        self.until("the log is not truncated", |it| {
            (machines.iter()).all(|at| it.replica(*at).first_index() > end.next())
        })
    }

    /// Cuts or mends the links between `at` and `others`, in both directions.
    pub fn cut(&mut self, at: usize, others: impl IntoIterator<Item = usize>, is_cut: bool) {
        for other in others.into_iter().filter(|other| *other != at) {
            self.world.network.cut(at, other, is_cut);
            self.world.network.cut(other, at, is_cut);
        }
    }
}

fn namespace() -> Namespace {
    Namespace::new(DATABASE, "numbered")
}
