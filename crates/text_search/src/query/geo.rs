//! Geometries in `geo` fields and in the operators `geoWithin`, `geoShape` and `near`.
//!
//! A point is stored as a tag byte, its latitude and its longitude, so that a search can select a
//! band of latitudes from the column. Any other geometry is stored as a higher tag byte and its
//! GeoJSON document.

use bson::{RawBsonRef, RawDocument, rawdoc};
use document::{DocumentError, raw};
use geometry::{Geometry, Point, Region, Relation};

use super::polygons::Polygons;
use crate::index::ValueRange;
use crate::syntax::{Options, Result, Setting};
use crate::value::{Kind, encode_double};

/// Lucene's mean radius; MongoDB's other geospatial queries use the equatorial radius.
const EARTH_RADIUS_METERS: f64 = 6_371_008.771_4;
const POINT_TAG: u8 = 0;
const SHAPE_TAG: u8 = 1;

/// Valid coordinates in degrees.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    longitude: f64,
    latitude: f64,
}

#[derive(Debug)]
pub(crate) enum GeoTest {
    Box {
        bottom_left: Position,
        top_right: Position,
    },
    Circle {
        center: Position,
        radius_meters: f64,
    },
    /// `geoWithin` with a `geometry`. It matches only points and ignores other stored shapes.
    PointsWithin(Shape),
    Within(Shape),
    Intersects(Shape),
    Disjoint(Shape),
    Contains(Geometry),
}

/// The geometry of a query. A polygon is compared with a point in the plane, unless it wraps around
/// the sphere and is valid there. All other pairs are compared on the sphere.
#[derive(Debug)]
pub(crate) struct Shape {
    flat: Option<Polygons>,
    point: Option<Geometry>,
    /// An error for a polygon that is valid only in the plane.
    spherical: Result<Region>,
}

/// The stored form of a GeoJSON object, if it is valid.
pub(crate) fn encode(object: &RawDocument, has_shapes: bool) -> Option<Vec<u8>> {
    let is_point = raw::field(object, "type")?.as_str()? == "Point";
    if !is_point && !has_shapes {
        return None;
    }
    let geometry = Geometry::parse_stored(RawBsonRef::Document(object)).ok()?;
    let Some(point) = geometry.flat_point() else {
        return Some([&[SHAPE_TAG], object.as_bytes()].concat());
    };
    Point::from_degrees(point.x, point.y)?;
    Some(
        [
            &[POINT_TAG][..],
            &encode_double(point.y),
            &encode_double(point.x),
        ]
        .concat(),
    )
}

impl Position {
    pub(super) fn parse(setting: &Setting<'_>) -> Result<Position> {
        let stored = setting
            .value
            .as_document()
            .and_then(|object| encode(object, false));
        let position = stored.and_then(|stored| Position::decode(&stored));
        position.ok_or_else(|| {
            setting.error("must be a GeoJSON point with a valid longitude and latitude")
        })
    }

    pub fn decode(stored: &[u8]) -> Option<Position> {
        let (latitude, longitude) = stored.strip_prefix(&[POINT_TAG])?.split_at_checked(8)?;
        Some(Position {
            longitude: Kind::Double.decode_number(longitude),
            latitude: Kind::Double.decode_number(latitude),
        })
    }

    pub fn meters_to(self, other: Position) -> f64 {
        let point = |it: Position| Point::from_degrees(it.longitude, it.latitude);
        let radians = point(self).zip(point(other)).map(|(a, b)| a.distance(b));
        radians.unwrap_or(f64::INFINITY) * EARTH_RADIUS_METERS
    }
}

impl Shape {
    fn parse(setting: &Setting<'_>, relation: Relation) -> Result<Shape> {
        match (Polygons::parse(setting.value), region(setting, relation)) {
            (None, Err(error)) => Err(error),
            (flat, spherical) => Ok(Shape {
                flat: flat.filter(|it| !it.wraps || spherical.is_err()),
                point: Position::parse(setting)
                    .ok()
                    .and_then(|_| Geometry::parse_stored(setting.value).ok()),
                spherical,
            }),
        }
    }

    fn matches(&self, relation: Relation, stored: RawBsonRef<'_>) -> Option<bool> {
        if let Some(point) = &self.point
            && let Some(polygons) = Polygons::parse(stored).filter(|it| !it.wraps)
        {
            return polygons.contains(point);
        }
        let geometry = &Geometry::parse_stored(stored).ok()?;
        let in_plane = self.flat.as_ref().and_then(|it| it.contains(geometry));
        in_plane.or_else(|| Some(self.spherical.as_ref().ok()?.matches(relation, geometry)))
    }
}

impl GeoTest {
    pub(super) fn read_within(options: &mut Options<'_>) -> Result<GeoTest> {
        match options.one_of(&["box", "circle", "geometry"])? {
            ("box", corners) => corners.options(|it| {
                let bottom_left = Position::parse(&it.required("bottomLeft")?)?;
                let top_right = Position::parse(&it.required("topRight")?)?;
                Ok(GeoTest::Box {
                    bottom_left,
                    top_right,
                })
            }),
            ("circle", circle) => circle.options(|it| {
                let center = Position::parse(&it.required("center")?)?;
                match it.required("radius")?.number()? {
                    radius_meters @ 0.0.. => Ok(GeoTest::Circle {
                        center,
                        radius_meters,
                    }),
                    _ => Err(it.error("cannot have a negative \"radius\"")),
                }
            }),
            (_, geometry) => Ok(GeoTest::PointsWithin(Shape::parse(
                &geometry,
                Relation::Within,
            )?)),
        }
    }

    pub(super) fn read_shape(options: &mut Options<'_>) -> Result<GeoTest> {
        let geometry = options.required("geometry")?;
        let relations = ["contains", "disjoint", "intersects", "within"].map(|name| (name, name));
        Ok(match options.required("relation")?.choice(&relations)? {
            "within" => GeoTest::Within(Shape::parse(&geometry, Relation::Within)?),
            "intersects" => GeoTest::Intersects(Shape::parse(&geometry, Relation::Intersects)?),
            "disjoint" => GeoTest::Disjoint(Shape::parse(&geometry, Relation::Intersects)?),
            _ => {
                region(&geometry, Relation::Intersects)?;
                let parsed = Geometry::parse_stored(geometry.value);
                GeoTest::Contains(
                    parsed.map_err(|error| geometry.error(format_args!("is invalid: {error}")))?,
                )
            }
        })
    }

    pub fn needs_shapes(&self) -> bool {
        !matches!(
            self,
            GeoTest::Box { .. } | GeoTest::Circle { .. } | GeoTest::PointsWithin(_)
        )
    }

    /// The stored values that the query's geometry cannot be compared with, and the error for them.
    pub fn incomparable(&self) -> Option<(ValueRange, &DocumentError)> {
        let (GeoTest::Within(shape) | GeoTest::Intersects(shape) | GeoTest::Disjoint(shape)) = self
        else {
            return None;
        };
        let error = shape.spherical.as_ref().err()?;
        Some((
            ValueRange {
                start: vec![SHAPE_TAG],
                end: None,
            },
            error,
        ))
    }

    /// A range of encoded values that contains every stored geometry that can match.
    pub fn candidates(&self) -> ValueRange {
        let (south, north) = match self {
            GeoTest::Box {
                bottom_left,
                top_right,
            } => (bottom_left.latitude, top_right.latitude),
            GeoTest::Circle {
                center,
                radius_meters,
            } => {
                let degrees =
                    radius_meters / EARTH_RADIUS_METERS * (180.0 / std::f64::consts::PI) + 1e-6;
                (center.latitude - degrees, center.latitude + degrees)
            }
            _ => return ValueRange::ALL,
        };
        let bound = |latitude| [&[POINT_TAG][..], &encode_double(latitude)].concat();
        ValueRange {
            start: bound(south),
            end: Some(bound(north.next_up())),
        }
    }

    /// Whether a document with these stored geometries matches.
    pub fn matches<'v>(
        &self,
        stored: impl Iterator<Item = &'v [u8]>,
        poll: impl Fn(usize) -> Result<()>,
    ) -> Result<bool> {
        let needs_all = matches!(self, GeoTest::Within(_) | GeoTest::Disjoint(_));
        // A polygon test counts as much more work, because the query's geometry can have any number
        // of vertices.
        let work = match self {
            GeoTest::Box { .. } | GeoTest::Circle { .. } => 64,
            _ => 4096,
        };
        for geometry in stored {
            poll(work + geometry.len())?;
            if (self.holds(geometry) == Some(true)) != needs_all {
                return Ok(!needs_all);
            }
        }
        Ok(needs_all)
    }

    fn holds(&self, stored: &[u8]) -> Option<bool> {
        let relates =
            |shape: &Shape, relation| with_geojson(stored, |it| shape.matches(relation, it));
        match self {
            GeoTest::Box {
                bottom_left,
                top_right,
            } => {
                let Position {
                    longitude,
                    latitude,
                } = Position::decode(stored)?;
                let (west, east) = (bottom_left.longitude, top_right.longitude);
                // A box whose left edge is east of its right edge crosses the antimeridian.
                let is_between = if west <= east {
                    west <= longitude && longitude <= east
                } else {
                    west <= longitude || longitude <= east
                };
                Some(is_between && (bottom_left.latitude..=top_right.latitude).contains(&latitude))
            }
            GeoTest::Circle {
                center,
                radius_meters,
            } => Some(center.meters_to(Position::decode(stored)?) <= *radius_meters),
            GeoTest::PointsWithin(shape) => {
                Position::decode(stored).and_then(|_| relates(shape, Relation::Within))
            }
            GeoTest::Within(shape) => relates(shape, Relation::Within),
            GeoTest::Intersects(shape) => relates(shape, Relation::Intersects),
            GeoTest::Disjoint(shape) => Some(!relates(shape, Relation::Intersects)?),
            GeoTest::Contains(geometry) => with_geojson(stored, |it| {
                if geometry.flat_point().is_some()
                    && let Some(polygons) = Polygons::parse(it).filter(|it| !it.wraps)
                {
                    return polygons.contains(geometry);
                }
                // Containing a point is tested as intersection, which also works if the stored
                // geometry is a point or a line.
                let relation = if geometry.flat_point().is_some() {
                    Relation::Intersects
                } else {
                    Relation::Within
                };
                let region = Region::parse("$geometry", it).ok()?;
                Some(region.supports(relation) && region.matches(relation, geometry))
            }),
        }
    }
}

fn with_geojson(stored: &[u8], test: impl FnOnce(RawBsonRef<'_>) -> Option<bool>) -> Option<bool> {
    let Some(Position {
        longitude,
        latitude,
    }) = Position::decode(stored)
    else {
        return test(RawBsonRef::Document(
            RawDocument::from_bytes(stored.get(1..)?).ok()?,
        ));
    };
    test(RawBsonRef::Document(
        &rawdoc! { "x": longitude, "y": latitude },
    ))
}

fn region(setting: &Setting<'_>, relation: Relation) -> Result<Region> {
    if setting
        .value
        .as_document()
        .and_then(|it| raw::field(it, "type"))
        .is_none()
    {
        return Err(setting.error("must be a GeoJSON object"));
    }
    let region = Region::parse("$geometry", setting.value);
    let region = region.map_err(|error| setting.error(format_args!("is invalid: {error}")))?;
    if !region.supports(relation) {
        return Err(setting.error("must be a Polygon or a MultiPolygon"));
    }
    Ok(region)
}
