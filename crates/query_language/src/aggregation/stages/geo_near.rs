//! `$geoNear`: the documents of a collection, nearest first, with their distances.
//!
//! The search is a `$near` filter that the planner executes; the rest of the stage only adds the
//! output fields.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use crate::aggregation::nested_field::with_field;
use crate::aggregation::stage::{RunStage, Stage, geo_near_not_first, map};
use crate::context::{Context, DocumentStream, NearSource};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::filter::syntax::conjunction;
use crate::filter::written::WrittenFilter;
use crate::near::Near;

const OPTIONS: &[&str] = &[
    "distanceField",
    "distanceMultiplier",
    "includeLocs",
    "key",
    "maxDistance",
    "minDistance",
    "near",
    "query",
    "spherical",
    "uniqueDocs",
];

/// Options of the former `geoNear` command, each with MongoDB's error code and advice on what to
/// use instead.
const REMOVED_OPTIONS: &[(&str, i32, &str)] = &[
    ("collation", 40227, "set it on the aggregate command"),
    ("limit", 50858, "use a $limit stage"),
    ("num", 50857, "use a $limit stage"),
    ("start", 50856, "use 'near'"),
];

/// MongoDB's maximum number of path components in `key` and in the output paths, each with the
/// error code for exceeding it.
const KEY_DEPTH: (usize, i32) = (180, 5_729_100);
const OUTPUT_DEPTH: (usize, i32) = (199, 5_984_700);

/// The parsed stage. It cannot run until the planner has split off its search (`without_search`).
#[derive(Debug)]
struct GeoNear {
    /// The filter and its `$near` condition. An error is deferred until the pipeline runs, because
    /// `$lookup` first parses its sub-pipeline without the values of its variables.
    search: Result<(WrittenFilter, Arc<Near>), DocumentError>,
    output: Output,
}

/// The fields that the stage adds.
#[derive(Debug, Clone)]
struct Output {
    distance: Option<Path>,
    multiplier: f64,
    location: Option<Path>,
}

/// The part of the stage that runs after the search.
#[derive(Debug, Clone)]
struct AddDistance {
    near: Arc<Near>,
    output: Output,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let options = match argument {
        RawBsonRef::Document(options) => options,
        RawBsonRef::Array(array) => RawDocument::from_bytes(array.as_bytes())?,
        _ => {
            let message = "invalid parameter: expected an object ($geoNear)";
            return Err(DocumentError::location(10065, message));
        }
    };
    let option = |name| raw::field(options, name);
    let near = option("near")
        .ok_or_else(|| DocumentError::location(5_860_400, "$geoNear requires a 'near' argument"))?;
    check_names(options)?;
    let near = parse_constant("near", near, 5_860_402, context)?;
    let mut bounds = Vec::new();
    for (name, code) in [("minDistance", 7_555_701), ("maxDistance", 7_555_702)] {
        if let Some(bound) = option(name) {
            bounds.push((name, parse_constant(name, bound, code, context)?));
        }
    }
    let output = Output::parse(options)?;
    if output.distance.is_none() && !context.has_recent_syntax() {
        let message = "$geoNear requires a 'distanceField' argument";
        return Err(DocumentError::location(25278, message));
    }
    let query = match option("query") {
        None => RawDocumentBuf::new(),
        Some(RawBsonRef::Document(query)) => query.to_owned(),
        Some(_) => return Err(DocumentError::type_mismatch("query must be an object")),
    };
    let key = match option("key") {
        Some(key) => Ok(parse_key(key)?),
        None => context.default_near_key(),
    };
    let is_spherical = option("spherical").is_some_and(is_true);
    let search = || {
        let operators = operators(&near, is_spherical, &bounds)?;
        let mut filter = DocumentWriter::with_capacity(128);
        filter.append(key?, RawBsonRef::Document(&operators));
        let mut filter = filter.finish();
        if !query.is_empty() {
            filter = conjunction(&[&filter, &query]);
        }
        let filter = WrittenFilter::parse(filter, context)?;
        let near = filter.near().cloned();
        Ok((filter, near.expect("the filter was built around $near")))
    };
    let search = search();
    context.note_use(|uses| uses.is_incomplete |= search.is_err() && !query.is_empty());
    Ok(Stage::Other(Box::new(GeoNear { search, output })))
}

fn check_names(options: &RawDocument) -> Result<(), DocumentError> {
    let Some(unknown) = raw::elements(options).find(|it| !OPTIONS.contains(&it.name)) else {
        return Ok(());
    };
    let name = unknown.name;
    Err(match REMOVED_OPTIONS.iter().find(|(it, ..)| *it == name) {
        Some((_, code, advice)) => DocumentError::location(
            *code,
            format!("$geoNear does not accept '{name}'; {advice}"),
        ),
        None => DocumentError::bad_value(format!("Unknown argument to $geoNear: {name}")),
    })
}

fn is_true(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::Boolean(value) => value,
        RawBsonRef::Null | RawBsonRef::Undefined => false,
        other => Numeric::of(other).is_none_or(|number| number.as_double() != 0.0),
    }
}

fn parse_key(key: RawBsonRef<'_>) -> Result<&str, DocumentError> {
    match key {
        RawBsonRef::String("") => Err(DocumentError::bad_value(
            "$geoNear parameter 'key' cannot be the empty string",
        )),
        RawBsonRef::String(key) => check_depth(key, KEY_DEPTH).map(|()| key),
        other => Err(DocumentError::type_mismatch(format!(
            "$geoNear parameter 'key' must be of type string but found type: {}",
            display::type_name(other.element_type())
        ))),
    }
}

fn check_depth(path: &str, (names_max, code): (usize, i32)) -> Result<(), DocumentError> {
    check_path(path)?;
    if path.split('.').count() > names_max {
        let message = format!("a $geoNear path can have at most {names_max} names");
        return Err(DocumentError::location(code, message));
    }
    Ok(())
}

/// Parses an expression that may use `let` constants but no document fields. Fails with `code` if
/// it reads the document.
fn parse_constant(
    name: &str,
    value: RawBsonRef<'_>,
    code: i32,
    context: &Context,
) -> Result<Expression, DocumentError> {
    let expression = Expression::parse(value, context)?;
    let mut fields = BTreeSet::new();
    if !expression.add_needs(&mut fields) || !fields.is_empty() {
        let message = format!("$geoNear requires a constant {name} argument");
        return Err(DocumentError::location(code, message));
    }
    Ok(expression)
}

/// Builds `{$near: point, $minDistance: …, $maxDistance: …}`.
fn operators(
    near: &Expression,
    is_spherical: bool,
    bounds: &[(&str, Expression)],
) -> Result<RawDocumentBuf, DocumentError> {
    let no_document = RawDocumentBuf::new();
    let value_of = |expression: &Expression| -> Result<RawBson, DocumentError> {
        let value = expression.evaluate(&no_document)?;
        Ok(value.map_or(RawBson::Null, Value::into_owned))
    };
    let point = value_of(near)?;
    if !matches!(point, RawBson::Document(_) | RawBson::Array(_)) {
        let message = "$geoNear requires near argument to be a GeoJSON object or a legacy point";
        return Err(DocumentError::location(5_860_401, message));
    }
    let mut operators = DocumentWriter::with_capacity(128);
    let operator = if is_spherical { "$nearSphere" } else { "$near" };
    operators.append(operator, point.as_raw_bson_ref());
    for (name, bound) in bounds {
        let distance = non_negative(value_of(bound)?.as_raw_bson_ref(), name)?;
        operators.append(&format!("${name}"), RawBsonRef::Double(distance));
    }
    Ok(operators.finish())
}

fn non_negative(value: RawBsonRef<'_>, name: &str) -> Result<f64, DocumentError> {
    match Numeric::of(value).map(Numeric::as_double) {
        Some(number) if number >= 0.0 => Ok(number),
        Some(_) => Err(DocumentError::bad_value(format!(
            "{name} must be nonnegative"
        ))),
        None => Err(DocumentError::type_mismatch(format!(
            "{name} must be a number"
        ))),
    }
}

impl Output {
    fn parse(options: &RawDocument) -> Result<Output, DocumentError> {
        let path = |name: &str, code| match raw::field(options, name) {
            None => Ok(None),
            Some(RawBsonRef::String(path)) => {
                check_depth(path, OUTPUT_DEPTH).map(|()| Some(Path::parse(path)))
            }
            Some(_) => {
                let message = format!("$geoNear requires that '{name}' is a string");
                Err(DocumentError::location(code, message))
            }
        };
        let distance = path("distanceField", 16606)?;
        let multiplier = raw::field(options, "distanceMultiplier");
        Ok(Output {
            distance,
            multiplier: multiplier.map_or(Ok(1.0), |it| non_negative(it, "distanceMultiplier"))?,
            location: path("includeLocs", 16607)?,
        })
    }

    /// Whether the output fields leave the value at `key` unchanged.
    fn preserves(&self, key: &Path) -> bool {
        let mut paths = self.distance.iter().chain(&self.location);
        // Compare only top-level names, because writing an output field replaces any array along
        // its path.
        paths.all(|path| path.components().next() != key.components().next())
    }
}

impl RunStage for GeoNear {
    fn run(&self, _input: DocumentStream) -> DocumentStream {
        Box::new(std::iter::once(Err(geo_near_not_first())))
    }

    fn near_source(&self) -> Option<NearSource> {
        Some(match &self.search {
            Ok((_, near)) if self.output.preserves(near.path()) => NearSource::Of(Arc::clone(near)),
            Ok(_) => NearSource::Changed,
            Err(_) => NearSource::Unavailable,
        })
    }

    fn without_search(&self) -> Result<Option<(WrittenFilter, Stage)>, DocumentError> {
        let (filter, near) = self.search.clone()?;
        let output = self.output.clone();
        let rest = Stage::Other(Box::new(AddDistance { near, output }));
        Ok(Some((filter, rest)))
    }
}

impl RunStage for AddDistance {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let AddDistance { near, output } = self.clone();
        map(input, move |document| {
            let Some(nearest) = near.nearest(&document) else {
                return Ok(document);
            };
            let distance = RawBsonRef::Double(nearest.distance * output.multiplier);
            let added = match &output.distance {
                Some(path) => with_field(&document, path, Some(distance)),
                None => document.clone(),
            };
            Ok(match &output.location {
                Some(path) => with_field(&added, path, Some(nearest.location)),
                None => added,
            })
        })
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}
