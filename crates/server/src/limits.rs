//! The wire layer's limits, and the relations between them that the code relies on.

use std::time::Duration;

pub(crate) use database::limits::{
    CLIENT_THREADS_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_OVERHEAD_BYTES,
};
pub(crate) use wire_protocol::frame::MESSAGE_BYTES_MAX;

/// The maximum number of statements in one write command.
pub(crate) const WRITE_BATCH_MAX: usize = 100_000;
/// The number of documents in a cursor's first batch if the client specifies no batch size.
pub(crate) const FIRST_BATCH_DOCUMENTS_DEFAULT: usize = 101;
/// The maximum total size of the documents in one cursor batch.
pub(crate) const BATCH_BYTES_MAX: usize = DOCUMENT_BYTES_MAX;
/// The idle timeout of a logical session that `hello` reports to drivers.
pub(crate) const SESSION_TIMEOUT_MINUTES: i32 = 30;
/// The advertised range of wire versions; 25 is MongoDB 8.0.
pub(crate) const WIRE_VERSION_MIN: i32 = 0;
pub(crate) const WIRE_VERSION_MAX: i32 = 25;
/// The MongoDB version that this server reports: the release that it is tested against.
pub(crate) const MONGODB_VERSION: [i32; 4] = [8, 0, 23, 0];

/// The reported MongoDB version, as `major.minor.patch`.
pub fn mongodb_version() -> String {
    let [major, minor, patch, _] = MONGODB_VERSION;
    format!("{major}.{minor}.{patch}")
}

/// The maximum capacity that an idle connection keeps in each of its buffers.
pub(crate) const IDLE_BUFFER_BYTES_MAX: usize = 16 * 1024;
/// Minimum buffer space offered to each socket read.
pub(crate) const READ_BYTES_MIN: usize = 4 * 1024;
/// Messages and replies up to this size are not counted against the shared message budget. A
/// stalled connection therefore holds about as much uncounted memory as an idle one.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = IDLE_BUFFER_BYTES_MAX;
/// Validating, copying or compressing a larger message takes long enough that the worker thread's
/// other connections move to another thread first.
pub(crate) const INLINE_MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Cursor batches reserve memory in steps of this size. The first step is always granted.
pub(crate) const BATCH_STEP_BYTES: usize = 64 * 1024;
/// A client that stalls this long while sending a message or reading a reply is disconnected.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Replies to pipelined requests are buffered up to this size before they are written.
pub(crate) const REPLY_BATCH_BYTES_MAX: usize = UNCOUNTED_BYTES_MAX;
/// A spool file holds a large message on disk while the message budget is exhausted. It is charged
/// to its client in whole units of this size, which bounds both the number of files and their size.
pub(crate) const SPOOL_UNIT_BYTES: usize = 4 << 20;
/// The maximum number of spool units that one client may hold: half of the spool's quota.
pub(crate) const CLIENT_SPOOL_UNITS_MAX: usize = 1024;
/// The maximum time that a `hello` or `getMore` waits for a change if its message is large enough
/// to count against the shared message budget. The message holds that memory during the wait.
pub(crate) const LARGE_MESSAGE_AWAIT_MAX: Duration = Duration::from_secs(1);
/// The interval between checks for reads whose client has disconnected. Reads that have run for
/// less than this are not checked.
pub(crate) const DISCONNECT_CHECK_PERIOD: Duration = Duration::from_millis(250);

const _: () = assert!(DOCUMENT_BYTES_MAX + DOCUMENT_OVERHEAD_BYTES < MESSAGE_BYTES_MAX);
const _: () = assert!(BATCH_STEP_BYTES < BATCH_BYTES_MAX / 16);
const _: () = assert!(database::limits::SPOOL_CHUNK_BYTES <= UNCOUNTED_BYTES_MAX);
const _: () = assert!(READ_BYTES_MIN <= IDLE_BUFFER_BYTES_MAX);
