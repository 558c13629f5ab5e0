//! The commands that the log carries. Each is complete: the leader has chosen the time and generated
//! the ids.
//!
//! The planner produces a [`WriteCommand`], which holds statements. The leader evaluates it into
//! [`WriteResults`]; only below feature level 9 does it go into the log as it is.

mod claims;
mod codec;
mod delta;
mod expectations;
mod format;
mod operations;
mod results;
mod search_indexes;
mod statements;
#[cfg(test)]
mod tests;
mod transaction;

use bson::{Bson, RawBson, RawDocumentBuf};
use document::work::value_bytes;
use query_language::Context;
use storage_engine::Slice;

use crate::catalog::{Namespace, format_of};

pub use crate::fields::DecodeError;
pub use claims::{ClaimOrder, Claims, JournalPosition, claim_sort_key};
pub use delta::Delta;
pub use expectations::CollectionDefinition;
pub use format::{
    COMMAND_FEATURE_LEVEL, FEATURE_LEVEL_IDENTITIES, FEATURE_LEVEL_RESULTS, FormatTooNew,
};
pub use results::{Digest, Ending, EvaluatedStatement, MatchChange, WriteResults, WriteStep};
pub use search_indexes::{NewSearchIndex, SearchIndexChange};
pub use statements::{DocumentVersion, EventOrder, StatementEvent, UpdateEvent};
pub use transaction::{CollectionChanges, DocumentChange, KnownCollection, TransactionCommit};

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
    /// Set for retryable writes: each statement then happens at most once.
    pub session: Option<SessionStamp>,
    /// Stop at the first statement that fails or is stale.
    pub ordered: bool,
    /// The planner's time, milliseconds since the epoch.
    pub now_ms: i64,
    /// Options shared by all statements.
    pub terms: WriteTerms,
    /// In order of execution; ids are unique within a session's transaction number.
    pub statements: Vec<Statement>,
}

impl WriteCommand {
    /// The context of the statements' filters, without the collection's collation and text index.
    /// It suffices to extract the `_id`s that they list.
    pub(crate) fn filter_context(&self) -> Context {
        Context::at(self.now_ms, 0)
            .without_random()
            .with_constants(&self.terms.variables)
    }

    /// Roughly its size in the log.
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

/// Options shared by all statements of a write command; usually the default. (Version 2.)
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteTerms {
    /// Skip document validation.
    pub bypass_validation: bool,
    /// The values of the client's `let`, for filters and pipelines; empty for none.
    pub variables: RawDocumentBuf,
    /// Values for the pipeline of one update each, in the order of the statements; empty when no
    /// statement has any.
    pub constants: Vec<RawDocumentBuf>,
    /// The collation of each statement, in their order, empty where it names none; empty when no
    /// statement does.
    pub collations: Vec<RawDocumentBuf>,
    /// An upsert inserts the `new` document of its constants instead of deriving one from its
    /// filter and pipeline.
    pub supplied: bool,
    /// Set if a statement changes the first match in a sort order. (Version 6.)
    pub claims: Option<Claims>,
    /// The whole command is rejected unless its collection has this id. Only its results carry this.
    pub collection_id: Option<u32>,
    /// Seeds `$rand` on the leader; differs between requests. Not in the log.
    pub random_seed: u64,
    /// The first candidates of the only statement, as its search has read them. They save the
    /// leader a second read; apply rejects a change of one that is outdated. Not in the log.
    pub searched: Vec<Slice>,
}

impl WriteTerms {
    /// The seed of `$rand` in one statement.
    pub fn seed_of(&self, statement_id: i32) -> u64 {
        self.random_seed ^ (u64::from(statement_id.cast_unsigned()) << 32)
    }

    /// Whether a format without terms can hold the write.
    fn fit_first_version(&self) -> bool {
        let WriteTerms {
            bypass_validation,
            variables,
            constants,
            collations,
            supplied,
            // Older formats omit them.
            claims: _,
            collection_id: _,
            random_seed: _,
            searched: _,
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

/// Insert when nothing matches.
#[derive(Debug, Clone, PartialEq)]
pub struct Upsert {
    /// The `_id` to use when neither filter nor update gives one.
    pub generated_id: Option<Bson>,
}

/// A write of one statement.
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
    /// list may be empty: the filter's own ids are used, and nothing has to be read to plan.
    Update {
        /// Checked again on every candidate.
        filter: RawDocumentBuf,
        /// Modifiers or a replacement (a document), or a pipeline (an array).
        update: RawBson,
        /// For the update's filtered positional operators.
        array_filters: Vec<RawDocumentBuf>,
        /// `_id`s, see above.
        candidates: Vec<RawBson>,
        /// All candidates that match; otherwise the first one.
        multi: bool,
        /// Insert when nothing matches.
        upsert: Option<Upsert>,
        /// The image to return.
        image: Image,
    },
    /// Remove documents; `candidates` as for `Update`.
    Delete {
        /// Checked again on every candidate.
        filter: RawDocumentBuf,
        /// `_id`s, see `Update`.
        candidates: Vec<RawBson>,
        /// All candidates that match; otherwise the first one.
        multi: bool,
        /// The image to return; `After` returns none.
        image: Image,
    },
}

/// Which indexes to drop.
#[derive(Debug, Clone, PartialEq)]
pub enum IndexSelection {
    /// All but `_id_`.
    All,
    /// The indexes with these names.
    Names(Vec<String>),
    /// The one with this key pattern.
    Key(RawDocumentBuf),
}

/// A change of one index.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IndexChange {
    /// Its name.
    pub name: String,
    /// Whether to hide it from the planner.
    pub hidden: Option<bool>,
    /// Its new `expireAfterSeconds`.
    pub expire_after_seconds: Option<i32>,
    /// Whether it rejects new duplicates while it is not unique. (Version 6.)
    pub prepare_unique: Option<bool>,
    /// Whether it is unique from now on; false is `forceNonUnique`. (Version 6.)
    pub unique: Option<bool>,
}

/// Everything that can change the state.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Statements on documents. (Up to version 6.)
    Write(WriteCommand),
    /// The changes of documents that the leader has computed from statements. (Version 7.)
    Results(WriteResults),
    /// Create a collection explicitly.
    CreateCollection {
        /// Its name.
        namespace: Namespace,
        /// The options it is listed with.
        options: RawDocumentBuf,
    },
    /// Change a collection's options or an index's. (Version 2.)
    ModifyCollection {
        /// Its name.
        namespace: Namespace,
        /// Options that replace those of the same name; null removes an option.
        changes: RawDocumentBuf,
        /// A change to one of its indexes.
        index: Option<IndexChange>,
    },
    /// Drop a collection; later `Reclaim` commands delete its data.
    DropCollection {
        /// Its name.
        namespace: Namespace,
    },
    /// Drop every collection of a database.
    DropDatabase {
        /// Its name.
        database: String,
    },
    /// Rename within one database.
    RenameCollection {
        /// The current name.
        from: Namespace,
        /// The new name.
        to: Namespace,
        /// Drop the collection that has the new name.
        drop_target: bool,
    },
    /// Give a temporary collection its final name. (Version 7; older ones hold it as a
    /// `RenameCollection`.)
    PublishCollection {
        /// The temporary name.
        from: Namespace,
        /// The id that the temporary collection must have.
        from_id: u32,
        /// The final name, in the same database.
        to: Namespace,
        /// The definition that the collection of that name must have; it is dropped, and its search
        /// indexes pass to the new one. With `None`, the name must be free.
        replaces: Option<CollectionDefinition>,
    },
    /// `CreateIndexes` as one build: its indexes become ready together, or are all dropped. It adds
    /// nothing while another build has one of them. (Version 7; older ones hold it as a
    /// `CreateIndexes`.)
    StartIndexBuild {
        /// The collection; created when missing.
        namespace: Namespace,
        /// As the client wrote them.
        specs: Vec<RawDocumentBuf>,
    },
    /// Drop the indexes of a build, unless they are ready. (Version 7.)
    AbortIndexBuild {
        /// Any index of the build.
        index_id: u32,
    },
    /// Create indexes; on a collection with documents each starts as a build of its own.
    CreateIndexes {
        /// The collection; created when missing.
        namespace: Namespace,
        /// As the client wrote them.
        specs: Vec<RawDocumentBuf>,
    },
    /// Index the next documents of a building index. From the third edition on, the collection's
    /// other builds that are at the same document advance with it.
    IndexBuildChunk {
        /// The index to build.
        index_id: u32,
        /// Documents at most; capped by [`crate::limits::SORTED_BUILD_CHUNK_MAX`] or, in earlier
        /// editions, [`crate::limits::INDEX_BUILD_CHUNK_MAX`].
        limit: u32,
    },
    /// Make the indexes of a build ready, if all of them are complete.
    IndexBuildFinish {
        /// Any index of the build.
        index_id: u32,
    },
    /// Scan the next documents for the multikey indexes whose array paths are unknown. (Version 7.)
    ScanForArrays {
        /// The collection to scan.
        collection_id: u32,
    },
    /// Delete the next expired documents of a time series or a clustered collection. (Version 7.)
    ExpireMeasurements {
        /// The collection, whose current `expireAfterSeconds` applies.
        collection_id: u32,
        /// The leader's time, in milliseconds since the epoch.
        now_ms: i64,
        /// The id part of the key at which to start.
        from: Vec<u8>,
    },
    /// Drop indexes.
    DropIndexes {
        /// The collection.
        namespace: Namespace,
        /// The indexes to drop.
        indexes: IndexSelection,
    },
    /// Create, update or drop search index definitions. (Version 7.)
    ChangeSearchIndexes {
        /// The collection, which must exist.
        namespace: Namespace,
        /// The leader's time, in milliseconds since the epoch. It only dates the definitions.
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
        /// Keys at most; from format 7 on, whole collections, indexes and journals.
        limit: u32,
    },
    /// Delete documents whose date in an index with `expireAfterSeconds` has passed.
    ExpireDocuments {
        /// The TTL index.
        index_id: u32,
        /// The time by which they have expired, milliseconds since the epoch.
        now_ms: i64,
        /// Keys of index entries, without the prefix. Missing and unexpired entries are skipped.
        entries: Vec<Vec<u8>>,
    },
    /// Commit all writes of a transaction. (Version 5.)
    CommitTransaction(TransactionCommit),
    /// Reserve auto-increment values for a transaction's documents. They stay consumed even if the
    /// transaction aborts. (Version 5.)
    DrawNumbers {
        /// The collection.
        namespace: Namespace,
        /// The lowest value to reserve: the transaction has already advanced the sequence this far.
        least: i64,
        /// The number of values.
        count: u32,
    },
    /// Advance the cluster time by more than an ordinary command may. (Version 6.)
    SetClock {
        /// Milliseconds since the epoch, which a majority of the voters have confirmed.
        now_ms: i64,
    },
}

/// No index has this id.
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
            Command::ExpireSessions { .. } => "expiry of sessions".to_owned(),
            Command::SetClock { .. } => "a step of the cluster time".to_owned(),
            Command::Reclaim { .. } => "removal of dropped data".to_owned(),
            Command::CommitTransaction(commit) => {
                format!("a transaction on {} collections", commit.collections.len())
            }
            Command::DrawNumbers { namespace, .. } => {
                format!("sequence reservation for {namespace}")
            }
        }
    }

    /// Whether this changes the collections of users and roles.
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

    /// Whether this may change the collection of settings.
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

    /// The oldest version that can hold this.
    fn oldest_version(&self) -> u8 {
        match self {
            Command::Results(_)
            | Command::AbortIndexBuild { .. }
            | Command::ChangeSearchIndexes { .. }
            | Command::ExpireMeasurements { .. }
            | Command::ScanForArrays { .. } => format::VERSION_OF_IDENTITIES,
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
            // The first write creates such a collection only from the second edition on.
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
