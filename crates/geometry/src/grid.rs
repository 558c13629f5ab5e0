//! The cells of a `2d` index: a quadtree over a square of the plane.

use crate::cell::{self, Cell, CellId, LEAF_DIAMETER_MAX};
use crate::covering::{self, Annulus, Overlap};
use crate::flat::{FlatPoint, Rectangle};
use crate::point::{Point, RADIANS_PER_DEGREE};
use crate::region::{Area, Region};

/// The square from `min` to `max` on both axes, divided into 2^bits cells along each axis. The
/// cells of a covering are disjoint and ascending, and one of them contains the cell of each
/// matching point.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Grid {
    level: u8,
    min: f64,
    max: f64,
}

impl Grid {
    /// Returns `None` unless `bits` is in 1..=32 and `max - min` is positive and finite. More than
    /// 30 bits are treated as 30, which changes no query result.
    pub fn new(bits: u8, min: f64, max: f64) -> Option<Grid> {
        let level = bits.min(CellId::LEVEL_MAX);
        let is_valid = (1..=32).contains(&bits) && min < max && (max - min).is_finite();
        is_valid.then_some(Grid { level, min, max })
    }

    /// The index key of `point`; None if it is outside the closed square.
    pub fn cell(&self, point: FlatPoint) -> Option<CellId> {
        let index = |coordinate: f64| {
            let fraction = (coordinate - self.min) / (self.max - self.min);
            let is_inside = (self.min..=self.max).contains(&coordinate);
            is_inside.then(|| cell::index_at(fraction, self.level))
        };
        let cell = Cell {
            face: 0,
            level: self.level,
            i: index(point.x)?,
            j: index(point.y)?,
        };
        Some(cell.id())
    }

    /// Covers a flat region or a `$centerSphere`; None for a `$geometry`.
    pub fn cover(&self, region: &Region, cells_max: usize) -> Option<Vec<CellId>> {
        match &region.0 {
            Area::Flat(shape) => Some(self.cover_by(cells_max, |cell| shape.overlap(cell))),
            Area::Cap(cap) => Some(self.cover_spherical_annulus(cap, cells_max)),
            Area::Shapes(_) | Area::OutOfRange => None,
        }
    }

    /// Covers an annulus of the plane.
    pub fn cover_annulus(&self, annulus: &Annulus<FlatPoint>, cells_max: usize) -> Vec<CellId> {
        self.cover_by(cells_max, |cell| cell.overlap_with(annulus))
    }

    /// Covers the longitudes and latitudes in an annulus of the sphere, which may span the
    /// antimeridian or a pole.
    pub fn cover_spherical_annulus(&self, annulus: &Annulus, cells_max: usize) -> Vec<CellId> {
        self.cover_by(cells_max, |cell| {
            match cell.spherical_distances(annulus.center) {
                Some([nearest, farthest]) => annulus.overlap(nearest, farthest),
                None => Overlap::None,
            }
        })
    }

    /// The coordinate range of both axes, as `[min, max]`.
    pub fn bounds(&self) -> [f64; 2] {
        [self.min, self.max]
    }

    pub(crate) fn level(&self) -> u8 {
        self.level
    }

    /// The area of `cell`, with a margin that exceeds the rounding errors here and in `Grid::cell`.
    pub(crate) fn rectangle(&self, cell: Cell) -> Rectangle {
        let margin = self.min.abs().max(self.max.abs()) * 1e-14;
        let at = |fraction: f64| self.min + fraction * (self.max - self.min);
        let [x, y] = cell.extent();
        let corner = |end: usize, margin: f64| FlatPoint {
            x: at(x[end]) + margin,
            y: at(y[end]) + margin,
        };
        Rectangle {
            min: corner(0, -margin),
            max: corner(1, margin),
        }
    }

    fn cover_by(&self, cells_max: usize, overlap: impl Fn(&Rectangle) -> Overlap) -> Vec<CellId> {
        let root = std::iter::once(Cell::face(0));
        covering::cover(root, self.level, cells_max, |cell| {
            overlap(&self.rectangle(cell))
        })
    }
}

impl Rectangle {
    /// Lower and upper bounds on the great-circle distance from `center` to the rectangle, read as
    /// longitudes and latitudes. `None` if the rectangle is entirely outside their valid range.
    pub(crate) fn spherical_distances(&self, center: Point) -> Option<[f64; 2]> {
        let (west, east) = (self.min.x.max(-180.0), self.max.x.min(180.0));
        let (south, north) = (self.min.y.max(-90.0), self.max.y.min(90.0));
        let middle = Point::from_degrees((west + east) / 2.0, (south + north) / 2.0);
        let middle = middle.filter(|_| west <= east && south <= north)?;
        // The radius is bounded by a path from the middle along a meridian and then along a
        // parallel, which can reach any point of the rectangle.
        let widest = libm::cos(south.max(-north).max(0.0) * RADIANS_PER_DEGREE);
        let degrees = (north - south + (east - west) * widest) / 2.0;
        let radius = degrees * RADIANS_PER_DEGREE + LEAF_DIAMETER_MAX;
        let distance = center.distance(middle);
        Some([(distance - radius).max(0.0), distance + radius])
    }
}
