//! `findAndModify`.

use bson::raw::RawBsonRef;
use database::{values, write_path};
use document::raw::DocumentWriter;
use requests::definitions::collation::normalized_collation;
use writes::{
    FindAndModifyOperation, FindAndModifyRequest, StatementOutcome, WriteOutcome, WritePlanner,
};

use super::count::write_count;
use super::{Command, Prepared, insert, update};
use crate::command_entry::{Access, Class, InTransaction};
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::hint;
use crate::request::{Fields, Request};
use crate::security::actions;
use crate::security::actions::Actions;

pub(super) static COMMAND: Command = Command {
    aliases: &["findandmodify"],
    fields: Some(Fields {
        known: &[
            "query",
            "sort",
            "remove",
            "update",
            "new",
            "fields",
            "upsert",
            "arrayFilters",
            "hint",
            "collation",
            "bypassDocumentValidation",
            "bypassEmptyTsReplacement",
            "let",
        ],
        refused: &["encryptionInformation", "runtimeConstants"],
    }),
    access: Access::Write,
    in_api_1: true,
    class: Class::DocumentWrite,
    in_transaction: InTransaction::Statement,
    ..Command::parsed(
        "findAndModify",
        "update or delete one document and return it",
        prepare,
    )
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let options = insert::options(invocation, 1)?;
    let mut modify = parse(request)?;
    request.resolve_collation(&options.namespace, &mut modify.collation)?;
    let need = insert::need(&options, actions_of(&modify));
    Ok(Prepared::new(need, async move {
        let remove = matches!(modify.operation, FindAndModifyOperation::Remove);
        let counters = &invocation.server.diagnostics.counters;
        let counter = match remove {
            true => &counters.deletes,
            false => &counters.updates,
        };
        Counters::add(counter, 1);
        let outcome = write_path::run(
            &invocation.context,
            WritePlanner::find_and_modify(options, modify),
        )
        .await?;
        invocation.session.operation.count_writes(&outcome);
        answer(outcome, remove).map(Into::into)
    }))
}

/// The actions that the command performs on its collection.
pub(super) fn actions_of(modify: &FindAndModifyRequest) -> Actions {
    match modify.operation {
        FindAndModifyOperation::Remove => actions!("find", "remove"),
        FindAndModifyOperation::Update { upsert, .. } => {
            actions!("find", "update").and_if(upsert, actions!("insert"))
        }
    }
}

pub(super) fn parse(request: &Request<'_>) -> Result<FindAndModifyRequest, Failure> {
    let conflict = |what: &str| Err(Failure::new(Code::FailedToParse, what));
    let update = request.field("update")?;
    let (upsert, return_new) = (request.boolean("upsert")?, request.boolean("new")?);
    let array_filters = request.field("arrayFilters")?;
    let operation = match (request.boolean("remove")?, update) {
        (true, Some(_)) => return conflict("Cannot specify both an update and remove=true"),
        (true, None) if upsert => {
            return conflict("Cannot specify both upsert=true and remove=true");
        }
        (true, None) if return_new => {
            return conflict(
                "Cannot specify both new=true and remove=true; 'remove' always returns the deleted document",
            );
        }
        (true, None) if array_filters.is_some() => {
            return conflict("Cannot specify arrayFilters and remove=true");
        }
        (true, None) => FindAndModifyOperation::Remove,
        (false, None) => return conflict("Either an update or remove=true must be specified"),
        (false, Some(RawBsonRef::Array(_))) if array_filters.is_some() => {
            return conflict("Cannot specify arrayFilters and a pipeline update");
        }
        (false, Some(update)) => FindAndModifyOperation::Update {
            update: update.into(),
            array_filters: match array_filters {
                Some(filters) => update::array_filters(filters)?,
                None => Vec::new(),
            },
            upsert,
            return_new,
        },
    };
    Ok(FindAndModifyRequest {
        filter: request.document_or_empty("query")?,
        sort: request.document("sort")?.map(ToOwned::to_owned),
        projection: request.document("fields")?.map(ToOwned::to_owned),
        operation,
        hint: hint(request)?,
        collation: request
            .document("collation")?
            .map(normalized_collation)
            .transpose()?,
    })
}

fn answer(outcome: WriteOutcome, remove: bool) -> Result<DocumentWriter, Failure> {
    let mut fields = DocumentWriter::new();
    fields.open_document("lastErrorObject");
    match outcome.statements.into_iter().next() {
        Some(StatementOutcome::Failed(error)) => return Err(error.into()),
        Some(StatementOutcome::Updated {
            matched, upserted, ..
        }) => {
            let n = if upserted.is_some() { 1 } else { matched };
            write_count(&mut fields, "n", n);
            fields.bool("updatedExisting", matched > 0);
            if let Some(id) = &upserted {
                values::write_bson(&mut fields, "upserted", id)?;
            }
        }
        Some(StatementOutcome::Deleted { count }) => write_count(&mut fields, "n", count),
        Some(StatementOutcome::Inserted) | None => {
            write_count(&mut fields, "n", 0);
            if !remove {
                fields.bool("updatedExisting", false);
            }
        }
    }
    fields.close();
    match &outcome.value {
        Some(value) => fields.document("value", value),
        None => fields.null("value"),
    }
    Ok(fields)
}
