//! `convertToCapped`, `cloneCollectionAsCapped`, and the options of `create` and `collMod` for
//! capped collections.

use bson::raw::{RawBsonRef, cstr};
use bson::{RawBson, RawDocumentBuf};
use database::{capped, values};
use document::raw::DocumentWriter;
use state_machine::catalog::validate_namespace;
use state_machine::{Cap, Namespace};

use super::{Command, CommandFuture, Prepared, storage_options};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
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
        capped::clone_as_capped(&invocation.context, &source, target, size).await?;
        Ok(DocumentWriter::new().into())
    }))
}

/// These commands read a missing or non-numeric `size` as zero.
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

/// The options `capped`, `size` and `max` of `create`, which are listed before all others.
pub(super) fn create_options(request: &Request<'_>) -> Result<RawDocumentBuf, Failure> {
    let limits = limits(request, "size", "max")?;
    let invalid = |message| Err(Failure::new(Code::InvalidOptions, message));
    let mut options = RawDocumentBuf::new();
    if !request.boolean("capped")? {
        if limits.is_empty() {
            return Ok(options);
        }
        return invalid(
            "the 'capped' field needs to be true when either the 'size' or 'max' fields are present",
        );
    }
    if storage_options::is_clustered(request)? {
        let code = if limits.is_empty() {
            6_127_800
        } else {
            6_049_200
        };
        let message = "a clustered collection cannot be capped";
        return Err(Failure::new(Code::Location(code), message));
    }
    if limits.get("size")?.is_none() {
        return invalid("the 'size' field is required when 'capped' is true");
    }
    // MongoDB accepts the options for a view, and drops them.
    if request.field("viewOn")?.is_none() {
        options.append(cstr!("capped"), true);
        append_all(&mut options, &limits)?;
    }
    Ok(options)
}

/// The options `size` and `max`, from the request's fields of the given names.
pub(super) fn limits(
    request: &Request<'_>,
    size_field: &str,
    max_field: &str,
) -> Result<RawDocumentBuf, Failure> {
    let number = |field| -> Result<Option<i64>, Failure> {
        let value = request.field(field)?.filter(|it| !values::is_absent(*it));
        Ok(value.map(|it| values::coerced(field, it)).transpose()?)
    };
    let mut options = RawDocumentBuf::new();
    if let Some(size) = number(size_field)? {
        options.append(cstr!("size"), Cap::size_option(size_field, size)?);
    }
    if let Some(max) = number(max_field)? {
        options.append(cstr!("max"), Cap::max_option(max_field, max)?);
    }
    Ok(options)
}

pub(super) fn append_all(
    options: &mut RawDocumentBuf,
    more: &RawDocumentBuf,
) -> Result<(), Failure> {
    for option in more {
        let (name, value) = option?;
        options.append(name, value);
    }
    Ok(())
}
