//! The state that `$out` and `$merge` stages share with the threads of peer connections, while a
//! secondary forwards their rows to the leader. Each forwarded stage is a *job*.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use database::Caller;
use parking_lot::{Condvar, Mutex};
use query_language::interruption::Requester;
use tokio::sync::Notify;

/// How long a request waits for rows or for the outcome, before it is answered with [`PENDING`].
const POLL_TIME: Duration = Duration::from_secs(1);
/// The reply that means "ask again".
pub(super) const PENDING: &[u8] = &[];

/// The jobs in progress on one member.
#[derive(Default)]
pub(super) struct ForwardedOutputs {
    /// On a secondary: the rows that each job offers to the leader, by job id.
    pub sources: Mutex<BTreeMap<ObjectId, Arc<Source>>>,
    /// On the leader: the state of the task that writes each job's rows, by job id.
    pub outcomes: Mutex<BTreeMap<ObjectId, Arc<Writer>>>,
}

/// The outcome, deadline and cancellation state of the leader's task that writes a job's rows.
#[derive(Default)]
pub(super) struct Writer {
    pub outcome: Slot,
    pub is_canceled: AtomicBool,
    pub deadline: OnceLock<Instant>,
    is_cut_short: AtomicBool,
}

impl Requester for Writer {
    fn has_given_up(&self) -> bool {
        database::hand_off::checkpoint();
        let is_late = self.deadline.get().is_some_and(|it| Instant::now() >= *it);
        if is_late || self.is_killed() {
            self.is_cut_short.store(true, Ordering::Relaxed);
        }
        self.is_cut_short()
    }
}

impl Caller for Writer {
    fn is_killed(&self) -> bool {
        self.is_canceled.load(Ordering::Relaxed)
    }

    fn is_cut_short(&self) -> bool {
        self.is_cut_short.load(Ordering::Relaxed)
    }
}

pub(super) struct Source {
    /// The encoded description of the job.
    pub job: Vec<u8>,
    pub rows: Slot,
}

/// Hands one reply at a time from a task to the thread of a peer connection.
#[derive(Default)]
pub(super) struct Slot {
    reply: Mutex<Option<Vec<u8>>>,
    filled: Condvar,
    emptied: Notify,
}

impl Slot {
    /// Stores `reply`, and waits until a peer connection has taken it.
    pub async fn offer(&self, reply: Vec<u8>) {
        *self.reply.lock() = Some(reply);
        self.filled.notify_one();
        self.emptied.notified().await;
    }

    pub fn take(&self) -> Vec<u8> {
        let mut reply = self.reply.lock();
        let filled = &self.filled;
        filled.wait_while_for(&mut reply, |reply| reply.is_none(), POLL_TIME);
        let taken = reply.take().inspect(|_| self.emptied.notify_one());
        taken.unwrap_or_else(|| PENDING.to_vec())
    }
}
