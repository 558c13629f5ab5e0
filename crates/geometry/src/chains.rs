//! Chains of edges with a spatial index: a line, or the rings of a polygon.

use std::cell::Cell;
use std::ops::Range;

use crate::box_tree::BoxTree;
use crate::cell::Patch;
use crate::edge::{Edge, Probe};
use crate::vector::{Bounds, Vector};

/// One or more chains of edges. An edge is identified by its number, which is the index of its
/// first vertex in `vertices`.
#[derive(Debug)]
pub(crate) struct Chains {
    vertices: Vec<Vector>,
    /// The range of edge numbers of each chain.
    ranges: Vec<Range<usize>>,
    tree: BoxTree,
}

impl Chains {
    /// Each chain needs at least two vertices, and adjacent vertices must differ. A ring repeats
    /// its first vertex at the end.
    pub fn new(chains: Vec<Vec<Vector>>) -> Chains {
        let mut vertices = Vec::with_capacity(chains.iter().map(Vec::len).sum());
        let mut ranges = Vec::with_capacity(chains.len());
        for chain in chains {
            ranges.push(vertices.len()..vertices.len() + chain.len() - 1);
            vertices.extend(chain);
        }
        let numbers = ranges.iter().cloned().flatten();
        let tree = BoxTree::new(numbers, |number| edge_at(&vertices, number).bounds());
        Chains {
            vertices,
            ranges,
            tree,
        }
    }

    pub fn bounds(&self) -> Bounds {
        self.tree.bounds()
    }

    pub fn ranges(&self) -> &[Range<usize>] {
        &self.ranges
    }

    pub fn numbers(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().cloned().flatten()
    }

    #[inline]
    pub fn edge(&self, number: usize) -> Edge {
        edge_at(&self.vertices, number)
    }

    /// The chain that an edge belongs to.
    pub fn chain_of(&self, number: usize) -> usize {
        self.ranges.partition_point(|range| range.end <= number)
    }

    pub fn starts_chain(&self, number: usize) -> bool {
        self.ranges[self.chain_of(number)].start == number
    }

    /// A vertex close to `point`.
    pub fn vertex_near(&self, point: Vector) -> Vector {
        self.vertices[self.tree.near(point)]
    }

    /// Whether `test` holds for any edge. Edges outside `bounds` may be skipped.
    pub fn any_within(&self, bounds: &Bounds, test: impl FnMut(usize) -> bool) -> bool {
        self.tree.any(|node| node.overlaps(bounds), test)
    }

    /// Whether `test` holds for any edge. Edges that have no point in common with `edge` may be
    /// skipped.
    pub fn any_meeting(&self, edge: Edge, mut test: impl FnMut(usize, Edge) -> bool) -> bool {
        let probe = Probe::new(edge);
        self.tree.any(
            |node| probe.may_enter(node),
            |number| {
                let candidate = self.edge(number);
                probe.may_meet(candidate) && test(number, candidate)
            },
        )
    }

    /// Whether these chains cross `other` or share a vertex with it.
    pub fn meets(&self, other: &Chains) -> bool {
        self.any_within(&other.bounds(), |number| {
            let edge = self.edge(number);
            other.any_meeting(edge, |_, candidate| {
                edge.shares_vertex(candidate) || edge.crosses(candidate)
            })
        })
    }

    pub fn enters(&self, patch: &Patch) -> bool {
        self.tree.any(
            |node| patch.may_enter(node),
            |number| self.edge(number).enters(&patch.poles),
        )
    }

    /// The distance from `point` to the nearest edge, in radians.
    pub fn distance(&self, point: Vector) -> f64 {
        let nearest = Cell::new(self.vertex_near(point));
        self.tree.for_each(
            |node| node.distance_squared(point) <= (nearest.get() - point).length_squared(),
            |number| {
                let candidate = self.edge(number).nearest(point);
                if point.separation(candidate) < point.separation(nearest.get()) {
                    nearest.set(candidate);
                }
            },
        );
        point.angle(nearest.get())
    }
}

#[inline]
fn edge_at(vertices: &[Vector], number: usize) -> Edge {
    Edge {
        start: vertices[number],
        end: vertices[number + 1],
    }
}
