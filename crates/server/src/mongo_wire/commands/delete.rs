//! `delete`.

use bson::raw::RawDocument;
use database::{values, write_path};
use document::raw::DocumentWriter;
use query::Hint;
use requests::definitions::collation::normalized_collation;
use writes::{DeleteStatement, WritePlanner};

use super::count::write_count;
use super::{Command, Prepared, insert};
use crate::command_entry::{Access, Class, InTransaction};
use crate::diagnostics::Counters;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Type, unknown_field};
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "deletes",
            "ordered",
            "stmtIds",
            "let",
            // Has no effect on a delete, but object mappers send it with every write.
            "bypassDocumentValidation",
        ],
        refused: &["encryptionInformation"],
    }),
    access: Access::Write,
    in_api_1: true,
    class: Class::Remove,
    in_transaction: InTransaction::Statement,
    types: &[("ordered", Type::Bool)],
    ..Command::parsed("delete", "delete documents", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let deletes = invocation.request.required_documents("deletes")?;
    let options = insert::options(invocation, deletes.len())?;
    let mut statements: Vec<_> = deletes.into_iter().map(parse).collect::<Result<_, _>>()?;
    for statement in &mut statements {
        invocation
            .request
            .resolve_collation(&options.namespace, &mut statement.collation)?;
    }
    let need = Need::collection(&options.namespace, actions!("remove"));
    Ok(Prepared::new(need, async move {
        let outcome = write_path::run(
            &invocation.context,
            WritePlanner::delete(options, statements),
        )
        .await?;
        invocation.session.operation.count_writes(&outcome);
        let attempted = outcome.statements.len() as u64;
        Counters::add(&invocation.server.diagnostics.counters.deletes, attempted);
        let mut fields = DocumentWriter::new();
        write_count(&mut fields, "n", outcome.n());
        insert::write_errors(&outcome, &mut fields);
        Ok(fields.into())
    }))
}

pub(super) fn parse(statement: &RawDocument) -> Result<DeleteStatement, Failure> {
    let (mut filter, mut limit) = (None, None);
    let (mut hint, mut collation) = (None, None);
    for element in values::given(statement, &["q", "limit", "hint", "collation"]) {
        let (name, value) = element?;
        match name {
            "q" => filter = Some(values::document("q", value)?.to_owned()),
            "limit" => limit = Some(values::integer("limit", value)?),
            "hint" => hint = Hint::parse(value)?,
            "collation" => {
                collation = Some(normalized_collation(values::document("collation", value)?)?)
            }
            "sampleId" => {}
            other => return Err(unknown_field("delete.deletes", other)),
        }
    }
    let missing = |field: &str| {
        Failure::new(
            Code::IDLFailedToParse,
            format!("BSON field 'delete.deletes.{field}' is missing but a required field"),
        )
    };
    let multi = match limit.ok_or_else(|| missing("limit"))? {
        0 => true,
        1 => false,
        other => {
            return Err(Failure::new(
                Code::FailedToParse,
                format!("The limit field in delete objects must be 0 or 1. Got {other}"),
            ));
        }
    };
    Ok(DeleteStatement {
        filter: filter.ok_or_else(|| missing("q"))?,
        multi,
        hint,
        collation,
    })
}
