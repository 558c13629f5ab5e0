//! Searched writes on three members that are stepped by hand, each with its own clock.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use bson::{RawBson, rawdoc};
use consensus::{Envelope, Message, SnapshotMeta};
use node::{
    Addresses, GROUP, MemoryBudget, NodeConfig, NodeId, Peers, SnapshotDone, SteppedNode,
    SteppedPlatform,
};
use parking_lot::Mutex;
use peer_transport::{PeerAddress, PeerHealth, SnapshotSource};
use platform::{Clock, OsDisk, OsEntropy};
use query::write::{InsertRequest, UpdateStatement, WriteOptions, WriteOutcome, WritePlanner};
use state_machine::Namespace;
use storage_engine::LsmEngines;

use crate::runtime::{BoxFuture, Executor, yield_now};
use crate::{
    Config, Database, Error, ErrorKind, OperationContext, Runtime, Uninterrupted, write_path,
};

/// The messages in transit.
#[derive(Default)]
struct Network(Mutex<Vec<Envelope>>);

impl Peers for Network {
    fn send(&self, envelopes: Vec<Envelope>) {
        self.0.lock().extend(envelopes);
    }

    fn set_peers(&self, _: BTreeMap<NodeId, PeerAddress>) {}

    fn send_snapshot(&self, _: NodeId, _: SnapshotMeta, _: SnapshotSource, done: SnapshotDone) {
        done(false);
    }

    fn health(&self) -> BTreeMap<NodeId, PeerHealth> {
        BTreeMap::new()
    }

    fn stop(&self) {}
}

#[derive(Clone, Default)]
struct ManualClock(Arc<AtomicU64>);

impl Clock for ManualClock {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed) as i64
    }
}

/// Ends every sleep at its second poll, and has no background tasks.
struct Impatient;

impl Executor for Impatient {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall_ms(&self) -> i64 {
        1_000
    }

    fn object_id(&self) -> ObjectId {
        ObjectId::new()
    }

    fn sleep_until(&self, _: Instant) -> BoxFuture {
        Box::pin(yield_now())
    }

    fn spawn(&self, _: BoxFuture) {}

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn block_in_place(&self, work: &mut dyn FnMut()) {
        work();
    }
}

struct Member {
    node: SteppedNode<OsDisk, ManualClock>,
    clock: ManualClock,
    database: Arc<Database>,
    _directory: tempfile::TempDir,
}

#[derive(Default)]
struct Members {
    all: Vec<Member>,
    network: Arc<Network>,
    /// Cut off from the others, with its clock stopped.
    isolated: Option<NodeId>,
    heartbeats: usize,
}

impl Members {
    /// Works until nothing is left to do without a tick.
    fn settle(&mut self) {
        loop {
            for Member { node, .. } in &mut self.all {
                while node.step_core() | node.step_log() | node.step_apply() {}
            }
            let envelopes = std::mem::take(&mut *self.network.0.lock());
            if envelopes.is_empty() {
                return;
            }
            for envelope in envelopes {
                let is_heartbeat = matches!(envelope.message, Message::Heartbeat { .. });
                self.heartbeats += usize::from(is_heartbeat);
                let is_lost = [envelope.from, envelope.to]
                    .map(Some)
                    .contains(&self.isolated);
                let mut members = self.all.iter();
                if let Some(to) = members.find(|it| !is_lost && it.node.status().id == envelope.to)
                {
                    to.node.handler().received(GROUP, vec![envelope]);
                }
            }
        }
    }

    fn tick_until<T>(&mut self, mut done: impl FnMut(&Members) -> Option<T>) -> T {
        for _ in 0..1_000 {
            self.settle();
            if let Some(result) = done(self) {
                return result;
            }
            for member in &self.all {
                if Some(member.node.status().id) != self.isolated {
                    member.clock.0.fetch_add(10, Ordering::Relaxed);
                }
            }
        }
        panic!("it takes longer than 1,000 ticks");
    }

    /// Polls a write while the members work, without a tick.
    fn drive<T>(&mut self, mut write: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
        let mut context = Context::from_waker(Waker::noop());
        let mut polls = (0..10).map(|_| {
            self.settle();
            write.as_mut().poll(&mut context)
        });
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// Runs a write that must succeed, and returns how many documents it matched or inserted.
    fn write(&mut self, member: usize, planner: WritePlanner) -> u64 {
        match self.drive(pin!(write(self.all[member].database.clone(), planner))) {
            Poll::Ready(Ok(outcome)) => outcome.n(),
            other => panic!("the write did not succeed: {other:?}"),
        }
    }
}

fn start(members: &Arc<Mutex<Members>>, runtime: &Runtime, number: usize) -> Member {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let addresses = Addresses {
        client: format!("member{number}:1"),
        peer: format!("member{number}:2"),
        admin: String::new(),
    };
    let mut config = NodeConfig::new(directory.path().to_owned(), String::new(), addresses);
    config
        .join
        .extend((number > 0).then(|| "member0:2".to_owned()));
    let (clock, cluster) = (ManualClock::default(), Arc::downgrade(members));
    let platform = SteppedPlatform {
        disk: OsDisk,
        clock: clock.clone(),
        entropy: Arc::new(OsEntropy),
        peers: members.lock().network.clone(),
        engines: Arc::new(LsmEngines {
            memtable_bytes: config.memtable_bytes,
            cache_bytes: config.cache_bytes,
        }),
        joiner: Box::new(move |_, request, _| {
            let cluster = cluster.upgrade().expect("the test holds it");
            let mut members = cluster.lock();
            let answer = members.all[0].node.begin_join(request.clone());
            Ok(members.tick_until(|_| answer.take()))
        }),
    };
    let node = SteppedNode::start(&config, platform).expect("the member starts");
    let settings = Config {
        spill_dir: directory.path().join(node::SPILL_DIRECTORY),
        advertise: format!("member{number}:1"),
        memory: MemoryBudget::default(),
        strict_transactions: false,
        ttl_period: Duration::from_secs(60),
    };
    Member {
        database: Database::new((*node).clone(), settings, runtime.clone(), config.notices),
        node,
        clock,
        _directory: directory,
    }
}

/// Runs `test` on three voters, of which the first leads and has inserted `{k: 1}`.
fn with_cluster(test: impl FnOnce(&mut Members)) {
    let runtime = Runtime::new(Impatient);
    let members = Arc::new(Mutex::new(Members::default()));
    for number in 0..3 {
        let member = start(&members, &runtime, number);
        let mut members = members.lock();
        members.all.push(member);
        members.tick_until(|members| {
            let leader = &members.all[0].node;
            let status = leader.status();
            if let Some(announcement) = leader.announcement() {
                leader.begin_join(announcement.request);
                return None;
            }
            let is_complete = status.membership.voters.len() == number + 1;
            (status.writable && status.settled && is_complete).then_some(())
        });
    }
    let mut members = members.lock();
    assert_eq!(members.write(0, insert(1)), 1);
    test(&mut members);
}

async fn write(database: Arc<Database>, planner: WritePlanner) -> Result<WriteOutcome, Error> {
    write_path::run(&OperationContext::new(&database, &Uninterrupted), planner).await
}

fn options() -> WriteOptions {
    WriteOptions::new(Namespace::new("test", "things"))
}

fn insert(k: i32) -> WritePlanner {
    let documents = vec![rawdoc! { "k": k }];
    WritePlanner::insert(options(), InsertRequest { documents })
}

/// Adds 10 to `k` in the documents that have this one.
fn update(k: i32) -> WritePlanner {
    let statement = UpdateStatement {
        filter: rawdoc! { "k": k },
        update: RawBson::Document(rawdoc! { "$inc": { "k": 10 } }),
        array_filters: Vec::new(),
        multi: true,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    WritePlanner::update(options(), vec![statement])
}

/// Isolates the first member, which still believes that it leads, and returns its successor.
fn depose(members: &mut Members) -> usize {
    members.isolated = Some(members.all[0].node.status().id);
    members.tick_until(|it| (1..3).find(|number| it.all[*number].node.status().writable))
}

#[test]
fn only_a_search_without_a_command_needs_a_read_round() {
    with_cluster(|members| {
        members.heartbeats = 0;
        assert_eq!((members.write(0, update(1)), members.heartbeats), (1, 0));
        assert_eq!(members.write(0, update(1)), 0);
        assert!(members.heartbeats > 0);
    });
}

#[test]
fn a_deposed_leader_does_not_answer_from_its_stale_snapshot() {
    // The stale snapshot has one match of two, or none of one.
    for k in [1, 2] {
        with_cluster(|members| {
            let successor = depose(members);
            assert_eq!(members.write(successor, insert(k)), 1);
            let mut stale = pin!(write(members.all[0].database.clone(), update(k)));
            assert!(members.drive(stale.as_mut()).is_pending());
            members.isolated = None;
            members.tick_until(|it| {
                let applied = |number: usize| it.all[number].node.indices().applied;
                (applied(0) == applied(successor)).then_some(())
            });
            let Poll::Ready(Err(error)) = members.drive(stale) else {
                panic!("the write did not fail");
            };
            assert!(matches!(error.kind(), ErrorKind::NotLeader), "{error}");
            assert_eq!(members.write(successor, update(k + 10)), 0);
        });
    }
}

#[test]
fn a_reelected_leader_does_not_use_a_snapshot_of_its_earlier_term() {
    for k in [1, 2] {
        with_cluster(|members| {
            let successor = depose(members);
            assert_eq!(members.write(successor, insert(k)), 1);
            let database = members.all[0].database.clone();
            let mut stale = Box::pin(write(database.clone(), update(k)));
            {
                // Keeps the command from being proposed until the lock request is dropped.
                let mut context = Context::from_waker(Waker::noop());
                let locking = pin!(database.fsync_lock.lock(&database, Duration::from_secs(60)));
                assert!(locking.poll(&mut context).is_pending());
                assert!(stale.as_mut().poll(&mut context).is_pending());
            }
            members.isolated = None;
            let first = database.node.status().id;
            members.tick_until(|it| (!it.all[0].node.status().writable).then_some(()));
            members.all[successor]
                .node
                .transfer_leadership_to(Some(first));
            members.tick_until(|it| it.all[0].node.status().writable.then_some(()));
            let Poll::Ready(Err(error)) = members.drive(stale.as_mut()) else {
                panic!("the write did not fail");
            };
            assert!(matches!(error.kind(), ErrorKind::NotLeader), "{error}");
            assert_eq!(members.write(0, update(k + 10)), 0);
        });
    }
}
