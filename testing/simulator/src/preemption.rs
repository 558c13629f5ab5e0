//! Runs an operation so that it can be preempted inside an evaluation, and measures its work.
//!
//! A task of the simulated executor runs from one `await` to the next without interruption, so nothing
//! would commit while it evaluates. Here the operation gets a thread, because evaluation keeps state in
//! thread-locals. The thread runs only while the simulation's own thread waits for it, so a run remains
//! deterministic.

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::mpsc::{self, Receiver, Sender};
use std::task::{Context, Poll, Waker};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use database::Runtime;
use state_machine::limits::STACK_BYTES;

/// The simulated time of work that may block.
const BLOCKING_TIME: Duration = Duration::from_millis(1);

/// The simulated cost of evaluation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// The time that one document takes.
    pub evaluation: Duration,
    /// The number of evaluations between two preemptions.
    pub slice: u32,
}

/// The work of one operation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    /// The number of times that an update was applied to a document, outside transactions.
    pub evaluations: u64,
    pub allocations: u64,
    /// The most bytes that the operation held in each period.
    pub held: Vec<(Range<Instant>, i64)>,
}

/// Why the operation's thread has handed control back.
enum Pause {
    Waiting,
    Preempted(Duration),
    Finished,
}

/// The operation's side of the exchange.
struct Running {
    resumed: Receiver<Waker>,
    paused: Sender<Pause>,
    pace: Pace,
    /// The number of queries in progress on this thread.
    depth: u32,
    evaluations: u64,
}

thread_local! {
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
}

impl Running {
    /// Returns `None` if the operation has been cancelled.
    fn pause(&self, pause: Pause) -> Option<Waker> {
        self.paused.send(pause).ok()?;
        self.resumed.recv().ok()
    }
}

/// Runs a search or an evaluation. Other work can come before it.
pub(crate) fn query(work: &mut dyn FnMut()) {
    with_running(|running| {
        if running.depth == 0 {
            running.pause(Pause::Preempted(running.pace.evaluation));
        }
        running.depth += 1;
    });
    work();
    with_running(|running| running.depth -= 1);
}

/// Runs work that may block. Other work comes before it, so a wait for query memory does not park the
/// thread, but polls in simulated time.
pub(crate) fn blocking(work: &mut dyn FnMut()) {
    with_running(|running| {
        // Simulated time stands still after a cancellation, so a wait would never end.
        if running.pause(Pause::Preempted(BLOCKING_TIME)).is_none() {
            panic::resume_unwind(Box::new("the operation is cancelled"));
        }
        thread::current().unpark();
    });
    work();
}

/// Reports a reading of the wall clock. An evaluation reads it once for each document that it updates.
pub(crate) fn note_clock_reading() {
    with_running(|running| {
        if running.depth > 0 {
            running.evaluations += 1;
            let Pace { evaluation, slice } = running.pace;
            if running.evaluations.is_multiple_of(slice.into()) {
                running.pause(Pause::Preempted(evaluation * slice));
            }
        }
    });
}

fn with_running<T>(action: impl FnOnce(&mut Running) -> T) -> Option<T> {
    RUNNING.with_borrow_mut(|running| running.as_mut().map(action))
}

/// The simulation's side of the exchange. Dropping it cancels the operation.
struct Handle<T> {
    resume: Option<Sender<Waker>>,
    paused: Receiver<Pause>,
    thread: Option<JoinHandle<Option<(T, Usage)>>>,
}

impl<T> Drop for Handle<T> {
    fn drop(&mut self) {
        self.resume = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Runs `operation` at this `pace`. Must be polled by a task of `runtime`.
pub(crate) async fn run<T: Send + 'static>(
    runtime: &Runtime,
    pace: Pace,
    operation: impl Future<Output = T> + Send + 'static,
) -> (T, Usage) {
    // The two sides alternate, so each channel holds at most one message until a cancellation.
    let ((resume, resumed), (pausing, paused)) = (mpsc::channel(), mpsc::channel());
    let clock = runtime.clone();
    let body = move || {
        let waker = resumed.recv().ok()?;
        RUNNING.set(Some(Running {
            resumed,
            paused: pausing.clone(),
            pace,
            depth: 0,
            evaluations: 0,
        }));
        let result = panic::catch_unwind(AssertUnwindSafe(|| drive(&clock, operation, waker)));
        // The receiver outlives this thread.
        let _ = pausing.send(Pause::Finished);
        result.unwrap_or_else(|cause| panic::resume_unwind(cause))
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(body);
    let mut handle = Handle {
        resume: Some(resume),
        paused,
        thread: Some(thread.expect("a thread can be started")),
    };
    let mut preemption: Option<database::BoxFuture> = None;
    let (handle, mut was_preempted) = (&mut handle, false);
    poll_fn(move |context| {
        loop {
            if let Some(sleep) = &mut preemption {
                std::task::ready!(sleep.as_mut().poll(context));
                (preemption, was_preempted) = (None, true);
            }
            let resume = handle.resume.as_ref().expect("it is not cancelled");
            resume.send(context.waker().clone()).expect("it waits");
            match handle.paused.recv().expect("it reports its end") {
                // A wake-up during the preemption has reached only the sleep.
                Pause::Waiting if std::mem::take(&mut was_preempted) => {}
                Pause::Waiting => return Poll::Pending,
                Pause::Preempted(time) => preemption = Some(runtime.sleep(time)),
                Pause::Finished => break,
            }
        }
        match handle.thread.take().expect("it ends once").join() {
            Ok(finished) => Poll::Ready(finished.expect("it is not cancelled")),
            Err(cause) => {
                let text = cause.downcast_ref::<String>().map(String::as_str);
                panic!("{:?}", text.or(cause.downcast_ref::<&str>().copied()))
            }
        }
    })
    .await
}

fn drive<T>(
    runtime: &Runtime,
    operation: impl Future<Output = T>,
    mut waker: Waker,
) -> Option<(T, Usage)> {
    let (mut operation, mut usage, mut bytes) = (pin!(operation), Usage::default(), 0);
    loop {
        let (start, mut progress) = (runtime.now(), Poll::Pending);
        let measured = allocation_counter::measure(|| {
            progress = operation.as_mut().poll(&mut Context::from_waker(&waker));
        });
        let end = runtime.now();
        usage.allocations += measured.count_total;
        (usage.held).push((start..end, bytes + measured.bytes_max.cast_signed()));
        bytes += measured.bytes_current;
        if let Poll::Ready(output) = progress {
            usage.evaluations = with_running(|it| it.evaluations)?;
            return Some((output, usage));
        }
        waker = with_running(|it| it.pause(Pause::Waiting))??;
        usage.held.push((end..runtime.now(), bytes));
    }
}
