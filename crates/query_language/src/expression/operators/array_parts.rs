//! `$arrayToObject`, `$objectToArray`, `$zip`, and the `$firstN` and `$maxN` families.

use std::collections::BTreeMap;

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::key_encoding::Direction;
use document::number::Numeric;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, Edition, display};

use super::named::{NamedParameters, Wording};
use crate::expression::budget;
use crate::expression::operands::{Operands, fail, null};
use crate::expression::scope::Scope;
use crate::expression::tree::{Evaluate, Expression, Node};
use crate::expression::value::{Computation, Value, is_nullish};

fn array_of(members: RawArrayBuf) -> Computation {
    Ok(Some(RawBson::Array(members)))
}

pub(super) fn array_to_object(operands: &Operands<'_>) -> Computation {
    if operands.nullish(0) {
        return null();
    }
    let Some(array) = operands.array(0) else {
        return fail(
            40386,
            format!(
                "$arrayToObject requires an array input, found: {}",
                operands.type_name(0)
            ),
        );
    };
    let mut fields: Vec<(&str, RawBsonRef<'_>)> = Vec::new();
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    let mut shape = None;
    for member in raw::members(array) {
        let (name, value) = pair(member, &mut shape)?;
        if name.contains('\0') {
            let is_pair = shape == Some(true);
            let code = if is_pair { 4_940_400 } else { 4_940_401 };
            return fail(code, "Key field cannot contain an embedded null byte");
        }
        // A later value overwrites an earlier one.
        match places.get(name) {
            Some(place) => fields[*place].1 = value,
            None => {
                places.insert(name, fields.len());
                fields.push((name, value));
            }
        }
    }
    let mut out = DocumentWriter::with_capacity(array.as_bytes().len());
    for (name, value) in fields {
        out.append(name, value);
    }
    Ok(Some(RawBson::Document(out.finish())))
}

/// Parses a member of the form `[key, value]` or `{k: key, v: value}`. All members must have the
/// same form; `shape` records whether the first member was an array.
fn pair<'a>(
    member: RawBsonRef<'a>,
    shape: &mut Option<bool>,
) -> Result<(&'a str, RawBsonRef<'a>), DocumentError> {
    let is_array = matches!(member, RawBsonRef::Array(_));
    let kind = display::type_name(member.element_type());
    let is_first = shape.is_none();
    match (*shape.get_or_insert(is_array), member) {
        (true, RawBsonRef::Array(pair)) => {
            let parts: Vec<_> = raw::members(pair).collect();
            match parts[..] {
                [RawBsonRef::String(name), value] => Ok((name, value)),
                [other, _] => fail(
                    40395,
                    format!(
                        "$arrayToObject requires an array of key-value pairs, where the key must be of type string. Found \
                         key type: {}",
                        display::type_name(other.element_type())
                    ),
                ),
                _ => fail(
                    40397,
                    format!(
                        "$arrayToObject requires an array of size 2 arrays,found array of size: {}",
                        parts.len()
                    ),
                ),
            }
        }
        (false, RawBsonRef::Document(pair)) => {
            let count = raw::elements(pair).count();
            if count != 2 {
                return fail(
                    40392,
                    format!(
                        "$arrayToObject requires an object keys of 'k' and 'v'. Found incorrect number of keys:{count}"
                    ),
                );
            }
            match (pair.get("k").ok().flatten(), pair.get("v").ok().flatten()) {
                (Some(RawBsonRef::String(name)), Some(value)) => Ok((name, value)),
                (Some(other), Some(_)) => fail(
                    40394,
                    format!(
                        "$arrayToObject requires an object with keys 'k' and 'v', where the value of 'k' must be of type \
                         string. Found type: {}",
                        display::type_name(other.element_type())
                    ),
                ),
                _ => fail(
                    40393,
                    format!(
                        "$arrayToObject requires an object with keys 'k' and 'v'. Missing either or both keys from: {}",
                        display::document(pair)
                    ),
                ),
            }
        }
        (true, _) => fail(
            40396,
            format!(
                "$arrayToObject requires a consistent input format. Elements must all be arrays or all be objects. Array was detected, now found: {kind}"
            ),
        ),
        (false, _) if !is_first => fail(
            40391,
            format!(
                "$arrayToObject requires a consistent input format. Elements must all be arrays or all be objects. Object was detected, now found: {kind}"
            ),
        ),
        (false, _) => fail(
            40398,
            format!("Unrecognised input type format for $arrayToObject: {kind}"),
        ),
    }
}

pub(super) fn object_to_array(operands: &Operands<'_>) -> Computation {
    let object = match operands.value(0) {
        RawBsonRef::Document(object) => object,
        _ if operands.nullish(0) => return null(),
        _ => {
            return fail(
                40390,
                format!(
                    "$objectToArray requires a document input, found: {}",
                    operands.type_name(0)
                ),
            );
        }
    };
    let mut array = RawArrayBuf::new();
    for element in raw::elements(object) {
        let mut out = DocumentWriter::with_capacity(element.bytes.len() + 24);
        out.append("k", RawBsonRef::String(element.name));
        out.append("v", element.value());
        array.push(out.finish());
        budget::check_growth(array.as_bytes().len())?;
    }
    array_of(array)
}

const ZIP: NamedParameters = NamedParameters {
    not_object: 34460,
    unknown: 34464,
    wording: Wording::Requires,
    parameters: &[
        ("inputs", Some(34465)),
        ("defaults", None),
        ("useLongestLength", None),
    ],
};

/// Parses `$zip`. The resulting operands are the defaults (one per input, or none), followed by the
/// inputs.
pub(super) fn parse_zip(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let arguments = ZIP.arguments(name, argument)?;
    let list = |argument: RawBsonRef<'_>, code, what| match argument {
        RawBsonRef::Array(array) => raw::members(array)
            .map(|member| Expression::parse_in(member, scope))
            .collect::<Result<Vec<_>, _>>(),
        other => fail(
            code,
            format!(
                "{what} must be an array of expressions, found {}",
                display::type_name(other.element_type())
            ),
        ),
    };
    let inputs = list(arguments[0].expect("required"), 34461, "inputs")?;
    if inputs.is_empty() {
        return fail(34465, "$zip requires at least one input array");
    }
    let longest = match arguments[2] {
        None => false,
        Some(RawBsonRef::Boolean(longest)) => longest,
        Some(other) => {
            return fail(
                34463,
                format!(
                    "useLongestLength must be a bool, found {}",
                    display::type_name(other.element_type())
                ),
            );
        }
    };
    let defaults = match arguments[1] {
        None => Vec::new(),
        Some(defaults) => list(defaults, 34462, "defaults")?,
    };
    if !defaults.is_empty() && !longest {
        return fail(
            34466,
            "cannot specify defaults unless useLongestLength is true",
        );
    }
    if !defaults.is_empty() && defaults.len() != inputs.len() {
        return fail(34467, "defaults and inputs must have the same length");
    }
    let mut operands = match (longest, defaults.is_empty()) {
        (true, true) => vec![Expression::constant(RawBsonRef::Null); inputs.len()],
        _ => defaults,
    };
    operands.extend(inputs);
    let evaluate = if longest { zip_longest } else { zip_shortest };
    Ok(Node::operator(
        "$zip",
        operands,
        Evaluate::Values(evaluate),
        scope.context().edition(),
    )
    .into())
}

fn zip_longest(operands: &Operands<'_>) -> Computation {
    let (defaults, inputs) = operands.split_at(operands.len() / 2);
    zip(defaults, inputs)
}

fn zip_shortest(operands: &Operands<'_>) -> Computation {
    zip(&[], operands)
}

fn zip(defaults: &[Option<Value<'_>>], inputs: &[Option<Value<'_>>]) -> Computation {
    let mut arrays: Vec<Vec<RawBsonRef<'_>>> = Vec::with_capacity(inputs.len());
    for input in inputs {
        if is_nullish(input) {
            return null();
        }
        match input.as_ref().map(Value::as_ref) {
            Some(RawBsonRef::Array(array)) => arrays.push(raw::members(array).collect()),
            _ => {
                return fail(
                    34468,
                    format!(
                        "$zip found a non-array expression in input: {}",
                        input
                            .as_ref()
                            .map_or("missing".to_owned(), |v| display::computed(v.as_ref()))
                    ),
                );
            }
        }
    }
    let lengths = arrays.iter().map(Vec::len);
    let rows = match defaults.is_empty() {
        true => lengths.min(),
        false => lengths.max(),
    };
    let mut zipped = RawArrayBuf::new();
    for row in 0..rows.unwrap_or(0) {
        let cells = arrays.iter().enumerate().map(|(column, array)| {
            let default = || {
                let default = defaults.get(column).and_then(Option::as_ref);
                default.map_or(RawBsonRef::Null, Value::as_ref)
            };
            array.get(row).copied().unwrap_or_else(default)
        });
        zipped.push(raw::array_of(cells));
        budget::check_growth(zipped.as_bytes().len())?;
    }
    array_of(zipped)
}

pub(super) const N_OF_INPUT: NamedParameters = NamedParameters {
    not_object: 5_787_900,
    unknown: 5_787_901,
    wording: Wording::Requires,
    parameters: &[("n", Some(5_787_906)), ("input", Some(5_787_907))],
};

/// Validates the `n` of `$firstN` and related operators.
pub(crate) fn positive_n(value: RawBsonRef<'_>) -> Result<usize, DocumentError> {
    let Some(number) = Numeric::of(value) else {
        return fail(
            5_787_902,
            format!(
                "Value for 'n' must be of integral type, but found {}",
                display::computed(value)
            ),
        );
    };
    let Some(whole) = number.as_whole() else {
        return fail(
            5_787_903,
            format!(
                "Value for 'n' must be of integral type, but found {}",
                display::computed(value)
            ),
        );
    };
    match usize::try_from(whole) {
        Ok(n @ 1..) => Ok(n),
        _ => fail(
            5_787_908,
            format!("'n' must be greater than 0, found {whole}"),
        ),
    }
}

fn n_and_array<'o>(operands: &'o Operands<'_>) -> Result<(usize, &'o RawArray), DocumentError> {
    let n = positive_n(operands.value(0))?;
    match operands.array(1) {
        Some(array) => Ok((n, array)),
        None => fail(5_788_200, "Input must be an array"),
    }
}

pub(super) fn first_n(operands: &Operands<'_>) -> Computation {
    let (n, array) = n_and_array(operands)?;
    array_of(raw::array_of(raw::members(array).take(n)))
}

pub(super) fn last_n(operands: &Operands<'_>) -> Computation {
    let (n, array) = n_and_array(operands)?;
    let elements = || raw::elements(raw::array_as_document(array));
    let last = elements().skip(elements().count().saturating_sub(n));
    array_of(raw::array_of(last.map(|it| it.value())))
}

pub(super) fn min_n(operands: &Operands<'_>) -> Computation {
    first_sorted(operands, Direction::Ascending)
}

pub(super) fn max_n(operands: &Operands<'_>) -> Computation {
    first_sorted(operands, Direction::Descending)
}

fn first_sorted(operands: &Operands<'_>, direction: Direction) -> Computation {
    let (n, array) = n_and_array(operands)?;
    let order = operands.order();
    let values = || {
        raw::members(array)
            .filter(|member| !matches!(member, RawBsonRef::Null | RawBsonRef::Undefined))
    };
    let mut members: Vec<_> = values().collect();
    order.sort(&mut members, direction);
    // Ties follow the accumulator: a value displaces the oldest of the least values only if it is
    // greater, and newer values come first.
    let has_ties = |members: &[RawBsonRef<'_>]| {
        let mut pairs = members.windows(2).take(n);
        pairs.any(|pair| order.compare(pair[0], pair[1]).is_eq())
    };
    if direction == Direction::Descending
        && operands.edition() >= Edition::Fourth
        && has_ties(&members)
    {
        // Compare keys, because a collation would otherwise process `least` for every value.
        let least = order.key(members[n.min(members.len()) - 1]);
        let ranked = values().map(|value| (order.key(value).cmp(&least), value));
        members = ranked
            .filter(|(rank, _)| rank.is_ge())
            .enumerate()
            .filter(|(index, (rank, _))| *index < n || rank.is_gt())
            .map(|(_, (_, value))| value)
            .collect();
        members.reverse();
        order.sort(&mut members, direction);
    }
    members.truncate(n);
    array_of(raw::array_of(members))
}
