//! Coverings: small sets of cells that together contain an area.

use std::collections::VecDeque;

use crate::cell::{Cell, CellId, Patch};
use crate::point::Point;

/// The points whose distance from `center` is between `min` and `max`, inclusive. Distances are in
/// radians around a [`Point`], and in coordinate units around a [`crate::FlatPoint`]. If `min` is
/// 0, this is a spherical cap or a disk.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Annulus<Center = Point> {
    /// The point that distances are measured from.
    pub center: Center,
    /// The inner radius.
    pub min: f64,
    /// The outer radius, which may be infinite.
    pub max: f64,
}

/// How much of a cell an area covers. `Partial` is always a safe answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overlap {
    None,
    Partial,
    Full,
}

impl Annulus {
    /// Returns disjoint cells, in ascending order, that cover the annulus. There are at most
    /// `cells_max`, or one for each cube face that the annulus touches if that is more.
    pub fn cover(&self, cells_max: usize) -> Vec<CellId> {
        cover(Cell::faces(), CellId::LEVEL_MAX, cells_max, |cell| {
            let patch = Patch::padded(cell);
            match patch.distance(self.center.0) {
                nearest if nearest > self.max => Overlap::None,
                nearest => self.overlap(nearest, patch.distance_max(self.center.0)),
            }
        })
    }
}

impl<Center> Annulus<Center> {
    /// The overlap with a cell whose points lie between `nearest` and `farthest` from the center.
    pub(crate) fn overlap(&self, nearest: f64, farthest: f64) -> Overlap {
        if nearest > self.max || farthest < self.min {
            Overlap::None
        } else if nearest >= self.min && farthest <= self.max {
            Overlap::Full
        } else {
            Overlap::Partial
        }
    }
}

/// Subdivides partly covered cells, largest first, while the result stays within `cells_max`.
pub(crate) fn cover(
    roots: impl Iterator<Item = Cell>,
    level_max: u8,
    cells_max: usize,
    overlap: impl Fn(Cell) -> Overlap,
) -> Vec<CellId> {
    let classify = |cell| Some((cell, overlap(cell))).filter(|(_, part)| *part != Overlap::None);
    let mut open: VecDeque<(Cell, Overlap)> = roots.filter_map(classify).collect();
    let mut cells = Vec::new();
    while let Some((cell, part)) = open.pop_front() {
        if part == Overlap::Partial && cell.level < level_max {
            let children = [0, 1, 2, 3].map(|quadrant| classify(cell.child(quadrant)));
            let count = children.iter().flatten().count();
            if count <= 1 || cells.len() + open.len() + count <= cells_max {
                open.extend(children.into_iter().flatten());
                continue;
            }
        }
        cells.push(cell.id());
    }
    cells.sort_unstable();
    merge_siblings(cells)
}

/// Replaces each complete set of four siblings with their parent. `cells` must be sorted.
fn merge_siblings(cells: Vec<CellId>) -> Vec<CellId> {
    let mut merged = Vec::with_capacity(cells.len());
    for mut cell in cells {
        while let Some(parent) = cell.parent()
            && let Some([earlier @ .., last]) = parent.children()
            && last == cell
            && merged.ends_with(&earlier)
        {
            merged.truncate(merged.len() - earlier.len());
            cell = parent;
        }
        merged.push(cell);
    }
    merged
}
