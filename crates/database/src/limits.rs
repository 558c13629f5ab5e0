//! Limits of documents, cursors and transactions.

use std::time::Duration;

use state_machine::limits::{
    TRANSACTION_BYTES_MAX, TRANSACTION_EVENT_BYTES_MAX, TRANSACTION_TOTAL_BYTES_MAX,
};

/// Largest stored document; a driver reads it from `hello`.
pub const DOCUMENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The number of bytes by which a command may exceed the maximum document size, as in MongoDB.
pub const DOCUMENT_OVERHEAD_BYTES: usize = 16 * 1024;
/// The number of threads that one client's queries may occupy at once. Its other commands have a
/// separate limit of the same size; together the two are half of tokio's blocking pool.
pub const CLIENT_THREADS_MAX: usize = 128;
/// Spool files are written and read in pieces of this size.
pub const SPOOL_CHUNK_BYTES: usize = 16 * 1024;

/// A cursor unused for this long is closed. The default of `cursorTimeoutMillis`.
pub const CURSOR_TIMEOUT: Duration = Duration::from_secs(600);

/// A transaction that is open for this long is aborted. The default of
/// `transactionLifetimeLimitSeconds`.
pub const TRANSACTION_LIFETIME: Duration = Duration::from_secs(60);
/// The longest time that a transaction's first statement waits for a document lock. This is enough
/// for a lock holder that is about to commit. Any other holder may be a transaction that the
/// waiting client itself must continue, so a longer wait would not help. Also the default of
/// `maxTransactionLockRequestTimeoutMillis`.
pub const DOCUMENT_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// The limit on open transactions.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;
/// The part of `OPEN_TRANSACTIONS_MAX` that is reserved for clients with few open transactions.
pub const RESERVED_TRANSACTIONS: usize = OPEN_TRANSACTIONS_MAX / 16;
/// A client with fewer open transactions than this may use the `RESERVED_TRANSACTIONS`.
pub const FEW_TRANSACTIONS: usize = RESERVED_TRANSACTIONS / 4;
/// The memory limit of one transaction.
pub const TRANSACTION_MEMORY_BYTES_MAX: usize = TRANSACTION_TOTAL_BYTES_MAX;
/// The default of [`crate::Config::commit_entry_bytes_max`]: every commit fits that does below feature
/// level 10.
pub const COMMIT_ENTRY_BYTES_MAX: usize = TRANSACTION_BYTES_MAX + TRANSACTION_EVENT_BYTES_MAX;
/// How long this member keeps a transaction's outcome in memory. The replicated session record
/// lasts longer.
pub const ENDED_TRANSACTION_KEPT: Duration = Duration::from_secs(60);
