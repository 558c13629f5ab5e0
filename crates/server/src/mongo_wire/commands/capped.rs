//! `convertToCapped` and `cloneCollectionAsCapped`.

use bson::RawBson;
use bson::raw::RawBsonRef;
use database::{capped, values};
use document::raw::DocumentWriter;
use state_machine::catalog::validate_namespace;
use state_machine::{Cap, Namespace};

use super::{Command, CommandFuture, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections::refuse_oplog_write;
use crate::request::Request;
use crate::security::{Need, Needs, actions};

pub(super) static CONVERT: Command = Command {
    access: Access::Write,
    ..Command::lenient(
        "convertToCapped",
        "convert a collection to a capped one",
        Needs::Collection(actions!("convertToCapped")),
        convert,
    )
};

pub(super) static CLONE: Command = Command {
    fields: None,
    access: Access::Write,
    ..Command::parsed(
        "cloneCollectionAsCapped",
        "copy a collection into a new capped one",
        prepare_clone,
    )
};

fn convert<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let namespace = Namespace::new(request.database, request.collection()?);
        capped::convert_to_capped(&invocation.context, &namespace, size_of_copy(request)?).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn prepare_clone<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = |field, value: Option<RawBsonRef<'_>>| match value {
        Some(RawBsonRef::String(name)) => Ok(Namespace::new(request.database, name)),
        _ => Err(Failure::new(
            Code::TypeMismatch,
            format!("'{field}' must be of type String"),
        )),
    };
    let source = name(request.name, Some(request.target))?;
    let target = name("toCollection", request.field("toCollection")?)?;
    let need = Need::read(&source).and(Need::collection(
        &target,
        actions!("insert", "createIndex", "convertToCapped"),
    ));
    Ok(Prepared::new(need, async move {
        if request.collection()?.contains('$') {
            validate_namespace(&source)?;
        }
        let size = size_of_copy(request)?;
        refuse_oplog_write(&target)
            .map_err(|it| Failure::new(Code::NamespaceExists, it.message))?;
        capped::clone_as_capped(&invocation.context, &source, target, size).await?;
        Ok(DocumentWriter::new().into())
    }))
}

/// The `size` of the new capped collection. These commands treat a missing or non-numeric value as
/// zero, which is an error.
fn size_of_copy(request: &Request<'_>) -> Result<RawBson, Failure> {
    let size = request.field("size")?;
    match size.and_then(|size| values::coerced("size", size).ok()) {
        Some(size @ 1..) => Ok(Cap::size_option("size", size)?),
        _ => Err(Failure::new(
            Code::InvalidOptions,
            "Capped collection size must be greater than zero",
        )),
    }
}
