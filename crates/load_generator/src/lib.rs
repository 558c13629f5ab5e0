//! Runs many clients, each with one operation in flight, on a few threads.
//!
//! Each thread has its own single-threaded runtime and [`Recorder`], so its clients share no locks.
//! The clock starts once every client has connected. One failed operation fails the run.
//!
//! The generator knows no protocol and computes no statistics. [`Template`] makes MongoDB requests
//! cheap to repeat.
#![forbid(unsafe_code)]
#![allow(async_fn_in_trait, reason = "the futures never leave their thread")]

mod schedule;
mod template;

pub use schedule::{Limit, Pace, Schedule};
pub use template::{Template, find_all, new_session};

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use tokio::task::LocalSet;

/// A failure of the generator itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A thread's runtime could not be created.
    #[error("cannot start: {0}")]
    Runtime(std::io::Error),
    /// A thread or task panicked.
    #[error("a worker thread panicked")]
    Panic,
    /// Operations exceeded [`Plan::drain_timeout`].
    #[error("operations still hung {0:?} after the measurement's end")]
    Hung(Duration),
}

/// One client of the system under test.
pub trait Client: 'static {
    /// The result of a successful operation, which the [`Recorder`] receives.
    type Output;
    /// The error of a failed operation.
    type Error: From<RunError> + Send;

    /// Runs one operation, whose latency is measured from `started`.
    async fn operate(&mut self, started: Instant) -> Result<Self::Output, Self::Error>;
}

type ErrorOf<C> = <<C as Connector>::Client as Client>::Error;

/// Creates the clients of one thread, on that thread and inside its `LocalSet`.
pub trait Connector: Sync {
    /// The clients' type.
    type Client: Client;

    /// Connects the clients with the numbers in `clients`, which is this thread's share of
    /// `0..total`.
    async fn connect(
        &self,
        clients: Range<usize>,
        total: usize,
    ) -> Result<Vec<Self::Client>, ErrorOf<Self>>;
}

/// Collects the results of one thread.
pub trait Recorder<Output>: Send + 'static {
    /// Called for every operation in order of completion, including those of the warm-up.
    fn record(&mut self, started: Instant, ended: Instant, output: Output);
}

/// The size and length of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Number of clients.
    pub clients: usize,
    /// Number of threads; at most one per client is started.
    pub threads: usize,
    /// Time before the measurement starts.
    pub warm_up: Duration,
    /// When the measurement ends.
    pub limit: Limit,
    /// When operations start.
    pub pace: Pace,
    /// How long operations may continue after a [`Limit::Duration`].
    pub drain_timeout: Option<Duration>,
}

/// Runs the plan and returns each thread's recorder.
///
/// `recorder` is called on each thread, with the thread's number. `monitor` runs on the calling
/// thread during the load; its second argument reports whether any thread is still running.
pub fn run<C: Connector, R: Recorder<<C::Client as Client>::Output>>(
    connector: &C,
    plan: Plan,
    recorder: impl Fn(usize, &Schedule) -> R + Sync,
    monitor: impl FnOnce(&Schedule, &dyn Fn() -> bool),
) -> Result<Vec<R>, ErrorOf<C>> {
    let threads = plan.threads.clamp(1, plan.clients.max(1));
    std::thread::scope(|scope| {
        let (mut handles, mut starts) = (Vec::new(), Vec::new());
        let (ready, is_ready) = sync_channel(threads);
        for thread in 0..threads {
            let (start, started) = sync_channel(1);
            let (ready, recorder) = (ready.clone(), &recorder);
            starts.push(start);
            handles.push(scope.spawn(move || {
                let clients =
                    plan.clients * thread / threads..plan.clients * (thread + 1) / threads;
                let connecting = connector.connect(clients, plan.clients);
                work(connecting, (ready, started), |it| recorder(thread, it))
            }));
        }
        drop(ready);
        if is_ready.iter().count() == threads {
            let schedule = Arc::new(Schedule::new(plan, Instant::now()));
            for start in &starts {
                // The send fails only if the thread has exited, and joining the thread returns its
                // error.
                let _ = start.send(Arc::clone(&schedule));
            }
            monitor(&schedule, &|| handles.iter().any(|it| !it.is_finished()));
        }
        drop(starts);
        let joined: Vec<_> = handles.into_iter().map(|it| it.join()).collect();
        let joined = joined
            .into_iter()
            .map(|it| it.unwrap_or(Err(RunError::Panic.into())));
        joined.filter_map(Result::transpose).collect()
    })
}

/// The body of one load thread. Returns `None` if the run was cancelled because another thread
/// could not connect.
fn work<C: Client, R: Recorder<C::Output>>(
    connecting: impl Future<Output = Result<Vec<C>, C::Error>>,
    (ready, started): (SyncSender<()>, Receiver<Arc<Schedule>>),
    recorder: impl FnOnce(&Schedule) -> R,
) -> Result<Option<R>, C::Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .map_err(RunError::Runtime)?;
    let local = LocalSet::new();
    let clients = local.block_on(&runtime, connecting)?;
    let _ = ready.send(());
    drop(ready);
    let Ok(schedule) = started.recv() else {
        return Ok(None);
    };
    let recorder = Rc::new(RefCell::new(recorder(&schedule)));
    let spawn = |client| local.spawn_local(repeat(client, schedule.clone(), recorder.clone()));
    let tasks: Vec<_> = clients.into_iter().map(spawn).collect();
    let all = async {
        for task in tasks {
            task.await.map_err(|_| RunError::Panic)??;
        }
        Ok::<(), C::Error>(())
    };
    let done = local.block_on(&runtime, async {
        let Some((until, drain)) = schedule.until.zip(schedule.plan.drain_timeout) else {
            return all.await;
        };
        let done = tokio::time::timeout_at((until + drain).into(), all).await;
        done.map_err(|_| RunError::Hung(drain))?
    });
    done.inspect_err(|_| schedule.stop())?;
    Ok(Some(
        Rc::into_inner(recorder)
            .expect("all tasks have ended")
            .into_inner(),
    ))
}

async fn repeat<C: Client>(
    mut client: C,
    schedule: Arc<Schedule>,
    recorder: Rc<RefCell<impl Recorder<C::Output>>>,
) -> Result<(), C::Error> {
    while let Some(started) = schedule.next().await {
        let output = client.operate(started).await;
        let output = output.inspect_err(|_| schedule.stop())?;
        recorder
            .borrow_mut()
            .record(started, Instant::now(), output);
    }
    Ok(())
}
