//! Operators over whole strings. Case conversion affects only ASCII, as in MongoDB.

use std::cmp::Ordering;

use bson::RawArrayBuf;
use bson::raw::{RawBson, RawBsonRef};
use document::DocumentError;

use super::convert::coerce_to_text;
use super::named::{NamedParameters, Wording};
use super::pattern_edits::with_computed_pattern;
use crate::expression::budget;
use crate::expression::operands::{Operands, count, fail, null, text};
use crate::expression::value::Computation;

pub(super) fn concat(operands: &Operands<'_>) -> Computation {
    let mut joined = String::new();
    for index in 0..operands.len() {
        if operands.nullish(index) {
            return null();
        }
        match operands.text(index) {
            Some(text) => joined.push_str(text),
            None => return Err(concat_type_error(operands.type_name(index))),
        }
    }
    text(joined)
}

/// The error for an operand of `$concat` that is not a string.
pub(super) fn concat_type_error(type_name: &str) -> DocumentError {
    let message = format!("$concat only supports strings, not {type_name}");
    DocumentError::location(16702, message)
}

pub(super) fn to_upper(operands: &Operands<'_>) -> Computation {
    text(coerce_to_text(operands, 0)?.to_ascii_uppercase())
}

pub(super) fn to_lower(operands: &Operands<'_>) -> Computation {
    text(coerce_to_text(operands, 0)?.to_ascii_lowercase())
}

pub(super) fn compare_ignoring_case(operands: &Operands<'_>) -> Computation {
    let left = coerce_to_text(operands, 0)?.to_ascii_uppercase();
    let right = coerce_to_text(operands, 1)?.to_ascii_uppercase();
    Ok(Some(RawBson::Int32(match left.cmp(&right) {
        Ordering::Less => -1,
        Ordering::Equal => 0,
        Ordering::Greater => 1,
    })))
}

pub(super) fn length_in_bytes(operands: &Operands<'_>) -> Computation {
    length(operands, 34473, str::len)
}

pub(super) fn length_in_code_points(operands: &Operands<'_>) -> Computation {
    length(operands, 34471, |text| text.chars().count())
}

fn length(operands: &Operands<'_>, code: i32, measure: fn(&str) -> usize) -> Computation {
    match operands.text(0) {
        Some(text) => count(measure(text)),
        None => fail(
            code,
            format!(
                "{} requires a string argument, found: {}",
                operands.name,
                operands.type_name(0)
            ),
        ),
    }
}

pub(super) fn split(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    if let Some(result) = with_computed_pattern(operands) {
        return result;
    }
    let whole = split_input(operands)?;
    let Some(separator) = operands.text(1) else {
        return fail(
            40086,
            format!(
                "$split requires an expression that evaluates to a string as a second argument, found: {}",
                operands.type_name(1)
            ),
        );
    };
    if separator.is_empty() {
        return fail(40087, "$split requires a non-empty separator");
    }
    let mut parts = RawArrayBuf::new();
    for part in whole.split(separator) {
        parts.push(RawBsonRef::String(part));
        budget::check_growth(parts.as_bytes().len())?;
    }
    Ok(Some(RawBson::Array(parts)))
}

pub(super) fn split_input<'a>(operands: &'a Operands<'_>) -> Result<&'a str, DocumentError> {
    let Some(whole) = operands.text(0) else {
        return fail(
            40085,
            format!(
                "$split requires an expression that evaluates to a string as a first argument, found: {}",
                operands.type_name(0)
            ),
        );
    };
    Ok(whole)
}

pub(super) const TRIM: NamedParameters = NamedParameters {
    not_object: 50696,
    unknown: 50694,
    wording: Wording::Requires,
    parameters: &[("input", Some(50695)), ("chars", None)],
};

pub(super) fn trim(operands: &Operands<'_>) -> Computation {
    trimmed(operands, true, true)
}

pub(super) fn trim_left(operands: &Operands<'_>) -> Computation {
    trimmed(operands, true, false)
}

pub(super) fn trim_right(operands: &Operands<'_>) -> Computation {
    trimmed(operands, false, true)
}

/// The characters trimmed by default, in ascending order.
const WHITE_SPACE: &[char] = &[
    '\0', '\t', '\n', '\u{b}', '\u{c}', '\r', ' ', '\u{a0}', '\u{1680}', '\u{2000}', '\u{2001}',
    '\u{2002}', '\u{2003}', '\u{2004}', '\u{2005}', '\u{2006}', '\u{2007}', '\u{2008}', '\u{2009}',
    '\u{200a}',
];

fn trimmed(operands: &Operands<'_>, left: bool, right: bool) -> Computation {
    if operands.nullish(0) {
        return null();
    }
    let wrong = |index: usize, code: i32, what: &str| -> Result<(), DocumentError> {
        fail(
            code,
            format!(
                "{} requires {what} to be a string, got {} (of type {}) instead.",
                operands.name,
                operands.shown(index),
                operands.type_name(index)
            ),
        )
    };
    let Some(mut rest) = operands.text(0) else {
        return wrong(0, 50699, "its input").map(|()| None);
    };
    let mut given: Vec<char>;
    let characters = match operands.given(1) {
        false => WHITE_SPACE,
        true if operands.nullish(1) => return null(),
        true => match operands.text(1) {
            Some(characters) => {
                given = characters.chars().collect();
                given.sort_unstable();
                &given
            }
            None => return wrong(1, 50700, "'chars'").map(|()| None),
        },
    };
    let is_trimmed = |character: char| characters.binary_search(&character).is_ok();
    if left {
        rest = rest.trim_start_matches(is_trimmed);
    }
    if right {
        rest = rest.trim_end_matches(is_trimmed);
    }
    text(rest)
}

pub(super) const REPLACE: NamedParameters = NamedParameters {
    not_object: 51751,
    unknown: 51750,
    wording: Wording::Requires,
    parameters: &[
        ("input", Some(51749)),
        ("find", Some(51748)),
        ("replacement", Some(51747)),
    ],
};

pub(super) fn replace_one(operands: &Operands<'_>) -> Computation {
    replaced(operands, |input, find, replacement| {
        input.replacen(find, replacement, 1)
    })
}

pub(super) fn replace_all(operands: &Operands<'_>) -> Computation {
    if let (Some(input), Some(find), Some(replacement)) =
        (operands.text(0), operands.text(1), operands.text(2))
    {
        let found = input.matches(find).count();
        budget::check_bytes(
            input
                .len()
                .saturating_add(found.saturating_mul(replacement.len())),
        )?;
    }
    replaced(operands, |input, find, replacement| {
        input.replace(find, replacement)
    })
}

fn replaced(operands: &Operands<'_>, function: fn(&str, &str, &str) -> String) -> Computation {
    if let Some(result) = with_computed_pattern(operands) {
        return result;
    }
    (0..3).try_for_each(|index| check_replace_operand(operands, index))?;
    match (operands.text(0), operands.text(1), operands.text(2)) {
        (Some(input), Some(find), Some(replacement)) => text(function(input, find, replacement)),
        _ => null(),
    }
}

/// Fails unless this operand of `$replaceOne` or `$replaceAll` is a string or null.
pub(super) fn check_replace_operand(
    operands: &Operands<'_>,
    index: usize,
) -> Result<(), DocumentError> {
    if operands.text(index).is_some() || operands.nullish(index) {
        return Ok(());
    }
    let (part, code) = [("input", 51746), ("find", 51745), ("replacement", 51744)][index];
    let (name, found) = (operands.name, operands.shown(index));
    fail(
        code,
        format!("{name} requires that '{part}' be a string, found: {found}"),
    )
}
