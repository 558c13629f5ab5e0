//! Inserts, updates, deletes and find-and-modify.
//!
//! Outside a transaction each document is written atomically, and a statement that fails midway
//! keeps the documents that it has already written.

use std::borrow::Borrow;

use bson::oid::ObjectId;
use bson::{Bson, Document, RawBson, RawDocument, RawDocumentBuf, rawdoc};
use database::write_path;
use serde::Serialize;
use serde::de::DeserializeOwned;
use writes::{
    BulkStatement, DeleteStatement, FindAndModifyOperation, FindAndModifyRequest, InsertRequest,
    UpdateStatement, WriteOptions, WriteOutcome, WritePlanner,
};

use crate::encoding::{argument, array, check_size, deserialize, field, serialize};
use crate::error::Translate;
use crate::stack::on_large_stack;
use crate::{Collection, Error, Result};

/// How an update changes a document. Converts from a [`Document`] or a `Vec` of them.
#[derive(Debug, Clone)]
pub enum Modification {
    /// Update operators, such as `doc! { "$inc": { "n": 1 } }`.
    Operators(Document),
    /// Aggregation stages that compute the new document.
    Pipeline(Vec<Document>),
}

/// The effect of an update or replacement.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct UpdateResult {
    /// The number of documents that matched the filter.
    pub matched: u64,
    /// The number of matched documents that were changed.
    pub modified: u64,
    /// The `_id` of the document that an upsert inserted.
    pub upserted_id: Option<Bson>,
}

/// An update or replacement that has not run yet; see [`Collection::update`].
#[derive(Debug)]
#[must_use = "call `run`"]
pub struct Update {
    collection: Collection<()>,
    statement: Result<UpdateStatement>,
}

/// An atomic read and write of one document that has not run yet; see
/// [`Collection::find_and_update`].
#[derive(Debug)]
#[must_use = "call `run`"]
pub struct FindAndModify<T> {
    collection: Collection<T>,
    request: Result<FindAndModifyRequest>,
}

impl<T: Serialize> Collection<T> {
    /// Inserts a document and returns its `_id`.
    pub fn insert_one(&self, document: &T) -> Result<Bson> {
        let id = self.insert_many([document])?.pop();
        Ok(id.expect("there is an id for each document"))
    }

    /// Inserts documents in order, with shared disk syncs, and returns their `_id`s.
    ///
    /// It stops at the first document that is rejected. Outside a transaction, the documents before
    /// that one stay inserted. The exception is a document that cannot be encoded within the size
    /// and nesting limits of a request: then none is inserted.
    pub fn insert_many(
        &self,
        documents: impl IntoIterator<Item = impl Borrow<T>>,
    ) -> Result<Vec<Bson>> {
        let encode = |document: &T| with_id(serialize(document)?);
        let encoded = documents.into_iter().map(|it| encode(it.borrow()));
        let (ids, documents): (Vec<_>, Vec<_>) = encoded.collect::<Result<_>>()?;
        if documents.is_empty() {
            return self.run(async |_| Ok(ids));
        }
        let plan = |options| WritePlanner::insert(options, InsertRequest { documents });
        self.write(plan, |_| Ok(ids))
    }

    /// Prepares the replacement of one document that matches `filter`. The `_id` stays the same.
    pub fn replace(&self, filter: Document, replacement: &T) -> Update {
        Update::new(self, filter, encode_replacement(replacement))
    }

    /// Replaces one document that matches `filter`.
    pub fn replace_one(&self, filter: Document, replacement: &T) -> Result<UpdateResult> {
        self.replace(filter, replacement).run()
    }

    /// Prepares to replace one document that matches `filter`, and to return it.
    pub fn find_and_replace(&self, filter: Document, replacement: &T) -> FindAndModify<T> {
        FindAndModify::new(self, filter, encode_replacement(replacement).map(Some))
    }
}

impl<T> Collection<T> {
    /// Prepares an update of one document that matches `filter`.
    pub fn update(&self, filter: Document, change: impl Into<Modification>) -> Update {
        Update::new(self, filter, change.into().encode())
    }

    /// Updates one document that matches `filter`.
    pub fn update_one(
        &self,
        filter: Document,
        change: impl Into<Modification>,
    ) -> Result<UpdateResult> {
        self.update(filter, change).run()
    }

    /// Updates all documents that match `filter`. Only a transaction makes this atomic as a whole.
    pub fn update_many(
        &self,
        filter: Document,
        change: impl Into<Modification>,
    ) -> Result<UpdateResult> {
        self.update(filter, change).many().run()
    }

    /// Deletes one document that matches `filter`, and returns how many were deleted.
    pub fn delete_one(&self, filter: Document) -> Result<u64> {
        self.delete(filter, false)
    }

    /// Deletes all documents that match `filter`, and returns their number. Only a transaction
    /// makes this atomic as a whole.
    pub fn delete_many(&self, filter: Document) -> Result<u64> {
        self.delete(filter, true)
    }

    /// Prepares to update one document that matches `filter`, and to return it.
    pub fn find_and_update(
        &self,
        filter: Document,
        change: impl Into<Modification>,
    ) -> FindAndModify<T> {
        FindAndModify::new(self, filter, change.into().encode().map(Some))
    }

    /// Prepares to delete one document that matches `filter`, and to return it.
    pub fn find_and_delete(&self, filter: Document) -> FindAndModify<T> {
        FindAndModify::new(self, filter, Ok(None))
    }

    fn delete(&self, filter: Document, multi: bool) -> Result<u64> {
        let statement = BulkStatement::Delete(DeleteStatement {
            filter: argument(filter)?,
            multi,
            hint: None,
            collation: None,
        });
        let plan = |options| WritePlanner::bulk(options, vec![statement]);
        self.write(plan, |outcome| Ok(outcome.n()))
    }

    /// Runs a plan as one statement, which fails with the plan's first error.
    fn write<R>(
        &self,
        plan: impl FnOnce(WriteOptions) -> WritePlanner,
        convert: impl FnOnce(WriteOutcome) -> Result<R>,
    ) -> Result<R> {
        self.run_then(
            async |context| {
                let mut options = WriteOptions::new(self.namespace.clone());
                options.interrupt = context.interrupt();
                let running = write_path::run(context, plan(options));
                let outcome = running.await.translate()?;
                if let Some((_, error)) = outcome.errors().next() {
                    return Err(Error::of_command(error.clone()));
                }
                Ok(outcome)
            },
            convert,
        )
    }
}

impl Update {
    fn new<T>(collection: &Collection<T>, filter: Document, update: Result<RawBson>) -> Update {
        let statement = argument(filter).and_then(|filter| {
            Ok(UpdateStatement {
                filter,
                update: update?,
                array_filters: Vec::new(),
                multi: false,
                upsert: false,
                hint: None,
                sort: None,
                collation: None,
            })
        });
        Update {
            collection: collection.with_type(),
            statement,
        }
    }

    /// Updates all matching documents. Not valid for a replacement.
    pub fn many(mut self) -> Self {
        if let Ok(statement) = &mut self.statement {
            statement.multi = true;
        }
        self
    }

    /// Inserts a document if none matches.
    pub fn upsert(mut self) -> Self {
        if let Ok(statement) = &mut self.statement {
            statement.upsert = true;
        }
        self
    }

    /// Adds a filter for the array elements that a `$[name]` in the update refers to.
    pub fn array_filter(mut self, filter: Document) -> Self {
        let filter = argument(filter);
        self.statement = self.statement.and_then(|mut statement| {
            statement.array_filters.push(filter?);
            Ok(statement)
        });
        self
    }

    /// Runs the update.
    pub fn run(self) -> Result<UpdateResult> {
        let statement = self.statement?;
        let documents = statement.array_filters.iter().chain([&statement.filter]);
        check_statement_size(documents, Some(&statement.update))?;
        let statement = BulkStatement::Update(statement, RawDocumentBuf::new());
        let plan = |options| WritePlanner::bulk(options, vec![statement]);
        self.collection.write(plan, |outcome| {
            let upserted_id = outcome.upserted().next().map(|(_, id)| id.clone());
            Ok(UpdateResult {
                matched: outcome.n() - u64::from(upserted_id.is_some()),
                modified: outcome.modified(),
                upserted_id,
            })
        })
    }
}

impl<T> FindAndModify<T> {
    /// `update` is `None` for a delete.
    fn new(collection: &Collection<T>, filter: Document, update: Result<Option<RawBson>>) -> Self {
        let updating = |update| FindAndModifyOperation::Update {
            update,
            array_filters: Vec::new(),
            upsert: false,
            return_new: false,
        };
        let request = argument(filter).and_then(|filter| {
            Ok(FindAndModifyRequest {
                filter,
                sort: None,
                projection: None,
                operation: update?.map_or(FindAndModifyOperation::Remove, updating),
                hint: None,
                collation: None,
            })
        });
        FindAndModify {
            collection: collection.clone(),
            request,
        }
    }

    /// Sets the sort order; the first matching document in that order is modified.
    pub fn sort(self, order: Document) -> Self {
        let order = argument(order);
        self.change(|request| order.map(|order| request.sort = Some(order)))
    }

    /// Selects the fields of the returned document, which is then converted to `U`.
    pub fn projection<U>(self, fields: Document) -> FindAndModify<U> {
        let fields = argument(fields);
        let modify = self.change(|request| fields.map(|fields| request.projection = Some(fields)));
        FindAndModify {
            collection: modify.collection.with_type(),
            request: modify.request,
        }
    }

    /// Inserts a document if none matches. Not valid for a delete.
    pub fn upsert(self) -> Self {
        self.change(|request| match &mut request.operation {
            FindAndModifyOperation::Update { upsert, .. } => {
                *upsert = true;
                Ok(())
            }
            FindAndModifyOperation::Remove => Err(not_for_delete("upsert")),
        })
    }

    /// Returns the document as it is after the write, instead of before. Not valid for a delete.
    pub fn return_new(self) -> Self {
        self.change(|request| match &mut request.operation {
            FindAndModifyOperation::Update { return_new, .. } => {
                *return_new = true;
                Ok(())
            }
            FindAndModifyOperation::Remove => Err(not_for_delete("return_new")),
        })
    }

    /// Runs the write and returns the document, or `None` if there was none.
    ///
    /// If the document cannot be converted to `T`, the write is undone in a transaction, but stays
    /// applied outside one.
    pub fn run(self) -> Result<Option<T>>
    where
        T: DeserializeOwned,
    {
        let request = self.request?;
        let update = match &request.operation {
            FindAndModifyOperation::Update { update, .. } => Some(update),
            FindAndModifyOperation::Remove => None,
        };
        let options = request.sort.iter().chain(&request.projection);
        check_statement_size(options.chain([&request.filter]), update)?;
        let plan = |options| WritePlanner::find_and_modify(options, request);
        let decode = |outcome: WriteOutcome| outcome.value.map(|it| deserialize(&it)).transpose();
        self.collection.write(plan, decode)
    }

    fn change(mut self, change: impl FnOnce(&mut FindAndModifyRequest) -> Result<()>) -> Self {
        self.request = self.request.and_then(|mut request| {
            change(&mut request)?;
            Ok(request)
        });
        self
    }
}

impl Modification {
    fn encode(self) -> Result<RawBson> {
        match self {
            Modification::Operators(operators) => {
                let operators = argument(operators)?;
                if !starts_with_operator(&operators) {
                    let message = "an update needs operators such as $set; use `replace` otherwise";
                    return Err(Error::Rejected(message.to_owned()));
                }
                Ok(operators.into())
            }
            Modification::Pipeline(stages) => {
                let encoded = argument(field("stages", array(stages)))?;
                Ok(encoded.get_array("stages")?.to_owned().into())
            }
        }
    }
}

impl From<Document> for Modification {
    fn from(operators: Document) -> Self {
        Modification::Operators(operators)
    }
}

impl From<Vec<Document>> for Modification {
    fn from(stages: Vec<Document>) -> Self {
        Modification::Pipeline(stages)
    }
}

fn encode_replacement(replacement: &impl Serialize) -> Result<RawBson> {
    let replacement = serialize(replacement)?;
    if starts_with_operator(&replacement) {
        let message = "a replacement cannot contain update operators; use `update` for those";
        return Err(Error::Rejected(message.to_owned()));
    }
    Ok(replacement.into())
}

fn starts_with_operator(document: &RawDocument) -> bool {
    let first = document.iter().flatten().next();
    first.is_some_and(|(name, _)| name.as_str().starts_with('$'))
}

/// Returns the document's `_id` and the document. A missing `_id` is generated here and not in the
/// write path, because inserts return it to the application.
fn with_id(document: RawDocumentBuf) -> Result<(Bson, RawDocumentBuf)> {
    if let Some(id) = document.get("_id")? {
        return Ok((on_large_stack(|| Ok(id.try_into()?))?, document));
    }
    let id = ObjectId::new();
    let mut complete = rawdoc! { "_id": id };
    for element in &document {
        let (name, value) = element?;
        complete.append(name, value);
    }
    Ok((id.into(), complete))
}

/// Checks the combined size of a statement's parts, because they all go into one log entry.
fn check_statement_size<'a>(
    documents: impl Iterator<Item = &'a RawDocumentBuf>,
    update: Option<&RawBson>,
) -> Result<()> {
    let update_bytes = match update {
        Some(RawBson::Document(document)) => document.as_bytes().len(),
        Some(RawBson::Array(stages)) => stages.as_bytes().len(),
        _ => 0,
    };
    check_size(update_bytes + documents.map(|it| it.as_bytes().len()).sum::<usize>())
}

fn not_for_delete(option: &str) -> Error {
    Error::Rejected(format!("`{option}` is not valid for `find_and_delete`"))
}
