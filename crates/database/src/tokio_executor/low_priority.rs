//! One thread of low priority, started on first use. A thread of tokio's blocking pool cannot be
//! used, because a thread cannot raise its priority again after lowering it.

use std::sync::OnceLock;
use std::sync::mpsc::{self, Sender};

use state_machine::limits::STACK_BYTES;

/// Gives the thread a third of an ordinary thread's CPU share. A lower priority would delay the
/// queries that wait for this thread's locks.
const NICENESS: i32 = 5;

type Work = Box<dyn FnOnce() + Send>;

/// The handle of the thread, which exits when the handle is dropped. The queue needs no limit,
/// because each caller awaits its work.
#[derive(Default)]
pub(super) struct LowPriorityThread(OnceLock<Option<Sender<Work>>>);

impl LowPriorityThread {
    /// Queues `work` for the thread. Gives the work back if the thread could not be started.
    pub fn run(&self, work: Work) -> Result<(), Work> {
        match self.0.get_or_init(start) {
            Some(sender) => sender.send(work).map_err(|unsent| unsent.0),
            None => Err(work),
        }
    }
}

fn start() -> Option<Sender<Work>> {
    let (sender, queue) = mpsc::channel::<Work>();
    let builder = std::thread::Builder::new().name("cstore-search".to_owned());
    let thread = builder.stack_size(STACK_BYTES).spawn(move || {
        let _ = platform::lower_thread_priority(NICENESS);
        queue.into_iter().for_each(|work| work());
    });
    thread.ok().map(|_| sender)
}
