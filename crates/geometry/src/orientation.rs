//! Exact orientation of points on the sphere, on which all topological decisions rest.
//!
//! Three distinct points are never reported as collinear. Ties are broken by symbolic perturbation,
//! as if the center of the sphere were moved by an infinitesimal -(ε, ε², ε³). All answers thus
//! describe one real configuration and cannot contradict each other. On the equator and the prime
//! meridian, where ties are common, this also gives the same answers as MongoDB.

use document::work;
use robust::{Coord, Coord3D, orient2d, orient3d};

use crate::vector::Vector;

/// The work steps charged for a tie, which needs the full exact arithmetic.
const TIE_STEPS: usize = 8;

/// Whether `c` is to the left of the great circle from `a` to `b`. The points must be distinct.
pub(crate) fn is_left(a: Vector, b: Vector, c: Vector) -> bool {
    let spatial = |Vector([x, y, z])| Coord3D { x, y, z };
    // `orient3d` subtracts its last argument from the other three. Passing `c` last, rather than
    // the center, keeps the error bound of its fast path small for nearby points.
    let center = spatial(Vector([0.0; 3]));
    let volume = orient3d(center, spatial(a), spatial(b), spatial(c));
    if volume != 0.0 {
        return volume < 0.0;
    }
    work::charge_steps(TIE_STEPS).ok();
    for (x, y) in [(1, 2), (2, 0), (0, 1)] {
        let projected = |point: Vector| Coord {
            x: point.0[x],
            y: point.0[y],
        };
        let area = orient2d(projected(a), projected(b), projected(c));
        if area != 0.0 {
            return area > 0.0;
        }
    }
    // The points are on one straight line, which only rounding can cause on a sphere. Break the tie
    // by their lexicographic order.
    is_majority(a < b, b < c, c < a)
}

/// Whether a counterclockwise sweep around `center` that starts at `a` meets `b` before `c`. The
/// points must be distinct.
pub(crate) fn is_swept_in_order(center: Vector, a: Vector, b: Vector, c: Vector) -> bool {
    is_majority(
        is_left(center, a, b),
        is_left(center, b, c),
        is_left(center, c, a),
    )
}

fn is_majority(a: bool, b: bool, c: bool) -> bool {
    u8::from(a) + u8::from(b) + u8::from(c) >= 2
}
