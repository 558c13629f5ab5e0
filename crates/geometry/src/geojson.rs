//! Parses GeoJSON geometry objects (RFC 7946, and `crs` from the 2008 specification) as MongoDB
//! does. Every error is `BadValue`.

use bson::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::work::{self, Limits};
use document::{DocumentError, display, raw};

use crate::chains::Chains;
use crate::edge::Edge;
use crate::flat::{self, FlatPoint, values, wrong_type};
use crate::point::Point;
use crate::polygon::{Polygon, Winding};
use crate::shapes::{Shape, Shapes};
use crate::vector::Vector;

/// The work steps charged for converting one position and adding it to a `BoxTree`.
const VERTEX_STEPS: usize = 16;

pub(crate) enum Parsed {
    /// A legacy pair, or a GeoJSON Point, whose coordinates are then in range.
    Point(FlatPoint),
    Shapes(Shapes, Winding),
}

/// Whether `value` is written as a legacy pair: an array, or an object that starts with a number.
pub(crate) fn is_pair(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::Document(object) => values(object).next().and_then(Numeric::of).is_some(),
        _ => true,
    }
}

/// Parses and validates a GeoJSON object. Validation runs under its own work limit, so it is
/// bounded in reads too, and reads accept exactly the objects that apply accepts.
pub(crate) fn parse(object: &RawDocument) -> Result<Parsed, DocumentError> {
    if type_of(object) == Some("Point") {
        return point(object).map(Parsed::Point);
    }
    let limits = Limits::for_input(object.as_bytes().len());
    let (parsed, steps) = work::metered(limits, || {
        let mut parts = Vec::new();
        let mut winding = Winding::Any;
        match type_of(object) {
            Some("GeometryCollection") => add_collection(object, &mut parts)?,
            Some("Polygon") => {
                winding = winding_of(object)?;
                parts.push(polygon(raw::field(object, "coordinates"), winding)?);
            }
            _ => add_member(object, &mut parts)?,
        }
        Ok(Parsed::Shapes(Shapes::new(parts), winding))
    });
    let too_complex = |_| {
        Err(DocumentError::bad_value(
            "the geometry has too many edges close to each other to be validated; simplify it",
        ))
    };
    work::charge_steps(steps as usize)?;
    parsed.unwrap_or_else(too_complex)
}

fn type_of(object: &RawDocument) -> Option<&str> {
    raw::field(object, "type")?.as_str()
}

fn point(object: &RawDocument) -> Result<FlatPoint, DocumentError> {
    check_default_winding(object)?;
    let coordinates = flat::point_container(raw::field(object, "coordinates"))?;
    let point = FlatPoint::parse_leading(RawBsonRef::Document(coordinates))?;
    if !Point::is_in_range(point.x, point.y) {
        return Err(point.out_of_range());
    }
    Ok(point)
}

/// Adds the parts of a `GeometryCollection`. As in MongoDB, the collection's own `crs` is ignored.
fn add_collection(object: &RawDocument, parts: &mut Vec<Shape>) -> Result<(), DocumentError> {
    let members = raw::field(object, "geometries");
    for (index, member) in non_empty(members, "GeometryCollection geometries")?.enumerate() {
        let RawBsonRef::Document(member) = member else {
            let rule = format!("Element {index} of \"geometries\" must be an object");
            return Err(wrong_type(&rule, Some(member)));
        };
        add_member(member, parts)?;
    }
    Ok(())
}

/// Adds the parts of a geometry of any type that a `GeometryCollection` may contain.
fn add_member(object: &RawDocument, parts: &mut Vec<Shape>) -> Result<(), DocumentError> {
    type Part = fn(Option<RawBsonRef<'_>>) -> Result<Shape, DocumentError>;
    let name = type_of(object).unwrap_or_default();
    let part: Part = match name {
        "Point" => {
            parts.push(Shape::Point(point(object)?.on_sphere()?.0));
            return Ok(());
        }
        "MultiPoint" => |value| position(value).map(Shape::Point),
        "LineString" | "MultiLineString" => line,
        "Polygon" | "MultiPolygon" => |value| polygon(value, Winding::Any),
        "GeometryCollection" => return Err(fault("GeometryCollections cannot be nested", object)),
        _ => return Err(fault("unknown GeoJSON type", object)),
    };
    check_default_winding(object)?;
    let coordinates = raw::field(object, "coordinates");
    if name.starts_with("Multi") {
        for member in non_empty(coordinates, &format!("{name} coordinates"))? {
            parts.push(part(Some(member))?);
        }
    } else {
        parts.push(part(coordinates)?);
    }
    Ok(())
}

fn line(coordinates: Option<RawBsonRef<'_>>) -> Result<Shape, DocumentError> {
    let vertices = chain(coordinates)?;
    if vertices.len() < 2 {
        return Err(DocumentError::bad_value(format!(
            "GeoJSON LineString must have at least 2 vertices, instead got {} vertices: {}",
            vertices.len(),
            coordinates.map(display::value).unwrap_or_default()
        )));
    }
    Ok(Shape::Line(Box::new(Chains::new(vec![vertices]))))
}

fn polygon(coordinates: Option<RawBsonRef<'_>>, winding: Winding) -> Result<Shape, DocumentError> {
    let rings = array(coordinates, "Polygon coordinates must be an array")?;
    let rings = rings.map(ring).collect::<Result<Vec<_>, _>>()?;
    match (rings.len(), winding) {
        (0, _) => Err(DocumentError::bad_value("Polygon has no loops.")),
        (count @ 2.., Winding::Strict) => Err(DocumentError::bad_value(format!(
            "Only one simple loop is allowed in a big polygon, instead provided {count} loops"
        ))),
        _ => Ok(Shape::Polygon(Box::new(Polygon::new(rings, winding)?))),
    }
}

fn ring(coordinates: RawBsonRef<'_>) -> Result<Vec<Vector>, DocumentError> {
    let vertices = chain(Some(coordinates))?;
    let fault = if vertices.is_empty() {
        "Loop has no vertices"
    } else if vertices.first() != vertices.last() {
        "Loop is not closed, first vertex does not equal last vertex"
    } else if vertices.len() < 4 {
        "Loop must have at least 3 different vertices"
    } else {
        return Ok(vertices);
    };
    let shown = display::value(coordinates);
    Err(DocumentError::bad_value(format!("{fault}: {shown}")))
}

/// Parses an array of positions, and drops consecutive duplicates.
fn chain(coordinates: Option<RawBsonRef<'_>>) -> Result<Vec<Vector>, DocumentError> {
    let rule = "GeoJSON coordinates must be an array of coordinates";
    let mut vertices: Vec<Vector> = Vec::new();
    for (index, value) in array(coordinates, rule)?.enumerate() {
        let end = position(Some(value))?;
        match vertices.last() {
            Some(&start) if start == end => {}
            Some(&start) if (Edge { start, end }).is_antipodal() => {
                return Err(DocumentError::bad_value(format!(
                    "Vertices {} and {index} are antipodal, so the edge between them is undefined",
                    index - 1
                )));
            }
            _ => vertices.push(end),
        }
    }
    Ok(vertices)
}

fn position(value: Option<RawBsonRef<'_>>) -> Result<Vector, DocumentError> {
    work::charge_steps(VERTEX_STEPS)?;
    match value {
        Some(pair @ RawBsonRef::Array(_)) => Ok(FlatPoint::parse_leading(pair)?.on_sphere()?.0),
        _ => Err(wrong_type("GeoJSON coordinates must be an array", value)),
    }
}

fn check_default_winding(object: &RawDocument) -> Result<(), DocumentError> {
    match winding_of(object)? {
        Winding::Any => Ok(()),
        Winding::Strict => Err(DocumentError::bad_value(
            "Strict winding order CRS is only supported by polygon, outside of a collection",
        )),
    }
}

fn winding_of(object: &RawDocument) -> Result<Winding, DocumentError> {
    let crs = match raw::field(object, "crs") {
        None => return Ok(Winding::Any),
        Some(RawBsonRef::Document(crs)) => crs,
        other => return Err(wrong_type("GeoJSON CRS must be an object", other)),
    };
    if type_of(crs) != Some("name") {
        return Err(DocumentError::bad_value(
            "GeoJSON CRS must have field \"type\": \"name\"",
        ));
    }
    let name = match raw::field(crs, "properties") {
        Some(RawBsonRef::Document(properties)) => raw::field(properties, "name"),
        other => {
            let rule = "CRS must have field \"properties\" which is an object";
            return Err(wrong_type(rule, other));
        }
    };
    match name.and_then(RawBsonRef::as_str) {
        Some("EPSG:4326" | "urn:ogc:def:crs:OGC:1.3:CRS84") => Ok(Winding::Any),
        Some("urn:x-mongodb:crs:strictwinding:EPSG:4326") => Ok(Winding::Strict),
        Some(name) => Err(DocumentError::bad_value(format!(
            "Unknown CRS name: {name}"
        ))),
        None => Err(wrong_type(
            "In CRS, \"properties.name\" must be a string",
            name,
        )),
    }
}

fn array<'a>(
    value: Option<RawBsonRef<'a>>,
    rule: &str,
) -> Result<impl Iterator<Item = RawBsonRef<'a>> + use<'a>, DocumentError> {
    match value {
        Some(RawBsonRef::Array(array)) => Ok(raw::members(array)),
        _ => Err(wrong_type(rule, value)),
    }
}

fn non_empty<'a>(
    value: Option<RawBsonRef<'a>>,
    name: &str,
) -> Result<impl Iterator<Item = RawBsonRef<'a>> + use<'a>, DocumentError> {
    let mut members = array(value, &format!("{name} must be an array"))?.peekable();
    if members.peek().is_none() {
        return Err(DocumentError::bad_value(format!(
            "{name} must have at least 1 element"
        )));
    }
    Ok(members)
}

fn fault(what: &str, object: &RawDocument) -> DocumentError {
    DocumentError::bad_value(format!("{what}: {}", display::document(object)))
}
