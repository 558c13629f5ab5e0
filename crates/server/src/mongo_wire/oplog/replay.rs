//! Converts an oplog update entry into the `u` of an update command.
//!
//! Version 2 entries hold a diff (see [`super::difference`]). The diff becomes a pipeline of
//! ordinary expressions, which applies deterministically to the current document. Parts of the diff
//! that do not fit the document, such as a nested change in a field that is no longer an object,
//! are ignored; a later entry corrects the field.

use bson::raw::{CString, RawArrayBuf, RawBsonRef, RawDocument, cstr};
use bson::{RawBson, RawDocumentBuf, rawdoc};
use database::values;

use crate::failure::{Code, Failure};

/// The exclusive limit on an array index in a diff. MongoDB does not pad an array beyond it.
const ARRAY_INDEX_MAX: usize = 1_500_000;
/// A `$slice` count that exceeds the length of any array.
const REST: i32 = i32::MAX;

/// Converts an update entry's `o` field into the `u` field of an equivalent update statement.
pub(crate) fn update_of(object: &RawDocument) -> Result<RawBson, Failure> {
    let version = match object.get("$v")? {
        None => return Ok(RawBson::Document(object.to_owned())),
        Some(version) => values::integer("$v", version)?,
    };
    match version {
        1 => {
            let mut operators = RawDocumentBuf::new();
            for field in object {
                let (name, value) = field?;
                if name != "$v" {
                    operators.append(CString::from(name), value);
                }
            }
            Ok(RawBson::Document(operators))
        }
        2 => {
            let Some(RawBsonRef::Document(difference)) = object.get("diff")? else {
                return Err(Failure::new(
                    Code::Location(4_772_601),
                    "Expected 'diff' field to be an object",
                ));
            };
            let changed = in_document(difference, "$$ROOT", 0)?;
            let mut stages = RawArrayBuf::new();
            stages.push(rawdoc! { "$replaceWith": changed });
            Ok(RawBson::Array(stages))
        }
        other => Err(Failure::new(
            Code::Location(4_772_600),
            format!("Expected _id field or $v field missing or $v:1/$v:2, but got: $v: {other}"),
        )),
    }
}

/// An expression that applies a document diff to the variable `input`.
fn in_document(
    difference: &RawDocument,
    input: &str,
    depth: usize,
) -> Result<RawDocumentBuf, Failure> {
    let mut deleted = RawArrayBuf::new();
    let mut set = RawDocumentBuf::new();
    let mut inside = Vec::new();
    for section in difference {
        let (name, value) = section?;
        match (name.as_str(), value) {
            ("d", RawBsonRef::Document(fields)) => {
                for field in fields {
                    deleted.push(field?.0.as_str());
                }
            }
            ("u" | "i", RawBsonRef::Document(fields)) => {
                for field in fields {
                    let (name, value) = field?;
                    set.append(CString::from(name), value);
                }
            }
            (name, RawBsonRef::Document(changes)) if name.starts_with('s') => {
                inside.push((&name[1..], changes));
            }
            (name, _) => return Err(unexpected(name, "document")),
        }
    }
    let mut parts = RawArrayBuf::new();
    match deleted.is_empty() {
        true => parts.push(input),
        // Compare names as values, because they may contain dots and dollar signs.
        false => parts.push(rawdoc! { "$arrayToObject": { "$filter": {
            "input": { "$objectToArray": input },
            "as": "field",
            "cond": { "$not": [{ "$in": ["$$field.k", { "$literal": deleted }] }] },
        } } }),
    }
    if !set.is_empty() {
        parts.push(rawdoc! { "$literal": set });
    }
    for (name, changes) in inside {
        parts.push(changed_field(name, changes, input, depth)?);
    }
    Ok(rawdoc! { "$mergeObjects": parts })
}

/// An expression for `{name: new value}`, or for `{}` if the field's type does not match the diff.
fn changed_field(
    name: &str,
    changes: &RawDocument,
    input: &str,
    depth: usize,
) -> Result<RawDocumentBuf, Failure> {
    let variable = format!("v{depth}");
    let value = format!("$${variable}");
    let is_array = changes.get("a")? == Some(RawBsonRef::Boolean(true));
    let (kind, changed) = match is_array {
        true => ("array", in_array(changes, &value, depth + 1)?),
        false => ("object", in_document(changes, &value, depth + 1)?),
    };
    let mut variables = RawDocumentBuf::new();
    let name = rawdoc! { "$literal": name };
    variables.append(
        CString::try_from(variable).map_err(|_| Failure::bad_value("a null character"))?,
        rawdoc! { "$getField": { "field": name.clone(), "input": input } },
    );
    let mut pair = RawArrayBuf::new();
    pair.push(name);
    pair.push(changed);
    let mut pairs = RawArrayBuf::new();
    pairs.push(pair);
    let mut operands = RawArrayBuf::new();
    operands.push(pairs);
    Ok(rawdoc! { "$let": { "vars": variables, "in": { "$cond": [
        { "$eq": [{ "$type": &*value }, kind] },
        { "$arrayToObject": operands },
        { "$literal": {} },
    ] } } })
}

/// An expression that applies an array diff to `input`, by concatenating the unchanged slices and
/// the new elements.
fn in_array(
    difference: &RawDocument,
    input: &str,
    depth: usize,
) -> Result<RawDocumentBuf, Failure> {
    let mut length = None;
    let mut places = Vec::new();
    for field in difference {
        let (name, value) = field?;
        match (name.as_str(), value) {
            ("a", _) => {}
            ("l", length_now) => length = Some(values::integer("l", length_now)?),
            (name, value) => places.push((place(name)?, name.starts_with('s'), value)),
        }
    }
    places.sort_by_key(|(place, _, _)| *place);
    let mut pieces = RawArrayBuf::new();
    let mut next = 0;
    for (place, is_inside, value) in places {
        if place > next {
            pieces.push(slice(input, next, number(place - next)));
            // Pad the array with nulls if it has become shorter.
            let missing = rawdoc! { "$range": [{ "$max": [{ "$size": input }, number(next)] }, number(place)] };
            pieces.push(rawdoc! { "$map": { "input": missing, "in": null } });
        }
        let mut member = RawArrayBuf::new();
        match (is_inside, value) {
            (false, value) => {
                let mut literal = RawDocumentBuf::new();
                literal.append(cstr!("$literal"), value);
                member.push(literal);
            }
            (true, RawBsonRef::Document(changes)) => {
                member.push(changed_element(place, changes, input, depth)?);
            }
            (true, _) => return Err(unexpected("s", "array")),
        }
        pieces.push(member);
        next = place + 1;
    }
    pieces.push(slice(input, next, REST));
    let changed = rawdoc! { "$concatArrays": pieces };
    Ok(match length {
        None => changed,
        Some(length) => rawdoc! { "$slice": [changed, length] },
    })
}

/// An expression for the updated element at `place`, which is unchanged if its type does not match
/// the diff.
fn changed_element(
    place: usize,
    changes: &RawDocument,
    input: &str,
    depth: usize,
) -> Result<RawDocumentBuf, Failure> {
    let variable = format!("v{depth}");
    let value = format!("$${variable}");
    let is_array = changes.get("a")? == Some(RawBsonRef::Boolean(true));
    let (kind, changed) = match is_array {
        true => ("array", in_array(changes, &value, depth + 1)?),
        false => ("object", in_document(changes, &value, depth + 1)?),
    };
    let mut variables = RawDocumentBuf::new();
    variables.append(
        CString::try_from(variable).map_err(|_| Failure::bad_value("a null character"))?,
        rawdoc! { "$arrayElemAt": [input, number(place)] },
    );
    Ok(rawdoc! { "$let": { "vars": variables, "in": { "$cond": [
        { "$eq": [{ "$type": &*value }, kind] },
        changed,
        &*value,
    ] } } })
}

fn slice(input: &str, from: usize, count: i32) -> RawDocumentBuf {
    rawdoc! { "$slice": [input, number(from), count] }
}

fn number(place: usize) -> i32 {
    i32::try_from(place).unwrap_or(REST)
}

/// The array index in a name such as `u12`.
fn place(name: &str) -> Result<usize, Failure> {
    let digits = name.strip_prefix(['u', 's']);
    let place = digits.and_then(|digits| digits.parse().ok());
    place
        .filter(|place| *place < ARRAY_INDEX_MAX)
        .ok_or_else(|| unexpected(name, "array"))
}

fn unexpected(section: &str, kind: &str) -> Failure {
    Failure::new(
        Code::Location(4_770_503),
        format!("Unexpected section: {section} in {kind} diff"),
    )
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use proptest::prelude::*;
    use query_language::Context;
    use query_language::aggregation::Pipeline;
    use query_language::update::Diff;

    use super::*;

    fn raw(document: &Document) -> RawDocumentBuf {
        RawDocumentBuf::try_from(document).expect("it can be encoded")
    }

    fn applied(document: &Document, change: &Document) -> Document {
        let entry = doc! { "$v": 2, "diff": change.clone() };
        let RawBson::Array(stages) = update_of(&raw(&entry)).expect("a difference") else {
            panic!("a pipeline was expected");
        };
        let pipeline = Pipeline::parse(&stages, &Context::at(0, 0)).expect("ordinary stages");
        let input = std::iter::once(Ok(raw(document)));
        let changed = pipeline.run(Box::new(input)).next();
        let changed = changed.expect("one document").expect("no failure");
        Document::try_from(&*changed).expect("sound")
    }

    #[test]
    fn diffs_apply_to_the_current_document_and_skip_mismatched_fields() {
        let document =
            doc! { "_id": 1, "a": { "b": 1, "c.d": 2, "$e": 3 }, "l": [1, { "x": 1 }, 3], "z": 1 };
        for (change, expected) in [
            (
                doc! { "d": { "z": false }, "u": { "_new": { "p.q": 1 } }, "sa": { "d": { "c.d": false, "$e": false }, "u": { "b": 5 } } },
                doc! { "_id": 1, "a": { "b": 5 }, "l": [1, { "x": 1 }, 3], "_new": { "p.q": 1 } },
            ),
            (
                doc! { "sl": { "a": true, "s1": { "u": { "x": 2 } }, "u4": "end" } },
                doc! { "_id": 1, "a": { "b": 1, "c.d": 2, "$e": 3 }, "l": [1, { "x": 2 }, 3, null, "end"], "z": 1 },
            ),
            (
                doc! { "sl": { "a": true, "l": 1, "u0": 7 } },
                doc! { "_id": 1, "a": { "b": 1, "c.d": 2, "$e": 3 }, "l": [7], "z": 1 },
            ),
            // Nested changes in a field that is missing or has another type.
            (
                doc! { "sz": { "u": { "x": 2 } }, "sgone": { "u": { "x": 2 } }, "sa": { "a": true, "u0": 1 } },
                document.clone(),
            ),
        ] {
            assert_eq!(applied(&document, &change), expected, "{change}");
        }
    }

    fn value() -> impl Strategy<Value = bson::Bson> {
        let leaf = prop_oneof![
            any::<i32>().prop_map(bson::Bson::Int32),
            "[a-c$.]{0,3}".prop_map(bson::Bson::String),
            Just(bson::Bson::Null),
        ];
        leaf.prop_recursive(3, 24, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(bson::Bson::Array),
                prop::collection::btree_map("[a-d]", inner, 0..4)
                    .prop_map(|fields| bson::Bson::Document(fields.into_iter().collect())),
            ]
        })
    }

    proptest! {
        /// Applying an update's diff to the old document yields the new one.
        #[test]
        fn replaying_a_diff_yields_the_updated_document(before in value(), after in value()) {
            let (before, after) = (doc! { "_id": "x".repeat(64), "v": before }, doc! { "_id": "x".repeat(64), "v": after });
            if let Some(told) = Diff::between(&raw(&before), &raw(&after)) {
                let told = Document::try_from(told.as_document()).expect("sound");
                // Ignore field order, because applying a diff keeps existing fields in their old
                // order.
                prop_assert!(same(&applied(&before, &told).into(), &after.into()));
            }
        }
    }

    /// Equality that ignores field order.
    fn same(one: &bson::Bson, other: &bson::Bson) -> bool {
        match (one, other) {
            (bson::Bson::Document(one), bson::Bson::Document(other)) => {
                one.len() == other.len()
                    && one.iter().all(|(name, value)| {
                        other.get(name).is_some_and(|other| same(value, other))
                    })
            }
            (bson::Bson::Array(one), bson::Bson::Array(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(a, b)| same(a, b))
            }
            _ => one == other,
        }
    }
}
