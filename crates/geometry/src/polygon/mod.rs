//! Polygons on the sphere.
//!
//! Rings are oriented so that the interior is on their left. A chain (a line or a ring) that
//! crosses no edge of a polygon can pass between inside and outside only at a vertex that it shares
//! with the polygon. The predicates therefore search for crossings, examine shared vertices, and
//! test whether one vertex of each chain is inside.

mod validate;

use std::ops::Range;

use document::DocumentError;

use crate::cell::{AXES, Patch};
use crate::chains::Chains;
use crate::covering::Overlap;
use crate::edge::Edge;
use crate::orientation::{is_left, is_swept_in_order};
use crate::vector::{Bounds, Vector};

/// The rounding tolerance of `curvature`. A ring along a great circle has a curvature of zero, and
/// rounding must not reverse its direction.
const CURVATURE_ERROR: f64 = 1e-14;
/// How far a line's vertex may be beyond a ring that it is meant to touch, in radians (6 µm).
const LINE_END_TOLERANCE: f64 = 1e-12;

#[derive(Debug)]
pub(crate) struct Polygon {
    /// The exterior ring, then the holes.
    rings: Chains,
    /// A bounding box of the rings and the interior.
    bounds: Bounds,
    winding: Winding,
}

/// Which of the two areas that a ring bounds is its interior.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Winding {
    /// The smaller area, regardless of the ring's direction.
    Any,
    /// The area on the left, even if it exceeds a hemisphere: MongoDB's "big polygon".
    Strict,
}

/// The position of an edge relative to a polygon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Inside,
    Outside,
    /// The edge coincides with an edge of the polygon, in the same direction.
    Along,
    /// The edge coincides with an edge of the polygon, in the opposite direction.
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
    /// Builds and validates a polygon. Each ring must be closed, and have at least three edges and
    /// no two equal adjacent vertices.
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
        // Extend the bounds to the interior. Each coordinate has its extremes either on the rings,
        // or where its axis passes through the interior.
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

    /// The side of edge `number` of another polygon's `rings`; `None` if it is on the same side as
    /// the previous edge of its ring.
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

    /// The side of one edge of a line. A line that ends or turns on a ring does not count as
    /// crossing it, whichever way its vertex was rounded.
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

    /// Whether `end` is inside the polygon, decided by the parity of the crossings on the way from
    /// `start`, a vertex of the polygon. The `ignored` edges do not count.
    fn is_reached_inside(&self, start: Vector, end: Vector, ignored: Range<usize>) -> bool {
        if start == end {
            return true;
        }
        let trace = self.trace(Edge { start, end }, ignored);
        (trace.departure == Some(Side::Outside)) != trace.crossings.is_multiple_of(2)
    }

    /// Counts the ring edges that `edge` crosses, and finds the side on which it starts. Skips the
    /// `ignored` edges.
    fn trace(&self, edge: Edge, ignored: Range<usize>) -> Trace {
        let mut crossings = 0;
        let mut shared = None;
        // Among the ring edges that touch `edge.start`, the first one clockwise from `edge` decides
        // on which side `edge` starts. `clockwise` holds the far end of the best candidate so far,
        // and the side that it implies.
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

/// The sum of the turning angles of a closed ring, with left turns positive. By the Gauss-Bonnet
/// theorem, the area on the ring's left is 2π minus this sum.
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
