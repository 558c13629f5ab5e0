//! `applyOps`: replays oplog entries, as `mongorestore --oplogReplay` requires.
//!
//! Each operation runs as the equivalent command, with the client's privileges. The batch is not
//! atomic: operations before a failure persist, and the reply reports the progress. An insert
//! replaces an existing document with the same `_id`, so entries are idempotent.

use bson::raw::{CString, RawBsonRef, RawDocument, cstr};
use bson::{RawArrayBuf, RawBson, RawDocumentBuf, rawdoc};
use database::values;
use document::raw::DocumentWriter;
use state_machine::Namespace;

use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::{oplog, read_point};
use crate::request::{Type, unknown_field};
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    access: Access::Write,
    fields: None,
    types: &[("alwaysUpsert", Type::Bool)],
    ..Command::parsed("applyOps", "apply oplog entries", prepare)
};

/// Options that MongoDB has removed, with their error codes.
const REMOVED_OPTIONS: [(&str, i32); 2] =
    [("preCondition", 6_711_600), ("alwaysUpsert", 6_711_601)];

/// Metadata fields of an entry, which are ignored.
const METADATA_FIELDS: &[&str] = &[
    "ts",
    "t",
    "h",
    "v",
    "wall",
    "lsid",
    "txnNumber",
    "stmtId",
    "prevOpTime",
    "preImageOpTime",
    "postImageOpTime",
    "fromMigrate",
    "multiOpType",
    "versionContext",
];

/// Where MongoDB keeps the definitions of a database's views.
const VIEWS: &str = "system.views";

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let entries = values::documents("applyOps", request.target)?;
    for (option, code) in REMOVED_OPTIONS {
        if request
            .field(option)?
            .is_some_and(|value| value != RawBsonRef::Boolean(false))
        {
            let text = format!("applyOps command no longer supports the '{option}' option");
            return Err(Failure::new(Code::Location(code), text));
        }
    }
    entries
        .iter()
        .enumerate()
        .try_for_each(|(place, entry)| check_namespace(place, entry))?;
    // Keep the parse errors: a malformed entry fails only after the entries before it have run.
    let operations: Vec<_> = entries.into_iter().map(Operation::parse).collect();
    let need = Need::cluster(actions!("applyOps"))
        .and(Need::all(operations.iter().flatten().map(Operation::need)));
    Ok(Prepared::new(need, async move {
        let mut results = Vec::new();
        for operation in operations {
            match apply(invocation, operation).await {
                Ok(Some(done)) => results.push(done),
                // No-op entries are not counted.
                Ok(None) => {}
                Err(failure) => {
                    results.push(false);
                    return Err(with_report(failure, &results));
                }
            }
        }
        if results.contains(&false) {
            let text = "applyOps had one or more errors applying ops";
            return Err(with_report(
                Failure::new(Code::UnknownError, text),
                &results,
            ));
        }
        let mut fields = DocumentWriter::new();
        write_report(&mut fields, &results);
        Ok(fields.into())
    }))
}

fn with_report(failure: Failure, results: &[bool]) -> Failure {
    let mut report = DocumentWriter::new();
    write_report(&mut report, results);
    Failure {
        report: Some(Box::new(report.finish())),
        ..failure
    }
}

/// Writes the number of attempted operations and the result of each.
fn write_report(fields: &mut DocumentWriter, results: &[bool]) {
    fields.i32("applied", i32::try_from(results.len()).unwrap_or(i32::MAX));
    let results: RawArrayBuf = results.iter().copied().collect();
    fields.value("results", RawBsonRef::Array(&results));
}

fn check_namespace(place: usize, entry: &RawDocument) -> Result<(), Failure> {
    let namespace = match entry.get("ns")? {
        Some(namespace) => values::string("ns", namespace)?,
        None => {
            let text = format!("op does not contain required \"ns\" field: {place}");
            return Err(Failure::new(Code::IllegalOperation, text));
        }
    };
    let is_note = entry.get("op")? == Some(RawBsonRef::String("n"));
    match is_note || split(namespace).is_some() {
        true => Ok(()),
        false => Err(Failure::new(
            Code::InvalidNamespace,
            format!("invalid ns: {namespace}"),
        )),
    }
}

fn split(namespace: &str) -> Option<(&str, &str)> {
    let parts = namespace.split_once('.')?;
    (!parts.0.is_empty() && !parts.1.is_empty()).then_some(parts)
}

/// An operation on documents or on the catalog.
struct Operation<'a> {
    kind: &'a str,
    database: &'a str,
    collection: &'a str,
    object: &'a RawDocument,
    /// `o2`: identifies the document to update.
    selector: Option<&'a RawDocument>,
    uuid: Option<&'a [u8]>,
    upsert: bool,
}

impl<'a> Operation<'a> {
    /// The privileges needed to look up the collection of a document operation. Every operation is
    /// also authorized as the command that carries it out.
    fn need(&self) -> Need {
        let actions = match self.kind {
            _ if self.collection == VIEWS => return Need::LOGIN,
            "i" => actions!("insert"),
            "u" => actions!("update"),
            "d" => actions!("remove"),
            _ => return Need::LOGIN,
        };
        Need::collection(&Namespace::new(self.database, self.collection), actions)
    }

    fn parse(entry: &'a RawDocument) -> Result<Operation<'a>, Failure> {
        let mut operation = Operation {
            kind: "",
            database: "",
            collection: "",
            object: RawDocument::from_bytes(EMPTY)?,
            selector: None,
            uuid: None,
            upsert: false,
        };
        let mut has_object = false;
        for field in entry {
            let (name, value) = field?;
            match name.as_str() {
                "op" => operation.kind = values::string("op", value)?,
                "ns" => {
                    let parts = split(values::string("ns", value)?);
                    (operation.database, operation.collection) = parts.unwrap_or_default();
                }
                "o" => {
                    operation.object = values::document("o", value)?;
                    has_object = true;
                }
                "o2" if !values::is_absent(value) => {
                    operation.selector = Some(values::document("o2", value)?);
                }
                "ui" => operation.uuid = value.as_binary().map(|uuid| uuid.bytes),
                "b" => operation.upsert = values::boolean("b", value)?,
                "o2" => {}
                other if METADATA_FIELDS.contains(&other) => {}
                other => return Err(unknown_field("OplogEntryBase", other)),
            }
        }
        match has_object {
            true => Ok(operation),
            false => Err(Failure::new(
                Code::IDLFailedToParse,
                "BSON field 'OplogEntryBase.o' is missing but a required field",
            )),
        }
    }
}

/// An empty BSON document.
const EMPTY: &[u8] = &[5, 0, 0, 0, 0];

/// Applies one operation and returns whether it succeeded; `None` for a no-op entry.
async fn apply(
    invocation: &Invocation<'_>,
    operation: Result<Operation<'_>, Failure>,
) -> Result<Option<bool>, Failure> {
    let operation = operation?;
    match operation.kind {
        "n" => return Ok(None),
        "c" => return change_catalog(invocation, &operation).await.map(Some),
        "i" | "u" | "d" => {}
        other => {
            return Err(Failure::bad_value(format!(
                "Enumeration value '{other}' for field 'OplogEntryBase.op' is not a valid value."
            )));
        }
    }
    if operation.collection == VIEWS {
        return change_view(invocation, &operation).await.map(Some);
    }
    let namespace = Namespace::new(operation.database, operation.collection);
    let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
    let Some(collection) = snapshot.collection(&namespace) else {
        return match operation.kind {
            "d" => Ok(Some(true)),
            _ => Err(Failure::new(
                Code::NamespaceNotFound,
                format!(
                    "cannot apply insert or update operation on a non-existent namespace {namespace}"
                ),
            )),
        };
    };
    if operation.uuid.is_some_and(|uuid| uuid != collection.uuid) {
        // The UUIDs differ, so the entry belongs to another collection of the same name.
        return Ok(Some(false));
    }
    if collection.time_series().is_some() {
        let message = format!(
            "applyOps cannot write to the time series {namespace}, whose _ids are not unique"
        );
        return Err(Failure::new(Code::CommandNotSupportedOnView, message));
    }
    drop(snapshot);
    let applied = match operation.kind {
        "i" => insert(invocation, &operation).await,
        "u" => update(invocation, &operation).await,
        _ => delete(invocation, &operation).await,
    };
    applied.map(Some)
}

/// A filter that matches the document's `_id` literally, whatever its type.
fn by_id(operation: &Operation<'_>, named: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let Some(id) = named.get("_id")? else {
        let what = match operation.kind {
            "i" => "insert",
            "u" => "update",
            _ => "delete",
        };
        let text = format!("Failed to apply {what} due to missing _id");
        return Err(Failure::new(Code::NoSuchKey, text));
    };
    let mut equal = RawDocumentBuf::new();
    equal.append(cstr!("$eq"), id);
    Ok(rawdoc! { "_id": equal })
}

async fn insert(invocation: &Invocation<'_>, operation: &Operation<'_>) -> Result<bool, Failure> {
    let filter = by_id(operation, operation.object)?;
    let mut documents = RawArrayBuf::new();
    documents.push(operation.object);
    let command = rawdoc! { "insert": operation.collection, "documents": documents };
    match write(invocation, operation, command).await {
        Ok(_) => Ok(true),
        Err(failure) if is_same_id(&failure) => {
            // `$literal` keeps field names from being interpreted as operators or paths.
            let replacement =
                rawdoc! { "$replaceWith": { "$literal": operation.object.to_owned() } };
            let mut stages = RawArrayBuf::new();
            stages.push(replacement);
            let statement = rawdoc! { "q": filter, "u": stages, "upsert": true };
            write_update(invocation, operation, statement).await
        }
        Err(failure) => Err(failure),
    }
}

/// Whether `failure` is a duplicate key error on `_id`.
fn is_same_id(failure: &Failure) -> bool {
    let duplicate = failure.duplicate.as_ref();
    duplicate.is_some_and(|it| {
        it.key_pattern
            .iter()
            .flatten()
            .all(|(name, _)| name == "_id")
    })
}

async fn update(invocation: &Invocation<'_>, operation: &Operation<'_>) -> Result<bool, Failure> {
    let filter = by_id(operation, operation.selector.unwrap_or(operation.object))?;
    let run = async |update: RawBson| {
        let statement = rawdoc! { "q": filter.clone(), "upsert": operation.upsert, "u": update };
        match write_update(invocation, operation, statement).await {
            Err(failure) if failure.code == Code::PathNotViable => Ok(None),
            result => result.map(Some),
        }
    };
    if let Some(is_found) = run(oplog::update_of(operation.object)?).await? {
        return Ok(is_found);
    }
    // MongoDB before 5.0 logs `$set` and `$unset`. If the document is newer than the entry, a path
    // may lead through a scalar. As in MongoDB, only that path is skipped; a later entry covers it.
    for section in operation.object {
        let (operator, paths) = section?;
        for field in paths.as_document().into_iter().flatten() {
            let (path, value) = field?;
            let (mut change, mut update) = (RawDocumentBuf::new(), RawDocumentBuf::new());
            change.append(path, value);
            update.append(operator, change);
            run(update.into()).await?;
        }
    }
    Ok(true)
}

async fn write_update(
    invocation: &Invocation<'_>,
    operation: &Operation<'_>,
    statement: RawDocumentBuf,
) -> Result<bool, Failure> {
    let mut updates = RawArrayBuf::new();
    updates.push(statement);
    let command = rawdoc! { "update": operation.collection, "updates": updates };
    Ok(write(invocation, operation, command).await? > 0)
}

async fn delete(invocation: &Invocation<'_>, operation: &Operation<'_>) -> Result<bool, Failure> {
    let mut deletes = RawArrayBuf::new();
    deletes.push(rawdoc! { "q": by_id(operation, operation.object)?, "limit": 1 });
    let command = rawdoc! { "delete": operation.collection, "deletes": deletes };
    write(invocation, operation, command).await?;
    Ok(true)
}

/// Runs a single-statement write, and returns its count `n`.
async fn write(
    invocation: &Invocation<'_>,
    operation: &Operation<'_>,
    mut command: RawDocumentBuf,
) -> Result<i64, Failure> {
    if operation.kind != "d" {
        command.append(cstr!("bypassEmptyTsReplacement"), true);
        let bypass = invocation.request.boolean("bypassDocumentValidation")?;
        if bypass {
            command.append(cstr!("bypassDocumentValidation"), true);
        }
    }
    let reply = super::nested(invocation, operation.database, &command).await?;
    if let Ok(errors) = reply.get_array("writeErrors")
        && let Some(RawBsonRef::Document(error)) = errors.into_iter().next().transpose()?
    {
        return Err(Failure::of_write_error(error)?);
    }
    Ok(values::integer(
        "n",
        reply.get("n")?.unwrap_or(RawBsonRef::Int32(0)),
    )?)
}

/// Applies an operation on `system.views`, where MongoDB stores view definitions as documents.
async fn change_view(
    invocation: &Invocation<'_>,
    operation: &Operation<'_>,
) -> Result<bool, Failure> {
    let named = operation.selector.unwrap_or(operation.object);
    let id = named.get_str("_id").unwrap_or_default();
    let Some((_, view)) = split(id) else {
        return Err(Failure::bad_value(format!("invalid view name: '{id}'")));
    };
    if operation.kind == "d" {
        let command = rawdoc! { "drop": view };
        super::nested(invocation, operation.database, &command).await?;
        return Ok(true);
    }
    let namespace = Namespace::new(operation.database, view);
    let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
    let mut command = RawDocumentBuf::new();
    let name = match snapshot.collection(&namespace) {
        Some(_) => cstr!("collMod"),
        None => cstr!("create"),
    };
    command.append(name, view);
    for field in operation.object {
        let (name, value) = field?;
        if name != "_id" {
            command.append(CString::from(name), value);
        }
    }
    super::nested(invocation, operation.database, &command).await?;
    Ok(true)
}

async fn change_catalog(
    invocation: &Invocation<'_>,
    operation: &Operation<'_>,
) -> Result<bool, Failure> {
    let object = operation.object;
    let Some((name, target)) = object.iter().next().transpose()? else {
        return Err(Failure::bad_value(
            "an operation of kind 'c' with an empty 'o'",
        ));
    };
    // `done_already` is the error code, if any, that means the change is already in place. That
    // error is ignored, since the entry may have been applied before.
    let (command, done_already) = match name.as_str() {
        "create" if operation.uuid.is_some() => {
            return Err(Failure::not_supported(
                "a client-specified collection UUID (mongorestore --preserveUUID)",
            ));
        }
        "create" => (creation(object)?, Some(Code::NamespaceExists)),
        "drop" | "dropDatabase" | "applyOps" => (object.to_owned(), None),
        // A dump lacks a collection that was dropped or renamed before it was listed.
        "collMod" => (object.to_owned(), Some(Code::NamespaceNotFound)),
        "renameCollection" => (renaming(object)?, Some(Code::NamespaceNotFound)),
        "dropIndexes" | "dropIndex" | "deleteIndexes" | "deleteIndex" => {
            let mut command = RawDocumentBuf::new();
            command.append(cstr!("dropIndexes"), target);
            if let Some(index) = object.get("index")? {
                command.append(cstr!("index"), index);
            }
            (command, Some(Code::IndexNotFound))
        }
        "createIndexes" | "startIndexBuild" | "commitIndexBuild" | "abortIndexBuild"
        | "convertToCapped" | "emptycapped" | "dbCheck" | "importCollection" => {
            return Err(Failure::new(
                Code::CommandNotSupported,
                format!("The {name} operation is not supported in applyOps mode"),
            ));
        }
        other => {
            return Err(Failure::bad_value(format!(
                "Enumeration value '{other}' for field 'commandString' is not a valid value."
            )));
        }
    };
    let database = match name.as_str() {
        "renameCollection" | "applyOps" => "admin",
        _ => operation.database,
    };
    match super::nested(invocation, database, &command).await {
        Ok(_) => Ok(true),
        Err(failure) if Some(failure.code) == done_already => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// The `create` command for an entry. MongoDB marks the collection that `$out` or `convertToCapped`
/// fills as `temp`; a later entry renames or drops it.
fn creation(object: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut command = RawDocumentBuf::new();
    for field in object {
        let (name, value) = field?;
        if name != "temp" {
            command.append(name, value);
        }
    }
    Ok(command)
}

/// The `renameCollection` command for an entry, whose `dropTarget` may be a UUID.
fn renaming(object: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut command = RawDocumentBuf::new();
    for field in object {
        let (name, value) = field?;
        match name.as_str() {
            "stayTemp" => {}
            "dropTarget" => {
                let drops = !matches!(value, RawBsonRef::Boolean(false));
                command.append(cstr!("dropTarget"), drops);
            }
            _ => command.append(CString::from(name), value),
        }
    }
    Ok(command)
}
