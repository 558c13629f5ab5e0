//! Geometries stored in documents, and their index keys.

use bson::RawBsonRef;
use document::{DocumentError, display, raw, work};

use crate::cell::CellId;
use crate::flat::FlatPoint;
use crate::geojson::{self, Parsed};
use crate::point::Point;
use crate::polygon::Winding;
use crate::shapes::Shapes;

/// The budget of index keys for each part of a geometry. `CELLS_MAX` limits the total.
const CELLS_PER_PART: usize = 8;
const CELLS_MAX: usize = 64;
/// The finest level in the covering of a stored shape. Its cells are about a meter wide, and
/// smaller cells would not make a search more selective.
const LEVEL_MAX: u8 = 23;
/// The work steps charged for converting a pair to a point on the sphere and finding its cell.
const POINT_STEPS: usize = 4;

/// A valid legacy pair or GeoJSON object.
#[derive(Debug)]
pub struct Geometry(pub(crate) Stored);

#[derive(Debug)]
pub(crate) enum Stored {
    Point(FlatPoint),
    Shapes(Shapes),
}

impl Geometry {
    /// Parses one geometry. An array, or an object that starts with a number, is a legacy pair, and
    /// any values after the first two are ignored. Any other object is GeoJSON. An array of
    /// geometries is an error, so the caller must try its elements itself. Errors are `BadValue`,
    /// with a message that describes the problem.
    pub fn parse_stored(value: RawBsonRef<'_>) -> Result<Geometry, DocumentError> {
        work::charge_steps(POINT_STEPS)?;
        let Some(object) = raw::as_container(value) else {
            return Err(DocumentError::bad_value(format!(
                "geo element must be an array or object: {}",
                display::value(value)
            )));
        };
        work::charge_value(value)?;
        if geojson::is_pair(value) {
            return Ok(Geometry(Stored::Point(FlatPoint::parse_leading(value)?)));
        }
        match geojson::parse(object)? {
            Parsed::Point(point) => Ok(Geometry(Stored::Point(point))),
            Parsed::Shapes(shapes, Winding::Any) => Ok(Geometry(Stored::Shapes(shapes))),
            Parsed::Shapes(_, Winding::Strict) => Err(DocumentError::bad_value(
                "can't index geometry with strict winding order",
            )),
        }
    }

    /// The coordinates of a legacy pair or a GeoJSON Point; None for other types.
    pub fn flat_point(&self) -> Option<FlatPoint> {
        match self.0 {
            Stored::Point(point) => Some(point),
            Stored::Shapes(_) => None,
        }
    }

    /// The keys in a spherical index, ascending and disjoint: one leaf cell for a point, and up to
    /// 64 larger cells for other types. Fails for a legacy pair that is out of range.
    pub fn cells(&self) -> Result<Vec<CellId>, DocumentError> {
        match &self.0 {
            Stored::Point(point) => Ok(vec![point.on_sphere()?.cell()]),
            Stored::Shapes(shapes) => {
                let cells_max = (shapes.parts().len() * CELLS_PER_PART).min(CELLS_MAX);
                let cells = shapes.cover(LEVEL_MAX, cells_max);
                // Fails if the work limit was exceeded, because the covering is then incomplete.
                work::charge_steps(cells.len())?;
                Ok(cells)
            }
        }
    }

    /// The distance in radians from `from` to the nearest point of the geometry; 0 if `from` is
    /// inside a polygon. `None` for a legacy pair that is out of range.
    pub fn distance(&self, from: Point) -> Option<f64> {
        match &self.0 {
            Stored::Point(point) => Some(from.distance(Point::from_degrees(point.x, point.y)?)),
            Stored::Shapes(shapes) => Some(shapes.distance(from)),
        }
    }
}
