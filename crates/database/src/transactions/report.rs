//! What operators are told of transactions. `serverStatus`, `/metrics`, `$currentOp` and the log
//! have it from here; the transactions themselves need none of it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bson::Timestamp;
use parking_lot::Mutex;
use state_machine::{Transaction, timestamp_of};

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It took effect.
    Committed,
    /// It never will.
    Aborted,
    /// Leadership was lost during the commit; the log decides.
    Unknown,
}

/// The client that has sent the last statement.
#[derive(Debug, Clone)]
pub struct Client {
    /// The id of its connection.
    pub connection: i64,
    /// Its address.
    pub peer: SocketAddr,
    /// The name that its application gave.
    pub app_name: Option<String>,
}

/// How far one transaction has come, for those who look on.
#[derive(Debug, Default)]
pub struct Progress {
    read_time: Mutex<Option<Timestamp>>,
    documents: AtomicU64,
    bytes: AtomicU64,
    memory_bytes: AtomicUsize,
    /// What its statements took, those that have ended.
    active_micros: AtomicU64,
    client: Mutex<Option<Client>>,
}

impl Progress {
    /// A statement has done its work on the transaction.
    pub(super) fn note_work(&self, transaction: &Transaction) {
        let (documents, bytes) = (transaction.documents(), transaction.bytes());
        *self.read_time.lock() = Some(transaction.view().read_time());
        self.documents.store(documents as u64, Ordering::Relaxed);
        self.bytes.store(bytes as u64, Ordering::Relaxed);
        let memory_bytes = transaction.memory_bytes();
        self.memory_bytes.store(memory_bytes, Ordering::Relaxed);
    }

    /// The memory that it held after its last statement.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// A statement on `connection` has ended after so long. `client` describes a new connection.
    pub fn note_statement(
        &self,
        elapsed: Duration,
        connection: i64,
        client: impl FnOnce() -> Client,
    ) {
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.active_micros.fetch_add(micros, Ordering::Relaxed);
        let mut last = self.client.lock();
        if last.as_ref().map(|last| last.connection) != Some(connection) {
            *last = Some(client());
        }
    }

    /// The cluster time of the state that it reads; log position 0 before its first statement.
    pub fn read_time(&self) -> Timestamp {
        self.read_time.lock().unwrap_or(timestamp_of(0))
    }

    /// Documents that it has written, as often as it did.
    pub fn documents(&self) -> u64 {
        self.documents.load(Ordering::Relaxed)
    }

    /// Bytes that it holds in memory for what it has written.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The client that sent the last statement.
    pub fn client(&self) -> Option<Client> {
        self.client.lock().clone()
    }

    /// How it has spent the time that it is open, if its last command runs for so long.
    pub fn times(&self, open: Duration, running: Duration) -> Times {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let ended = Duration::from_micros(self.active_micros.load(Ordering::Relaxed));
        // The first command is older than its transaction.
        let active_micros = micros(ended.saturating_add(running).min(open));
        Times {
            active_micros,
            inactive_micros: micros(open) - active_micros,
        }
    }
}

/// Whole microseconds, which together are the time that a transaction is open.
pub struct Times {
    /// Its commands ran.
    pub active_micros: i64,
    /// It waited for its client.
    pub inactive_micros: i64,
}
