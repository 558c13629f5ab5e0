//! The backup agent, which runs in every member on four low-priority threads. One ships the WAL,
//! one takes backups and applies retention, and one checks what can be restored. The fourth samples
//! the applied index (see `timeline.rs`) and publishes the status, even while the others wait for
//! the store. None of them can block a write.

mod backup;
mod claim;
pub(crate) mod context;
mod join;
mod lineage;
pub(crate) mod member;
pub(crate) mod monitor;
mod rate_limit;
mod retention;
pub(crate) mod scheduler;
pub(crate) mod shipper;
mod timeline;
mod verifier;

use std::convert::Infallible;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use node::{BackupSource, Notices, Part};

pub use context::AgentSettings;
use context::{Context, Task};
use member::{Member, NodeMember};
use monitor::Monitor;
use scheduler::Scheduler;
use shipper::Shipper;

use crate::error::Error;
use crate::repository::Repository;

/// The polling interval of the agent's threads, and thus the time resolution of the timeline.
const TICK: Duration = Duration::from_millis(200);
const NICENESS: i32 = 10;
/// How long a shutdown waits for the last writes to be shipped.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// Continuous backup of one member.
pub struct Agent {
    member: Arc<NodeMember>,
    context: Arc<Context>,
    /// Used only to wait for the shipper thread: it carries no messages, and disconnects when that
    /// thread exits.
    shipping: mpsc::Receiver<Infallible>,
}

impl Agent {
    /// Starts the threads.
    pub fn start(
        source: BackupSource,
        repository: &Repository,
        settings: AgentSettings,
        notices: Notices,
    ) -> io::Result<Agent> {
        let cluster = repository.cluster(source.node().status().cluster_id);
        let member = Arc::new(NodeMember::new(source, settings.replica_set.clone()));
        let context = Context::new(member.clone(), cluster, settings, notices);
        member.source.publish(context.sample());

        let (sampled, publisher) = (context.clone(), member.clone());
        spawn("backup-status", &context, Task::Shipping, move || {
            while publisher.pause(TICK).is_ok() {
                publisher.source.publish(sampled.sample());
            }
        })?;
        let (mut scheduler, paced) = (Scheduler::new(context.clone()), member.clone());
        spawn("backup", &context, Task::Scheduling, move || {
            while paced.pause(TICK).is_ok() {
                scheduler.step();
            }
        })?;
        let (mut monitor, paced) = (Monitor::new(context.clone()), member.clone());
        spawn("backup-verify", &context, Task::Verification, move || {
            while paced.pause(TICK).is_ok() {
                while monitor.step() && paced.pause(Duration::ZERO).is_ok() {}
            }
        })?;
        let (mut shipper, paced) = (Shipper::new(context.clone()), member.clone());
        let (running, shipping) = mpsc::sync_channel(0);
        spawn("backup-wal", &context, Task::Shipping, move || {
            let _running = running;
            while shipper.step(false) || paced.pause(TICK).is_ok() {}
            while shipper.step(true) {}
        })?;
        Ok(Agent {
            member,
            context,
            shipping,
        })
    }

    /// Abandons a backup in progress and ships the last writes. Call it once the node has stopped.
    pub fn stop(self) {
        self.context.sample();
        self.member.stop();
        self.shipping.recv_timeout(STOP_WAIT).ok();
        if self.context.sample().unshipped_since_ms.is_some() {
            let text = "stopping with writes that are not shipped; they remain in the WAL";
            self.context.notices.warn(Part::Storage, text);
        }
    }
}

/// Runs `work` on a low-priority thread. A panic ends the thread and is reported as the task's
/// error, but the member keeps serving.
fn spawn(
    name: &str,
    context: &Arc<Context>,
    task: Task,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let context = context.clone();
    let run = move || {
        // Best effort: the work is the same at normal priority.
        let _ = platform::lower_thread_priority(NICENESS);
        if let Err(panic) = platform::panics::catch(work) {
            let error = Error::Local(format!("internal error ({panic}); restart this member"));
            context.report::<()>(task, Err(error));
        }
    };
    thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map(drop)
}
