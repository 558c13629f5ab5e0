//! What clients ask of members, and what they are told.

use bson::RawDocumentBuf;
use state_machine::{Namespace, SearchIndexKind, SessionStamp};
use writes::{
    DeleteStatement, FindAndModifyRequest, InsertRequest, UpdateStatement, WriteOptions,
    WriteOutcome, WritePlanner,
};

use crate::replay::{Reply, Statement};
use crate::search_model::Search;

/// One message of a client to a member.
#[derive(Clone, Debug)]
pub enum Call {
    /// A request outside a transaction; a retryable write if it has a stamp.
    Single(Request, Option<SessionStamp>),
    /// Starts a transaction.
    Begin {
        /// Its session and number.
        stamp: SessionStamp,
        /// Its first statement.
        first: Request,
        /// Whether it is strictly serializable.
        is_strict: bool,
    },
    /// A later statement.
    Statement(SessionStamp, Request),
    /// Commits a transaction, or asks whether it has committed.
    Commit(SessionStamp),
    /// Aborts a transaction.
    Abort(SessionStamp),
}

impl Call {
    /// Whether any member can answer it.
    pub fn is_read(&self) -> bool {
        match self {
            Call::Single(Request::Generated(statement), _) => statement.is_read(),
            call => matches!(
                call,
                Call::Single(Request::Read { .. } | Request::Search { .. }, _)
            ),
        }
    }
}

/// A request of a client.
#[derive(Clone, Debug)]
pub enum Request {
    /// A write that is planned on the member that leads.
    Write {
        /// The collection.
        namespace: Namespace,
        /// What to do.
        change: Change,
    },
    /// A write that is acknowledged once a majority has applied it with the leader's outcome.
    VerifiedWrite {
        /// The collection.
        namespace: Namespace,
        /// What to do.
        change: Change,
    },
    /// Creates a collection, unless it exists or the feature level is too low for options.
    CreateCollection {
        /// The collection.
        namespace: Namespace,
        /// As the catalog stores them.
        options: RawDocumentBuf,
    },
    /// Creates an index, unless it exists.
    CreateIndex {
        /// The collection.
        namespace: Namespace,
        /// The index.
        spec: RawDocumentBuf,
    },
    /// The documents that match.
    Read {
        /// The collection.
        namespace: Namespace,
        /// Which documents.
        filter: RawDocumentBuf,
    },
    /// Creates, updates or drops a search index.
    DefineSearchIndex {
        /// The collection.
        namespace: Namespace,
        /// The index.
        name: &'static str,
        /// Its type.
        kind: SearchIndexKind,
        /// `None` drops it.
        definition: Option<RawDocumentBuf>,
    },
    /// The results of a search.
    Search {
        /// The collection.
        namespace: Namespace,
        /// The query.
        search: Search,
    },
    /// A statement of the serial replay workload.
    Generated(Statement),
    /// Updates of one collection by the serial replay workload, as an ordered bulk.
    GeneratedBulk(Vec<Statement>),
    /// Several reads and writes that take effect together, or not at all.
    Transaction(TransactionRequest),
}

/// A transaction, as its client means it.
#[derive(Clone, Debug)]
pub struct TransactionRequest {
    /// One after another, each once the one before is answered.
    pub statements: Vec<Request>,
    /// Whether it is to be as if no other had run meanwhile.
    pub is_strict: bool,
    /// Whether it is to be committed in the end, or given up.
    pub commits: bool,
    /// After so many statements the client takes its time.
    pub pauses_after: usize,
    /// How long, in microseconds.
    pub pause: u64,
    /// Where it has begun it goes on, as soon as that member leads again. Else the first refusal ends it.
    pub is_stubborn: bool,
}

/// A write, as the client says it.
#[derive(Clone, Debug)]
pub enum Change {
    /// `insert`.
    Insert(Vec<RawDocumentBuf>),
    /// `update`.
    Update(Vec<UpdateStatement>),
    /// `delete`.
    Delete(Vec<DeleteStatement>),
    /// `findAndModify`.
    FindAndModify(FindAndModifyRequest),
}

impl Change {
    /// The planner that the server would make for it.
    pub fn planner(&self, namespace: &Namespace, session: Option<SessionStamp>) -> WritePlanner {
        let options = WriteOptions {
            session,
            ..WriteOptions::new(namespace.clone())
        };
        match self.clone() {
            Change::Insert(documents) => WritePlanner::insert(options, InsertRequest { documents }),
            Change::Update(statements) => WritePlanner::update(options, statements),
            Change::Delete(statements) => WritePlanner::delete(options, statements),
            Change::FindAndModify(request) => WritePlanner::find_and_modify(options, request),
        }
    }
}

/// What a request gave.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// Of a write.
    Written(WriteOutcome),
    /// Of a request to create a collection or an index.
    Created,
    /// The cluster's feature level is too low for the request, which had no effect.
    Unsupported,
    /// Of a commit.
    Committed,
    /// Of any call in a transaction: that will never take effect.
    Aborted,
    /// Of a read, in the order of its plan.
    Documents(Vec<RawDocumentBuf>),
    /// Of a generated statement.
    Replied(Reply),
    /// Of a generated bulk, up to its first error.
    BulkReplied(Vec<Reply>),
    /// Of a whole transaction.
    Transaction {
        /// Whether it took effect; if not, it never will.
        is_committed: bool,
        /// What its statements gave; of one that was cut short, those before.
        answers: Vec<Answer>,
    },
}
