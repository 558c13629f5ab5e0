//! Explains the schema keywords that select some items or properties of a value. Not used by the
//! frozen editions, whose explanations are part of old log entries' results.

use bson::raw::{RawArray, RawBsonRef, RawDocument, cstr};
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::{Edition, raw, work};

use super::{annotate, append, matcher, named, single, unsatisfied};

pub(super) const KEYWORDS: [&str; 4] = [
    "items",
    "additionalItems",
    "patternProperties",
    "additionalProperties",
];

/// Explains why `value` fails `keyword` of `schema`; `None` if it satisfies it.
pub(super) fn explain(
    keyword: &raw::Element<'_>,
    schema: &RawDocument,
    value: RawBsonRef<'_>,
    depth: usize,
) -> Option<RawDocumentBuf> {
    use RawBsonRef::{Array, Boolean, Document};
    work::charge(schema.as_bytes().len() + work::value_bytes(value)).ok()?;
    let mut details = named(keyword.name);
    let listed_items = || Some(raw::members(schema.get_array("items").ok()?).count());
    let (name, failures) = match (keyword.name, keyword.value(), value) {
        ("items", Array(schemas), Array(items)) => ("details", by_position(schemas, items, depth)),
        ("items" | "additionalItems", Document(rules), Array(items)) => {
            let (skipped, reason) = match keyword.name {
                "items" => (0, "At least one item did not match the sub-schema"),
                _ => (
                    listed_items()?,
                    "At least one additional item did not match the sub-schema",
                ),
            };
            let items = (0i32..).zip(raw::members(items)).skip(skipped);
            let (index, failures) = first_failure(rules, items, depth)?;
            annotate(&mut details, rules);
            details.append(cstr!("reason"), reason);
            details.append(cstr!("itemIndex"), index);
            ("details", failures)
        }
        ("additionalItems", Boolean(false), Array(items)) => {
            details.append(cstr!("specifiedAs"), single(keyword.name, false));
            details.append(cstr!("reason"), "found additional items");
            (
                keyword.name,
                quoted(raw::members(items).skip(listed_items()?))?,
            )
        }
        ("patternProperties", Document(patterns), Document(object)) => {
            ("details", by_pattern(patterns, object, depth))
        }
        ("additionalProperties", Boolean(false), Document(object)) => {
            details.append(cstr!("specifiedAs"), single(keyword.name, false));
            (
                keyword.name,
                quoted(additional(schema, object).map(|it| it.0.into()))?,
            )
        }
        ("additionalProperties", Document(rules), Document(object)) => {
            let (name, failures) = first_failure(rules, additional(schema, object), depth)?;
            work::hold(name.len()).ok()?;
            annotate(&mut details, rules);
            let reason = "at least one additional property did not match the subschema";
            details.append(cstr!("reason"), reason);
            details.append(cstr!("failingProperty"), name);
            ("details", failures)
        }
        _ => return None,
    };
    append(&mut details, name, RawBsonRef::Array(&failures));
    (!failures.is_empty()).then_some(details)
}

/// Copies `values` within the size limit of the explanation.
fn quoted<'a>(values: impl Iterator<Item = RawBsonRef<'a>>) -> Option<RawArrayBuf> {
    let values = raw::array_of(values);
    work::hold(values.as_bytes().len()).ok()?;
    Some(values)
}

/// The key of the first value that fails `schema`, and the rules that it fails.
fn first_failure<'a, K>(
    schema: &RawDocument,
    mut values: impl Iterator<Item = (K, RawBsonRef<'a>)>,
    depth: usize,
) -> Option<(K, RawArrayBuf)> {
    let matches = matcher(schema, Edition::CURRENT);
    let (key, value) = values.find(|(_, value)| !matches(*value))?;
    Some((key, unsatisfied(schema, value, depth + 1, Edition::CURRENT)))
}

fn by_position(schemas: &RawArray, items: &RawArray, depth: usize) -> RawArrayBuf {
    let pairs = raw::members(schemas).zip((0i32..).zip(raw::members(items)));
    let failed = pairs.filter_map(|(schema, item)| {
        let (index, rules) = first_failure(schema.as_document()?, std::iter::once(item), depth)?;
        Some(rawdoc! { "itemIndex": index, "details": rules })
    });
    failed.collect()
}

fn by_pattern(patterns: &RawDocument, object: &RawDocument, depth: usize) -> RawArrayBuf {
    let failed = raw::elements(patterns).filter_map(|pattern| {
        work::charge(object.as_bytes().len()).ok()?;
        let (schema, is_selected) = (pattern.value().as_document()?, name_test(pattern.name));
        let selected = properties(object).filter(|(name, _)| is_selected(name));
        let (name, rules) = first_failure(schema, selected, depth)?;
        work::hold(name.len()).ok()?;
        let mut entry = single("propertyName", name);
        annotate(&mut entry, schema);
        entry.append(cstr!("regexMatched"), pattern.name);
        entry.append(cstr!("details"), rules);
        Some(entry)
    });
    failed.collect()
}

/// The properties that neither `properties` nor `patternProperties` of `schema` selects.
fn additional<'a>(
    schema: &'a RawDocument,
    object: &'a RawDocument,
) -> impl Iterator<Item = (&'a str, RawBsonRef<'a>)> {
    let listed = schema.get_document("properties").ok();
    let patterns = schema
        .get_document("patternProperties")
        .into_iter()
        .flat_map(raw::elements);
    let tests: Vec<_> = patterns.map(|it| name_test(it.name)).collect();
    properties(object).filter(move |(name, _)| {
        work::charge_steps(tests.len()).is_ok()
            && listed.is_none_or(|it| raw::metered_field(it, name).is_none())
            && !tests.iter().any(|is_selected| is_selected(name))
    })
}

fn properties(object: &RawDocument) -> impl Iterator<Item = (&str, RawBsonRef<'_>)> {
    raw::elements(object).map(|it| (it.name, it.value()))
}

fn name_test(pattern: &str) -> impl Fn(&str) -> bool + use<> {
    let matches = matcher(&single("pattern", pattern), Edition::CURRENT);
    move |name| matches(RawBsonRef::String(name))
}
