//! The shapes in queries.

use bson::RawBsonRef;
use document::{DocumentError, display, raw};

use crate::cell::CellId;
use crate::covering::Annulus;
use crate::flat::{self, FlatPoint, FlatShape};
use crate::geojson::{self, Parsed};
use crate::point::Point;
use crate::shapes::{Shape, Shapes};
use crate::stored::{Geometry, Stored};

/// A validated and indexed query shape. Testing a point takes O(log n) for n edges.
#[derive(Debug)]
pub struct Region(pub(crate) Area);

#[derive(Debug)]
pub(crate) enum Area {
    Flat(FlatShape),
    /// A legacy pair outside the range of longitudes and latitudes. It supports no relation.
    OutOfRange,
    Cap(Annulus),
    Shapes(Shapes),
}

/// How a stored geometry must relate to a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// `$geoWithin`.
    Within,
    /// `$geoIntersects`.
    Intersects,
}

impl Region {
    /// Parses the operand of `$geometry`, `$box`, `$center`, `$centerSphere` or `$polygon`. Errors
    /// are `BadValue`.
    pub fn parse(specifier: &str, value: RawBsonRef<'_>) -> Result<Region, DocumentError> {
        let at_pair = |pair: FlatPoint| match Point::from_degrees(pair.x, pair.y) {
            Some(point) => Area::Shapes(Shapes::new(vec![Shape::Point(point.0)])),
            None => Area::OutOfRange,
        };
        let min = 0.0;
        Ok(Region(match (specifier, raw::as_container(value)) {
            ("$box", Some(corners)) => Area::Flat(FlatShape::parse_box(corners)?),
            ("$polygon", Some(vertices)) => Area::Flat(FlatShape::parse_polygon(vertices)?),
            ("$center", Some(circle)) => {
                let (center, max) = flat::parse_circle(circle)?;
                Area::Flat(FlatShape::Disk(Annulus { center, min, max }))
            }
            ("$centerSphere", Some(circle)) => {
                let (center, max) = flat::parse_circle(circle)?;
                let center = center.on_sphere()?;
                Area::Cap(Annulus { center, min, max })
            }
            ("$geometry", Some(_)) if geojson::is_pair(value) => at_pair(FlatPoint::parse(value)?),
            ("$geometry", Some(object)) => match geojson::parse(object)? {
                Parsed::Point(pair) => at_pair(pair),
                Parsed::Shapes(shapes, _) => Area::Shapes(shapes),
            },
            _ => {
                return Err(DocumentError::bad_value(format!(
                    "unknown geo specifier: {}",
                    display::element(specifier, value)
                )));
            }
        }))
    }

    /// Whether this is a `$box`, `$center` or `$polygon`, which only a [`crate::Grid`] can cover.
    pub fn is_flat(&self) -> bool {
        matches!(self.0, Area::Flat(_))
    }

    /// Whether this is a `$centerSphere`, which a [`crate::Grid`] can cover as well.
    pub fn is_cap(&self) -> bool {
        matches!(self.0, Area::Cap(_))
    }

    /// Whether a query may use `relation` with this region. `Within` needs a region with an area,
    /// and `Intersects` needs a region on the sphere.
    pub fn supports(&self, relation: Relation) -> bool {
        match (&self.0, relation) {
            (Area::OutOfRange, _) | (Area::Flat(_), Relation::Intersects) => false,
            (Area::Shapes(shapes), Relation::Within) => {
                let mut parts = shapes.parts().iter();
                parts.any(|part| matches!(part, Shape::Polygon(_)))
            }
            _ => true,
        }
    }

    /// Whether `geometry` is within or intersects the region. As in MongoDB, a flat region contains
    /// only points, and nothing intersects a cap.
    pub fn matches(&self, relation: Relation, geometry: &Geometry) -> bool {
        let single;
        let parts = match (&geometry.0, &self.0) {
            (Stored::Point(point), Area::Flat(shape)) => return shape.contains(*point),
            (Stored::Point(point), _) => {
                let Some(point) = Point::from_degrees(point.x, point.y) else {
                    return false;
                };
                single = [Shape::Point(point.0)];
                &single
            }
            (Stored::Shapes(shapes), _) => shapes.parts(),
        };
        let mut parts = parts.iter();
        match (&self.0, relation) {
            (Area::Cap(cap), Relation::Within) => {
                parts.all(|part| part.is_within_cap(cap.center, cap.max))
            }
            (Area::Shapes(own), Relation::Within) => parts.all(|part| own.contains(part)),
            (Area::Shapes(own), Relation::Intersects) => parts.any(|part| own.intersects(part)),
            (Area::Cap(_), Relation::Intersects) | (Area::Flat(_) | Area::OutOfRange, _) => false,
        }
    }

    /// Whether every part of `other` is a polygon (not a big polygon) that is contained in a
    /// polygon of this region, so that any geometry that matches `other` also matches this region.
    /// False if either is not a `$geometry`.
    pub fn encloses(&self, other: &Region) -> bool {
        let (Area::Shapes(own), Area::Shapes(other)) = (&self.0, &other.0) else {
            return false;
        };
        // Only polygons qualify. A point or line on this region's boundary counts as contained, but
        // also matches geometries that do not match this region.
        let is_enclosed = |part: &Shape| {
            matches!(part, Shape::Polygon(polygon) if !polygon.is_big()) && own.contains(part)
        };
        other.parts().iter().all(is_enclosed)
    }

    /// Returns disjoint cells of the sphere, in ascending order, that cover the region. There are
    /// at most `cells_max`, or one for each cube face that the region touches if that is more.
    /// `None` for a flat region.
    pub fn cover(&self, cells_max: usize) -> Option<Vec<CellId>> {
        match &self.0 {
            Area::Flat(_) | Area::OutOfRange => None,
            Area::Cap(cap) => Some(cap.cover(cells_max)),
            Area::Shapes(shapes) => Some(match shapes.parts() {
                [Shape::Point(point)] => vec![Point(*point).cell()],
                _ => shapes.cover(CellId::LEVEL_MAX, cells_max),
            }),
        }
    }
}
