//! The array operators `$slice` and `$elemMatch` in `find` projections.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use document::number::Numeric;
use document::raw::{self, DocumentWriter, Element};
use document::{DocumentError, display};

use crate::coercion;
use crate::context::Context;
use crate::filter::Filter;

/// The field that wraps an array element while `$elemMatch` tests it.
const MEMBER: &str = "member";

#[derive(Debug, Clone)]
pub(super) enum ArrayOperator {
    /// Up to `limit` elements starting at `skip`, which counts from the end if negative.
    /// `is_pair` is whether both were given.
    Slice {
        skip: i64,
        limit: usize,
        is_pair: bool,
    },
    /// `path.$`: includes the whole array here; `positional::apply` selects the element afterwards.
    Positional,
    /// The first matching element; the field is omitted if there is none.
    ElementMatch(Filter),
}

/// Parses the argument of `$elemMatch` at `path`.
pub(super) fn parse_element_match(
    path: &str,
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<ArrayOperator, DocumentError> {
    if argument.as_document().is_none() {
        let found = display::type_name(argument.element_type());
        return Err(DocumentError::location(
            31274,
            format!("elemMatch: Invalid argument, object required, but got {found}"),
        ));
    }
    if path.contains('.') {
        return Err(DocumentError::location(
            31275,
            "Cannot use $elemMatch projection on a nested field.",
        ));
    }
    let mut writer = DocumentWriter::with_capacity(64);
    let begun = writer.begin_document(MEMBER);
    writer.append("$elemMatch", argument);
    writer.end(begun);
    // The filter inherits only the query's collation.
    let context = Context::none().with_collation(context.collation().cloned());
    let filter = Filter::parse_in(&writer.finish(), &context)?;
    filter.check_no_text()?;
    Ok(ArrayOperator::ElementMatch(filter))
}

/// Parses the argument of `$slice`: a count or `[skip, limit]`. `None` for any other argument,
/// which means that this is the aggregation expression `$slice`.
pub(super) fn parse_slice(argument: RawBsonRef<'_>) -> Option<ArrayOperator> {
    let number = |value: RawBsonRef<'_>| Numeric::of(value).map(coercion::to_integer);
    let (skip, limit) = match number(argument) {
        Some(count) => (count.min(0), count),
        None => match raw::members(argument.as_array()?)
            .map(number)
            .collect::<Vec<_>>()[..]
        {
            [Some(skip), Some(limit @ 1..)] => (skip, limit),
            _ => return None,
        },
    };
    let limit = usize::try_from(limit.unsigned_abs()).unwrap_or(usize::MAX);
    Some(ArrayOperator::Slice {
        is_pair: argument.as_array().is_some(),
        skip,
        limit,
    })
}

impl ArrayOperator {
    pub fn apply(&self, element: &Element<'_>, out: &mut DocumentWriter) {
        let RawBsonRef::Array(array) = element.value() else {
            if !matches!(self, ArrayOperator::ElementMatch(_)) {
                out.copy(element);
            }
            return;
        };
        match self {
            ArrayOperator::Slice { skip, limit, .. } => {
                let length = raw::members(array).count();
                let start = match usize::try_from(*skip) {
                    Ok(skip) => skip,
                    Err(_) => length.saturating_sub(skip.unsigned_abs() as usize),
                };
                let begun = out.begin_array(element.name);
                let kept = raw::members(array).skip(start).take(*limit);
                for (index, member) in kept.enumerate() {
                    out.append(&index.to_string(), member);
                }
                out.end(begun);
            }
            ArrayOperator::Positional => out.copy(element),
            ArrayOperator::ElementMatch(filter) => {
                let found =
                    raw::members(array).find(|member| filter.matches(&wrap_member(*member)));
                if let Some(member) = found {
                    let begun = out.begin_array(element.name);
                    out.append("0", member);
                    out.end(begun);
                }
            }
        }
    }
}

/// Wraps `member` in a document with a single-element array.
fn wrap_member(member: RawBsonRef<'_>) -> RawDocumentBuf {
    let mut writer = DocumentWriter::with_capacity(64);
    let begun = writer.begin_array(MEMBER);
    writer.append("0", member);
    writer.end(begun);
    writer.finish()
}
