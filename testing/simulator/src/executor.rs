//! The [`database::Executor`] of one simulated process.
//!
//! Tasks run only in [`Tasks::step`] and die with their [`Tasks`]. Woken tasks are polled in the
//! order in which they were spawned, because `tokio::sync::watch` wakes them in random order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use database::{BoxFuture, Executor, Runtime};
use node::Node;
use parking_lot::Mutex;
use platform::Clock;
use tokio::sync::oneshot;

use crate::clock::SimulatedClock;
use crate::preemption;

/// A request to another member. Dropping it fails the request.
#[derive(Debug)]
pub struct PeerRequest {
    /// The member's peer address.
    pub peer: String,
    /// Selects the handler.
    pub kind: u8,
    /// The request, and on the way back the reply.
    pub body: Vec<u8>,
    /// Closed once the request has timed out or its process has died.
    pub reply: oneshot::Sender<Vec<u8>>,
}

/// The tasks of one process.
pub struct Tasks {
    executor: SimulatedExecutor,
    running: BTreeMap<u64, (BoxFuture, Waker)>,
}

#[derive(Clone)]
struct SimulatedExecutor {
    clock: SimulatedClock,
    /// Stands for zero on `clock`. Only differences from it are ever used.
    origin: Instant,
    /// Makes `ObjectId`s unique among all processes.
    process: u32,
    queues: Arc<Mutex<Queues>>,
}

#[derive(Default)]
struct Queues {
    /// Numbers tasks, timers and `ObjectId`s.
    issued: u64,
    spawned: Vec<(u64, BoxFuture)>,
    woken: BTreeSet<u64>,
    timers: BTreeMap<(Duration, u64), oneshot::Sender<()>>,
    peer_requests: Vec<PeerRequest>,
}

struct TaskWaker(u64, Arc<Mutex<Queues>>);

impl Tasks {
    /// No tasks yet. `process` must differ for every process of a run.
    pub fn new(clock: SimulatedClock, process: u32) -> Tasks {
        Tasks {
            executor: SimulatedExecutor {
                clock,
                origin: Instant::now(),
                process,
                queues: Arc::default(),
            },
            running: BTreeMap::new(),
        }
    }

    /// The runtime whose tasks run here.
    pub fn runtime(&self) -> Runtime {
        Runtime::new(self.executor.clone())
    }

    /// Fires the timers that are due, and polls each woken task once. False if there was none.
    pub fn step(&mut self) -> bool {
        let (shared, now) = (&self.executor.queues, self.executor.clock.monotonic());
        let due = {
            let timers = &mut shared.lock().timers;
            let later = timers.split_off(&(now, u64::MAX));
            std::mem::replace(timers, later)
        };
        for timer in due.into_values() {
            // The sleep may have been cancelled.
            let _ = timer.send(());
        }
        let mut queues = shared.lock();
        for (id, task) in queues.spawned.drain(..) {
            let waker = Waker::from(Arc::new(TaskWaker(id, shared.clone())));
            self.running.insert(id, (task, waker));
        }
        let woken = std::mem::take(&mut queues.woken);
        drop(queues);
        for id in &woken {
            if let Some((task, waker)) = self.running.get_mut(id)
                && (task.as_mut().poll(&mut Context::from_waker(waker))).is_ready()
            {
                self.running.remove(id);
            }
        }
        !woken.is_empty()
    }

    /// Whether a task has been woken.
    pub fn has_work(&self) -> bool {
        !self.executor.queues.lock().woken.is_empty()
    }

    /// When the next timer fires, on the process's monotonic clock.
    pub fn next_timer(&self) -> Option<Duration> {
        let queues = self.executor.queues.lock();
        let mut live = queues.timers.iter().filter(|(_, it)| !it.is_closed());
        live.next().map(|((deadline, _), _)| *deadline)
    }

    /// The requests that tasks have made of other members since the last call.
    pub fn take_peer_requests(&self) -> Vec<PeerRequest> {
        std::mem::take(&mut self.executor.queues.lock().peer_requests)
    }
}

impl Drop for Tasks {
    /// Breaks the reference cycles through the queues. Dropping their contents wakes tasks, so it
    /// happens outside the lock.
    fn drop(&mut self) {
        self.running.clear();
        let queues = std::mem::take(&mut *self.executor.queues.lock());
        drop(queues);
    }
}

impl Queues {
    fn next_number(&mut self) -> u64 {
        self.issued += 1;
        self.issued
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().woken.insert(self.0);
    }
}

impl Executor for SimulatedExecutor {
    fn now(&self) -> Instant {
        self.origin + self.clock.monotonic()
    }

    fn wall_ms(&self) -> i64 {
        preemption::note_clock_reading();
        self.clock.wall_ms()
    }

    fn object_id(&self) -> ObjectId {
        let mut bytes = [0; 12];
        bytes[..4].copy_from_slice(&self.process.to_be_bytes());
        bytes[4..].copy_from_slice(&self.queues.lock().next_number().to_be_bytes());
        ObjectId::from_bytes(bytes)
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture {
        let (timer, fired) = oneshot::channel();
        let mut queues = self.queues.lock();
        let key = (deadline - self.origin, queues.next_number());
        queues.timers.insert(key, timer);
        Box::pin(async { fired.await.unwrap_or_default() })
    }

    fn spawn(&self, task: BoxFuture) {
        let mut queues = self.queues.lock();
        let id = queues.next_number();
        queues.spawned.push((id, task));
        queues.woken.insert(id);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn(Box::pin(async { work() }));
    }

    fn block_in_place(&self, work: &mut dyn FnMut()) {
        preemption::blocking(work);
    }

    fn block_if_long(&self, work: &mut dyn FnMut()) {
        preemption::query(work);
    }

    fn ask_peer(
        &self,
        _: &Node,
        peer: &str,
        kind: u8,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<Option<Vec<u8>>> {
        let (reply, replied) = oneshot::channel();
        self.queues.lock().peer_requests.push(PeerRequest {
            peer: peer.to_owned(),
            kind,
            body,
            reply,
        });
        let runtime = Runtime::new(self.clone());
        Box::pin(async move { runtime.timeout(timeout, replied).await.ok()?.ok() })
    }
}
