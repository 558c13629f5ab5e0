//! The variables that `$map`, `$filter` and `$reduce` bind.

use bson::raw::RawBsonRef;
use document::{DocumentError, raw};

use crate::context::check_variable_name;
use crate::expression::environment::{Environment, Frame};
use crate::expression::scope::Scope;
use crate::expression::value::Value;
use crate::interruption;

/// The variable name in a parameter such as `as`.
pub(super) fn name(given: Option<RawBsonRef<'_>>) -> Result<Option<&str>, DocumentError> {
    match given {
        None => Ok(None),
        Some(RawBsonRef::String(name)) => check_variable_name(name).map(|()| Some(name)),
        Some(_) => Err(DocumentError::failed_to_parse(
            "the variable name of 'as' must be a string",
        )),
    }
}

/// The variable for the member's position: `arrayIndexAs`, or else `IDX`. `None` if the loop's
/// `argument` cannot read it, so that other loops do not pay for binding it.
pub(super) fn index_name<'a>(
    given: Option<RawBsonRef<'a>>,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Option<&'a str>, DocumentError> {
    if given.is_some() || !scope.context().has_recent_syntax() {
        return name(given);
    }
    let bytes = raw::as_container(argument).map_or(&[][..], |it| it.as_bytes());
    interruption::note_bytes(bytes.len());
    Ok(bytes.windows(5).any(|it| it == b"$$IDX").then_some("IDX"))
}

/// Binds `position` in `slot` if the loop `has_index`.
#[inline]
pub(super) fn with_index<'outer: 'a, 'a>(
    has_index: bool,
    position: i32,
    slot: &'a mut Option<Frame<'outer>>,
    environment: Environment<'outer, 'a>,
) -> Environment<'a, 'a> {
    if !has_index {
        return environment;
    }
    let index = Value::Borrowed(RawBsonRef::Int32(position));
    environment.inside(slot.insert(environment.bind(Some(index))))
}
