//! Validates `createIndexes` specifications before they are proposed. Apply validates them again,
//! but by the frozen rules of the command's format, so any newer check belongs here.

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::number::Numeric;
use document::{DocumentError, Edition, display};

use super::spec::{IndexRequest, is_known_option, parse_index_spec};
use super::{geo, partial};
use crate::CommandError;
use crate::error::cannot_create;

/// The options that a specification of the `_id` index may have.
const ID_INDEX_OPTIONS: &[&str] = &["key", "name", "ns", "v", "collation"];
/// MongoDB index types that are not supported.
const UNSUPPORTED_KINDS: &[&str] = &["2dsphere_bucket", "columnstore"];

/// Validates and normalizes specifications for proposal. `ignores_unknown` drops unknown options.
pub fn check_index_specs(
    specs: &[&RawDocument],
    ignores_unknown: bool,
) -> Result<Vec<RawDocumentBuf>, CommandError> {
    let checked = specs.iter().map(|spec| {
        let spec = filter_options(spec, |name, value| {
            !has_no_effect(name, value)
                && !geo::is_of_other_kind(name, value, spec)
                && (!ignores_unknown || is_known_option(name))
        })?;
        check_types(&spec)?;
        let spec = with_plain_values(&spec)?;
        check(&spec)?;
        Ok(spec)
    });
    checked.collect()
}

fn filter_options(
    spec: &RawDocument,
    is_wanted: impl Fn(&str, RawBsonRef<'_>) -> bool,
) -> Result<RawDocumentBuf, CommandError> {
    let mut wanted = RawDocumentBuf::new();
    for element in spec {
        let (name, value) = element.map_err(DocumentError::from)?;
        if is_wanted(name.as_str(), value) {
            wanted.append(name, value);
        }
    }
    Ok(wanted)
}

/// Whether an option has no effect and can be dropped: WiredTiger tuning, `bucketSize` and disabled
/// flags. Object mappers and dumps include them.
fn has_no_effect(name: &str, value: RawBsonRef<'_>) -> bool {
    match (name, value) {
        ("storageEngine", RawBsonRef::Document(engine)) => engine
            .iter()
            .all(|option| option.is_ok_and(|(engine, _)| engine == "wiredTiger")),
        ("bucketSize", _) => true,
        ("prepareUnique" | "clustered" | "perSeries", RawBsonRef::Boolean(false)) => true,
        _ => false,
    }
}

/// Checks the types of those options that apply checks less strictly, or with a different error
/// code.
fn check_types(spec: &RawDocument) -> Result<(), DocumentError> {
    for element in spec {
        let (name, value) = element?;
        let expected = match name.as_str() {
            "hidden" if value.as_bool().is_none() => "a boolean",
            "default_language" | "language_override" if value.as_str().is_none() => "a string",
            "textIndexVersion" | geo::VERSION if Numeric::of(value).is_none() => "a number",
            "weights" => match value {
                RawBsonRef::Document(_) | RawBsonRef::Array(_) | RawBsonRef::String(_) => continue,
                _ => "an object or a string",
            },
            _ => continue,
        };
        let message = format!("The field '{name}' must be {expected}");
        return Err(DocumentError::type_mismatch(message));
    }
    Ok(())
}

/// Replaces decimal options and key directions with doubles, and operands of `$exists` with
/// integers, which every release accepts.
fn with_plain_values(spec: &RawDocument) -> Result<RawDocumentBuf, DocumentError> {
    fn plain(value: RawBsonRef<'_>) -> RawBsonRef<'_> {
        match Numeric::of(value) {
            Some(decimal @ Numeric::Decimal(_)) => RawBsonRef::Double(decimal.as_double()),
            _ => value,
        }
    }
    let mut converted = RawDocumentBuf::new();
    for element in spec {
        match element? {
            (name, RawBsonRef::Document(key)) if name == "key" => {
                let mut directions = RawDocumentBuf::new();
                for (path, direction) in key.iter().flatten() {
                    directions.append(path, plain(direction));
                }
                converted.append(name, directions);
            }
            (name, RawBsonRef::Document(filter)) if name == partial::OPTION => {
                converted.append(name, partial::with_plain_exists(filter));
            }
            (name, value) => converted.append(name, plain(value)),
        }
    }
    Ok(converted)
}

fn check(spec: &RawDocument) -> Result<(), CommandError> {
    check_version(spec)?;
    let key = spec.get_document("key").ok();
    for (name, kind) in key.into_iter().flatten().flatten() {
        if let RawBsonRef::String(kind) = kind
            && !matches!(kind, "text" | "hashed" | geo::PLANE | geo::SPHERE)
            && !UNSUPPORTED_KINDS.contains(&kind)
        {
            return Err(cannot_create(format!(
                "Unknown index plugin '{kind}' for the field '{}'",
                name.as_str()
            )));
        }
    }
    let request = parse_index_spec(spec, Edition::CURRENT)?;
    check_name(&request, spec)?;
    if !request.is_id() {
        return Ok(());
    }
    let mut options = spec.iter().flatten().map(|(name, _)| name.as_str());
    match options.find(|option| !ID_INDEX_OPTIONS.contains(option)) {
        None => Ok(()),
        Some(option) => Err(CommandError::InvalidIndexSpecificationOption {
            message: format!(
                "The field '{option}' is not valid for an _id index specification. Specification: {}",
                display::document(spec)
            ),
        }),
    }
}

fn check_name(request: &IndexRequest, spec: &RawDocument) -> Result<(), CommandError> {
    let message = match request.name.as_str() {
        "_id_" if !request.is_id() => format!(
            "The index name '_id_' is reserved for the _id index, which must have key pattern {{_id: 1}}, found {}",
            spec.get_document("key")
                .map(display::document)
                .unwrap_or_default()
        ),
        // `dropIndexes` uses this name for all indexes.
        "*" => "The index name '*' is not valid.".to_owned(),
        _ => return Ok(()),
    };
    Err(DocumentError::bad_value(message).into())
}

/// Validates the option `v`. The server chooses the index version itself, but rejects an invalid
/// request.
fn check_version(spec: &RawDocument) -> Result<(), CommandError> {
    let version = match spec.get("v").map_err(DocumentError::from)? {
        None => return Ok(()),
        Some(RawBsonRef::Int32(version)) => f64::from(version),
        Some(RawBsonRef::Int64(version)) => version as f64,
        Some(RawBsonRef::Double(version)) => version,
        Some(_) => {
            return Err(DocumentError::type_mismatch("The field 'v' must be a number").into());
        }
    };
    match version == 1.0 || version == 2.0 {
        true => Ok(()),
        false => Err(cannot_create(format!(
            "Invalid index specification {}; cannot create an index with v={version}",
            display::document(spec)
        ))),
    }
}
