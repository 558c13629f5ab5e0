//! The inputs of write planning: the requests of clients, and the leader's environment.

use bson::oid::ObjectId;
use bson::{RawBson, RawDocumentBuf};
use query::{Hint, Interrupt};
use state_machine::{Edition, Namespace, SessionStamp, WriteTerms};

/// The nondeterministic inputs of planning. All of them are recorded in the replicated command.
pub struct Environment<'a> {
    /// The leader's wall clock, milliseconds since the epoch.
    pub now_ms: i64,
    /// Generates an ObjectId.
    pub generate_id: &'a mut dyn FnMut() -> ObjectId,
}

/// The options that apply to every statement of one write command.
#[derive(Debug, Clone)]
pub struct WriteOptions {
    /// The collection.
    pub namespace: Namespace,
    /// Set for a retryable write, so that each statement is executed at most once.
    pub session: Option<SessionStamp>,
    /// The client's `stmtIds`, one per statement; empty means 0, 1, 2 …
    pub statement_ids: Vec<i32>,
    /// Stop at the first statement that fails.
    pub ordered: bool,
    /// Further settings for all statements.
    pub terms: WriteTerms,
    /// The interrupt handle, polled during the search for candidates.
    pub interrupt: Interrupt,
    /// The edition (version of the query language) used to search for candidates.
    pub edition: Edition,
    /// Whether filters may use `$rand`.
    pub allows_random: bool,
}

impl WriteOptions {
    /// Ordered, without a session, never interrupted.
    pub fn new(namespace: Namespace) -> Self {
        WriteOptions {
            namespace,
            session: None,
            statement_ids: Vec::new(),
            ordered: true,
            terms: WriteTerms::default(),
            interrupt: Interrupt::never(),
            edition: Edition::CURRENT,
            allows_random: true,
        }
    }
}

/// `insert`.
#[derive(Debug, Clone)]
pub struct InsertRequest {
    /// The documents as received; those without `_id` get one.
    pub documents: Vec<RawDocumentBuf>,
}

/// One element of `update`'s `updates`.
#[derive(Debug, Clone)]
pub struct UpdateStatement {
    /// `q`.
    pub filter: RawDocumentBuf,
    /// `u`: update operators, a replacement, or a pipeline.
    pub update: RawBson,
    /// `arrayFilters`.
    pub array_filters: Vec<RawDocumentBuf>,
    /// `multi`.
    pub multi: bool,
    /// `upsert`.
    pub upsert: bool,
    /// `hint`.
    pub hint: Option<Hint>,
    /// `sort`: the order whose first match a single-document update changes.
    pub sort: Option<RawDocumentBuf>,
    /// `collation`; the collection's own when missing or empty.
    pub collation: Option<RawDocumentBuf>,
}

/// One element of `delete`'s `deletes`.
#[derive(Debug, Clone)]
pub struct DeleteStatement {
    /// `q`.
    pub filter: RawDocumentBuf,
    /// True for `limit: 0` (delete all matches), false for `limit: 1`.
    pub multi: bool,
    /// `hint`.
    pub hint: Option<Hint>,
    /// `collation`; the collection's own when missing or empty.
    pub collation: Option<RawDocumentBuf>,
}

/// One statement of a bulk write on a single collection.
#[derive(Debug, Clone)]
pub enum BulkStatement {
    /// Inserts a document.
    Insert(RawDocumentBuf),
    /// An update, and the constants for its pipeline (empty if there are none).
    Update(UpdateStatement, RawDocumentBuf),
    /// Removes documents.
    Delete(DeleteStatement),
}

/// The operation that `findAndModify` applies to its match.
#[derive(Debug, Clone)]
pub enum FindAndModifyOperation {
    /// `remove: true`.
    Remove,
    /// `update` and its options.
    Update {
        /// Update operators, a replacement, or a pipeline.
        update: RawBson,
        /// `arrayFilters`.
        array_filters: Vec<RawDocumentBuf>,
        /// `upsert`.
        upsert: bool,
        /// `new`: return the document after the change instead of before.
        return_new: bool,
    },
}

/// `findAndModify`.
#[derive(Debug, Clone)]
pub struct FindAndModifyRequest {
    /// `query`.
    pub filter: RawDocumentBuf,
    /// `sort`: the order whose first match is modified.
    pub sort: Option<RawDocumentBuf>,
    /// `fields`: a projection of the returned document.
    pub projection: Option<RawDocumentBuf>,
    /// The update or removal.
    pub operation: FindAndModifyOperation,
    /// `hint`.
    pub hint: Option<Hint>,
    /// `collation`; the collection's own when missing or empty.
    pub collation: Option<RawDocumentBuf>,
}
