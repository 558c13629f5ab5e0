//! The options of `create` and `collMod` for capped collections.

use bson::RawDocumentBuf;
use bson::raw::cstr;
use database::values;
use state_machine::Cap;

use super::storage_options;
use crate::failure::{Code, Failure};
use crate::request::Request;

/// Parses the `capped`, `size` and `max` options of `create`. They come first in a collection's
/// listed options.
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
    // MongoDB accepts these options for a view, but does not store them.
    if request.field("viewOn")?.is_none() {
        options.append(cstr!("capped"), true);
        append_all(&mut options, &limits)?;
    }
    Ok(options)
}

/// Parses the request's `size_field` and `max_field` into the collection options `size` and `max`.
pub fn limits(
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

/// Appends the fields of `more` to `options`.
pub fn append_all(options: &mut RawDocumentBuf, more: &RawDocumentBuf) -> Result<(), Failure> {
    for option in more {
        let (name, value) = option?;
        options.append(name, value);
    }
    Ok(())
}
