//! Limits that this crate enforces, as named constants whose relations are checked at compile time.
//! Some apply only to certain values of `Edition`, the version of the apply rules that an entry's
//! command format selects.

use core::time::Duration;

/// The maximum size of an encoded index key or `_id` that is stored whole. A longer key is
/// shortened (`keyspace::shortened`) from the third edition on, and rejected in earlier editions.
pub const KEY_BYTES_MAX: usize = 2048;
/// Indexes of one collection, `_id_` included.
pub const INDEXES_PER_COLLECTION_MAX: usize = 64;
/// Search indexes of one collection.
pub const SEARCH_INDEXES_PER_COLLECTION_MAX: usize = 64;
/// Bytes of a search index definition. All of a collection's definitions are in its catalog record.
pub const SEARCH_DEFINITION_BYTES_MAX: usize = 128 * 1024;
/// Bytes of a search index name.
pub const SEARCH_INDEX_NAME_BYTES_MAX: usize = 255;
/// Bytes of `database.collection`.
pub const NAMESPACE_BYTES_MAX: usize = 255;
/// Bytes of a database name.
pub const DATABASE_NAME_BYTES_MAX: usize = 63;
/// Nesting depth of views.
pub const VIEW_DEPTH_MAX: usize = 20;
/// Fields of one compound index.
pub const INDEX_FIELDS_MAX: usize = 32;
/// Bytes of one document.
pub const DOCUMENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// In the second edition: bytes of documents after which a write command stops, and leaves its
/// remaining statements to the next command.
pub const COMMAND_DOCUMENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of documents and index entries after which a log entry leaves its remaining documents to the
/// next one, from the third edition on.
pub const ENTRY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of results after which the leader leaves the remaining documents to the next log entry.
pub const RESULTS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum number of steps of an entry that is discarded as a whole after a misprediction. A
/// larger entry keeps its progress, because contention could otherwise restart it forever.
pub const ATOMIC_STEPS_MAX: usize = 100;
/// The most concurrent writes to its collection that a sorted write is checked against. With more,
/// the sorted write is stale and must be planned again.
pub const WATCHED_WRITES_MAX: usize = 16_384;
/// Bytes of concurrent writes that are kept for all sorted writes and ordered bulks together. Beyond
/// that, one that needs many of them is stale.
pub const WATCHED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of one document's entries in all indexes together, from the third edition on.
pub const INDEX_BYTES_PER_DOCUMENT_MAX: usize = 64 * 1024 * 1024;
/// Bytes of index entries and change history at which a log entry that cannot be split fails.
pub const ENTRY_OUTPUT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Bytes of memory and pre-images of one transaction. Its commit stays below
/// `ENTRY_OUTPUT_BYTES_MAX` even with the framing of each event.
pub const TRANSACTION_TOTAL_BYTES_MAX: usize = 224 * 1024 * 1024;
/// Bytes of documents that one transaction may write if its commit must fit in one log entry.
pub const TRANSACTION_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of pre-images that one transaction may record, all of which must fit in one change record.
pub const TRANSACTION_PRE_IMAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of change events that one transaction may hold, not counting the documents that it writes.
/// This also bounds the number of its writes, which block all other entries while they are applied.
pub const TRANSACTION_EVENT_BYTES_MAX: usize = 28 * 1024 * 1024;
/// The fixed overhead that each event counts towards `TRANSACTION_EVENT_BYTES_MAX`. It exceeds the
/// event's framing in the log entry.
pub const TRANSACTION_BYTES_PER_EVENT: usize = 48;
/// Index entries one document may have in one index (elements of an indexed array).
pub const INDEX_ENTRIES_PER_DOCUMENT_MAX: usize = 100_000;
/// Documents that one `IndexBuildChunk` may index before the third edition. Also the entries that
/// it may copy to an index's shadow (the copy that a change of uniqueness builds).
pub const INDEX_BUILD_CHUNK_MAX: u32 = 1000;
/// Documents that one `IndexBuildChunk` indexes at most from the third edition on.
pub const SORTED_BUILD_CHUNK_MAX: u32 = 16_000;
/// The bytes of documents after which an `IndexBuildChunk` ends.
pub const BUILD_CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Documents that one `ScanForArrays` reads. It blocks other writes while it is applied.
pub(crate) const ARRAY_SCAN_DOCUMENTS_MAX: usize = 4_000;
/// The bytes of documents after which it ends, counted once for each index.
pub(crate) const ARRAY_SCAN_BYTES_MAX: usize = 2 << 20;
/// Keys that one `Reclaim` or `ExpireSessions` may remove or examine. From command format 7 on, a
/// whole dropped collection or index counts as one for `Reclaim`.
pub const RECLAIM_KEYS_MAX: u32 = 2_000;
/// The most writes to its collection, between planning and apply, that apply checks a claim (a
/// sorted write) of command format 6 against.
pub const CLAIM_WRITES_MAX: u64 = 1024;
/// Bytes of documents that apply may read to check a claim against those writes.
pub const CLAIM_EXAMINED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The size of the *readable window*: how many log indexes below the applied one stay readable, so
/// that members can be compared at the same index.
pub const READABLE_WINDOW: u64 = 10_000;
/// How long the readable window may still include versions from before a drop.
pub const DROPPED_DATA_READABLE: Duration = Duration::from_secs(30);
/// How long the version of a snapshot read stays readable even outside the readable window.
/// Equals MongoDB's default `minSnapshotHistoryWindowInSeconds`.
pub const SNAPSHOT_LEASE: Duration = Duration::from_secs(300);
/// Bytes of entries after which an exported chunk is full, before it is compressed.
pub const EXPORT_CHUNK_BYTES_MAX: usize = 256 * 1024;
/// Bytes of results kept inside a session's record before older ones move to records of their own.
pub const SESSION_INLINE_BYTES_MAX: usize = 32 * 1024;
/// Bytes of session records in each of the session cache's two generations.
pub const SESSION_CACHE_BYTES: usize = 4 * 1024 * 1024;
/// Stack size of a thread that evaluates filters, updates, expressions or pipelines. They recurse
/// as deeply as their input is nested, and a stack overflow aborts the process. Only touched pages
/// take memory. One half is for the nesting of pipelines, and the other for evaluation within the
/// innermost pipeline.
pub const STACK_BYTES: usize = 2 * query_language::aggregation::PIPELINE_STACK_BYTES_MAX;

const _: () = assert!(KEY_BYTES_MAX < u16::MAX as usize / 2);
const _: () =
    assert!(SEARCH_INDEXES_PER_COLLECTION_MAX * SEARCH_DEFINITION_BYTES_MAX < DOCUMENT_BYTES_MAX);
const _: () = assert!(DOCUMENT_BYTES_MAX < TRANSACTION_BYTES_MAX);
const _: () = assert!(TRANSACTION_BYTES_MAX < COMMAND_DOCUMENT_BYTES_MAX);
const _: () = assert!(TRANSACTION_TOTAL_BYTES_MAX < ENTRY_OUTPUT_BYTES_MAX);
const _: () = assert!(DATABASE_NAME_BYTES_MAX < NAMESPACE_BYTES_MAX);
const _: () = assert!(SESSION_INLINE_BYTES_MAX < SESSION_CACHE_BYTES);
