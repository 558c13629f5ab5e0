//! Great-circle arcs of less than 180°.

use crate::orientation::is_left;
use crate::vector::{Bounds, Vector};

/// An upper bound on the rounding error of a few operations on unit vectors.
const ROUNDING: f64 = 1e-14;

/// The shorter arc between two distinct unit vectors.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Edge {
    pub start: Vector,
    pub end: Vector,
}

/// An edge with its bounds and normal precomputed, for testing it against many other edges.
pub(crate) struct Probe {
    bounds: Bounds,
    normal: Vector,
    /// An upper bound on the rounding error of a dot product with `normal`.
    error: f64,
}

impl Edge {
    /// A normal of the edge's great circle, pointing to the left of the edge. Unlike `start × end`,
    /// this formula stays precise when the ends are close together or almost antipodal.
    #[inline]
    pub fn normal(self) -> Vector {
        (self.start + self.end).cross(self.end - self.start)
    }

    /// Whether the ends are opposite, so that they define no great circle.
    pub fn is_antipodal(self) -> bool {
        self.start.dot(self.end) < 0.0 && self.normal().length_squared() == 0.0
    }

    #[inline]
    pub fn bounds(self) -> Bounds {
        // The arc rises above its chord by 1 - cos(length / 2), computed here in a numerically
        // stable form.
        let sine_squared = (self.end - self.start).length_squared() / 4.0;
        let cosine = (self.end + self.start).length() / 2.0;
        let chord = Bounds::of(self.start).union(Bounds::of(self.end));
        chord.padded(sine_squared / (1.0 + cosine) + ROUNDING)
    }

    pub fn middle(self) -> Vector {
        // Both formulas give the midpoint. The first is precise for short edges, and the second for
        // long edges.
        if self.start.dot(self.end) > 0.0 {
            (self.start + self.end).normalized()
        } else {
            (self.end - self.start).cross(self.normal()).normalized()
        }
    }

    /// The edge with a tiny `angle` trimmed off each end; `None` if the edge is too short for that.
    pub fn shortened(self, angle: f64) -> Option<Edge> {
        ((self.end - self.start).length() > 4.0 * angle).then(|| {
            let axis = self.normal().normalized() * angle;
            Edge {
                start: self.start + axis.cross(self.start),
                end: self.end - axis.cross(self.end),
            }
        })
    }

    #[inline]
    pub fn shares_vertex(self, other: Edge) -> bool {
        self.start == other.start
            || self.start == other.end
            || self.end == other.start
            || self.end == other.end
    }

    /// Whether the edges cross at a point that is a vertex of neither.
    pub fn crosses(self, other: Edge) -> bool {
        if self.shares_vertex(other) {
            return false;
        }
        let side = is_left(self.start, self.end, other.end);
        // The last condition excludes arcs that each cross the other's great circle, but at
        // antipodal points.
        is_left(self.start, self.end, other.start) != side
            && is_left(other.start, other.end, self.end) != side
            && is_left(other.start, other.end, self.start) == side
    }

    /// Whether the edge has a point in the intersection of the closed hemispheres around `poles`.
    pub fn enters(self, poles: &[Vector; 4]) -> bool {
        if self.start.dot(self.end) >= -0.5 {
            return chord_enters(self.start, self.end, poles);
        }
        // A chord that passes close to the sphere's center projects onto the sphere imprecisely, so
        // split a long edge in two.
        let middle = self.middle();
        chord_enters(self.start, middle, poles) || chord_enters(middle, self.end, poles)
    }

    /// The point of the edge that is nearest to `point`.
    pub fn nearest(self, point: Vector) -> Vector {
        let normal = self.normal();
        let tangent = normal.cross(point);
        if self.start.dot(tangent) < 0.0 && self.end.dot(tangent) > 0.0 {
            let foot = tangent.cross(normal);
            if foot.length_squared() > 0.0 {
                return foot.normalized();
            }
        }
        if point.separation(self.start) <= point.separation(self.end) {
            self.start
        } else {
            self.end
        }
    }
}

impl Probe {
    pub fn new(edge: Edge) -> Probe {
        let scale = (edge.start + edge.end).length() * (edge.end - edge.start).length();
        Probe {
            bounds: edge.bounds(),
            normal: edge.normal(),
            error: scale * ROUNDING,
        }
    }

    /// A conservative intersection test: false only if the edge has no point in `bounds`.
    #[inline]
    pub fn may_enter(&self, bounds: &Bounds) -> bool {
        self.bounds.overlaps(bounds)
            && bounds.reach(self.normal) >= -self.error
            && bounds.reach(-self.normal) >= -self.error
    }

    /// A conservative intersection test: false only if the edges have no point in common.
    #[inline]
    pub fn may_meet(&self, other: Edge) -> bool {
        let (start, end) = (self.normal.dot(other.start), self.normal.dot(other.end));
        start.min(end) <= self.error && start.max(end) >= -self.error
    }
}

/// Whether the straight segment has a point in all four half-spaces (Liang-Barsky clipping).
fn chord_enters(start: Vector, end: Vector, poles: &[Vector; 4]) -> bool {
    let (mut first, mut last) = (0.0_f64, 1.0_f64);
    for pole in poles {
        let (from, to) = (pole.dot(start), pole.dot(end));
        match (from < 0.0, to < 0.0) {
            (true, true) => return false,
            (true, false) => first = first.max(from / (from - to)),
            (false, true) => last = last.min(from / (from - to)),
            (false, false) => {}
        }
    }
    first <= last
}
