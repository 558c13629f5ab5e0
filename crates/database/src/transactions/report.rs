//! Monitoring data on transactions for `serverStatus`, `/metrics`, `$currentOp` and the server log.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bson::Timestamp;
use parking_lot::Mutex;
use state_machine::{Transaction, timestamp_of};

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The transaction took effect.
    Committed,
    /// The transaction did not take effect, and never will.
    Aborted,
    /// Leadership was lost during the commit, so the outcome depends on whether the log entry
    /// survives.
    Unknown,
}

/// The client that sent a transaction's last statement.
#[derive(Debug, Clone)]
pub struct Client {
    /// The id of its connection.
    pub connection: i64,
    /// Its address.
    pub peer: SocketAddr,
    /// The application name from its handshake.
    pub app_name: Option<String>,
}

/// The progress of one transaction, for monitoring.
#[derive(Debug, Default)]
pub struct Progress {
    read_time: Mutex<Option<Timestamp>>,
    documents: AtomicU64,
    bytes: AtomicU64,
    memory_bytes: AtomicUsize,
    /// The total duration of the transaction's finished statements.
    active_micros: AtomicU64,
    client: Mutex<Option<Client>>,
}

impl Progress {
    /// Updates the counters after a statement.
    pub(super) fn note_work(&self, transaction: &Transaction) {
        let (documents, bytes) = (transaction.documents(), transaction.bytes());
        *self.read_time.lock() = Some(transaction.view().read_time());
        self.documents.store(documents as u64, Ordering::Relaxed);
        self.bytes.store(bytes as u64, Ordering::Relaxed);
        let memory_bytes = transaction.memory_bytes();
        self.memory_bytes.store(memory_bytes, Ordering::Relaxed);
    }

    /// The memory that the transaction held after its last statement.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Records that a statement on `connection` took `elapsed`. `client` is called only if the
    /// connection differs from that of the previous statement.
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

    /// The cluster time of the transaction's snapshot; the timestamp of log index 0 before its
    /// first statement.
    pub fn read_time(&self) -> Timestamp {
        self.read_time.lock().unwrap_or(timestamp_of(0))
    }

    /// The number of document writes, including repeated writes of one document.
    pub fn documents(&self) -> u64 {
        self.documents.load(Ordering::Relaxed)
    }

    /// The size of the transaction's buffered writes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The client that sent the last statement.
    pub fn client(&self) -> Option<Client> {
        self.client.lock().clone()
    }

    /// Splits the time for which the transaction has been `open` into active and inactive time.
    /// `running` is the duration of its current command.
    pub fn times(&self, open: Duration, running: Duration) -> Times {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let ended = Duration::from_micros(self.active_micros.load(Ordering::Relaxed));
        // The first command starts before its transaction does, so cap the active time at `open`.
        let active_micros = micros(ended.saturating_add(running).min(open));
        Times {
            active_micros,
            inactive_micros: micros(open) - active_micros,
        }
    }
}

/// The time that a transaction has been open, split into two parts, in microseconds.
pub struct Times {
    /// Time spent running its commands.
    pub active_micros: i64,
    /// Time spent waiting for its client.
    pub inactive_micros: i64,
}
