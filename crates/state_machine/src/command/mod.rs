//! The commands that the Raft log carries. Applying one is deterministic, because the leader has
//! already chosen its time and generated its ids.
//!
//! The planner produces a [`WriteCommand`], which holds statements. The leader evaluates it into
//! [`WriteResults`]; only below feature level 9 is the `WriteCommand` itself logged.
//!
//! "Version" in these comments means the command format version. `format.rs` maps each version to a
//! feature level and to an *edition*, the set of rules under which the command is applied.

mod claims;
mod codec;
mod delta;
mod expectations;
mod format;
mod operations;
mod outline;
mod removal;
mod results;
mod search_indexes;
mod statements;
#[cfg(test)]
mod tests;
mod timing;
mod transaction;

use bson::{Bson, RawBson, RawDocument, RawDocumentBuf};
use document::work::value_bytes;
use query_language::Context;

use crate::catalog::{Namespace, format_of};

pub use crate::fields::DecodeError;
pub use claims::{ClaimOrder, Claims, JournalPosition, claim_sort_key};
pub use codec::targets::{TargetScanner, WriteTarget};
pub use delta::Delta;
pub use expectations::CollectionDefinition;
pub use format::{COMMAND_FEATURE_LEVEL, FormatTooNew};
pub use outline::{Outline, StatementKind};
pub use results::{Digest, Ending, EvaluatedStatement, MatchChange, WriteResults, WriteStep};
pub use search_indexes::{NewSearchIndex, SearchIndexChange};
pub use statements::{DocumentVersion, EventOrder, StatementEvent, UpdateEvent};
pub use timing::Timing;
pub use transaction::{
    CollectionChanges, DocumentChange, DocumentUpdate, JoinedCommit, KnownCollection,
    TransactionCommit,
};

/// Identifies a retryable write or a transaction of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionStamp {
    /// The session's id as the client gave it: 16 bytes.
    pub lsid: Vec<u8>,
    /// The client's `txnNumber`.
    pub txn_number: i64,
}

/// Statements on one collection, evaluated in order under one log index.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteCommand {
    /// The collection; created implicitly by the first insert.
    pub namespace: Namespace,
    /// Set for retryable writes: each statement is then executed at most once.
    pub session: Option<SessionStamp>,
    /// Whether to stop at the first statement that fails or is stale (must be planned again).
    pub ordered: bool,
    /// The time at which the command was planned, in milliseconds since the epoch.
    pub now_ms: i64,
    /// Options shared by all statements.
    pub terms: WriteTerms,
    /// The statements, in execution order. Their ids are unique within a session's `txnNumber`.
    pub statements: Vec<Statement>,
}

impl WriteCommand {
    /// The evaluation context for the statements' filters. It lacks the collection's collation and
    /// text index, which are not needed to extract the `_id`s that a filter lists.
    pub(crate) fn filter_context(&self) -> Context {
        Context::at(self.request_ms(), 0)
            .without_random()
            .with_constants(&self.terms.variables)
            .without_bound_current()
    }

    /// The value of `$$NOW`.
    pub(crate) fn request_ms(&self) -> i64 {
        self.terms.request_ms.unwrap_or(self.now_ms)
    }

    /// The approximate size of the command in the log.
    pub fn approximate_bytes(&self) -> usize {
        const FRAMING_BYTES: usize = 32;
        let bytes = |statement: &Statement| match &statement.operation {
            Operation::Insert { document } => document.as_bytes().len(),
            Operation::Update {
                update, candidates, ..
            } => value_bytes(update.as_raw_bson_ref()) + FRAMING_BYTES * (1 + candidates.len()),
            Operation::Delete { candidates, .. } => FRAMING_BYTES * (1 + candidates.len()),
        };
        self.statements.iter().map(bytes).sum()
    }
}

/// Options shared by all statements of a write command. Most commands use the defaults. (Since
/// version 2.)
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteTerms {
    /// Skip document validation.
    pub bypass_validation: bool,
    /// The client's `let` variables, for filters and pipelines; empty if there are none.
    pub variables: RawDocumentBuf,
    /// The constants of each statement's update pipeline, indexed by statement position; empty if
    /// no statement has any.
    pub constants: Vec<RawDocumentBuf>,
    /// The collation of each statement, indexed by statement position, with an empty document for a
    /// statement that specifies none. The vector is empty if no statement specifies one.
    pub collations: Vec<RawDocumentBuf>,
    /// If set, an upsert inserts the document `new` from its `constants` instead of deriving a
    /// document from its filter and pipeline.
    pub supplied: bool,
    /// Set if a statement is a *claim*: it changes the first match in a sort order. (Since version
    /// 6.)
    pub claims: Option<Claims>,
    /// If set, the whole command is rejected unless its collection has this id. Logged only as part
    /// of `WriteResults`.
    pub collection_id: Option<u32>,
    /// By statement position, the id of a hinted index outside which no document matches; empty if
    /// no statement has one. Not in the log.
    pub restricting_indexes: Vec<Option<u32>>,
    /// Seeds `$rand` on the leader; differs between requests. Not in the log.
    pub random_seed: u64,
    /// The value of `$$NOW`, which is the same in all commands of a request. By default, the
    /// command's time. Not in the log.
    pub request_ms: Option<i64>,
    /// Where the leader replaces `Timestamp(0, 0)`. Not in the log.
    pub empty_timestamps: EmptyTimestamps,
    /// Whether the leader keeps the stored `_id` if an update gives an equal one of another type.
    /// Not in the log.
    pub keeps_id_type: bool,
}

/// The documents in which a top-level `Timestamp(0, 0)` stands for the current time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EmptyTimestamps {
    /// None.
    Keep,
    /// Those that are given whole: inserts, replacements and supplied upserts.
    #[default]
    Fill,
    /// Also the results of updates, for a pipeline that stands for a replacement.
    FillAlways,
}

impl WriteTerms {
    /// The seed of `$rand` in one statement.
    pub fn seed_of(&self, statement_id: i32) -> u64 {
        self.random_seed ^ (u64::from(statement_id.cast_unsigned()) << 32)
    }

    /// The document that an upsert with these `constants` inserts, if the client supplies it.
    pub fn supplied_in(&self, constants: &RawDocument) -> Option<RawDocumentBuf> {
        let constants = Some(constants).filter(|_| self.supplied)?;
        constants
            .get_document("new")
            .ok()
            .map(RawDocument::to_owned)
    }

    /// Whether the write can be encoded in version 1, which has no `WriteTerms`.
    fn fit_first_version(&self) -> bool {
        let WriteTerms {
            bypass_validation,
            variables,
            constants,
            collations,
            supplied,
            // Formats that lack these fields drop them, so they never require a newer version.
            claims: _,
            collection_id: _,
            restricting_indexes: _,
            random_seed: _,
            request_ms: _,
            empty_timestamps: _,
            keeps_id_type: _,
        } = self;
        !bypass_validation
            && !supplied
            && variables.is_empty()
            && constants.is_empty()
            && collations.is_empty()
    }
}

/// One write operation and the id under which its result is recorded.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// The client's statement id.
    pub statement_id: i32,
    /// The operation.
    pub operation: Operation,
}

/// Which image of the document goes into the result (`findAndModify`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Image {
    /// No image.
    None,
    /// The pre-image.
    Before,
    /// The post-image.
    After,
}

/// The upsert option: insert a document if none matches.
#[derive(Debug, Clone, PartialEq)]
pub struct Upsert {
    /// The `_id` to use if neither the filter nor the update specifies one.
    pub generated_id: Option<Bson>,
}

/// The insert, update or delete that one statement performs.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Insert one document, whose first field is `_id`.
    Insert {
        /// The document.
        document: RawDocumentBuf,
    },
    /// Change documents.
    ///
    /// `candidates` are the `_id`s that matched when the write was planned, in the order in which
    /// to try them. When the filter names its `_id`s exactly (`{_id: x}`, `{_id: {$in: […]}}`) the
    /// list may be empty: the filter's own ids are used, so planning needs no reads.
    Update {
        /// The query filter, which is checked again on every candidate.
        filter: RawDocumentBuf,
        /// Modifiers or a replacement (a document), or a pipeline (an array).
        update: RawBson,
        /// The `arrayFilters` for the update's filtered positional operators.
        array_filters: Vec<RawDocumentBuf>,
        /// The `_id`s of the documents that matched during planning.
        candidates: Vec<RawBson>,
        /// Whether to update every matching candidate, or only the first.
        multi: bool,
        /// If set, a document is inserted when none matches.
        upsert: Option<Upsert>,
        /// The image to return.
        image: Image,
    },
    /// Delete documents. `candidates` has the same meaning as in `Update`.
    Delete {
        /// The query filter, which is checked again on every candidate.
        filter: RawDocumentBuf,
        /// The `_id`s of the documents that matched during planning.
        candidates: Vec<RawBson>,
        /// Whether to delete every matching candidate, or only the first.
        multi: bool,
        /// The image to return; `After` returns none.
        image: Image,
    },
}

/// Which indexes to drop.
#[derive(Debug, Clone, PartialEq)]
pub enum IndexSelection {
    /// All indexes except `_id_`.
    All,
    /// The indexes with these names.
    Names(Vec<String>),
    /// The index with this key pattern.
    Key(RawDocumentBuf),
}

/// The `collMod` changes to one index. A field that is `None` stays unchanged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IndexChange {
    /// The index name.
    pub name: String,
    /// Whether to hide the index from the planner.
    pub hidden: Option<bool>,
    /// The new `expireAfterSeconds`.
    pub expire_after_seconds: Option<i32>,
    /// The new `prepareUnique`, which makes a non-unique index reject new duplicates. (Since
    /// version 6.)
    pub prepare_unique: Option<bool>,
    /// True makes the index unique; false is `forceNonUnique`. (Since version 6.)
    pub unique: Option<bool>,
}

/// A replicated state change: the payload of one log entry.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Insert, update or delete statements. (Up to version 6.)
    Write(WriteCommand),
    /// The document changes that the leader has computed from statements. (Since version 7.)
    Results(WriteResults),
    /// Create a collection explicitly.
    CreateCollection {
        /// The collection to create.
        namespace: Namespace,
        /// The collection options, as `listCollections` shows them.
        options: RawDocumentBuf,
    },
    /// Change the options of a collection or of one of its indexes. (Since version 2.)
    ModifyCollection {
        /// The collection to modify.
        namespace: Namespace,
        /// Options that replace those of the same name; null removes an option.
        changes: RawDocumentBuf,
        /// A change to one of its indexes.
        index: Option<IndexChange>,
    },
    /// Drop a collection; later `Reclaim` commands delete its data.
    DropCollection {
        /// The collection to drop.
        namespace: Namespace,
    },
    /// Drop every collection of a database.
    DropDatabase {
        /// The database name.
        database: String,
    },
    /// Rename a collection.
    RenameCollection {
        /// The current name.
        from: Namespace,
        /// The new name.
        to: Namespace,
        /// Whether to drop an existing collection that has the new name.
        drop_target: bool,
    },
    /// Give a temporary collection its final name. (Since version 7; older versions encode it as a
    /// `RenameCollection`.)
    PublishCollection {
        /// The temporary name.
        from: Namespace,
        /// The id that the temporary collection must have.
        from_id: u32,
        /// The final name, in the same database.
        to: Namespace,
        /// The definition that the existing collection `to` must have. That collection is dropped,
        /// and the published collection inherits its search indexes. With `None`, `to` must not
        /// exist.
        replaces: Option<CollectionDefinition>,
    },
    /// Like `CreateIndexes`, but as one build: the indexes all become ready together, or are all
    /// dropped. Creates no index if another build is already building one of them. (Since version
    /// 7; older versions encode it as a `CreateIndexes`.)
    StartIndexBuild {
        /// The collection; created when missing.
        namespace: Namespace,
        /// The index specifications, as the client wrote them.
        specs: Vec<RawDocumentBuf>,
    },
    /// Drop the indexes of a build, unless they are ready. (Since version 7.)
    AbortIndexBuild {
        /// Any index of the build.
        index_id: u32,
    },
    /// Create indexes. On a non-empty collection, each index starts a separate build.
    CreateIndexes {
        /// The collection; created when missing.
        namespace: Namespace,
        /// The index specifications, as the client wrote them.
        specs: Vec<RawDocumentBuf>,
    },
    /// Add the next chunk of documents to an index that is being built. From the third edition on,
    /// the collection's other builds that are at the same scan position advance too.
    IndexBuildChunk {
        /// The index to build.
        index_id: u32,
        /// The maximum number of documents; capped by [`crate::limits::SORTED_BUILD_CHUNK_MAX`] or,
        /// in earlier editions, [`crate::limits::INDEX_BUILD_CHUNK_MAX`].
        limit: u32,
    },
    /// Make the indexes of a build ready, if all of them are complete.
    IndexBuildFinish {
        /// Any index of the build.
        index_id: u32,
    },
    /// Scan the next chunk of documents to learn at which paths they have arrays, for the multikey
    /// indexes that have not recorded those paths. (Since version 7.)
    ScanForArrays {
        /// The collection to scan.
        collection_id: u32,
    },
    /// Add the hash of the next slice of the stored data to the running checksum. Writes nothing.
    /// (Since version 8.)
    CompareData {
        /// The key to start from; empty for the first slice.
        from: Vec<u8>,
        /// The slice ends with this key at the latest.
        last: Option<Vec<u8>>,
    },
    /// Delete the next expired documents of a time series or a clustered collection. (Since version
    /// 7.)
    ExpireMeasurements {
        /// The collection, whose current `expireAfterSeconds` applies.
        collection_id: u32,
        /// The leader's time, in milliseconds since the epoch.
        now_ms: i64,
        /// The document key at which to start, without the collection's prefix.
        from: Vec<u8>,
    },
    /// Drop indexes.
    DropIndexes {
        /// The collection.
        namespace: Namespace,
        /// The indexes to drop.
        indexes: IndexSelection,
    },
    /// Create, update or drop search index definitions. (Since version 7.)
    ChangeSearchIndexes {
        /// The collection, which must exist.
        namespace: Namespace,
        /// The leader's time, in milliseconds since the epoch. Used only to timestamp the
        /// definitions.
        now_ms: i64,
        /// The change.
        change: SearchIndexChange,
    },
    /// Delete idle sessions, a bounded number per command.
    ExpireSessions {
        /// Sessions last used before this time, in milliseconds since the epoch, are deleted.
        last_used_before_ms: i64,
        /// Where the previous command stopped ([`crate::Reply::SessionsExpired`]); empty to start.
        after: Vec<u8>,
        /// The maximum number of sessions to examine.
        limit: u32,
    },
    /// Remove data of dropped collections and indexes.
    Reclaim {
        /// The maximum number of keys to delete. From version 7 on, it counts whole collections,
        /// indexes and write journals instead.
        limit: u32,
    },
    /// Delete the documents that have expired according to a TTL index.
    ExpireDocuments {
        /// The TTL index.
        index_id: u32,
        /// The time against which expiry is checked, in milliseconds since the epoch.
        now_ms: i64,
        /// The keys of the expired index entries, without the index's prefix. Missing and unexpired
        /// entries are skipped.
        entries: Vec<Vec<u8>>,
    },
    /// Commit all writes of a transaction. (Since version 5.)
    CommitTransaction(TransactionCommit),
    /// Store a part of an encoded `CommitTransaction` that does not fit one entry. (Since version 8.)
    CommitPart {
        /// The part's position, from 0. A first part discards all stored ones.
        position: u32,
        /// The part.
        bytes: Vec<u8>,
    },
    /// Apply the `CommitTransaction` whose parts are stored. (Since version 8.)
    CommitParts(JoinedCommit),
    /// Reserve auto-increment values for a transaction's documents. They stay consumed even if the
    /// transaction aborts. (Since version 5.)
    DrawNumbers {
        /// The collection.
        namespace: Namespace,
        /// The lowest value to reserve: the transaction has already advanced the sequence this far.
        least: i64,
        /// The number of values.
        count: u32,
    },
    /// Advance the cluster time by more than an ordinary command may. (Since version 6.)
    SetClock {
        /// The new time, in milliseconds since the epoch. A majority of the voters have confirmed
        /// it.
        now_ms: i64,
    },
}

/// An index id that no TTL index can have.
const NO_INDEX: u32 = 0;

impl Command {
    /// A no-op that only carries a planning time ([`Command::planned_ms`]), encoded as an
    /// `ExpireDocuments` for no index.
    pub fn time_mark(now_ms: i64) -> Command {
        Command::ExpireDocuments {
            index_id: NO_INDEX,
            now_ms,
            entries: Vec::new(),
        }
    }

    /// Discards the stored commit parts.
    pub fn no_commit_parts() -> Command {
        Command::CommitPart {
            position: 0,
            bytes: Vec::new(),
        }
    }

    /// The command's kind and target, for diagnostics. Contains no document data.
    pub fn summary(&self) -> String {
        match self {
            Command::Write(write) => {
                let first = write
                    .statements
                    .first()
                    .map(|statement| &statement.operation);
                let kind = match first {
                    Some(Operation::Insert { .. }) => "insert",
                    Some(Operation::Update { .. }) => "update",
                    Some(Operation::Delete { .. }) => "delete",
                    None => "write",
                };
                format!(
                    "{kind} on {}, {} statements",
                    write.namespace,
                    write.statements.len()
                )
            }
            Command::Results(results) => format!(
                "write on {}, {} statements",
                results.namespace,
                results.statements.len()
            ),
            Command::CreateCollection { namespace, .. } => format!("create {namespace}"),
            Command::ModifyCollection { namespace, .. } => format!("collMod of {namespace}"),
            Command::DropCollection { namespace } => format!("drop {namespace}"),
            Command::DropDatabase { database } => format!("dropDatabase {database}"),
            Command::RenameCollection { from, to, .. }
            | Command::PublishCollection { from, to, .. } => {
                format!("renameCollection {from} to {to}")
            }
            Command::CreateIndexes { namespace, .. }
            | Command::StartIndexBuild { namespace, .. } => format!("createIndexes on {namespace}"),
            Command::AbortIndexBuild { index_id } => format!("build abort of index {index_id}"),
            Command::DropIndexes { namespace, .. } => format!("dropIndexes on {namespace}"),
            Command::ChangeSearchIndexes { namespace, .. } => {
                format!("a search index change on {namespace}")
            }
            Command::IndexBuildChunk { index_id, .. } => {
                format!("a build step of index {index_id}")
            }
            Command::IndexBuildFinish { index_id } => {
                format!("build completion of index {index_id}")
            }
            Command::ExpireDocuments { index_id, .. } => format!("expiry by index {index_id}"),
            Command::ExpireMeasurements { collection_id, .. } => {
                format!("expiry in collection {collection_id}")
            }
            Command::ScanForArrays { collection_id } => {
                format!("a scan of collection {collection_id} for arrays")
            }
            Command::CompareData { .. } => "a comparison of the stored data".to_owned(),
            Command::ExpireSessions { .. } => "expiry of sessions".to_owned(),
            Command::SetClock { .. } => "a step of the cluster time".to_owned(),
            Command::Reclaim { .. } => "removal of dropped data".to_owned(),
            Command::CommitTransaction(commit) => {
                format!("a transaction on {} collections", commit.collections.len())
            }
            Command::CommitPart { position, .. } => format!("part {position} of a transaction"),
            Command::CommitParts(_) => "a transaction in parts".to_owned(),
            Command::DrawNumbers { namespace, .. } => {
                format!("sequence reservation for {namespace}")
            }
        }
    }

    /// Whether the command targets a collection that stores users or roles. Always false for
    /// `DropDatabase` and `CommitTransaction`.
    pub fn is_about_access(&self) -> bool {
        match self {
            Command::Write(write) => write.namespace.is_about_access(),
            Command::Results(results) => results.namespace.is_about_access(),
            Command::CreateCollection { namespace, .. }
            | Command::ModifyCollection { namespace, .. }
            | Command::DropCollection { namespace }
            | Command::CreateIndexes { namespace, .. }
            | Command::StartIndexBuild { namespace, .. }
            | Command::ChangeSearchIndexes { namespace, .. }
            | Command::DropIndexes { namespace, .. } => namespace.is_about_access(),
            Command::RenameCollection { from, to, .. }
            | Command::PublishCollection { from, to, .. } => {
                from.is_about_access() || to.is_about_access()
            }
            _ => false,
        }
    }

    /// Whether the command may change `config.settings`.
    pub fn is_about_settings(&self) -> bool {
        match self {
            Command::Write(write) => write.namespace.is_about_settings(),
            Command::Results(results) => results.namespace.is_about_settings(),
            Command::CreateCollection { namespace, .. } | Command::DropCollection { namespace } => {
                namespace.is_about_settings()
            }
            Command::RenameCollection { from, to, .. }
            | Command::PublishCollection { from, to, .. } => {
                from.is_about_settings() || to.is_about_settings()
            }
            Command::DropDatabase { database } => database == "config",
            Command::CommitTransaction(commit) => {
                let mut changed = commit.collections.iter();
                changed.any(|known| known.namespace.is_about_settings())
            }
            _ => false,
        }
    }

    /// The oldest format version that can encode this command.
    fn oldest_version(&self) -> u8 {
        match self {
            Command::Results(_)
            | Command::AbortIndexBuild { .. }
            | Command::ChangeSearchIndexes { .. }
            | Command::ExpireMeasurements { .. }
            | Command::ScanForArrays { .. } => format::VERSION_OF_IDENTITIES,
            Command::CompareData { .. } => format::VERSION_OF_COMPARISONS,
            Command::CommitPart { .. } | Command::CommitParts(_) => {
                transaction::VERSION_OF_LARGE_COMMITS
            }
            Command::CommitTransaction(commit) if commit.has_deltas() => {
                transaction::VERSION_OF_LARGE_COMMITS
            }
            Command::SetClock { .. } => 6,
            Command::CommitTransaction(TransactionCommit {
                order: EventOrder::Statements(_),
                ..
            }) => statements::VERSION_OF_STATEMENTS,
            Command::CommitTransaction(_) | Command::DrawNumbers { .. } => 5,
            Command::ModifyCollection {
                index: Some(index), ..
            } if index.prepare_unique.is_some() || index.unique.is_some() => {
                codec::VERSION_OF_UNIQUENESS
            }
            Command::ExpireDocuments { .. } | Command::ModifyCollection { .. } => 2,
            Command::CreateCollection { options, .. } if !options.is_empty() => 2,
            // A write can create the users or roles collection implicitly only from the second
            // edition (version 4) on.
            Command::Write(write) if write.namespace.is_about_access() => 4,
            Command::Write(write) if !write.terms.fit_first_version() => 2,
            Command::CreateIndexes { specs, .. } | Command::StartIndexBuild { specs, .. } => {
                let formats = specs.iter().map(|spec| format_of(spec));
                formats.max().unwrap_or(1)
            }
            _ => 1,
        }
    }
}
