//! Everything that this crate needs from its environment: clocks, timers, tasks and threads.
//!
//! Only `tokio_executor`, which implements `Executor`, reads a clock or starts a task; `backups`
//! starts its own threads. The `tokio::sync` types used elsewhere work under any executor.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use node::Node;
use query::Workers;
use tokio::sync::oneshot;

/// A future that an [`Executor`] returns or runs.
pub type BoxFuture<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The environment of a [`crate::Database`].
pub trait Executor: Send + Sync {
    /// The monotonic clock.
    fn now(&self) -> Instant;

    /// Milliseconds since 1970. May jump in either direction.
    fn wall_ms(&self) -> i64;

    /// An id that no member has generated before.
    fn object_id(&self) -> ObjectId;

    /// Completes once [`Executor::now`] has reached `deadline`.
    fn sleep_until(&self, deadline: Instant) -> BoxFuture;

    /// Runs a task to its end, or until the executor shuts down.
    fn spawn(&self, task: BoxFuture);

    /// Runs work that blocks, without delaying tasks.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// [`Executor::spawn_blocking`] for work that should yield the CPU to operations.
    fn spawn_low_priority(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn_blocking(work);
    }

    /// Calls `work` exactly once on this thread, without delaying other tasks.
    fn block_in_place(&self, work: &mut dyn FnMut());

    /// Like [`Executor::block_in_place`], for work that is usually short and that calls
    /// [`crate::hand_off::checkpoint`] regularly. Other tasks may be delayed until the work turns
    /// out to be long.
    fn block_if_long(&self, work: &mut dyn FnMut()) {
        self.block_in_place(work);
    }

    /// Calls short `work` once on this thread, or not at all if a disk read has just delayed other
    /// tasks.
    fn try_inline(&self, work: &mut dyn FnMut()) {
        work();
    }

    /// The threads that collection scans may borrow; `None` keeps them serial.
    fn workers(&self) -> Option<Arc<dyn Workers>> {
        None
    }

    /// Sends a request to the member at the address `peer` and returns its reply, or `None` if the
    /// request fails; see [`Node::ask_peer`].
    fn ask_peer(
        &self,
        node: &Node,
        peer: &str,
        kind: u8,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<Option<Vec<u8>>> {
        let (node, peer) = (node.clone(), peer.to_owned());
        let (sender, reply) = oneshot::channel();
        self.spawn_blocking(Box::new(move || {
            drop(sender.send(node.ask_peer(&peer, kind, &body, timeout)));
        }));
        Box::pin(async { reply.await.ok()?.ok() })
    }
}

/// A shared [`Executor`], with the generic operations that a trait object cannot have.
#[derive(Clone)]
pub struct Runtime(Arc<Shared<dyn Executor>>);

struct Shared<E: ?Sized> {
    /// `notablescan`. It is here because every operation already holds a runtime, so that only
    /// those that plan a scan pay for the setting.
    requires_indexes: AtomicBool,
    executor: E,
}

/// The error of an expired timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl Runtime {
    /// Wraps an executor.
    pub fn new(executor: impl Executor + 'static) -> Self {
        Runtime(Arc::new(Shared {
            requires_indexes: AtomicBool::new(false),
            executor,
        }))
    }

    /// Whether a client's query fails if no index can serve its filter.
    pub fn requires_indexes(&self) -> bool {
        self.0.requires_indexes.load(Ordering::Relaxed)
    }

    /// Sets [`Runtime::requires_indexes`].
    pub fn require_indexes(&self, is_required: bool) {
        self.0
            .requires_indexes
            .store(is_required, Ordering::Relaxed);
    }

    /// The time since `start`.
    pub fn since(&self, start: Instant) -> Duration {
        self.now().saturating_duration_since(start)
    }

    /// Completes after `duration`.
    pub fn sleep(&self, duration: Duration) -> BoxFuture {
        self.sleep_until(self.now() + duration)
    }

    /// Awaits `work` for at most `limit`. Work that is ready at once costs no timer.
    pub async fn timeout<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        let (mut work, mut timer) = (pin!(work), None);
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Ok(done)),
            Poll::Pending => {
                let timer = timer.get_or_insert_with(|| self.sleep(limit));
                timer.as_mut().poll(context).map(|()| Err(Elapsed))
            }
        })
        .await
    }

    /// Runs `work` on this thread. If it `may_be_long`, the thread's other tasks are first moved to
    /// another thread.
    pub fn blocking<T>(&self, may_be_long: bool, work: impl FnOnce() -> T) -> T {
        if !may_be_long {
            return work();
        }
        let (mut work, mut result) = (Some(work), None);
        self.block_in_place(&mut || result = work.take().map(|work| work()));
        result.expect("the executor calls the work once")
    }

    /// Runs a query on this thread. The query must check its [`query::Interrupt`] regularly. The
    /// thread's other tasks are moved to another thread once the query turns out to be long.
    pub fn query<T>(&self, work: impl FnOnce() -> T) -> T {
        let (mut work, mut result) = (Some(work), None);
        self.block_if_long(&mut || result = work.take().map(|work| work()));
        result.expect("the executor calls the work once")
    }

    /// Runs work that is short unless it waits for the disk. After such a wait, returns the work
    /// instead, and the caller passes it to [`Runtime::query`].
    pub fn try_short<T, F: FnOnce() -> T>(&self, work: F) -> Result<T, F> {
        let (mut work, mut result) = (Some(work), None);
        self.try_inline(&mut || result = work.take().map(|work| work()));
        result.ok_or_else(|| work.expect("work without a result has not been called"))
    }
}

impl Deref for Runtime {
    type Target = dyn Executor;

    fn deref(&self) -> &Self::Target {
        &self.0.executor
    }
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Runtime")
    }
}

/// Runs a future on this thread, parking it while the future waits. Timers and tasks need an
/// executor that runs on another thread.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    fn new_waker() -> Waker {
        Waker::from(Arc::new(Unpark(thread::current())))
    }
    thread_local!(static WAKER: Waker = new_waker());
    // The destructor of another thread-local value may call this.
    let waker = WAKER.try_with(Waker::clone).unwrap_or_else(|_| new_waker());
    // Disable tokio's cooperative budget. Inside a tokio task, channels would otherwise stay
    // pending until the task yields, which it never does here.
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => return done,
            Poll::Pending => thread::park(),
        }
    }
}

/// Lets other tasks run once.
pub(crate) async fn yield_now() {
    let mut next = Poll::Pending;
    poll_fn(|context| {
        if next.is_pending() {
            context.waker().wake_by_ref();
        }
        std::mem::replace(&mut next, Poll::Ready(()))
    })
    .await;
}

/// Turns a callback-based request to the node into a future of the callback's argument. Returns
/// `None` if the node drops the callback.
pub(crate) async fn ask<T: Send + 'static>(
    request: impl FnOnce(Box<dyn FnOnce(T) + Send>),
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    // The caller may have stopped waiting.
    request(Box::new(move |result| drop(sender.send(result))));
    receiver.await.ok()
}

/// A callback for the lock table, and a future that completes when it is called or dropped.
pub(crate) fn wake_signal() -> (Box<dyn FnOnce() + Send>, oneshot::Receiver<()>) {
    let (sender, receiver) = oneshot::channel();
    // The caller may have stopped waiting.
    (Box::new(move || sender.send(()).unwrap_or(())), receiver)
}
