//! `update`.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use database::{values, write_path};
use document::raw::DocumentWriter;
use query::Hint;
use requests::definitions::collation::normalized_collation;
use writes::{BulkStatement, UpdateStatement, WritePlanner};

use super::count::write_count;
use super::{Command, Prepared, insert};
use crate::command_entry::{Access, Class, InTransaction};
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::resolve_statement_collation;
use crate::request::{Fields, Type, unknown_field};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "updates",
            "ordered",
            "stmtIds",
            "bypassDocumentValidation",
            "bypassEmptyTsReplacement",
            "let",
        ],
        refused: &["encryptionInformation", "runtimeConstants"],
    }),
    access: Access::Write,
    in_api_1: true,
    class: Class::Update,
    in_transaction: InTransaction::Statement,
    types: &[
        ("ordered", Type::Bool),
        ("bypassEmptyTsReplacement", Type::Bool),
    ],
    ..Command::parsed("update", "update documents", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let updates = invocation.request.required_documents("updates")?;
    let options = insert::options(invocation, updates.len())?;
    let mut statements: Vec<_> = updates.into_iter().map(parse).collect::<Result<_, _>>()?;
    for statement in &mut statements {
        resolve_statement_collation(&invocation.request, &options.namespace, statement)?;
    }
    let need = insert::need(&options, insert::actions_of(&statements));
    Ok(Prepared::new(need, async move {
        let outcome =
            write_path::run(&invocation.context, WritePlanner::bulk(options, statements)).await?;
        invocation.session.operation.count_writes(&outcome);
        let attempted = outcome.statements.len() as u64;
        Counters::add(&invocation.server.diagnostics.counters.updates, attempted);
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "n", outcome.n());
        write_count(&mut fields, "nModified", outcome.modified());
        let mut upserted = outcome.upserted().peekable();
        if upserted.peek().is_some() {
            fields.open_array("upserted");
            for (index, id) in upserted {
                fields.push_open_document();
                write_count(&mut fields, "index", index as u64);
                values::write_bson(&mut fields, "_id", id)?;
                fields.close();
            }
            fields.close();
        }
        insert::write_errors(&outcome, &mut fields);
        Ok(fields.into())
    }))
}

/// The fields of an update statement, here and in `bulkWrite`, for which null means absent.
pub(super) const OPTIONAL: &[&str] = &[
    "q",
    "filter",
    "multi",
    "upsert",
    "arrayFilters",
    "hint",
    "sort",
    "collation",
    "c",
    "constants",
    "upsertSupplied",
];

pub(super) fn parse(statement: &RawDocument) -> Result<BulkStatement, Failure> {
    let (mut filter, mut update) = (None, None);
    let mut constants = RawDocumentBuf::new();
    let mut parsed = UpdateStatement {
        filter: RawDocumentBuf::new(),
        update: bson::RawBson::Null,
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    };
    for element in values::given(statement, OPTIONAL) {
        let (name, value) = element?;
        match name {
            "q" => filter = Some(values::document("q", value)?.to_owned()),
            "u" => update = Some(modification(value)?),
            "multi" => parsed.multi = values::strict_boolean("multi", value)?,
            "upsert" => parsed.upsert = values::strict_boolean("upsert", value)?,
            "arrayFilters" => parsed.array_filters = array_filters(value)?,
            "hint" => parsed.hint = Hint::parse(value)?,
            "sort" => parsed.sort = Some(values::document("sort", value)?.to_owned()),
            "collation" => {
                parsed.collation =
                    Some(normalized_collation(values::document("collation", value)?)?)
            }
            "upsertSupplied" => check_upsert_supplied(value)?,
            "sampleId" => {}
            "c" => constants = values::document("c", value)?.to_owned(),
            other => return Err(unknown_field("update.updates", other)),
        }
    }
    let missing = |field: &str| {
        Failure::new(
            Code::IDLFailedToParse,
            format!("BSON field 'update.updates.{field}' is missing but a required field"),
        )
    };
    parsed.filter = filter.ok_or_else(|| missing("q"))?;
    parsed.update = update.ok_or_else(|| missing("u"))?;
    Ok(BulkStatement::Update(parsed, constants))
}

/// Checks that an update is a document or a pipeline. Any other type fails the whole command, not
/// only its statement.
pub(super) fn modification(value: RawBsonRef<'_>) -> Result<bson::RawBson, Failure> {
    match value {
        RawBsonRef::Document(_) | RawBsonRef::Array(_) => Ok(value.into()),
        _ => Err(Failure::new(
            Code::FailedToParse,
            "Update argument must be either an object or an array",
        )),
    }
}

/// Rejects `upsertSupplied: true`. It is unsupported, and cannot be ignored because it changes the
/// document that an upsert inserts.
pub(super) fn check_upsert_supplied(value: RawBsonRef<'_>) -> Result<(), Failure> {
    if values::strict_boolean("upsertSupplied", value)? {
        return Err(Failure::not_supported("the update option 'upsertSupplied'"));
    }
    Ok(())
}

/// Parses `arrayFilters`; shared with `findAndModify`.
pub(super) fn array_filters(value: RawBsonRef<'_>) -> Result<Vec<RawDocumentBuf>, Failure> {
    let filters = values::documents("arrayFilters", value)?;
    Ok(filters.into_iter().map(ToOwned::to_owned).collect())
}
