//! Set operators on arrays. Members are compared by value; order and duplicates are ignored.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::{DocumentError, raw};

use crate::expression::operands::{Members, Operands, boolean, fail, null};
use crate::expression::value::{Computation, Value};

pub(super) fn set_union_type_error(type_name: &str) -> DocumentError {
    DocumentError::location(
        17043,
        format!("All operands of $setUnion must be arrays. One argument is of type: {type_name}"),
    )
}

pub(super) fn union(operands: &Operands<'_>) -> Computation {
    let mut all: BTreeMap<Vec<u8>, RawBsonRef<'_>> = BTreeMap::new();
    for index in 0..operands.len() {
        if operands.nullish(index) {
            return null();
        }
        let Some(array) = operands.array(index) else {
            return Err(set_union_type_error(operands.type_name(index)));
        };
        for member in raw::members(array) {
            all.entry(operands.order().key(member)).or_insert(member);
        }
    }
    Ok(Some(RawBson::Array(raw::array_of(all.into_values()))))
}

/// The members that are in all operands, ascending.
pub(super) fn intersection(operands: &Operands<'_>) -> Computation {
    for index in 0..operands.len() {
        if operands.nullish(index) {
            return null();
        }
        if operands.array(index).is_none() {
            return fail(
                17047,
                format!(
                    "All operands of $setIntersection must be arrays. One argument is of type: {}",
                    operands.type_name(index)
                ),
            );
        }
    }
    let sets: Vec<Members<'_>> = (0..operands.len())
        .filter_map(|index| operands.set(index).transpose())
        .collect::<Result<_, _>>()?;
    let Some(fewest) = sets.iter().min_by_key(|set| set.len()) else {
        return Ok(Some(RawBson::Array(RawArrayBuf::new())));
    };
    let source = if operands.is_legacy() {
        0
    } else {
        source_of_intersection(&sets)
    };
    let common = fewest
        .keys()
        .filter(|key| sets.iter().all(|set| set.contains(key)));
    let places: Vec<usize> = common
        .filter_map(|key| sets[source].position(key))
        .collect();
    let members: Vec<RawBsonRef<'_>> = match (places.is_empty(), operands.array(source)) {
        (false, Some(array)) => raw::members(array).collect(),
        _ => Vec::new(),
    };
    let common = places.into_iter().map(|place| members[place]);
    Ok(Some(RawBson::Array(raw::array_of(common))))
}

/// The index of the operand whose members appear in the result, which matters if equal members
/// differ in type. MongoDB intersects from left to right and keeps the members of the smaller side.
fn source_of_intersection(sets: &[Members<'_>]) -> usize {
    // `common` starts from the smaller of the first two sets, to avoid scanning a large constant
    // set.
    let (mut source, mut common) = (0, None::<Vec<&[u8]>>);
    for (index, next) in sets.iter().enumerate().skip(1) {
        let is_smaller = next.len() < common.as_ref().map_or(sets[0].len(), Vec::len);
        let mut keys = common.unwrap_or_else(|| sets[usize::from(is_smaller)].keys().collect());
        keys.retain(|key| sets[0].contains(key) && next.contains(key));
        common = Some(keys);
        if is_smaller {
            source = index;
        }
    }
    source
}

/// The two operands as arrays. Fails with the corresponding entry of `codes` for a non-array.
fn both<'o>(
    operands: &'o Operands<'_>,
    codes: [i32; 2],
) -> Result<(&'o RawArray, &'o RawArray), DocumentError> {
    let array = |index: usize, position: &str| match operands.array(index) {
        Some(array) => Ok(array),
        None => fail(
            codes[index],
            format!(
                "both operands of {} must be arrays. {position} argument is of type: {}",
                operands.name,
                operands.type_name(index)
            ),
        ),
    };
    Ok((array(0, "First")?, array(1, "Second")?))
}

/// The distinct members of the first operand that are not in the second, in their order.
pub(super) fn difference(operands: &Operands<'_>) -> Computation {
    if operands.any_nullish() {
        return null();
    }
    let (from, _) = both(operands, [17048, 17049])?;
    let without = operands.set(1)?.expect("seen to be an array");
    let mut seen = BTreeSet::new();
    let mut left = RawArrayBuf::new();
    for member in raw::members(from) {
        let key = operands.order().key(member);
        if !without.contains(&key) && seen.insert(key) {
            left.push(member);
        }
    }
    Ok(Some(RawBson::Array(left)))
}

pub(super) fn is_subset(operands: &Operands<'_>) -> Computation {
    let (part, _) = both(operands, [17046, 17042])?;
    let whole = operands.set(1)?.expect("seen to be an array");
    boolean(raw::members(part).all(|member| whole.contains(&operands.order().key(member))))
}

pub(super) fn equals(operands: &Operands<'_>) -> Computation {
    let mut first: Option<Members<'_>> = None;
    let mut equal = true;
    for index in 0..operands.len() {
        let Some(members) = operands.set(index)? else {
            return fail(
                if operands.is_constant(index) {
                    5_887_502
                } else {
                    17044
                },
                format!(
                    "All operands of $setEquals must be arrays. {}-th argument is of type: {}",
                    index + 1,
                    operands.type_name(index)
                ),
            );
        };
        match &first {
            None => first = Some(members),
            Some(first) => equal &= first.keys().eq(members.keys()),
        }
    }
    boolean(equal)
}

pub(super) fn any_true(operands: &Operands<'_>) -> Computation {
    let array = members_of(operands, 17041)?;
    boolean(raw::members(array).any(|member| Value::Borrowed(member).is_true()))
}

pub(super) fn all_true(operands: &Operands<'_>) -> Computation {
    let array = members_of(operands, 17040)?;
    boolean(raw::members(array).all(|member| Value::Borrowed(member).is_true()))
}

fn members_of<'o>(operands: &'o Operands<'_>, code: i32) -> Result<&'o RawArray, DocumentError> {
    match operands.array(0) {
        Some(array) => Ok(array),
        None => fail(
            code,
            format!(
                "{}'s argument must be an array, but is {}",
                operands.name,
                operands.type_name(0)
            ),
        ),
    }
}
