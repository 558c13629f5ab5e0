//! Read requests. They hold the client's raw documents. Parsing happens when the read runs, so
//! parse errors are returned like any other read error.

use bson::raw::{CStr, cstr};
use bson::{RawArrayBuf, RawBson, RawBsonRef, RawDocumentBuf};
use document::number::Numeric;
use document::{DocumentError, ErrorKind};
use query_language::Context;
use query_language::filter::Filter;
use state_machine::{CommandError, Namespace};

use crate::error::QueryError;
use crate::interrupt::Interrupt;

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanDirection {
    /// Ascending key order.
    Forward,
    /// Descending key order.
    Backward,
}

/// The index that the client requires.
#[derive(Debug, Clone, PartialEq)]
pub enum Hint {
    /// The index with this name.
    Name(String),
    /// The index with this key pattern. Field order matters.
    KeyPattern(RawDocumentBuf),
    /// `{$natural: 1 | -1}`: scan the collection, use no index.
    Natural(ScanDirection),
}

impl Hint {
    /// Reads a command's `hint` value. `None` for an empty document, which MongoDB ignores.
    pub fn parse(value: RawBsonRef<'_>) -> Result<Option<Hint>, CommandError> {
        match value {
            RawBsonRef::String(name) => Ok(Some(Hint::Name(name.to_owned()))),
            RawBsonRef::Document(pattern) if pattern.is_empty() => Ok(None),
            RawBsonRef::Document(pattern) => match pattern.get("$natural") {
                Ok(Some(direction)) if pattern.iter().nth(1).is_none() => {
                    natural(direction).map(Some)
                }
                _ => Ok(Some(Hint::KeyPattern(pattern.to_owned()))),
            },
            _ => Err(DocumentError::failed_to_parse("Hint must be a string or an object").into()),
        }
    }
}

fn natural(direction: RawBsonRef<'_>) -> Result<Hint, CommandError> {
    match Numeric::of(direction).and_then(Numeric::as_whole) {
        Some(1) => Ok(Hint::Natural(ScanDirection::Forward)),
        Some(-1) => Ok(Hint::Natural(ScanDirection::Backward)),
        _ => Err(DocumentError::bad_value("$natural must be either 1 or -1").into()),
    }
}

/// `find`.
#[derive(Debug, Clone)]
pub struct FindRequest {
    /// The collection or view to read.
    pub namespace: Namespace,
    /// The query filter; empty matches all.
    pub filter: RawDocumentBuf,
    /// Saves parsing `filter`, if it is that filter's.
    pub parsed_filter: Option<Filter>,
    /// The sort order; `None` or empty means unordered.
    pub sort: Option<RawDocumentBuf>,
    /// The number of leading rows to skip.
    pub skip: u64,
    /// At most this many rows; `None` (MongoDB's 0) means all.
    pub limit: Option<u64>,
    /// The projection; `None` or empty means all fields.
    pub projection: Option<RawDocumentBuf>,
    /// The index to use.
    pub hint: Option<Hint>,
    /// The inclusive lower bound in the hinted index, with a value for each of its fields.
    pub min: Option<RawDocumentBuf>,
    /// The exclusive upper bound in the hinted index.
    pub max: Option<RawDocumentBuf>,
    /// Returns the index key instead of the document.
    pub return_key: bool,
    /// Adds `$recordId`, the id under which the document is stored. In a clustered collection that
    /// is its `_id`.
    pub show_record_id: bool,
    /// Whether the client specified a batch size. The cursor may then stay open before its first row,
    /// so even a find by `_id` is planned; `explain` names another stage.
    pub is_in_batches: bool,
    /// Whether this find selects the documents for a write.
    pub is_of_write: bool,
    /// The evaluation context for expressions.
    pub context: Context,
    /// The interrupt handle, polled periodically during the read.
    pub interrupt: Interrupt,
}

impl FindRequest {
    /// A find of all documents in `namespace` that match `filter`.
    pub fn new(namespace: Namespace, filter: RawDocumentBuf) -> Self {
        FindRequest {
            namespace,
            filter,
            parsed_filter: None,
            sort: None,
            skip: 0,
            limit: None,
            projection: None,
            hint: None,
            min: None,
            max: None,
            return_key: false,
            show_record_id: false,
            is_in_batches: false,
            is_of_write: false,
            context: Context::none(),
            interrupt: Interrupt::never(),
        }
    }
}

/// `aggregate` over one collection.
#[derive(Debug, Clone)]
pub struct AggregateRequest {
    /// The collection or view to read.
    pub namespace: Namespace,
    /// The stages in order.
    pub pipeline: RawArrayBuf,
    /// The index to use for the leading stages.
    pub hint: Option<Hint>,
    /// The evaluation context for expressions.
    pub context: Context,
    /// The interrupt handle, polled periodically during the read.
    pub interrupt: Interrupt,
}

impl FindRequest {
    /// Rejects options that a view cannot support, since it has no indexes or record ids.
    pub(crate) fn check_on_view(&self) -> Result<(), QueryError> {
        let options = [
            ("min", self.min.is_some()),
            ("max", self.max.is_some()),
            ("returnKey", self.return_key),
            ("showRecordId", self.show_record_id),
        ];
        match options.iter().find(|(_, given)| *given) {
            Some((option, _)) => Err(DocumentError::new(
                ErrorKind::InvalidPipelineOperator,
                format!("Option {option} not supported in aggregation."),
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Converts the find to the equivalent pipeline, for a view.
    pub(crate) fn into_aggregate(mut self) -> AggregateRequest {
        let order = self.sort.as_deref().map(RawBsonRef::Document);
        if let Some(Ok(Some(natural @ Hint::Natural(_)))) = order.map(Hint::parse) {
            // `$sort` does not support `$natural`, so it becomes a hint.
            self.hint.get_or_insert(natural);
            self.sort = None;
        }
        let mut pipeline = RawArrayBuf::new();
        let mut stage = |name: &CStr, argument: RawBson| {
            let mut stage = RawDocumentBuf::new();
            stage.append(name, argument);
            pipeline.push(stage);
        };
        if !self.filter.is_empty() {
            stage(cstr!("$match"), self.filter.into());
        }
        if let Some(sort) = self.sort.filter(|sort| !sort.is_empty()) {
            stage(cstr!("$sort"), sort.into());
        }
        let number = |count: u64| RawBson::Int64(i64::try_from(count).unwrap_or(i64::MAX));
        if self.skip > 0 {
            stage(cstr!("$skip"), number(self.skip));
        }
        if let Some(limit) = self.limit {
            stage(cstr!("$limit"), number(limit));
        }
        if let Some(projection) = self.projection.filter(|fields| !fields.is_empty()) {
            stage(cstr!("$project"), projection.into());
        }
        AggregateRequest {
            namespace: self.namespace,
            pipeline,
            hint: self.hint,
            context: self.context,
            interrupt: self.interrupt,
        }
    }
}

/// `count`.
#[derive(Debug, Clone)]
pub struct CountRequest {
    /// The collection or view to read.
    pub namespace: Namespace,
    /// The query filter; empty matches all.
    pub filter: RawDocumentBuf,
    /// The number of matches to skip.
    pub skip: u64,
    /// The maximum count; `None` means unlimited.
    pub limit: Option<u64>,
    /// The index to use.
    pub hint: Option<Hint>,
    /// The evaluation context for expressions.
    pub context: Context,
    /// The interrupt handle, polled periodically during the read.
    pub interrupt: Interrupt,
}

impl CountRequest {
    /// Converts the request to the find whose rows are counted.
    pub(crate) fn into_find(self) -> FindRequest {
        FindRequest {
            skip: self.skip,
            limit: self.limit,
            hint: self.hint,
            context: self.context,
            interrupt: self.interrupt,
            ..FindRequest::new(self.namespace, self.filter)
        }
    }
}

/// `distinct`.
#[derive(Debug, Clone)]
pub struct DistinctRequest {
    /// The collection or view to read.
    pub namespace: Namespace,
    /// The dotted path whose values are wanted.
    pub key: String,
    /// The query filter; empty matches all.
    pub filter: RawDocumentBuf,
    /// The index to use.
    pub hint: Option<Hint>,
    /// The evaluation context for expressions.
    pub context: Context,
    /// The interrupt handle, polled periodically during the read.
    pub interrupt: Interrupt,
}

/// The verbosity of `explain`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Reports the winning and rejected plans without executing the query.
    QueryPlanner,
    /// Runs the plan and reports the keys and documents examined.
    ExecutionStats,
    /// Like `ExecutionStats`, plus a trial run of each candidate plan.
    AllPlansExecution,
}

/// The command to explain.
#[derive(Debug, Clone)]
pub enum ExplainedCommand {
    /// `find`.
    Find(FindRequest),
    /// `aggregate`, and its final `$out` or `$merge` stage, if it has one.
    Aggregate(AggregateRequest, Option<RawDocumentBuf>),
    /// `count`.
    Count(CountRequest),
    /// `distinct`.
    Distinct(DistinctRequest),
    /// An update or a delete.
    Write(ExplainedWrite),
}

/// `explain`.
#[derive(Debug, Clone)]
pub struct ExplainRequest {
    /// The command to explain.
    pub explained: ExplainedCommand,
    /// The level of detail.
    pub verbosity: Verbosity,
}

/// An update or a delete of one statement.
#[derive(Debug, Clone)]
pub struct ExplainedWrite {
    /// Selects the documents; limited to one for a single-document write.
    pub find: FindRequest,
    /// The operation on the matches.
    pub effect: WriteEffect,
    /// Set for `findAndModify`, which returns its document.
    pub returned_document: Option<ReturnedDocument>,
}

/// The operation that a write applies to its matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteEffect {
    /// Updates the matching documents.
    Update {
        /// Whether a document is inserted if none matches.
        upsert: bool,
    },
    /// Deletes the matching documents.
    Delete,
}

/// How `findAndModify` returns its document.
#[derive(Debug, Clone, Default)]
pub struct ReturnedDocument {
    /// Whether the post-image is returned.
    pub is_new: bool,
    /// The fields to return; empty for all.
    pub projection: RawDocumentBuf,
}
