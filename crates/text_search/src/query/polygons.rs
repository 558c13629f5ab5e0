//! GeoJSON polygons whose edges are straight in longitude and latitude, as in Atlas Search. MongoDB's
//! other geospatial queries follow great circles instead. A ring may cross itself. A polygon
//! includes its edges, and those of its holes.

use std::sync::OnceLock;

use bson::RawBsonRef;
use document::raw;
use geometry::{FlatPoint, Geometry};

use super::bounds_tree::{Bounds, BoundsTree};

/// A `Polygon` or a `MultiPolygon`.
#[derive(Debug)]
pub(super) struct Polygons {
    rings: BoundsTree<Ring>,
    /// Whether, on the sphere, an edge crosses the antimeridian or reaches a pole.
    pub wraps: bool,
}

#[derive(Debug)]
struct Ring {
    points: Vec<FlatPoint>,
    /// Built when a point first falls within the ring's bounds.
    edges: OnceLock<BoundsTree<usize>>,
    polygon: usize,
    is_hole: bool,
}

impl Polygons {
    /// `None` for other types, for malformed rings, and with a `crs`, which Atlas Search lacks.
    pub fn parse(geojson: RawBsonRef<'_>) -> Option<Polygons> {
        let object = geojson
            .as_document()
            .filter(|it| raw::field(it, "crs").is_none())?;
        let coordinates = raw::field(object, "coordinates")?;
        let polygons = match raw::field(object, "type")?.as_str()? {
            "Polygon" => vec![coordinates],
            "MultiPolygon" => members(coordinates)?.collect(),
            _ => return None,
        };
        let mut rings = Vec::new();
        for (polygon, list) in polygons.into_iter().enumerate() {
            for (at, positions) in members(list)?.enumerate() {
                rings.push(Ring::parse(positions, polygon, at > 0)?);
            }
        }
        let mut edges = rings.iter().flat_map(|it| it.points.windows(2));
        let wraps = edges.any(|it| (it[0].x - it[1].x).abs() >= 180.0 || it[0].y.abs() == 90.0);
        let rings = BoundsTree::new(rings.into_iter().map(|it| (Bounds::of(&it.points), it)));
        Some(Polygons { rings, wraps })
    }

    /// `None` unless `geometry` is a point.
    pub fn contains(&self, geometry: &Geometry) -> Option<bool> {
        let (point, mut enclosing) = (geometry.flat_point()?, Vec::new());
        self.rings.each_in(&Bounds::of(&[point]), |ring| {
            if ring.encloses(point) {
                enclosing.push((ring.polygon, ring.is_hole));
            }
        });
        enclosing.sort_unstable();
        let mut polygons = enclosing.chunk_by(|a, b| a.0 == b.0);
        Some(polygons.any(|it| matches!(it, [(_, false)])))
    }
}

impl Ring {
    fn parse(positions: RawBsonRef<'_>, polygon: usize, is_hole: bool) -> Option<Ring> {
        let is_valid = |it: &FlatPoint| it.x.abs() <= 180.0 && it.y.abs() <= 90.0;
        let points =
            members(positions)?.map(|it| FlatPoint::parse_leading(it).ok().filter(is_valid));
        let points: Vec<_> = points.collect::<Option<_>>()?;
        (points.len() >= 4 && points.first() == points.last()).then(|| Ring {
            points,
            edges: OnceLock::new(),
            polygon,
            is_hole,
        })
    }

    /// Counts the edges that a ray to the east crosses.
    fn encloses(&self, point: FlatPoint) -> bool {
        let edges = self
            .edges
            .get_or_init(|| BoundsTree::new(self.points.windows(2).map(Bounds::of).zip(0..)));
        let (mut is_inside, mut is_on_edge) = (false, false);
        edges.each_in(
            &Bounds::of(&[point, FlatPoint { x: 180.0, ..point }]),
            |at| {
                let (a, b) = (self.points[*at], self.points[at + 1]);
                let side = (b.x - a.x) * (point.y - a.y) - (b.y - a.y) * (point.x - a.x);
                is_on_edge |= side == 0.0 && a.x.min(b.x) <= point.x;
                is_inside ^= (a.y > point.y) != (b.y > point.y) && (side > 0.0) == (b.y > a.y);
            },
        );
        if is_on_edge { !self.is_hole } else { is_inside }
    }
}

/// The members of a non-empty array.
fn members(array: RawBsonRef<'_>) -> Option<impl Iterator<Item = RawBsonRef<'_>>> {
    array
        .as_array()
        .filter(|it| !it.is_empty())
        .map(raw::members)
}

#[cfg(test)]
mod tests {
    use bson::{RawArrayBuf, rawbson};

    use super::*;

    #[test]
    fn a_point_is_compared_with_few_of_many_rings() {
        let corners = || (0..1024).map(|it| (it % 32 * 2, it / 32 * 2));
        let triangles =
            corners().map(|(x, y)| rawbson!([[[x, y], [x + 1, y], [x, y + 1], [x, y]]]));
        let geojson =
            rawbson!({ "type": "MultiPolygon", "coordinates": RawArrayBuf::from_iter(triangles) });
        let polygons = Polygons::parse(geojson.as_raw_bson_ref()).expect("it is valid");
        for ((x, y), offset) in corners().zip([0.2, 0.8, 1.5].into_iter().cycle()) {
            let (x, y) = (f64::from(x) + offset, f64::from(y) + offset);
            let visited = polygons
                .rings
                .each_in(&Bounds::of(&[FlatPoint { x, y }]), |_| {});
            assert!(visited < 40, "{visited}");
            let point =
                Geometry::parse_stored(rawbson!([x, y]).as_raw_bson_ref()).expect("it is valid");
            assert_eq!(polygons.contains(&point), Some(offset < 0.5));
        }
    }
}
