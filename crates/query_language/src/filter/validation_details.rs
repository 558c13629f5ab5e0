//! Explains a validation failure in the format of MongoDB's `errInfo.details`: the unsatisfied
//! operators, their operands and the values that they tested. Runs only for rejected documents.

mod subschemas;

use bson::raw::{CString, RawBson, RawBsonRef, RawDocument, cstr};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::path::{LeafArrays, Path};
use document::{Edition, display, raw, work};
use geometry::Geometry;

use super::Filter;
use super::place::is_operator_document;
use crate::context::Context;

/// The maximum depth of an explanation; schemas and filters nest no deeper.
const DEPTH_MAX: usize = 100;
/// The steps, and the quoted bytes, that an explanation may use per byte of the query and the
/// document.
const INPUT_MULTIPLE: usize = 16;
/// Added to the size of the query and the document, so that small inputs are always explained.
const INPUT_BYTES_MIN: usize = 1 << 10;
/// How many times an explanation may parse the query, whose regular expressions can be costly.
const PARSES_MAX: u64 = 8;
/// Extra steps for patterns that a match compiles again for the backtracking engine.
const MATCH_STEPS: u64 = 1 << 22;
/// Keeps an explanation well below the size limit of a reply.
const QUOTED_BYTES_MAX: usize = 8 << 20;
/// The BSON overhead of one quoted array member, rounded up.
const MEMBER_BYTES: usize = 16;

/// Explains why `document` does not match `query`, which must be a valid filter.
///
/// Each failed condition quotes the value that it saw. An explanation whose size or cost is out of
/// proportion to the query and the document is replaced by a note. The steps are charged to
/// the enclosing [`work`] scope.
pub fn validation_details(
    query: &RawDocument,
    document: &RawDocument,
    context: &Context,
) -> RawDocumentBuf {
    let seen = Explainer { document, context };
    let input_bytes = query.as_bytes().len() + document.as_bytes().len() + INPUT_BYTES_MIN;
    let parse = || Filter::parse_in(query, context);
    let mut parse_limits = work::Limits::for_input(0);
    let mut match_steps = 0;
    if context.edition() >= Edition::Fourth {
        // The validator was first parsed without a step limit, so none may apply here. Its patterns
        // are cached, which keeps parsing it again cheap.
        parse_limits.steps = u64::MAX / (2 * PARSES_MAX);
        match_steps = MATCH_STEPS;
    }
    let parse_steps = work::metered(parse_limits, parse).1;
    let limits = work::Limits {
        steps: (INPUT_MULTIPLE * input_bytes) as u64 + PARSES_MAX * parse_steps + match_steps,
        bytes: (INPUT_MULTIPLE * input_bytes).min(QUOTED_BYTES_MAX),
    };
    let (details, steps) = work::metered(limits, || seen.query(query, 0));
    work::charge_steps((parse_steps + steps) as usize).ok();
    match details {
        Ok(details) => details.unwrap_or_default(),
        Err(_) => single("note", "the details are too large to report"),
    }
}

struct Explainer<'a> {
    document: &'a RawDocument,
    context: &'a Context,
}

fn named(name: &str) -> RawDocumentBuf {
    let mut details = RawDocumentBuf::new();
    details.append(cstr!("operatorName"), name);
    details
}

fn append<'a>(to: &mut RawDocumentBuf, name: &str, value: impl Into<RawBsonRef<'a>>) {
    if let Ok(name) = CString::try_from(name) {
        to.append(name, value.into());
    }
}

fn single<'a>(name: &str, value: impl Into<RawBsonRef<'a>>) -> RawDocumentBuf {
    let mut document = RawDocumentBuf::new();
    append(&mut document, name, value);
    document
}

fn annotate(details: &mut RawDocumentBuf, schema: &RawDocument) {
    for annotation in ["title", "description"] {
        if let Ok(Some(text)) = schema.get(annotation) {
            append(details, annotation, text);
        }
    }
}

impl Explainer<'_> {
    fn matches(&self, query: &RawDocument) -> bool {
        // Once the work limit is exceeded, reporting a match ends the explanation soonest.
        work::charge(query.as_bytes().len()).is_err()
            || Filter::parse_in(query, self.context)
                .is_ok_and(|filter| filter.matches(self.document))
    }

    /// Explains why the document fails `query`; `None` if it matches.
    fn query(&self, query: &RawDocument, depth: usize) -> Option<RawDocumentBuf> {
        if depth == DEPTH_MAX || self.matches(query) {
            return None;
        }
        let clauses: Vec<RawDocumentBuf> = raw::elements(query)
            .flat_map(|clause| split(&clause))
            .collect();
        match &clauses[..] {
            [only] => self.clause(only, depth),
            several => {
                Some(self.failed_clauses("$and", several.iter().map(|clause| &**clause), depth))
            }
        }
    }

    fn failed_clauses<'q>(
        &self,
        operator: &str,
        clauses: impl Iterator<Item = &'q RawDocument>,
        depth: usize,
    ) -> RawDocumentBuf {
        let mut failed = RawArrayBuf::new();
        for (index, clause) in (0i32..).zip(clauses) {
            if let Some(details) = self.query(clause, depth + 1) {
                let mut entry = RawDocumentBuf::new();
                entry.append(cstr!("index"), index);
                entry.append(cstr!("details"), details);
                failed.push(entry);
            }
        }
        let mut details = named(operator);
        details.append(cstr!("clausesNotSatisfied"), failed);
        details
    }

    /// Explains a query that has a single condition; `None` if the document matches.
    fn clause(&self, clause: &RawDocument, depth: usize) -> Option<RawDocumentBuf> {
        if self.matches(clause) {
            return None;
        }
        let element = raw::elements(clause).next()?;
        let sub_queries = |value| match value {
            RawBsonRef::Array(array) => raw::members(array)
                .filter_map(|member| member.as_document())
                .collect(),
            _ => Vec::new(),
        };
        Some(match (element.name, element.value()) {
            (operator @ ("$and" | "$or"), value) => {
                self.failed_clauses(operator, sub_queries(value).into_iter(), depth)
            }
            ("$nor", value) => {
                let mut satisfied = RawArrayBuf::new();
                for (index, clause) in (0i32..).zip(sub_queries(value)) {
                    if self.matches(clause) {
                        let mut entry = single("index", index);
                        entry.append(cstr!("details"), single("specifiedAs", clause));
                        satisfied.push(entry);
                    }
                }
                let mut details = named("$nor");
                details.append(cstr!("clausesSatisfied"), satisfied);
                details
            }
            ("$expr", _) => {
                let mut details = named("$expr");
                details.append(cstr!("specifiedAs"), clause);
                details.append(cstr!("reason"), "expression did not match");
                details.append(cstr!("expressionResult"), false);
                details
            }
            ("$jsonSchema", RawBsonRef::Document(schema)) => {
                let mut details = named("$jsonSchema");
                annotate(&mut details, schema);
                // Log entries of every frozen edition explain schemas under the rules of
                // `LAST_FROZEN`, and their outcome must not change.
                let edition = self.context.edition().max(Edition::LAST_FROZEN);
                let rules =
                    unsatisfied(schema, RawBsonRef::Document(self.document), depth, edition);
                details.append(cstr!("schemaRulesNotSatisfied"), rules);
                details
            }
            (path, value) => self.condition(path, value, clause),
        })
    }

    /// Explains a failed condition on the value at `path`.
    fn condition(&self, path: &str, value: RawBsonRef<'_>, clause: &RawDocument) -> RawDocumentBuf {
        let operator = match value {
            RawBsonRef::Document(operators) if is_operator_document(operators, false) => {
                raw::elements(operators)
                    .next()
                    .map_or("$eq", |first| first.name)
            }
            RawBsonRef::RegularExpression(_) => "$regex",
            _ => "$eq",
        };
        let mut details = named(operator);
        details.append(cstr!("specifiedAs"), clause);
        let mut found = Vec::new();
        Path::parse(path).any(self.document, LeafArrays::Whole, &mut |value| {
            found.extend(value.map(RawBson::from));
            work::hold(MEMBER_BYTES + value.map_or(0, work::value_bytes)).is_err()
        });
        let has_geometry = || {
            Path::parse(path).any(self.document, LeafArrays::Traverse, &mut |value| {
                value.is_some_and(|value| Geometry::parse_stored(value).is_ok())
            })
        };
        let reason = match (operator, &found[..]) {
            ("$exists", []) => "path does not exist",
            ("$exists", _) => "path does exist",
            (_, []) => "field was missing",
            ("$type", _) => "type did not match",
            ("$in", _) => "no matching value found in array",
            ("$nin", _) => "matching value found in array",
            ("$regex", _) => "regular expression did not match",
            ("$size", _) => "array length was not equal to given size",
            ("$mod", _) => "$mod did not evaluate to expected remainder",
            ("$all", _) => "array did not contain all specified values",
            ("$elemMatch", _) => "array did not satisfy the child predicate",
            ("$not", _) => "the negated condition was satisfied",
            ("$geoWithin" | "$within" | "$geoIntersects", _) if !has_geometry() => {
                "could not find a valid geometry at the given path"
            }
            ("$geoWithin" | "$within", _) => {
                "none of the considered geometries were contained within the expression’s geometry"
            }
            ("$geoIntersects", _) => {
                "none of the considered geometries intersected the expression’s geometry"
            }
            _ => "comparison failed",
        };
        details.append(cstr!("reason"), reason);
        match &found[..] {
            [] => {}
            [only] => {
                let only = only.as_raw_bson_ref();
                details.append(cstr!("consideredValue"), only);
                if operator == "$type" {
                    details.append(
                        cstr!("consideredType"),
                        display::type_name(only.element_type()),
                    );
                }
            }
            several => {
                let mut values = RawArrayBuf::new();
                several
                    .iter()
                    .for_each(|value| values.push(value.as_raw_bson_ref()));
                details.append(cstr!("consideredValues"), values);
            }
        }
        details
    }
}

/// Splits a condition with several operators into one condition per operator.
fn split(clause: &raw::Element<'_>) -> Vec<RawDocumentBuf> {
    match clause.value() {
        RawBsonRef::Document(operators)
            if !clause.name.starts_with('$')
                && is_operator_document(operators, false)
                && raw::elements(operators).all(|operator| operator.name != "$regex") =>
        {
            let single_operator = |operator: raw::Element<'_>| {
                single(clause.name, &*single(operator.name, operator.value()))
            };
            raw::elements(operators)
                .take_while(|_| work::hold(clause.name.len()).is_ok())
                .map(single_operator)
                .collect()
        }
        value => vec![single(clause.name, value)],
    }
}

/// Whether `value` satisfies one keyword of a schema, evaluated together with the sibling keywords
/// that it depends on.
fn satisfies(value: RawBsonRef<'_>, schema: &RawDocument, keyword: &str, edition: Edition) -> bool {
    if work::charge(schema.as_bytes().len() + work::value_bytes(value)).is_err() {
        return true;
    }
    let mut alone = RawDocumentBuf::new();
    for field in raw::elements(schema) {
        let belongs = match keyword {
            "minimum" => field.name == "exclusiveMinimum",
            "maximum" => field.name == "exclusiveMaximum",
            "additionalProperties" => matches!(field.name, "properties" | "patternProperties"),
            _ => false,
        };
        // Properties are checked elsewhere; here they only define the known names.
        if belongs && keyword == "additionalProperties" {
            append(&mut alone, field.name, &*without_rules(&field));
        } else if belongs || field.name == keyword {
            append(&mut alone, field.name, field.value());
        }
    }
    matcher(&alone, edition)(value)
}

/// Parses `schema` into a test of one value.
fn matcher(schema: &RawDocument, edition: Edition) -> impl Fn(RawBsonRef<'_>) -> bool + use<> {
    let properties = single("v", schema);
    let query = single("$jsonSchema", &*single("properties", &*properties));
    let filter = Filter::parse_in(&query, &Context::none().in_edition(edition));
    move |value| {
        filter
            .as_ref()
            .is_ok_and(|it| it.matches(&single("v", value)))
    }
}

fn without_rules(properties: &raw::Element<'_>) -> RawDocumentBuf {
    let mut bare = RawDocumentBuf::new();
    if let RawBsonRef::Document(properties) = properties.value() {
        for property in raw::elements(properties) {
            append(&mut bare, property.name, &*RawDocumentBuf::new());
        }
    }
    bare
}

/// The keywords of a schema that `value` does not satisfy, each with its reason.
fn unsatisfied(
    schema: &RawDocument,
    value: RawBsonRef<'_>,
    depth: usize,
    edition: Edition,
) -> RawArrayBuf {
    let mut rules = RawArrayBuf::new();
    if depth >= DEPTH_MAX {
        return rules;
    }
    for field in raw::elements(schema) {
        let annotation = matches!(
            field.name,
            "title" | "description" | "exclusiveMinimum" | "exclusiveMaximum"
        );
        if edition >= Edition::Fourth && subschemas::KEYWORDS.contains(&field.name) {
            if let Some(details) = subschemas::explain(&field, schema, value, depth) {
                rules.push(details);
            }
        } else if !annotation && !satisfies(value, schema, field.name, edition) {
            rules.push(keyword(&field, schema, value, depth, edition));
        }
    }
    rules
}

fn keyword(
    field: &raw::Element<'_>,
    schema: &RawDocument,
    value: RawBsonRef<'_>,
    depth: usize,
    edition: Edition,
) -> RawDocumentBuf {
    let mut details = named(field.name);
    match (field.name, field.value(), value) {
        ("properties", RawBsonRef::Document(properties), RawBsonRef::Document(document)) => {
            let failed = failed_properties(properties, document, depth, edition);
            details.append(cstr!("propertiesNotSatisfied"), failed);
            return details;
        }
        ("required", required, RawBsonRef::Document(document)) => {
            details.append(cstr!("specifiedAs"), single(field.name, required));
            details.append(cstr!("missingProperties"), missing(required, document));
            return details;
        }
        ("additionalProperties", specified, RawBsonRef::Document(document)) => {
            details.append(cstr!("specifiedAs"), single(field.name, specified));
            let more = additional(schema, document);
            details.append(cstr!("additionalProperties"), more);
            return details;
        }
        _ => {}
    }
    details.append(cstr!("specifiedAs"), single(field.name, field.value()));
    let reason = match field.name {
        "bsonType" | "type" => "type did not match",
        "enum" => "value was not found in enum",
        "minimum" | "maximum" => "comparison failed",
        "multipleOf" => "considered value is not a multiple of the specified value",
        "minLength" | "maxLength" => "specified string length was not satisfied",
        "pattern" => "regular expression did not match",
        "minItems" | "maxItems" => "array did not match specified length",
        "uniqueItems" => "found a duplicate item",
        "minProperties" | "maxProperties" => "specified number of properties was not satisfied",
        "not" => "child expression matched",
        _ => "the value did not match the schema",
    };
    details.append(cstr!("reason"), reason);
    if work::hold(work::value_bytes(value)).is_ok() {
        details.append(cstr!("consideredValue"), value);
    }
    if matches!(field.name, "bsonType" | "type") {
        details.append(
            cstr!("consideredType"),
            display::type_name(value.element_type()),
        );
    }
    details
}

fn failed_properties(
    properties: &RawDocument,
    document: &RawDocument,
    depth: usize,
    edition: Edition,
) -> RawArrayBuf {
    let mut failed = RawArrayBuf::new();
    for property in raw::elements(properties) {
        let (RawBsonRef::Document(schema), Some(value)) = (
            property.value(),
            raw::metered_field(document, property.name),
        ) else {
            continue;
        };
        let rules = unsatisfied(schema, value, depth + 1, edition);
        if rules.is_empty() {
            continue;
        }
        let mut entry = RawDocumentBuf::new();
        entry.append(cstr!("propertyName"), property.name);
        annotate(&mut entry, schema);
        entry.append(cstr!("details"), rules);
        failed.push(entry);
    }
    failed
}

fn missing(required: RawBsonRef<'_>, document: &RawDocument) -> RawArrayBuf {
    let mut names = RawArrayBuf::new();
    if let RawBsonRef::Array(required) = required {
        for name in raw::members(required) {
            if let RawBsonRef::String(text) = name
                && raw::metered_field(document, text).is_none()
            {
                names.push(text);
            }
        }
    }
    names
}

fn additional(schema: &RawDocument, document: &RawDocument) -> RawArrayBuf {
    let known = match schema.get("properties") {
        Ok(Some(RawBsonRef::Document(properties))) => Some(properties),
        _ => None,
    };
    let mut names = RawArrayBuf::new();
    for field in raw::elements(document) {
        let is_known = known.is_some_and(|known| raw::metered_field(known, field.name).is_some());
        if !is_known && work::hold(field.name.len()).is_ok() {
            names.push(field.name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn reason(query: Document, document: Document) -> Document {
        let raw = |document: Document| RawDocumentBuf::try_from(document).expect("a document");
        let details = validation_details(&raw(query), &raw(document), &Context::checking());
        Document::try_from(&*details).expect("a document")
    }

    #[test]
    fn a_failed_comparison_reports_the_considered_value() {
        assert_eq!(
            reason(doc! { "a": { "$gt": 5 } }, doc! { "a": 3 }),
            doc! {
                "operatorName": "$gt", "specifiedAs": { "a": { "$gt": 5 } }, "reason": "comparison failed",
                "consideredValue": 3,
            }
        );
        assert_eq!(
            reason(doc! { "a": { "$type": "string" } }, doc! {}),
            doc! {
                "operatorName": "$type", "specifiedAs": { "a": { "$type": "string" } }, "reason": "field was missing",
            }
        );
    }

    #[test]
    fn only_failed_clauses_are_reported() {
        assert_eq!(
            reason(
                doc! { "a": 1, "b": { "$gte": 1, "$lt": 4 } },
                doc! { "a": 1, "b": 9 }
            ),
            doc! {
                "operatorName": "$and",
                "clausesNotSatisfied": [{ "index": 2, "details": {
                    "operatorName": "$lt", "specifiedAs": { "b": { "$lt": 4 } }, "reason": "comparison failed",
                    "consideredValue": 9,
                } }],
            }
        );
    }

    #[test]
    fn a_schema_reports_its_unsatisfied_rules() {
        let schema = doc! { "$jsonSchema": {
            "required": ["name", "age"],
            "properties": { "age": { "bsonType": "int", "minimum": 0 }, "name": { "bsonType": "string" } },
            "additionalProperties": false,
        } };
        assert_eq!(
            reason(schema, doc! { "age": -1, "other": 1 }),
            doc! { "operatorName": "$jsonSchema", "schemaRulesNotSatisfied": [
                { "operatorName": "required", "specifiedAs": { "required": ["name", "age"] },
                  "missingProperties": ["name"] },
                { "operatorName": "properties", "propertiesNotSatisfied": [
                    { "propertyName": "age", "details": [
                        { "operatorName": "minimum", "specifiedAs": { "minimum": 0 }, "reason": "comparison failed",
                          "consideredValue": -1 },
                    ] },
                ] },
                { "operatorName": "additionalProperties", "specifiedAs": { "additionalProperties": false },
                  "additionalProperties": ["other"] },
            ] }
        );
    }

    /// An explanation's step count decides whether an old log entry exceeds its work limit.
    #[test]
    fn details_of_a_frozen_edition_use_frozen_regex_semantics() {
        let raw = crate::testing::raw;
        let rules = bson::doc! { "pattern": "(?m)^a*$", "maxLength": 1 };
        let query = raw(bson::doc! { "$jsonSchema": { "properties": { "s": rules } } });
        // Frozen editions find an empty line after the final newline.
        let document = raw(bson::doc! { "s": "bb\n" });
        let blames_pattern = |edition| {
            let details =
                validation_details(&query, &document, &Context::checking().in_edition(edition));
            let details = bson::Document::try_from(details).expect("BSON");
            details
                .to_string()
                .contains("regular expression did not match")
        };
        assert!(!blames_pattern(Edition::Third) && blames_pattern(Edition::CURRENT));
    }
}
