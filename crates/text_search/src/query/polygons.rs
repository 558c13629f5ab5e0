//! GeoJSON polygons whose edges are straight in longitude and latitude, as in Atlas Search. MongoDB's
//! other geospatial queries follow great circles instead. A ring may cross itself.

use std::sync::OnceLock;

use bson::{RawArrayBuf, RawBsonRef, rawbson};
use document::raw;
use geometry::{FlatPoint, Geometry, Region, Relation};

/// A `Polygon` or a `MultiPolygon`.
#[derive(Debug)]
pub(super) struct Polygons {
    /// A k-d tree: the middle of a slice is its root, and the two halves are its subtrees.
    rings: Vec<Ring>,
    /// Whether, on the sphere, an edge crosses the antimeridian or reaches a pole.
    pub wraps: bool,
}

#[derive(Debug)]
struct Ring {
    points: Vec<FlatPoint>,
    /// Built when a point first falls within `bounds`.
    region: OnceLock<Option<Box<Region>>>,
    polygon: usize,
    is_hole: bool,
    bounds: Bounds,
    subtree_bounds: Bounds,
}

/// The least and the greatest longitude, and the same for the latitude.
#[derive(Debug, Clone, Copy)]
struct Bounds([[f64; 2]; 2]);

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
        arrange(&mut rings);
        Some(Polygons { rings, wraps })
    }

    /// `None` unless `geometry` is a point.
    pub fn contains(&self, geometry: &Geometry) -> Option<bool> {
        let (point, mut enclosing) = (geometry.flat_point()?, Vec::new());
        each_near(&self.rings, point, &mut |ring| {
            if ring.bounds.contains(point) && ring.encloses(geometry) {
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
        let bounds = points
            .iter()
            .map(|it| Bounds([[it.x; 2], [it.y; 2]]))
            .reduce(Bounds::union)?;
        (points.len() >= 4 && points.first() == points.last()).then(|| Ring {
            points,
            region: OnceLock::new(),
            polygon,
            is_hole,
            bounds,
            subtree_bounds: bounds,
        })
    }

    fn encloses(&self, point: &Geometry) -> bool {
        let region = self.region.get_or_init(|| {
            let pairs =
                RawArrayBuf::from_iter(self.points[1..].iter().map(|it| rawbson!([it.x, it.y])));
            Region::parse("$polygon", RawBsonRef::Array(&pairs))
                .ok()
                .map(Box::new)
        });
        region
            .as_ref()
            .is_some_and(|it| it.matches(Relation::Within, point))
    }
}

impl Bounds {
    fn union(self, other: Bounds) -> Bounds {
        let (a, b) = (self.0, other.0);
        Bounds([0, 1].map(|axis| [a[axis][0].min(b[axis][0]), a[axis][1].max(b[axis][1])]))
    }

    fn contains(&self, point: FlatPoint) -> bool {
        let [[west, east], [south, north]] = self.0;
        (west..=east).contains(&point.x) && (south..=north).contains(&point.y)
    }
}

/// Builds the tree, splitting along the axis on which the rings' corners are spread more widely.
fn arrange(rings: &mut [Ring]) {
    let corners = rings
        .iter()
        .map(|it| Bounds(it.bounds.0.map(|[least, _]| [least; 2])));
    let Some(Bounds([[west, east], [south, north]])) = corners.reduce(Bounds::union) else {
        return;
    };
    let corner = |ring: &Ring| ring.bounds.0[usize::from(north - south > east - west)][0];
    let (low, root, high) =
        rings.select_nth_unstable_by(rings.len() / 2, |a, b| corner(a).total_cmp(&corner(b)));
    root.subtree_bounds = low
        .iter()
        .chain(&*high)
        .fold(root.bounds, |all, it| all.union(it.bounds));
    arrange(low);
    arrange(high);
}

/// Visits at least the rings whose bounds contain `point`.
fn each_near(rings: &[Ring], point: FlatPoint, visit: &mut impl FnMut(&Ring)) {
    if let (low, [root, high @ ..]) = rings.split_at(rings.len() / 2)
        && root.subtree_bounds.contains(point)
    {
        visit(root);
        each_near(low, point, visit);
        each_near(high, point, visit);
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
            let (x, y, mut visited) = (f64::from(x) + offset, f64::from(y) + offset, 0);
            each_near(&polygons.rings, FlatPoint { x, y }, &mut |_| visited += 1);
            assert!(visited < 40, "{visited}");
            let point =
                Geometry::parse_stored(rawbson!([x, y]).as_raw_bson_ref()).expect("it is valid");
            assert_eq!(polygons.contains(&point), Some(offset < 0.5));
        }
    }
}
