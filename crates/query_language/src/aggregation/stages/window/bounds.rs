//! Window bounds: the documents of a partition that each window covers.

use std::ops::Range;

use bson::DateTime;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, order, raw};

use super::arithmetic::add;
use super::partition::Partition;
use crate::context::Context;
use crate::expression::{Expression, TimeUnit, Value, later_in_utc};

/// One end of a window.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    Unbounded,
    Current,
    /// An offset from the current document, in documents or in units of the sort field.
    Offset(Numeric),
}

/// A window.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Bounds {
    Documents(End, End),
    Range {
        from: End,
        to: End,
        unit: Option<TimeUnit>,
    },
}

/// The whole partition.
pub(crate) const WHOLE: Bounds = Bounds::Documents(End::Unbounded, End::Unbounded);

fn fail<T>(message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::failed_to_parse(message))
}

impl Bounds {
    pub fn parse(window: &RawDocument, context: &Context) -> Result<Bounds, DocumentError> {
        let (mut documents, mut range, mut unit) = (None, None, None);
        for field in raw::elements(window) {
            match field.name {
                "documents" => documents = Some(ends(field.value(), true, context)?),
                "range" => range = Some(ends(field.value(), false, context)?),
                "unit" if field.value().as_str().is_none() => {
                    return fail("'unit' must be a string");
                }
                "unit" => unit = Some(TimeUnit::of(field.value())?),
                unknown => {
                    return fail(format!(
                        "'window' field can only contain 'documents' as the only argument or 'range' with an optional 'unit' \
                         field, but found '{unknown}'"
                    ));
                }
            }
        }
        match (documents, range, unit) {
            (Some((from, to)), None, None) => Ok(Bounds::Documents(from, to)),
            (None, Some((from, to)), unit) => Ok(Bounds::Range { from, to, unit }),
            (None, None, _) => Ok(WHOLE),
            _ => fail("Window bounds can specify either 'documents' or 'unit', not both."),
        }
    }

    /// Whether the window requires `sortBy`.
    pub fn needs_sort(&self) -> bool {
        match self {
            Bounds::Documents(End::Unbounded, End::Unbounded) => false,
            Bounds::Documents(_, _) | Bounds::Range { .. } => true,
        }
    }

    /// Whether the window is the whole partition.
    pub fn is_whole(&self) -> bool {
        matches!(self.ends(), (End::Unbounded, End::Unbounded))
    }

    /// Whether each document is in its own window.
    pub fn includes_current(&self) -> bool {
        let (from, to) = self.ends();
        !matches!(from, End::Offset(it) if it.as_double() > 0.0)
            && !matches!(to, End::Offset(it) if it.as_double() < 0.0)
    }

    /// Whether every window ends with the partition.
    pub fn reaches_end(&self) -> bool {
        matches!(self.ends().1, End::Unbounded)
    }

    /// Whether no document ever leaves the window.
    pub fn only_grows(&self) -> bool {
        matches!(self.ends().0, End::Unbounded)
    }

    /// The window of the document at `index`; `previous` is the window of the previous document.
    /// Neither end moves backward, even where clamping a date to the end of a month would give an
    /// earlier bound.
    pub(super) fn window(
        &self,
        index: usize,
        previous: &Range<usize>,
        partition: &mut Partition,
    ) -> Result<Range<usize>, DocumentError> {
        let range = match self {
            Bounds::Documents(..) => None,
            Bounds::Range { unit, .. } => Some((range_origin(partition, index, *unit)?, *unit)),
        };
        // Resolves one end to a document index: inclusive for the lower end, exclusive for the
        // upper.
        let mut position = |end: End, is_upper: bool, mut position: usize| match (end, range) {
            (End::Unbounded, _) if is_upper => partition.len_up_to(usize::MAX),
            (End::Unbounded, _) => Ok(0),
            // Even in a range window, "current" means this document, excluding those that tie with
            // it.
            (End::Current, _) => Ok(index + usize::from(is_upper)),
            (End::Offset(offset), None) => {
                let own = (index + usize::from(is_upper)) as i64;
                let there = own.saturating_add(offset.as_double() as i64);
                partition.len_up_to(usize::try_from(there).unwrap_or(0))
            }
            (End::Offset(offset), Some((origin, unit))) => {
                let bound = range_bound(origin, offset, unit);
                while partition.has(position)? {
                    let value = partition.sort_value(position)?;
                    let ordering = order::compare(value.as_raw_bson_ref(), bound.as_raw_bson_ref());
                    if ordering.is_gt() || (ordering.is_eq() && !is_upper) {
                        break;
                    }
                    position += 1;
                }
                Ok(position)
            }
        };
        let (from, to) = self.ends();
        let start = position(from, false, previous.start)?;
        let end = position(to, true, previous.end.max(start))?;
        Ok(start..end.max(start))
    }

    fn ends(&self) -> (End, End) {
        match *self {
            Bounds::Documents(from, to) | Bounds::Range { from, to, .. } => (from, to),
        }
    }
}

/// The sort value of the document at `index`, which range offsets are added to. A date is returned
/// in milliseconds.
fn range_origin(
    partition: &mut Partition,
    index: usize,
    unit: Option<TimeUnit>,
) -> Result<Numeric, DocumentError> {
    if !partition.is_ascending() {
        return Err(DocumentError::location(
            8_947_401,
            "Range-based bounds require an ascending sortBy",
        ));
    }
    let value = partition.sort_value(index)?;
    let (code, expected) = match (&value, Numeric::of(value.as_raw_bson_ref()), unit) {
        (RawBson::DateTime(date), _, Some(_)) => {
            return Ok(Numeric::Int64(date.timestamp_millis()));
        }
        (_, Some(number), None) => return Ok(number),
        (_, _, Some(_)) => (5_429_513, "a Date"),
        (RawBson::DateTime(_), _, None) => (5_429_413, "a number, as the window has no unit"),
        _ => (5_429_414, "a number"),
    };
    Err(DocumentError::location(
        code,
        format!(
            "Invalid range: Expected the sortBy field to be {expected}, but it was {}",
            display::type_name(value.element_type())
        ),
    ))
}

fn range_bound(origin: Numeric, offset: Numeric, unit: Option<TimeUnit>) -> RawBson {
    let (Some(unit), Some(millis)) = (unit, origin.as_integer()) else {
        return add(origin, offset).into();
    };
    let amount = offset.as_double() as i64;
    let beyond = if amount < 0 { i64::MIN } else { i64::MAX };
    let moved = later_in_utc(millis, unit, amount).unwrap_or(beyond);
    RawBson::DateTime(DateTime::from_millis(moved))
}

fn ends(
    value: RawBsonRef<'_>,
    whole: bool,
    context: &Context,
) -> Result<(End, End), DocumentError> {
    let members: Vec<RawBsonRef<'_>> = match value {
        RawBsonRef::Array(array) => raw::members(array).collect(),
        _ => Vec::new(),
    };
    let [from, to] = members[..] else {
        return fail(format!(
            "Window bounds must be a 2-element array: {}",
            display::value(value)
        ));
    };
    let (from, to) = (end(from, whole, context)?, end(to, whole, context)?);
    let place = |end: &End, unbounded: f64| match end {
        End::Unbounded => unbounded,
        End::Current => 0.0,
        End::Offset(offset) => offset.as_double(),
    };
    if place(&from, f64::NEG_INFINITY) > place(&to, f64::INFINITY) {
        return Err(DocumentError::location(
            5_339_900,
            "Lower bound must not exceed upper bound",
        ));
    }
    Ok((from, to))
}

fn end(value: RawBsonRef<'_>, whole: bool, context: &Context) -> Result<End, DocumentError> {
    let nothing = bson::RawDocumentBuf::new();
    let computed;
    let value = match value {
        // A bound may be a constant expression.
        RawBsonRef::Document(_) => {
            let expression = Expression::parse(value, context)?;
            let found = expression.evaluate(&nothing)?;
            computed = found.map_or(RawBson::Null, Value::into_owned);
            match computed.as_raw_bson_ref() {
                RawBsonRef::String(_) => RawBsonRef::Null,
                computed => computed,
            }
        }
        value => value,
    };
    match value {
        RawBsonRef::String("unbounded") => Ok(End::Unbounded),
        RawBsonRef::String("current") => Ok(End::Current),
        _ => match Numeric::of(value) {
            Some(number) if !whole || number.as_whole().is_some() => Ok(End::Offset(number)),
            Some(_) => fail("Numeric document-based bounds must be an integer"),
            None => fail(format!(
                "Window bounds must be 'unbounded', 'current', or a number: {}",
                display::value(value)
            )),
        },
    }
}
