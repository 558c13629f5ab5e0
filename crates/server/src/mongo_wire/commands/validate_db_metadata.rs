//! `validateDBMetadata`: lists the indexes that are outside MongoDB's Stable API, so that an
//! application can find them before it sets `apiStrict`.
//!
//! Views and validators need no check, because they cannot contain what the Stable API excludes: a
//! stage that reports on the server, or a text search.

use bson::raw::RawDocument;
use database::values;
use document::raw::DocumentWriter;
use state_machine::catalog::IndexKind;
use state_machine::{CollectionEntry, Namespace};

use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::{Fields, check_database, unknown_field};
use crate::security::{Need, actions};

/// The size at which the list of errors ends, to keep the reply below the document size limit.
const ERRORS_BYTES_MAX: usize = 8 << 20;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["apiParameters", "db", "collection"],
        refused: &[],
    }),
    access: Access::Read,
    is_unprofiled: true,
    ..Command::parsed(
        "validateDBMetadata",
        "list the indexes that are outside the Stable API",
        prepare,
    )
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let parameters = request.document("apiParameters")?;
    let is_strict = is_strict(parameters.ok_or_else(|| request.missing("apiParameters"))?)?;
    let (database, name) = (request.string("db")?, request.string("collection")?);
    check_names(database, name)?;
    let need = match (database, name) {
        (Some(database), Some(name)) => {
            Need::collection(&Namespace::new(database, name), actions!("validate"))
        }
        (Some(database), None) => Need::database(database, actions!("validate")),
        (None, _) => Need::any_database(actions!("validate")),
    };
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::snapshot(invocation).await?;
        let selected = snapshot.catalog().collections().filter(|collection| {
            let namespace = &collection.namespace;
            is_strict
                && database.is_none_or(|database| namespace.database == database)
                && name.is_none_or(|name| namespace.collection == name)
        });
        let mut fields = DocumentWriter::new();
        let mut has_more = false;
        fields.open_array("apiVersionErrors");
        for collection in selected {
            has_more = fields.len() > ERRORS_BYTES_MAX;
            if has_more {
                break;
            }
            write_errors(collection, &mut fields);
        }
        fields.close();
        if has_more {
            fields.bool("hasMoreErrors", true);
        }
        Ok(fields.into())
    }))
}

/// Whether `{version, strict, deprecationErrors}` asks for strict version 1. Nothing is deprecated
/// in that version.
fn is_strict(parameters: &RawDocument) -> Result<bool, Failure> {
    let (mut version, mut strict) = (None, false);
    for element in values::given(parameters, &["version"]) {
        match element? {
            (name @ "version", value) => version = Some(values::string(name, value)?),
            (name @ "strict", value) => strict = values::strict_boolean(name, value)?,
            (name @ "deprecationErrors", value) => {
                values::strict_boolean(name, value)?;
            }
            (other, _) => return Err(unknown_field("apiParameters", other)),
        }
    }
    let version = version.ok_or_else(|| values::missing_field("apiParameters", "version"))?;
    Ok(strict && version == "1")
}

fn check_names(database: Option<&str>, collection: Option<&str>) -> Result<(), Failure> {
    database.map(check_database).transpose()?;
    let is_invalid = |name: &str| name.is_empty() || name.starts_with('.') || name.contains('\0');
    if database.into_iter().chain(collection).any(is_invalid) {
        let message = "'db' or 'collection' is not a valid name";
        return Err(Failure::new(Code::InvalidNamespace, message));
    }
    Ok(())
}

fn write_errors(collection: &CollectionEntry, fields: &mut DocumentWriter) {
    for index in &collection.indexes {
        if index.sparse || matches!(index.kind, IndexKind::Text(_)) {
            let name = &index.name;
            fields.push_open_document();
            fields.string("ns", &collection.namespace.to_string());
            fields.i32("code", Code::APIStrictError.number());
            fields.string("codeName", &Code::APIStrictError.name());
            let message = format!("The index with name {name} is not allowed in API version 1.");
            fields.string("errmsg", &message);
            fields.close();
        }
    }
}
