//! The cell hierarchy of S2 (<https://s2geometry.io/devguide/s2cell_hierarchy>).
//!
//! The sphere is projected onto the six faces of a cube. Each face is a quadtree of 30 levels whose
//! cells are numbered along a Hilbert curve. A quadratic warp evens out their areas. A
//! [`crate::Grid`] uses the numbering of face 0 for the plane.

use std::f64::consts::{FRAC_PI_2, PI};

use crate::edge::Edge;
use crate::point::Point;
use crate::vector::{Bounds, Vector};

/// An upper bound on the diagonal of a leaf cell, in radians.
pub(crate) const LEAF_DIAMETER_MAX: f64 = 3e-9;

const FACE_SHIFT: u32 = 2 * CellId::LEVEL_MAX as u32 + 1;

/// For each orientation of the Hilbert curve, the position of each quadrant (2i + j) along it.
const POSITIONS: [[u8; 4]; 4] = [[0, 1, 3, 2], [0, 3, 1, 2], [2, 3, 1, 0], [2, 1, 3, 0]];
/// For each position along the curve, the XOR mask that gives the orientation within that quadrant.
const TURNS: [u8; 4] = [1, 0, 0, 3];

const X: Vector = Vector([1.0, 0.0, 0.0]);
const Y: Vector = Vector([0.0, 1.0, 0.0]);
const Z: Vector = Vector([0.0, 0.0, 1.0]);
const MINUS_X: Vector = Vector([-1.0, 0.0, 0.0]);
const MINUS_Y: Vector = Vector([0.0, -1.0, 0.0]);
const MINUS_Z: Vector = Vector([0.0, 0.0, -1.0]);

/// The centers of the faces.
pub(crate) const AXES: [Vector; 6] = [X, Y, Z, MINUS_X, MINUS_Y, MINUS_Z];
/// The directions of the face coordinates u and v, for each face.
const FRAMES: [[Vector; 2]; 6] = [
    [Y, Z],
    [MINUS_X, Z],
    [MINUS_X, MINUS_Y],
    [MINUS_Z, MINUS_Y],
    [MINUS_Z, X],
    [Y, X],
];

/// The id of a cell: 3 bits for the face, 2 bits for each level, a 1 bit, and then zeros. The range
/// from [`CellId::range_min`] to [`CellId::range_max`] contains exactly the ids of the cell and its
/// descendants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CellId(u64);

impl CellId {
    /// The level of leaf cells. Faces have level 0.
    pub const LEVEL_MAX: u8 = 30;

    /// The cell with this id; `None` if `bits` is not a valid id.
    pub fn from_bits(bits: u64) -> Option<CellId> {
        let zeros = bits.trailing_zeros();
        (bits >> FACE_SHIFT < 6 && zeros < FACE_SHIFT && zeros.is_multiple_of(2))
            .then_some(CellId(bits))
    }

    /// The id as a number. Numbers sort in the same order as `CellId`s.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// The six cells of level 0.
    pub fn faces() -> impl Iterator<Item = CellId> {
        Cell::faces().map(Cell::id)
    }

    /// The depth in the hierarchy.
    pub fn level(self) -> u8 {
        CellId::LEVEL_MAX - (self.0.trailing_zeros() / 2) as u8
    }

    /// The first leaf in the cell.
    pub fn range_min(self) -> CellId {
        CellId(self.0 - (self.marker() - 1))
    }

    /// The last leaf in the cell.
    pub fn range_max(self) -> CellId {
        CellId(self.0 + (self.marker() - 1))
    }

    /// Whether `other` is this cell or a descendant.
    pub fn contains(self, other: CellId) -> bool {
        (self.range_min()..=self.range_max()).contains(&other)
    }

    /// The cell one level up; None for a face.
    pub fn parent(self) -> Option<CellId> {
        let marker = self.marker() << 2;
        (self.level() > 0).then(|| CellId(self.0 & marker.wrapping_neg() | marker))
    }

    /// The larger cells that contain this one, smallest first.
    pub fn ancestors(self) -> impl Iterator<Item = CellId> {
        std::iter::successors(self.parent(), |cell| cell.parent())
    }

    /// The four cells one level down, ascending; None for a leaf.
    pub fn children(self) -> Option<[CellId; 4]> {
        let marker = self.marker() >> 2;
        let start = self.0 - self.marker();
        (marker > 0).then(|| [1, 3, 5, 7].map(|odd| CellId(start + odd * marker)))
    }

    /// A lower bound on the distance in radians from `point` to any point in this cell of the
    /// sphere. The bound is tight except for rounding.
    pub fn distance(self, point: Point) -> f64 {
        Patch::padded(Cell::of(self)).distance(point.0)
    }

    fn marker(self) -> u64 {
        1 << self.0.trailing_zeros()
    }
}

/// A cell by its column and row among the 2^level × 2^level cells of a face.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cell {
    pub face: u8,
    pub level: u8,
    pub i: u32,
    pub j: u32,
}

impl Cell {
    pub fn face(face: u8) -> Cell {
        Cell {
            face,
            level: 0,
            i: 0,
            j: 0,
        }
    }

    pub fn faces() -> impl Iterator<Item = Cell> {
        (0..6).map(Cell::face)
    }

    pub fn leaf(point: Vector) -> Cell {
        let size = |axis: usize| point.0[axis].abs();
        let larger = usize::from(size(1) >= size(0));
        let axis = if size(2) >= size(larger) { 2 } else { larger };
        let face = if point.0[axis] < 0.0 { axis + 3 } else { axis };
        let [i, j] = FRAMES[face].map(|direction| {
            let fraction = warp(point.dot(direction) / size(axis));
            index_at(fraction, CellId::LEVEL_MAX)
        });
        Cell {
            face: face as u8,
            level: CellId::LEVEL_MAX,
            i,
            j,
        }
    }

    pub fn of(id: CellId) -> Cell {
        let mut cell = Cell::face((id.0 >> FACE_SHIFT) as u8);
        let mut orientation = cell.face & 1;
        for level in 1..=u32::from(id.level()) {
            let position = (id.0 >> (FACE_SHIFT - 2 * level) & 3) as u8;
            let quadrant = POSITIONS[usize::from(orientation)]
                .iter()
                .position(|candidate| *candidate == position);
            cell = cell.child(quadrant.expect("each row is a permutation") as u32);
            orientation ^= TURNS[usize::from(position)];
        }
        cell
    }

    pub fn id(self) -> CellId {
        let mut bits = u64::from(self.face);
        let mut orientation = self.face & 1;
        for shift in (0..self.level).rev() {
            let quadrant = (self.i >> shift & 1) << 1 | self.j >> shift & 1;
            let position = POSITIONS[usize::from(orientation)][quadrant as usize];
            bits = bits << 2 | u64::from(position);
            orientation ^= TURNS[usize::from(position)];
        }
        CellId((bits << 1 | 1) << (2 * (CellId::LEVEL_MAX - self.level)))
    }

    pub fn child(self, quadrant: u32) -> Cell {
        Cell {
            face: self.face,
            level: self.level + 1,
            i: self.i << 1 | quadrant >> 1,
            j: self.j << 1 | quadrant & 1,
        }
    }

    /// The start and end of the column and of the row, as fractions of the face.
    pub fn extent(self) -> [[f64; 2]; 2] {
        let count = f64::from(1_u32 << self.level);
        [self.i, self.j].map(|index| [f64::from(index) / count, f64::from(index + 1) / count])
    }
}

/// The index of the column or row at `level` that contains `fraction`, a position across the face
/// from 0 to 1.
pub(crate) fn index_at(fraction: f64, level: u8) -> u32 {
    let count = 1_u32 << level;
    ((fraction * f64::from(count)) as u32).min(count - 1)
}

/// The closed area of a cell on the sphere.
pub(crate) struct Patch {
    face: usize,
    u: [f64; 2],
    v: [f64; 2],
    /// The poles of four hemispheres whose intersection is the patch.
    pub poles: [Vector; 4],
}

impl Patch {
    pub fn exact(cell: Cell) -> Patch {
        Patch::new(cell, 0.0)
    }

    /// The patch of the leaf cell of `point`. Rounding can assign a point to a cell that it lies
    /// just outside of, for example on the antimeridian. The patch is then widened to include the
    /// point.
    pub fn around(point: Vector) -> Patch {
        let leaf = Cell::leaf(point);
        match Patch::exact(leaf) {
            exact if exact.contains(point) => exact,
            _ => Patch::new(leaf, 1e-15),
        }
    }

    /// A patch slightly larger than the cell, so that rounding cannot make a covering miss a match.
    pub fn padded(cell: Cell) -> Patch {
        Patch::new(cell, 1e-12)
    }

    fn new(cell: Cell, margin: f64) -> Patch {
        let face = usize::from(cell.face);
        let [u, v] = cell
            .extent()
            .map(|[start, end]| [unwarp(start) - margin, unwarp(end) + margin]);
        let (axis, [along_u, along_v]) = (AXES[face], FRAMES[face]);
        let poles = [
            along_u - axis * u[0],
            axis * u[1] - along_u,
            along_v - axis * v[0],
            axis * v[1] - along_v,
        ];
        Patch { face, u, v, poles }
    }

    pub fn center(&self) -> Vector {
        self.at((self.u[0] + self.u[1]) / 2.0, (self.v[0] + self.v[1]) / 2.0)
    }

    pub fn contains(&self, point: Vector) -> bool {
        self.poles.iter().all(|pole| pole.dot(point) >= 0.0)
    }

    /// A conservative intersection test: false only if the patch has no point in `bounds`.
    #[inline]
    pub fn may_enter(&self, bounds: &Bounds) -> bool {
        self.poles.iter().all(|pole| bounds.reach(*pole) >= 0.0)
    }

    /// The distance from `point` to the nearest point of the patch.
    pub fn distance(&self, point: Vector) -> f64 {
        if self.contains(point) {
            return 0.0;
        }
        let corners = self.corners();
        let mut nearest = corners[0];
        for (index, start) in corners.into_iter().enumerate() {
            let end = corners[(index + 1) % 4];
            let candidate = Edge { start, end }.nearest(point);
            if point.separation(candidate) < point.separation(nearest) {
                nearest = candidate;
            }
        }
        point.angle(nearest)
    }

    /// The distance from `point` to the farthest point of the patch.
    pub fn distance_max(&self, point: Vector) -> f64 {
        let [mut farthest, others @ ..] = self.corners();
        for corner in others {
            if point.separation(corner) > point.separation(farthest) {
                farthest = corner;
            }
        }
        // A cap around `point` that is smaller than a hemisphere is convex, so it contains the
        // patch if it contains the corners. Otherwise the farthest point is the one nearest to the
        // antipode.
        match point.angle(farthest) {
            distance if distance < FRAC_PI_2 => distance,
            _ => PI - self.distance(-point),
        }
    }

    fn corners(&self) -> [Vector; 4] {
        [(0, 0), (1, 0), (1, 1), (0, 1)].map(|(i, j)| self.at(self.u[i], self.v[j]))
    }

    fn at(&self, u: f64, v: f64) -> Vector {
        let [along_u, along_v] = FRAMES[self.face];
        (AXES[self.face] + along_u * u + along_v * v).normalized()
    }
}

/// Maps a face coordinate in `[-1, 1]` to a fraction of the face, with S2's quadratic projection.
fn warp(coordinate: f64) -> f64 {
    if coordinate >= 0.0 {
        0.5 * (1.0 + 3.0 * coordinate).sqrt()
    } else {
        1.0 - 0.5 * (1.0 - 3.0 * coordinate).sqrt()
    }
}

fn unwarp(fraction: f64) -> f64 {
    if fraction >= 0.5 {
        (4.0 * fraction * fraction - 1.0) / 3.0
    } else {
        (1.0 - 4.0 * (1.0 - fraction) * (1.0 - fraction)) / 3.0
    }
}
