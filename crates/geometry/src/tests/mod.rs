//! Builders shared by the tests. Expected answers are those of MongoDB 8.0.

mod coverings;
mod growth;
mod relations;
mod validation;

use bson::{RawBson, rawbson};
use document::DocumentError;

use crate::{Geometry, Region, Relation};

type Position = [f64; 2];

fn array(members: impl IntoIterator<Item = RawBson>) -> RawBson {
    RawBson::Array(members.into_iter().collect())
}

fn pair([x, y]: Position) -> RawBson {
    rawbson!([x, y])
}

fn positions(positions: &[Position]) -> RawBson {
    array(positions.iter().copied().map(pair))
}

fn object(kind: &str, coordinates: RawBson) -> RawBson {
    rawbson!({ "type": kind, "coordinates": coordinates })
}

fn point(position: Position) -> RawBson {
    object("Point", pair(position))
}

fn line(vertices: &[Position]) -> RawBson {
    object("LineString", positions(vertices))
}

/// The coordinates of a polygon. Closes each ring by repeating its first vertex.
fn rings(rings: &[&[Position]]) -> RawBson {
    array(rings.iter().map(|it| positions(&[it, &it[..1]].concat())))
}

fn polygon(outlines: &[&[Position]]) -> RawBson {
    object("Polygon", rings(outlines))
}

fn big_polygon(outlines: &[&[Position]]) -> RawBson {
    let name = "urn:x-mongodb:crs:strictwinding:EPSG:4326";
    let crs = rawbson!({ "type": "name", "properties": { "name": name } });
    rawbson!({ "type": "Polygon", "coordinates": rings(outlines), "crs": crs })
}

fn collection(members: impl IntoIterator<Item = RawBson>) -> RawBson {
    rawbson!({ "type": "GeometryCollection", "geometries": array(members) })
}

/// The corners of a rectangle, counterclockwise from the south-west.
fn rectangle(west: i32, south: i32, east: i32, north: i32) -> [Position; 4] {
    [[west, south], [east, south], [east, north], [west, north]].map(|it| it.map(f64::from))
}

fn try_stored(value: &RawBson) -> Result<Geometry, DocumentError> {
    Geometry::parse_stored(value.as_raw_bson_ref())
}

fn stored(value: &RawBson) -> Geometry {
    try_stored(value).unwrap()
}

fn region(specifier: &str, value: &RawBson) -> Region {
    Region::parse(specifier, value.as_raw_bson_ref()).unwrap()
}

/// Whether `value` is within `query`, and whether it intersects it.
fn relations(query: &RawBson, value: &RawBson) -> [bool; 2] {
    let (query, value) = (region("$geometry", query), stored(value));
    [Relation::Within, Relation::Intersects].map(|relation| query.matches(relation, &value))
}
