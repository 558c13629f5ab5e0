//! The replies to applied commands. Deterministic: every member computes the same reply.

use bson::{Bson, RawBson, RawDocumentBuf};

use crate::CommandError;

/// The result of one applied command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// The reply to [`crate::Command::Write`].
    Write(WriteReply),
    /// The reply to [`crate::Command::Results`].
    Results(ResultsReply),
    /// The reply to a catalog (DDL) command.
    Catalog(CatalogReply),
    /// The reply to [`crate::Command::ExpireSessions`].
    SessionsExpired {
        /// Sessions removed.
        expired: u32,
        /// The position to resume from; `None` once all sessions were examined.
        next: Option<Vec<u8>>,
    },
    /// The reply to [`crate::Command::Reclaim`].
    Reclaimed {
        /// Whether dropped data is left.
        more: bool,
    },
    /// The reply to [`crate::Command::ExpireDocuments`].
    DocumentsExpired {
        /// Documents deleted.
        deleted: u32,
    },
    /// The reply to [`crate::Command::ExpireMeasurements`].
    MeasurementsExpired {
        /// Measurements deleted.
        deleted: u32,
        /// The position to resume from; `None` at the end of the collection.
        next: Option<Vec<u8>>,
    },
    /// The reply to [`crate::Command::CommitPart`].
    PartStored,
    /// The reply to [`crate::Command::CommitTransaction`]: all of its writes were applied.
    Committed,
    /// The reply to [`crate::Command::DrawNumbers`], which reserves auto-increment values.
    NumbersDrawn {
        /// The first reserved value; `None` if the collection has no auto-increment field.
        first: Option<i64>,
    },
    /// The reply to [`crate::Command::SetClock`].
    ClockSet,
    /// The reply to [`crate::Command::ScanForArrays`].
    ArraysScanned,
    /// The reply to [`crate::Command::CompareData`].
    DataCompared(ComparedSlice),
    /// The whole command was rejected. Nothing changed, except that a failed index build step drops
    /// the build's indexes.
    Failed(CommandError),
}

impl Reply {
    /// Whether the entry was computed from a document of which this member has another copy.
    pub fn shows_divergence(&self) -> bool {
        matches!(self, Reply::Results(reply) if reply.differences > 0)
    }
}

/// The part of the stored data that one command has hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComparedSlice {
    /// Whether it starts at the beginning of the data.
    pub is_first: bool,
    /// The hash of its keys and values.
    pub hash: u64,
    /// Its size, with an overhead for each key.
    pub bytes: u64,
    /// The key to resume from; `None` at the end of the data.
    pub next: Option<Vec<u8>>,
}

/// Results per statement, in order. Statements after the one at which execution stopped are
/// missing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteReply {
    /// Statement id and result.
    pub results: Vec<(i32, StatementResult)>,
}

/// Reports how much of a write that the leader evaluated was applied. `writes::Outcomes` turns it
/// into a [`WriteReply`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ResultsReply {
    /// The id and result of each statement that apply finished. A statement that the leader
    /// rejected appears as [`StatementResult::Stale`], because only the leader knows its error.
    pub results: Vec<(i32, StatementResult)>,
    /// The progress of the next statement, if apply stopped in the middle of it.
    pub partial: Option<StatementProgress>,
    /// Whether every step was performed, apart from rejected inserts, so that the document versions
    /// that the leader predicted are correct.
    pub is_complete: bool,
    /// The number of steps that were skipped because this member and the leader have diverged.
    pub differences: u64,
}

/// The steps of one statement that were performed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StatementProgress {
    /// The number of steps performed.
    pub steps: usize,
    /// The number of documents that those steps matched.
    pub matched: u64,
    /// The number of documents that those steps updated or deleted.
    pub changed: u64,
}

/// The result of one statement.
#[derive(Debug, Clone, PartialEq)]
pub enum StatementResult {
    /// The document was inserted.
    Inserted,
    /// An update ran.
    Updated {
        /// Documents that matched; 0 when one was upserted.
        matched: u64,
        /// Documents that changed.
        modified: u64,
        /// The `_id` of the upserted document.
        upserted: Option<Bson>,
        /// The pre-image or post-image, if requested.
        image: Option<RawDocumentBuf>,
    },
    /// A delete ran.
    Deleted {
        /// Documents removed.
        n: u64,
        /// The deleted document, if requested.
        image: Option<RawDocumentBuf>,
    },
    /// The statement failed. A `multi` statement may have changed documents before the error.
    Failed(CommandError),
    /// The documents that the planner found no longer match, so the statement must be planned
    /// again.
    Stale,
    /// A `multi` statement stopped before its last document, for example at the log entry's size
    /// limit. This is the last result, unless the statement only has to retry time series
    /// measurements that were deleted or moved since its search.
    Suspended {
        /// The counts so far: `Updated` or `Deleted`.
        done: Box<StatementResult>,
        /// The `_id`s of the candidates to propose again; not empty.
        remaining: Vec<RawBson>,
    },
}

/// The progress of an index build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexBuildProgress {
    /// Propose another `IndexBuildChunk`.
    More,
    /// All documents are indexed: propose `IndexBuildFinish`.
    Complete,
    /// The index is in use.
    Ready,
}

/// An index's options before a `collMod`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexBefore {
    /// Whether it was hidden from the planner.
    pub hidden: bool,
    /// Whether it was unique.
    pub unique: bool,
    /// Whether it had `prepareUnique`.
    pub prepare_unique: bool,
    /// Its `expireAfterSeconds`.
    pub expire_after_seconds: Option<i32>,
}

/// Results of catalog commands. Counts of indexes omit the key of a clustered collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogReply {
    /// The collection exists now.
    Created,
    /// The collection has its new options.
    Modified {
        /// The previous options of the named index.
        index_before: Option<IndexBefore>,
        /// The id for the `IndexBuildChunk`s that must finish before a change of the index's
        /// uniqueness takes effect.
        building: Option<u32>,
    },
    /// The collection was dropped.
    Dropped {
        /// Indexes it had.
        indexes: u32,
    },
    /// The database was dropped, or did not exist.
    DatabaseDropped {
        /// Collections it had.
        collections: u32,
    },
    /// The collection was renamed.
    Renamed,
    /// The indexes exist now.
    IndexesCreated {
        /// Whether the collection had to be created.
        created_collection: bool,
        /// Indexes before.
        indexes_before: u32,
        /// Indexes after.
        indexes_after: u32,
        /// The ids of the requested indexes that still have to be built.
        building: Vec<u32>,
        /// The ids in `building` of the indexes that this command has added.
        started: Vec<u32>,
    },
    /// The reply to `IndexBuildChunk` and `IndexBuildFinish`, and to an `AbortIndexBuild` for a
    /// build that has already finished.
    IndexBuild(IndexBuildProgress),
    /// `AbortIndexBuild` dropped the build's indexes.
    IndexBuildAborted,
    /// Search indexes were created, updated or dropped.
    SearchIndexesChanged {
        /// Their ids, in the order of the request.
        ids: Vec<u32>,
    },
    /// The indexes were dropped.
    IndexesDropped {
        /// Indexes the collection had before.
        indexes_before: u32,
    },
}
