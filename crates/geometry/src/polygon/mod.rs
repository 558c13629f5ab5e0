//! Polygons on the sphere.
//!
//! Rings are oriented so that the interior is on their left. A chain that crosses no edge of a
//! polygon can change sides only at a vertex that they share. The predicates therefore look for
//! crossings, examine shared vertices, and locate a vertex of each chain.

mod validate;

use std::ops::Range;

use document::DocumentError;

use crate::cell::{AXES, Patch};
use crate::chains::Chains;
use crate::covering::Overlap;
use crate::edge::Edge;
use crate::orientation::{is_left, is_swept_in_order};
use crate::vector::{Bounds, Vector};

/// A ring along a great circle keeps its direction despite rounding.
const CURVATURE_ERROR: f64 = 1e-14;
/// How far a line's vertex may be beyond a ring that it is meant to touch, in radians (6 µm).
const LINE_END_TOLERANCE: f64 = 1e-12;

#[derive(Debug)]
pub(crate) struct Polygon {
    /// The exterior ring, then the holes.
    rings: Chains,
    /// Encloses the interior as well as the rings.
    bounds: Bounds,
    winding: Winding,
}

/// Which side of a ring it encloses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Winding {
    /// The smaller one.
    Any,
    /// The left one, even if it exceeds a hemisphere: MongoDB's "big polygon".
    Strict,
}

/// The position of an edge relative to a polygon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Inside,
    Outside,
    /// It is an edge of the polygon.
    Along,
    /// It is an edge of the polygon in reverse.
    Against,
    Crossing,
}

/// The result of tracing an edge through the rings of a polygon.
struct Trace {
    crossings: usize,
    /// The side on which the edge starts, if its start is a vertex of the polygon.
    departure: Option<Side>,
}

impl Polygon {
    /// Each ring is closed, has three edges or more, and no two adjacent vertices are equal.
    pub fn new(mut rings: Vec<Vec<Vector>>, winding: Winding) -> Result<Polygon, DocumentError> {
        let mut reversed = Vec::with_capacity(rings.len());
        let mut exceeds_hemisphere = false;
        for (index, ring) in rings.iter_mut().enumerate() {
            let left_is_larger = curvature(ring) < -CURVATURE_ERROR;
            exceeds_hemisphere |= left_is_larger && winding == Winding::Strict;
            let is_hole = index > 0;
            reversed.push(winding == Winding::Any && left_is_larger != is_hole);
            if reversed[index] {
                ring.reverse();
            }
        }
        let rings = Chains::new(rings);
        let mut polygon = Polygon {
            bounds: rings.bounds(),
            rings,
            winding,
        };
        validate::check(&polygon, &reversed)?;
        // A coordinate has its extremes on the rings or where its axis pierces the interior.
        let outline = polygon.bounds;
        let diameter_squared = (outline.max - outline.min).length_squared();
        let is_small = !exceeds_hemisphere && diameter_squared < 1.0;
        for axis in AXES {
            let is_far = is_small && outline.distance_squared(axis) > diameter_squared;
            if !is_far && polygon.encloses(axis) {
                polygon.bounds = polygon.bounds.union(Bounds::of(axis).padded(1e-14));
            }
        }
        Ok(polygon)
    }

    pub fn rings(&self) -> &Chains {
        &self.rings
    }

    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    pub fn is_big(&self) -> bool {
        self.winding == Winding::Strict
    }

    /// Whether `point` is in the interior. The answer for a vertex is arbitrary.
    pub fn contains_point(&self, point: Vector) -> bool {
        self.bounds.overlaps(&Bounds::of(point)) && self.encloses(point)
    }

    pub fn contains_line(&self, line: &Chains) -> bool {
        line.numbers().all(|number| {
            let side = self.side_of_line(line.edge(number));
            matches!(side, Side::Inside | Side::Along)
        })
    }

    pub fn contains(&self, other: &Polygon) -> bool {
        let is_inside = |number| {
            let side = self.side_of_ring(&other.rings, number);
            matches!(side, None | Some(Side::Inside | Side::Along))
        };
        other.rings.numbers().all(is_inside) && !other.is_entered_by(&self.rings, &[Side::Inside])
    }

    pub fn intersects_line(&self, line: &Chains) -> bool {
        let enters = line.any_within(&self.bounds, |number| {
            let side = self.side_of_line(line.edge(number));
            matches!(side, Side::Inside | Side::Along | Side::Crossing)
        });
        // In MongoDB, only a big polygon intersects a line that touches it from outside.
        enters || (self.is_big() && self.rings.meets(line))
    }

    pub fn intersects(&self, other: &Polygon) -> bool {
        self.is_entered_by(&other.rings, &[Side::Inside, Side::Along])
            || other.is_entered_by(&self.rings, &[Side::Inside])
    }

    pub fn overlap(&self, patch: &Patch) -> Overlap {
        if self.rings.enters(patch) {
            Overlap::Partial
        } else if self.contains_point(patch.center()) {
            Overlap::Full
        } else {
            Overlap::None
        }
    }

    /// Whether an edge of another polygon's `rings` crosses a ring or runs on one of `sides`.
    fn is_entered_by(&self, rings: &Chains, sides: &[Side]) -> bool {
        rings.any_within(&self.bounds, |number| {
            let side = self.side_of_ring(rings, number);
            side.is_some_and(|side| side == Side::Crossing || sides.contains(&side))
        })
    }

    /// The side of an edge of another polygon; None if it stays on the side of its predecessor.
    fn side_of_ring(&self, rings: &Chains, number: usize) -> Option<Side> {
        let edge = rings.edge(number);
        match self.trace(edge, 0..0) {
            Trace { crossings: 1.., .. } => Some(Side::Crossing),
            Trace { departure, .. } => departure.or_else(|| {
                let is_first = rings.starts_chain(number);
                is_first.then(|| self.side_of_point(edge.start))
            }),
        }
    }

    /// A line that ends or turns on a ring does not cross it, whichever way its vertex was rounded.
    fn side_of_line(&self, edge: Edge) -> Side {
        let trace = self.trace(edge, 0..0);
        if trace.crossings == 0 {
            let departure = trace.departure;
            return departure.unwrap_or_else(|| self.side_of_point(edge.start));
        }
        match edge.shortened(LINE_END_TOLERANCE) {
            Some(inner) if self.trace(inner, 0..0).crossings == 0 => {
                self.side_of_point(inner.middle())
            }
            _ => Side::Crossing,
        }
    }

    fn side_of_point(&self, point: Vector) -> Side {
        if self.contains_point(point) {
            Side::Inside
        } else {
            Side::Outside
        }
    }

    fn encloses(&self, point: Vector) -> bool {
        self.is_reached_inside(self.rings.vertex_near(point), point, 0..0)
    }

    /// Locates `end` by the parity of the crossings on the way from the vertex `start`.
    fn is_reached_inside(&self, start: Vector, end: Vector, ignored: Range<usize>) -> bool {
        if start == end {
            return true;
        }
        let trace = self.trace(Edge { start, end }, ignored);
        (trace.departure == Some(Side::Outside)) != trace.crossings.is_multiple_of(2)
    }

    /// Follows `edge` through the edges of the rings other than `ignored`.
    fn trace(&self, edge: Edge, ignored: Range<usize>) -> Trace {
        let mut crossings = 0;
        let mut shared = None;
        // Of the edges at `edge.start`, the first one clockwise from `edge` decides its side. This
        // is the far end of that edge, and the side.
        let mut clockwise: Option<(Vector, Side)> = None;
        self.rings.any_meeting(edge, |number, own| {
            if ignored.contains(&number) {
                return false;
            }
            let (far, side, if_shared) = if own.start == edge.start {
                (own.end, Side::Inside, Side::Along)
            } else if own.end == edge.start {
                (own.start, Side::Outside, Side::Against)
            } else {
                crossings += usize::from(edge.crosses(own));
                return false;
            };
            if far == edge.end {
                shared = Some(if_shared);
            } else if clockwise
                .is_none_or(|(best, _)| is_swept_in_order(edge.start, best, far, edge.end))
            {
                clockwise = Some((far, side));
            }
            false
        });
        Trace {
            crossings,
            departure: shared.or(clockwise.map(|(_, side)| side)),
        }
    }
}

/// The sum of the left turns of a closed ring. By the Gauss-Bonnet theorem, the area on its left is
/// 2π minus this.
fn curvature(ring: &[Vector]) -> f64 {
    let mut incoming = Edge {
        start: ring[ring.len() - 2],
        end: ring[0],
    };
    let mut sum = 0.0;
    for &end in &ring[1..] {
        let start = incoming.end;
        let outgoing = Edge { start, end };
        let turn = incoming.normal().angle(outgoing.normal());
        sum += if is_left(incoming.start, start, end) {
            turn
        } else {
            -turn
        };
        incoming = outgoing;
    }
    sum
}
