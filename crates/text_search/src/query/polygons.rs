//! GeoJSON polygons whose edges are straight in longitude and latitude, as in Atlas Search. MongoDB's
//! other geospatial queries follow great circles instead. A ring may cross itself.

use std::ops::RangeInclusive;

use bson::{RawArrayBuf, RawBsonRef, rawbson};
use document::raw;
use geometry::{FlatPoint, Geometry, Region, Relation};

/// A `Polygon` or a `MultiPolygon`: for each polygon its outer ring, and then its holes.
#[derive(Debug)]
pub(super) struct Polygons {
    polygons: Vec<Vec<Ring>>,
    pub ring_count: usize,
}

#[derive(Debug)]
struct Ring {
    region: Region,
    latitudes: RangeInclusive<f64>,
}

impl Polygons {
    /// `None` for other types, for malformed rings, and with a `crs`, which Atlas Search lacks.
    pub fn parse(geojson: RawBsonRef<'_>) -> Option<Polygons> {
        let object = geojson
            .as_document()
            .filter(|it| raw::field(it, "crs").is_none())?;
        let coordinates = raw::field(object, "coordinates")?;
        let polygons = match raw::field(object, "type")?.as_str()? {
            "Polygon" => vec![list(coordinates, Ring::parse)?],
            "MultiPolygon" => list(coordinates, |it| list(it, Ring::parse))?,
            _ => return None,
        };
        Some(Polygons {
            ring_count: polygons.iter().map(Vec::len).sum(),
            polygons,
        })
    }

    /// `None` unless `geometry` is a point.
    pub fn contains(&self, geometry: &Geometry) -> Option<bool> {
        let latitude = geometry.flat_point()?.y;
        let encloses = |ring: &Ring| {
            ring.latitudes.contains(&latitude) && ring.region.matches(Relation::Within, geometry)
        };
        let mut polygons = self.polygons.iter();
        Some(polygons.any(|rings| encloses(&rings[0]) && !rings[1..].iter().any(encloses)))
    }
}

impl Ring {
    fn parse(positions: RawBsonRef<'_>) -> Option<Ring> {
        let points = list(positions, |it| {
            FlatPoint::parse_leading(it)
                .ok()
                .filter(|it| it.on_sphere().is_ok())
        })?;
        if points.len() < 4 || points.first() != points.last() {
            return None;
        }
        let pairs = RawArrayBuf::from_iter(points[1..].iter().map(|it| rawbson!([it.x, it.y])));
        let latitudes = || points.iter().map(|it| it.y);
        Some(Ring {
            region: Region::parse("$polygon", RawBsonRef::Array(&pairs)).ok()?,
            latitudes: latitudes().reduce(f64::min)?..=latitudes().reduce(f64::max)?,
        })
    }
}

/// Parses the members of a non-empty array.
fn list<T>(array: RawBsonRef<'_>, parse: impl Fn(RawBsonRef<'_>) -> Option<T>) -> Option<Vec<T>> {
    let array = array.as_array().filter(|it| !it.is_empty())?;
    raw::members(array).map(parse).collect()
}
