//! `$dateToString` and `$dateFromString`.

use bson::raw::RawBsonRef;
use document::{DocumentError, ErrorKind};

use super::format::{self, ISO_LOCAL, ISO_UTC};
use super::instant::require_instant;
use super::parse;
use super::zone::Zone;
use crate::expression::operands::{Operands, date, fail, null, text};
use crate::expression::operators::named::{NamedParameters, Wording};
use crate::expression::value::Computation;

pub(crate) const TO_STRING: NamedParameters = NamedParameters {
    not_object: 18629,
    unknown: 18534,
    wording: Wording::Supports,
    parameters: &[
        ("date", Some(18628)),
        ("format", None),
        ("timezone", None),
        ("onNull", None),
    ],
};

pub(crate) fn to_string(operands: &Operands<'_>) -> Computation {
    let pattern = match operands.value(1) {
        RawBsonRef::String(pattern) => Some(pattern),
        _ if !operands.given(1) => None,
        _ if operands.nullish(1) => return on_null_option(operands, 3),
        _ => {
            return fail(
                18533,
                format!(
                    "$dateToString requires that 'format' be a string, found: {} with value {}",
                    operands.type_name(1),
                    operands.shown(1)
                ),
            );
        }
    };
    let Some(zone) = Zone::of(operands, 2)? else {
        return on_null_option(operands, 3);
    };
    if operands.nullish(0) {
        return fallback(operands, 3);
    }
    let instant = require_instant(operands.value(0), operands.edition())?;
    let default = match zone {
        Zone::Fixed(0) if operands.is_legacy() || operands.text(2) != Some("GMT") => ISO_UTC,
        _ => ISO_LOCAL,
    };
    text(format::format(
        pattern.unwrap_or(default),
        instant,
        &zone,
        operands.edition(),
    )?)
}

pub(crate) const FROM_STRING: NamedParameters = NamedParameters {
    not_object: 40540,
    unknown: 40541,
    wording: Wording::Supports,
    parameters: &[
        ("dateString", Some(40542)),
        ("format", None),
        ("timezone", None),
        ("onError", None),
        ("onNull", None),
    ],
};

pub(crate) fn from_string(operands: &Operands<'_>) -> Computation {
    if operands.given(1) && operands.nullish(1) {
        return on_null_option(operands, 4);
    }
    let pattern = match operands.value(1) {
        RawBsonRef::String(pattern) => Some(pattern),
        _ if !operands.given(1) => None,
        _ => {
            return fail(
                40684,
                format!(
                    "$dateFromString requires that 'format' be a string, found: {} with value {}",
                    operands.type_name(1),
                    operands.shown(1)
                ),
            );
        }
    };
    let zone = match operands.given(2) {
        true => match Zone::of(operands, 2)? {
            Some(zone) => Some(zone),
            None => return on_null_option(operands, 4),
        },
        false => None,
    };
    if operands.nullish(0) {
        return fallback(operands, 4);
    }
    let parsed = match operands.text(0) {
        Some(written) => parse::parse(written, pattern, zone.as_ref(), operands.edition()),
        None => Err(DocumentError::new(
            ErrorKind::ConversionFailure,
            format!(
                "$dateFromString requires that 'dateString' be a string, found: {} with value {}",
                operands.type_name(0),
                operands.shown(0)
            ),
        )),
    };
    match parsed {
        Ok(millis) => date(millis),
        Err(error) if error.kind == ErrorKind::ConversionFailure && operands.given(3) => {
            operands.deferred(3)
        }
        Err(error) => Err(error),
    }
}

/// The value of `onNull`, which is the operand at `index`.
fn fallback(operands: &Operands<'_>, index: usize) -> Computation {
    if operands.given(index) {
        operands.deferred(index)
    } else {
        null()
    }
}

/// The result if the format or time zone is null: `onNull` if the input is null too, and otherwise
/// null. Before `Edition::Third` it is always null.
fn on_null_option(operands: &Operands<'_>, index: usize) -> Computation {
    if operands.nullish(0) && !operands.is_legacy() {
        fallback(operands, index)
    } else {
        null()
    }
}
