//! Presents the cells of a `2d` or `2dsphere` index to a nearest-neighbor search as a tree, with
//! bounds on the distance from the search center to each cell. Only queries use these bounds, so
//! they are not part of the log or index formats.

use std::f64::consts::FRAC_PI_2;

use crate::cell::{Cell, CellId, LEAF_DIAMETER_MAX, Patch};
use crate::covering::Annulus;
use crate::flat::FlatPoint;
use crate::grid::Grid;
use crate::point::{Point, RADIANS_PER_DEGREE};
use crate::region::Region;
use crate::stored::Geometry;

/// The space that the cells of an index divide.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Space {
    /// A `2dsphere` index.
    Sphere,
    /// A `2d` index.
    Plane(Grid),
}

/// A point that distances are measured from: in radians on the sphere, or in coordinate units in
/// the plane. A search of [`Space::Sphere`] from a center in the plane finds nothing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Center {
    coordinates: FlatPoint,
    on_sphere: Option<Point>,
}

impl Center {
    /// A center for Euclidean distances.
    pub fn in_plane(coordinates: FlatPoint) -> Center {
        Center {
            coordinates,
            on_sphere: None,
        }
    }

    /// A center for great-circle distances; `None` unless `coordinates` are a valid longitude and
    /// latitude.
    pub fn on_sphere(coordinates: FlatPoint) -> Option<Center> {
        Some(Center {
            coordinates,
            on_sphere: Some(Point::from_degrees(coordinates.x, coordinates.y)?),
        })
    }

    /// Whether distances from this center are great-circle distances.
    pub fn is_on_sphere(self) -> bool {
        self.on_sphere.is_some()
    }

    /// The distance to `geometry`. `None` if the center is in the plane and `geometry` is not a
    /// point, or if the center is on the sphere and `geometry` is a legacy pair that is out of
    /// range.
    pub fn distance(self, geometry: &Geometry) -> Option<f64> {
        match self.on_sphere {
            Some(point) => geometry.distance(point),
            None => Some(self.coordinates.distance(geometry.flat_point()?)),
        }
    }
}

impl Space {
    /// The cells of level 0.
    pub fn roots(self) -> impl Iterator<Item = CellId> {
        CellId::faces().take(if self == Space::Sphere { 6 } else { 1 })
    }

    /// The level of the cells that points are indexed under.
    pub fn level_max(self) -> u8 {
        match self {
            Space::Sphere => CellId::LEVEL_MAX,
            Space::Plane(grid) => grid.level(),
        }
    }

    /// The cell that a point at `center` is indexed under.
    pub fn leaf(self, center: Center) -> Option<CellId> {
        match self {
            Space::Sphere => center.on_sphere.map(Point::cell),
            Space::Plane(grid) => grid.cell(center.coordinates),
        }
    }

    /// The approximate width of a cell at `level`, in the distance unit of `center`.
    pub fn width(self, level: u8, center: Center) -> f64 {
        let root = match self {
            Space::Sphere => FRAC_PI_2,
            Space::Plane(grid) => {
                let [min, max] = grid.bounds();
                (max - min) * center.on_sphere.map_or(1.0, |_| RADIANS_PER_DEGREE)
            }
        };
        root / f64::from(1_u32 << level)
    }

    /// A lower bound on the distance from `center` to any point in `cell`; `None` if that distance
    /// is undefined for the whole cell.
    pub fn nearest(self, cell: CellId, center: Center) -> Option<f64> {
        match self {
            // Most calls are for leaf cells, where the distance to the middle of the cell is
            // cheaper to compute and gives a tight enough bound.
            Space::Sphere if cell.level() == CellId::LEVEL_MAX => {
                let middle = Patch::exact(Cell::of(cell)).center();
                Some((center.on_sphere?.0.angle(middle) - LEAF_DIAMETER_MAX).max(0.0))
            }
            Space::Sphere => Some(cell.distance(center.on_sphere?)),
            Space::Plane(grid) => Some(plane_distances(grid, cell, center)?[0]),
        }
    }

    /// An upper bound on the distance from `center` to any point in `cell`.
    pub fn farthest(self, cell: CellId, center: Center) -> f64 {
        let farthest = match self {
            Space::Sphere => center
                .on_sphere
                .map(|point| Patch::padded(Cell::of(cell)).distance_max(point.0)),
            Space::Plane(grid) => plane_distances(grid, cell, center).map(|[_, it]| it),
        };
        farthest.unwrap_or(f64::INFINITY)
    }

    /// Covers `region` with cells of this space; see [`Region::cover`] and [`Grid::cover`].
    pub fn cover(self, region: &Region, cells_max: usize) -> Option<Vec<CellId>> {
        match self {
            Space::Sphere => region.cover(cells_max),
            Space::Plane(grid) => grid.cover(region, cells_max),
        }
    }

    /// Covers the points within distance `max` of `center`.
    pub fn cover_around(self, center: Center, max: f64, cells_max: usize) -> Vec<CellId> {
        let min = 0.0;
        match (self, center.on_sphere) {
            (Space::Sphere, None) => Vec::new(),
            (Space::Sphere, Some(center)) => Annulus { center, min, max }.cover(cells_max),
            (Space::Plane(grid), Some(center)) => {
                grid.cover_spherical_annulus(&Annulus { center, min, max }, cells_max)
            }
            (Space::Plane(grid), None) => {
                let center = center.coordinates;
                grid.cover_annulus(&Annulus { center, min, max }, cells_max)
            }
        }
    }
}

fn plane_distances(grid: Grid, cell: CellId, center: Center) -> Option<[f64; 2]> {
    let rectangle = grid.rectangle(Cell::of(cell));
    match center.on_sphere {
        Some(point) => rectangle.spherical_distances(point),
        None => Some(rectangle.distances(center.coordinates)),
    }
}
