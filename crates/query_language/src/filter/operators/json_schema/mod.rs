//! `$jsonSchema`: JSON Schema draft 4 in MongoDB's dialect, with `bsonType`, without `$ref`,
//! `format` and `default`.

mod bound;
mod encryption;
mod equality;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::spec::ElementType;
use document::error::DocumentError;
use document::number::Numeric;
use document::order::Decimal;
use document::types::element_types;
use document::{Edition, ErrorKind, display, raw, work};

use crate::field_list::FieldList;
use crate::filter::node::{Condition, Node, may_test};
use crate::filter::place::{Level, Place};
use crate::interruption;
use crate::pattern::Pattern;
use bound::Bound;
use encryption::EncryptionRule;

/// The maximum nesting depth of schemas.
const DEPTH_MAX: usize = 100;
/// The minimum number of `required` names for which the document's field names are collected in a
/// set, instead of searched once per name.
const SET_NAMES_MIN: usize = 16;

/// The depth of a schema and the rules for parsing it.
#[derive(Debug, Clone, Copy)]
struct SchemaPlace {
    depth: usize,
    edition: Edition,
    is_strict: bool,
}

impl SchemaPlace {
    fn below(self) -> SchemaPlace {
        SchemaPlace {
            depth: self.depth + 1,
            ..self
        }
    }
}

#[derive(Debug)]
struct Schema {
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    Types(BTreeSet<u8>),
    /// The allowed values, encoded by `equality::key`.
    Enum(BTreeSet<Vec<u8>>, Edition),
    Encrypted(EncryptionRule),
    Properties(Box<Properties>),
    Required(Vec<String>),
    PropertyCount {
        least: usize,
        most: usize,
    },
    Dependencies(Vec<(String, Dependency)>),
    Items {
        first: Vec<Schema>,
        rest: Option<Box<Schema>>,
        additional: bool,
    },
    ItemCount {
        least: usize,
        most: usize,
    },
    UniqueItems(Edition),
    Length {
        least: usize,
        most: usize,
    },
    Pattern(Pattern),
    Bound(Bound),
    MultipleOf(RawBson),
    AllOf(Vec<Schema>),
    AnyOf(Vec<Schema>),
    OneOf(Vec<Schema>),
    Not(Box<Schema>),
}

#[derive(Debug)]
struct Properties {
    named: FieldList<Schema>,
    patterns: Vec<(Pattern, Schema)>,
    /// The schema for all other properties; `None` rejects them.
    additional: Option<Schema>,
}

#[derive(Debug)]
enum Dependency {
    Fields(Vec<String>),
    Schema(Schema),
}

pub(super) fn parse(value: RawBsonRef<'_>, place: Place<'_>) -> Result<Node, DocumentError> {
    let RawBsonRef::Document(schema) = value else {
        return Err(DocumentError::type_mismatch(
            "$jsonSchema must be an object",
        ));
    };
    let Level::Document = place.level else {
        return Err(DocumentError::bad_value(
            "$jsonSchema can only be applied to the top-level document",
        ));
    };
    let place = SchemaPlace {
        depth: 0,
        edition: place.context.edition(),
        is_strict: place.context.is_strict(),
    };
    Ok(Node::Custom(Arc::new(Schema::parse(schema, place)?)))
}

fn mismatch<T>(keyword: &str, expected: &str) -> Result<T, DocumentError> {
    Err(DocumentError::type_mismatch(format!(
        "$jsonSchema keyword '{keyword}' must be {expected}"
    )))
}

impl Condition for Schema {
    fn holds(&self, document: &RawDocument) -> bool {
        self.accepts(RawBsonRef::Document(document))
    }
}

impl Schema {
    fn parse(schema: &RawDocument, place: SchemaPlace) -> Result<Schema, DocumentError> {
        if place.depth == DEPTH_MAX {
            return Err(DocumentError::new(
                ErrorKind::Overflow,
                "$jsonSchema is nested too deeply",
            ));
        }
        let get = |name: &str| schema.get(name).ok().flatten();
        let mut rules = Vec::new();
        let mut object = false;
        for field in raw::elements(schema) {
            object |= matches!(
                field.name,
                "properties" | "patternProperties" | "additionalProperties"
            );
            if let Some(rule) = rule(field.name, field.value(), &get, place)? {
                rules.push(rule);
            }
        }
        if get("type").is_some() && get("bsonType").is_some() {
            return Err(DocumentError::failed_to_parse(
                "Cannot specify both $jsonSchema keywords 'type' and 'bsonType'",
            ));
        }
        if object {
            rules.push(Rule::Properties(Box::new(properties(schema, place)?)));
        }
        Ok(Schema { rules })
    }

    fn accepts(&self, value: RawBsonRef<'_>) -> bool {
        work::charge_steps(1).is_ok()
            && interruption::count(1).is_ok()
            && self
                .rules
                .iter()
                .all(|rule| may_test(value) && rule.accepts(value))
    }
}

fn sub_schema(
    keyword: &str,
    value: RawBsonRef<'_>,
    place: SchemaPlace,
) -> Result<Schema, DocumentError> {
    match value {
        RawBsonRef::Document(schema) => Schema::parse(schema, place.below()),
        _ => mismatch(keyword, "an object"),
    }
}

fn sub_schemas(
    keyword: &str,
    value: RawBsonRef<'_>,
    place: SchemaPlace,
) -> Result<Vec<Schema>, DocumentError> {
    let RawBsonRef::Array(array) = value else {
        return mismatch(keyword, "an array of schemas");
    };
    let schemas: Vec<Schema> = raw::members(array)
        .map(|member| sub_schema(keyword, member, place))
        .collect::<Result<_, _>>()?;
    match schemas.is_empty() {
        true => Err(DocumentError::bad_value(format!(
            "$jsonSchema keyword '{keyword}' must be a non-empty array"
        ))),
        false => Ok(schemas),
    }
}

fn strings(keyword: &str, value: RawBsonRef<'_>) -> Result<Vec<String>, DocumentError> {
    let RawBsonRef::Array(array) = value else {
        return mismatch(keyword, "an array");
    };
    let mut strings: Vec<String> = Vec::new();
    let mut seen = BTreeSet::new();
    for member in raw::members(array) {
        match member {
            RawBsonRef::String(text) if !seen.insert(text) => {
                return Err(DocumentError::failed_to_parse(format!(
                    "$jsonSchema keyword '{keyword}' array cannot contain duplicate values"
                )));
            }
            RawBsonRef::String(text) => strings.push(text.to_owned()),
            _ => return mismatch(keyword, "an array of strings"),
        }
    }
    match strings.is_empty() {
        true => Err(DocumentError::failed_to_parse(format!(
            "$jsonSchema keyword '{keyword}' cannot be an empty array"
        ))),
        false => Ok(strings),
    }
}

fn count(keyword: &str, value: RawBsonRef<'_>) -> Result<usize, DocumentError> {
    let whole = Numeric::of(value).and_then(Numeric::as_whole);
    whole
        .and_then(|whole| usize::try_from(whole).ok())
        .ok_or_else(|| {
            DocumentError::failed_to_parse(format!(
                "$jsonSchema keyword '{keyword}' must be a non-negative integer, found {}",
                display::value(value)
            ))
        })
}

fn boolean(keyword: &str, value: Option<RawBsonRef<'_>>) -> Result<bool, DocumentError> {
    match value {
        None => Ok(false),
        Some(RawBsonRef::Boolean(boolean)) => Ok(boolean),
        Some(_) => mismatch(keyword, "a boolean"),
    }
}

/// Parses the value of `type`, which takes JSON's type names, or of `bsonType`.
fn types(keyword: &str, value: RawBsonRef<'_>) -> Result<BTreeSet<u8>, DocumentError> {
    let single = [value];
    let names: Vec<RawBsonRef<'_>> = match value {
        RawBsonRef::Array(array) => raw::members(array).collect(),
        _ => single.to_vec(),
    };
    let mut types = BTreeSet::new();
    for name in names {
        let RawBsonRef::String(text) = name else {
            return mismatch(keyword, "either a string or an array of strings");
        };
        let json = ["array", "boolean", "null", "number", "object", "string"];
        let found = match (keyword, text) {
            (_, "integer") => {
                return Err(DocumentError::failed_to_parse(
                    "$jsonSchema type 'integer' is not currently supported.",
                ));
            }
            ("type", "boolean") => vec![ElementType::Boolean],
            ("type", text) if !json.contains(&text) => {
                return Err(DocumentError::bad_value(format!(
                    "Unknown type name alias: {text}"
                )));
            }
            _ => element_types(name)?,
        };
        types.extend(found.into_iter().map(|kind| kind as u8));
    }
    Ok(types)
}

fn rule<'s>(
    keyword: &str,
    value: RawBsonRef<'s>,
    get: &dyn Fn(&str) -> Option<RawBsonRef<'s>>,
    place: SchemaPlace,
) -> Result<Option<Rule>, DocumentError> {
    let number = |value: RawBsonRef<'_>| match Numeric::of(value) {
        Some(_) => Ok(raw::owned(value)),
        None => mismatch(keyword, "a number"),
    };
    Ok(Some(match keyword {
        "type" | "bsonType" => Rule::Types(types(keyword, value)?),
        "enum" => match value {
            RawBsonRef::Array(array) if !array.is_empty() => {
                let key = |value| equality::key(value, place.edition);
                Rule::Enum(raw::members(array).map(key).collect(), place.edition)
            }
            RawBsonRef::Array(_) => {
                return Err(DocumentError::failed_to_parse(
                    "$jsonSchema keyword 'enum' cannot be an empty array",
                ));
            }
            _ => return mismatch(keyword, "an array"),
        },
        "required" => Rule::Required(strings(keyword, value)?),
        "minProperties" => Rule::PropertyCount {
            least: count(keyword, value)?,
            most: usize::MAX,
        },
        "maxProperties" => Rule::PropertyCount {
            least: 0,
            most: count(keyword, value)?,
        },
        "minItems" => Rule::ItemCount {
            least: count(keyword, value)?,
            most: usize::MAX,
        },
        "maxItems" => Rule::ItemCount {
            least: 0,
            most: count(keyword, value)?,
        },
        "minLength" => Rule::Length {
            least: count(keyword, value)?,
            most: usize::MAX,
        },
        "maxLength" => Rule::Length {
            least: 0,
            most: count(keyword, value)?,
        },
        "uniqueItems" => match boolean(keyword, Some(value))? {
            true => Rule::UniqueItems(place.edition),
            false => return Ok(None),
        },
        "pattern" => match value {
            RawBsonRef::String(pattern) => {
                Rule::Pattern(Pattern::compile(pattern, "", place.edition)?)
            }
            _ => return mismatch(keyword, "a string"),
        },
        "maximum" | "minimum" => {
            let (within, flag) = match keyword {
                "maximum" => (Ordering::Less, "exclusiveMaximum"),
                _ => (Ordering::Greater, "exclusiveMinimum"),
            };
            Rule::Bound(Bound {
                limit: number(value)?,
                within,
                exclusive: boolean(flag, get(flag))?,
                edition: place.edition,
            })
        }
        "exclusiveMaximum" | "exclusiveMinimum" => {
            let needs = if keyword == "exclusiveMaximum" {
                "maximum"
            } else {
                "minimum"
            };
            if get(needs).is_none() {
                return Err(DocumentError::failed_to_parse(format!(
                    "$jsonSchema keyword '{needs}' must be a present if {keyword} is present"
                )));
            }
            return Ok(None);
        }
        "multipleOf" => {
            let bound = number(value)?;
            if Numeric::of(value).is_none_or(|n| n.is_zero() || n.as_double() < 0.0) {
                return Err(DocumentError::failed_to_parse(
                    "$jsonSchema keyword 'multipleOf' must have a positive value",
                ));
            }
            Rule::MultipleOf(bound)
        }
        "allOf" => Rule::AllOf(sub_schemas(keyword, value, place)?),
        "anyOf" => Rule::AnyOf(sub_schemas(keyword, value, place)?),
        "oneOf" => Rule::OneOf(sub_schemas(keyword, value, place)?),
        "not" => Rule::Not(Box::new(sub_schema(keyword, value, place)?)),
        "dependencies" => dependencies(value, place)?,
        "items" => items(value, get("additionalItems"), place)?,
        // Unless `items` is an array, `additionalItems` has no effect and is parsed nowhere else,
        // so check its syntax here.
        "additionalItems"
            if place.is_strict
                && value.as_bool().is_none()
                && get("items").and_then(RawBsonRef::as_array).is_none() =>
        {
            sub_schema(keyword, value, place)?;
            return Ok(None);
        }
        "additionalItems" | "properties" | "patternProperties" | "additionalProperties" => {
            return Ok(None);
        }
        "encrypt" if place.edition >= Edition::Second => {
            if ["type", "bsonType", "encryptMetadata"]
                .iter()
                .any(|other| get(other).is_some())
            {
                return Err(DocumentError::failed_to_parse(
                    "$jsonSchema keyword 'encrypt' cannot be used in conjunction with 'bsonType', 'type' or 'encryptMetadata'",
                ));
            }
            Rule::Encrypted(EncryptionRule::parse(value)?)
        }
        "encryptMetadata" if place.edition >= Edition::Second => match value {
            RawBsonRef::Document(_) => return Ok(None),
            _ => return mismatch(keyword, "an object"),
        },
        "title" | "description" => match value {
            RawBsonRef::String(_) => return Ok(None),
            _ => return mismatch(keyword, "a string"),
        },
        "$ref" | "$schema" | "default" | "definitions" | "format" | "id" => {
            return Err(DocumentError::failed_to_parse(format!(
                "$jsonSchema keyword '{keyword}' is not currently supported"
            )));
        }
        unknown => {
            return Err(DocumentError::failed_to_parse(format!(
                "Unknown $jsonSchema keyword: {unknown}"
            )));
        }
    }))
}

fn items(
    value: RawBsonRef<'_>,
    additional: Option<RawBsonRef<'_>>,
    place: SchemaPlace,
) -> Result<Rule, DocumentError> {
    match value {
        RawBsonRef::Document(all) => Ok(Rule::Items {
            first: Vec::new(),
            rest: Some(Box::new(Schema::parse(all, place.below())?)),
            additional: true,
        }),
        RawBsonRef::Array(_) => {
            let (rest, allowed) = match additional {
                None | Some(RawBsonRef::Boolean(true)) => (None, true),
                Some(RawBsonRef::Boolean(false)) => (None, false),
                Some(other) => {
                    let rest = sub_schema("additionalItems", other, place)?;
                    (Some(Box::new(rest)), true)
                }
            };
            Ok(Rule::Items {
                first: match value {
                    RawBsonRef::Array(none)
                        if none.is_empty() && place.edition >= Edition::Second =>
                    {
                        Vec::new()
                    }
                    _ => sub_schemas("items", value, place)?,
                },
                rest,
                additional: allowed,
            })
        }
        _ => mismatch("items", "an array or an object"),
    }
}

fn dependencies(value: RawBsonRef<'_>, place: SchemaPlace) -> Result<Rule, DocumentError> {
    let RawBsonRef::Document(document) = value else {
        return mismatch("dependencies", "an object");
    };
    let mut dependencies = Vec::new();
    for field in raw::elements(document) {
        let dependency = match field.value() {
            RawBsonRef::Document(schema) => {
                Dependency::Schema(Schema::parse(schema, place.below())?)
            }
            listed @ RawBsonRef::Array(_) => Dependency::Fields(strings("dependencies", listed)?),
            _ => return mismatch("dependencies", "an object of schemas or arrays"),
        };
        dependencies.push((field.name.to_owned(), dependency));
    }
    Ok(Rule::Dependencies(dependencies))
}

fn properties(schema: &RawDocument, place: SchemaPlace) -> Result<Properties, DocumentError> {
    let object = |keyword: &str| match schema.get(keyword).ok().flatten() {
        None => Ok(None),
        Some(RawBsonRef::Document(document)) => Ok(Some(document)),
        Some(_) => mismatch(keyword, "an object"),
    };
    let mut named: FieldList<Schema> = FieldList::default();
    for field in object("properties")?.into_iter().flat_map(raw::elements) {
        let schema = sub_schema("properties", field.value(), place)?;
        match named.get_mut(field.name) {
            Some(known) => known.rules.extend(schema.rules),
            None => named.push(field.name, schema),
        }
    }
    let mut patterns = Vec::new();
    for field in object("patternProperties")?
        .into_iter()
        .flat_map(raw::elements)
    {
        let schema = sub_schema("patternProperties", field.value(), place)?;
        patterns.push((Pattern::compile(field.name, "", place.edition)?, schema));
    }
    let additional = match schema.get("additionalProperties").ok().flatten() {
        None | Some(RawBsonRef::Boolean(true)) => Some(Schema { rules: Vec::new() }),
        Some(RawBsonRef::Boolean(false)) => None,
        Some(other) => Some(sub_schema("additionalProperties", other, place)?),
    };
    Ok(Properties {
        named,
        patterns,
        additional,
    })
}

impl Properties {
    fn accept(&self, object: &RawDocument) -> bool {
        raw::elements(object).all(|field| {
            let value = field.value();
            let mut known = false;
            if let Some(schema) = self.named.get(field.name) {
                known = true;
                if !schema.accepts(value) {
                    return false;
                }
            }
            for (pattern, schema) in &self.patterns {
                if pattern.matches(RawBsonRef::String(field.name)) {
                    known = true;
                    if !schema.accepts(value) {
                        return false;
                    }
                }
            }
            known
                || self
                    .additional
                    .as_ref()
                    .is_some_and(|schema| schema.accepts(value))
        })
    }
}

impl Rule {
    /// Whether `value` satisfies the rule. A type-specific rule accepts values of any other type.
    fn accepts(&self, value: RawBsonRef<'_>) -> bool {
        match self {
            Rule::Types(types) => types.contains(&(value.element_type() as u8)),
            Rule::Enum(values, edition) => values.contains(&equality::key(value, *edition)),
            Rule::Encrypted(encrypted) => encrypted.accepts(value),
            Rule::AllOf(schemas) => schemas.iter().all(|schema| schema.accepts(value)),
            Rule::AnyOf(schemas) => schemas.iter().any(|schema| schema.accepts(value)),
            Rule::OneOf(schemas) => {
                schemas
                    .iter()
                    .filter(|schema| schema.accepts(value))
                    .count()
                    == 1
            }
            Rule::Not(schema) => !schema.accepts(value),
            _ => match value {
                RawBsonRef::Document(object) => self.accepts_object(object),
                RawBsonRef::Array(array) => self.accepts_array(raw::members(array).collect()),
                RawBsonRef::String(text) => match self {
                    Rule::Length { least, most } => {
                        (*least..=*most).contains(&text.chars().count())
                    }
                    Rule::Pattern(pattern) => pattern.matches(value),
                    _ => true,
                },
                _ if Numeric::of(value).is_some() => self.accepts_number(value),
                _ => true,
            },
        }
    }

    fn accepts_object(&self, object: &RawDocument) -> bool {
        let has = |name: &str| raw::metered_field(object, name).is_some();
        match self {
            Rule::Required(names) if names.len() < SET_NAMES_MIN => {
                names.iter().all(|name| has(name))
            }
            Rule::Required(names) => {
                let there: BTreeSet<&str> = raw::elements(object).map(|field| field.name).collect();
                names.iter().all(|name| there.contains(name.as_str()))
            }
            Rule::Properties(properties) => properties.accept(object),
            Rule::PropertyCount { least, most } => {
                (*least..=*most).contains(&raw::elements(object).count())
            }
            Rule::Dependencies(dependencies) => {
                let met = |dependency: &Dependency| match dependency {
                    Dependency::Fields(names) => names.iter().all(|name| has(name)),
                    Dependency::Schema(schema) => schema.accepts(RawBsonRef::Document(object)),
                };
                dependencies
                    .iter()
                    .all(|(name, dependency)| !has(name) || met(dependency))
            }
            _ => true,
        }
    }

    fn accepts_array(&self, members: Vec<RawBsonRef<'_>>) -> bool {
        match self {
            Rule::ItemCount { least, most } => (*least..=*most).contains(&members.len()),
            Rule::UniqueItems(edition) => {
                let mut seen = BTreeSet::new();
                let mut keys = members
                    .into_iter()
                    .map(|member| equality::key(member, *edition));
                keys.all(|key| seen.insert(key))
            }
            Rule::Items {
                first,
                rest,
                additional,
            } => members
                .iter()
                .enumerate()
                .all(|(index, member)| match first.get(index) {
                    Some(schema) => schema.accepts(*member),
                    None => *additional && rest.as_ref().is_none_or(|rest| rest.accepts(*member)),
                }),
            _ => true,
        }
    }

    fn accepts_number(&self, value: RawBsonRef<'_>) -> bool {
        match self {
            Rule::Bound(bound) => bound.accepts(value),
            Rule::MultipleOf(bound) => {
                let number = |value| Numeric::of(value).map(Numeric::as_decimal);
                let (Some(number), Some(divisor)) =
                    (number(value), number(bound.as_raw_bson_ref()))
                else {
                    return false;
                };
                let rest = document::number::decimal::remainder(number, divisor);
                matches!(rest, Decimal::Finite { coefficient: 0, .. })
            }
            _ => true,
        }
    }
}
