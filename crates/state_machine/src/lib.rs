//! The replicated command and its deterministic application: collections, indexes, retryable-write
//! sessions and the catalog, over one versioned key-value tree whose version is the log index.
//!
//! - [`Command`] is the payload of a log entry. [`StateMachine::apply`] is the only way state
//!   changes, and produces the same [`Reply`] and the same bytes on every member that applies the
//!   same log.
//! - [`Reader`] provides [`Snapshot`]s: the state as of one log index, readable concurrently with
//!   apply.
//! - [`Transaction`] is one client's snapshot with its own writes on top, on the leader.
//! - [`ReadableState`] is the read interface of a state; query planning is the caller's job.
//!
//! There are two separate kinds of failure: a [`CommandError`] is deterministic and part of the
//! reply; a [`StorageFault`] is local to this member, which must stop.
//!
//! Layers, lowest first: `namespace`, `fields`, `error`, `catalog`, `command`, `reader`, `apply`,
//! `timestamps`, `transaction`, `prepared_commit`, `machine`.
//!
//! This crate knows nothing of clocks, randomness, the network, leadership or wire error codes.
#![forbid(unsafe_code)]

mod applied_position;
mod apply;
pub mod catalog;
mod changes;
mod checksum;
mod cluster_time;
pub mod command;
mod document_rules;
mod error;
mod expiry;
mod feature_level;
mod fields;
pub mod keyspace;
pub mod limits;
mod machine;
mod namespace;
mod prepared_commit;
mod reader;
mod reply;
mod series_expiry;
mod snapshot_transfer;
mod timestamps;
mod transaction;
mod write_journal;

pub use applied_position::AppliedPosition;
pub use apply::{
    ComparisonScope, RecordedStatements, ValidationWarning, Workers, check_size, encode_next,
    id_of, is_statement_recorded, plan_comparison, read_next,
};
pub use catalog::{
    Cap, CappedWindow, Catalog, CollectionCounts, CollectionEntry, DefaultLayout, IdKey,
    IndexEntry, IndexKind, IndexState, Layout, Namespace, OWN_OPTIONS, Rules, SearchIndexEntry,
    SearchIndexKind, Sequence, StoredDocument, Timestamps, ValidationLevel, Validator, View,
    check_index_specs, parse_expire_after_seconds,
};
pub use changes::{
    Change, ChangeCounts, ChangeDecoder, ChangeKind, ChangedEntry, IndexModification,
    UpdateDescription,
};
pub use checksum::Checksum;
pub use cluster_time::{
    CLOCK_STEP_SECONDS_MAX, ChangeTimes, ClockReading, index_of, is_wall_time, timestamp_of,
};
pub use command::{
    COMMAND_FEATURE_LEVEL, ClaimOrder, Claims, CollectionChanges, CollectionDefinition, Command,
    DocumentChange, DocumentVersion, EventOrder, FormatTooNew, Image, IndexChange, IndexSelection,
    JournalPosition, KnownCollection, NewSearchIndex, Operation, SearchIndexChange, SessionStamp,
    Statement, StatementEvent, TransactionCommit, UpdateEvent, Upsert, WriteCommand, WriteTerms,
    claim_sort_key,
};
pub use command::{DocumentUpdate, EmptyTimestamps, JoinedCommit, Outline, StatementKind, Timing};
pub use command::{TargetScanner, WriteTarget};
pub use document::Edition;
pub use document_rules::validation_failure;
pub use error::{ApplyError, CommandError, ErrorDetails};
pub use expiry::ExpiredBatch;
pub use feature_level::*;
pub use fields::DecodeError;
pub use machine::StateMachine;
pub use namespace::{Hashes, INTERNAL_DATABASES, OLD_USERS_COLLECTION, SCRIPTS_COLLECTION};
pub use prepared_commit::PreparedCommit;
pub use reader::{
    EntryScan, ExtendedSnapshot, FullScan, IndexVerification, Inspection, PrefetchKey,
    ReadableState, Reader, RetainedVersion, STAMPED_RECORDS, ScanGrowth, Snapshot,
};
pub use reply::{
    CatalogReply, ComparedSlice, IndexBefore, IndexBuildProgress, Reply, ResultsReply,
    StatementProgress, StatementResult, WriteReply,
};
pub use series_expiry::SeriesSearch;
pub use snapshot_transfer::{
    CHUNK_HEADER_BYTES, CHUNK_VERSION, ChunkError, CollectionSummary, Export, ImportError,
    PIECE_BYTES, PieceJoiner, Progress, SnapshotImport, Survey, chunk_bytes, into_pieces,
};
pub use storage_engine::{
    ColumnBlock, ColumnScan, DerivedCache, EngineStats, EntryTest, ForwardScan, Lookup, Piece,
    Slice, StorageFault,
};
pub use timestamps::{LastTimestamp, WriteClock};
pub use transaction::{
    Byproducts, Executed, NoOp, Overrun, Savepoint, Split, Transaction, TransactionReads,
    TransactionView, WriteSet,
};

/// For this crate's integration tests only.
#[doc(hidden)]
pub mod internals {
    pub use crate::applied_position::{decode_applied, encode_applied};
    pub use crate::apply::{Base, Effect, SessionCache, on_this_thread, run_on};
    pub use crate::catalog::record::{decode_collection, encode_collection, load};
    pub use crate::changes::ChangeRecord;
    pub use crate::reader::begin_digest;
}
