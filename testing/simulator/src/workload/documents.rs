//! Documents and statements, shortly written.

use bson::{Document, RawBson, RawDocument, RawDocumentBuf, rawdoc};
use query::{FindRequest, QueryError};
use state_machine::{Namespace, ReadableState};
use writes::{
    DeleteStatement, FindAndModifyOperation, FindAndModifyRequest, StatementOutcome,
    UpdateStatement,
};

use super::{Answer, Change, Request};

/// The database of all workloads.
pub const DATABASE: &str = "simulation";

/// Runs a [`Request::Read`].
pub fn find(
    state: &dyn ReadableState,
    namespace: &Namespace,
    filter: &RawDocumentBuf,
) -> Result<Vec<RawDocumentBuf>, QueryError> {
    let rows = query::find(state, FindRequest::new(namespace.clone(), filter.clone()))?;
    rows.map(|row| Ok(row?.into_document())).collect()
}

pub(super) fn insert(namespace: Namespace, documents: impl Iterator<Item = Document>) -> Request {
    let change = Change::Insert(documents.map(|it| raw(&it)).collect());
    Request::Write { namespace, change }
}

/// The options of a clustered collection, as the catalog stores them.
pub fn clustered_options() -> RawDocumentBuf {
    let index = rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_", "unique": true };
    rawdoc! { "clusteredIndex": index }
}

pub(super) fn create_clustered(namespace: Namespace) -> Request {
    let options = clustered_options();
    Request::CreateCollection { namespace, options }
}

pub(super) fn create_index(collection: &str, spec: &Document) -> Request {
    Request::CreateIndex {
        namespace: namespace(collection),
        spec: raw(spec),
    }
}

pub(super) fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("keys without zero bytes")
}

pub(super) fn namespace(collection: &str) -> Namespace {
    Namespace::new(DATABASE, collection)
}

pub(crate) fn update(filter: &Document, change: &Document, upsert: bool) -> UpdateStatement {
    UpdateStatement {
        filter: raw(filter),
        update: RawBson::Document(raw(change)),
        array_filters: Vec::new(),
        multi: false,
        upsert,
        hint: None,
        sort: None,
        collation: None,
    }
}

pub(super) fn delete(filter: &Document) -> DeleteStatement {
    DeleteStatement {
        filter: raw(filter),
        multi: false,
        hint: None,
        collation: None,
    }
}

pub(super) fn find_and_modify(
    filter: &Document,
    change: &Document,
    upsert: bool,
) -> FindAndModifyRequest {
    FindAndModifyRequest {
        filter: raw(filter),
        sort: None,
        projection: None,
        operation: FindAndModifyOperation::Update {
            update: RawBson::Document(raw(change)),
            array_filters: Vec::new(),
            upsert,
            return_new: true,
        },
        hint: None,
        collation: None,
    }
}

pub(super) fn read(namespace: &Namespace, filter: &Document) -> Request {
    Request::Read {
        namespace: namespace.clone(),
        filter: raw(filter),
    }
}

/// The number in a field; an error names what was found instead.
pub(super) fn number(document: &RawDocument, field: &str) -> Result<i64, String> {
    match document.get(field) {
        Ok(Some(bson::RawBsonRef::Int64(number))) => Ok(number),
        Ok(Some(bson::RawBsonRef::Int32(number))) => Ok(i64::from(number)),
        other => Err(format!("{document:?}: {field} is {other:?}, not a number")),
    }
}

/// The documents of a read.
pub(super) fn documents(answer: Answer) -> Result<Vec<RawDocumentBuf>, String> {
    match answer {
        Answer::Documents(documents) => Ok(documents),
        other => Err(format!("a read was answered by {other:?}")),
    }
}

/// The outcome of the only statement of a write, and the document it gave back.
pub(super) fn statement(
    answer: Answer,
) -> Result<(StatementOutcome, Option<RawDocumentBuf>), String> {
    match answer {
        Answer::Written(mut outcome) if outcome.statements.len() == 1 => {
            Ok((outcome.statements.remove(0), outcome.value))
        }
        other => Err(format!(
            "a write of one statement was answered by {other:?}"
        )),
    }
}
