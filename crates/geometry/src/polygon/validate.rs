//! The topological rules for a polygon's rings, which MongoDB's messages call loops.
//!
//! No edges cross or coincide, and no ring visits a vertex twice. Holes lie inside the exterior
//! ring and outside each other, and each shares at most one vertex with the exterior ring.

use document::{DocumentError, work};

use super::{Polygon, Side};
use crate::chains::Chains;

/// Validates the rings of `polygon`. `reversed` marks the rings whose direction was reversed, so
/// that error messages can number edges and vertices as in the input.
pub(super) fn check(polygon: &Polygon, reversed: &[bool]) -> Result<(), DocumentError> {
    let rings = &polygon.rings;
    let mut checker = Checker {
        rings,
        reversed,
        touches_exterior: vec![false; reversed.len()],
        starts_at_contact: vec![false; rings.ranges()[reversed.len() - 1].end],
    };
    for number in rings.numbers() {
        let mut outcome = Ok(());
        rings.any_meeting(rings.edge(number), |other, _| {
            if other > number {
                outcome = checker.check_pair(number, other);
            }
            outcome.is_err()
        });
        outcome?;
        work::charge_steps(1)?;
    }
    for (ring, edges) in rings.ranges().iter().enumerate().skip(1) {
        let is_inside = |number: usize| {
            let edge = rings.edge(number);
            if checker.starts_at_contact[number] {
                polygon.trace(edge, edges.clone()).departure == Some(Side::Inside)
            } else {
                number != edges.start
                    || polygon.is_reached_inside(rings.edge(0).start, edge.start, edges.clone())
            }
        };
        let is_hole = edges.clone().all(is_inside);
        work::charge_steps(1)?;
        if !is_hole {
            return Err(DocumentError::bad_value(format!(
                "Secondary loops must be holes: loop {ring} is outside the exterior loop or \
                 inside another hole"
            )));
        }
    }
    Ok(())
}

struct Checker<'a> {
    rings: &'a Chains,
    reversed: &'a [bool],
    /// For each ring, whether it shares a vertex with the exterior ring.
    touches_exterior: Vec<bool>,
    /// For each edge, whether it starts at a vertex of another ring.
    starts_at_contact: Vec<bool>,
}

/// The position of an edge and its first vertex, for error messages. They are numbered as in the
/// input, without counting consecutive duplicate vertices.
struct Position {
    ring: usize,
    edge: usize,
    vertex: usize,
}

impl Checker<'_> {
    fn check_pair(&mut self, first: usize, second: usize) -> Result<(), DocumentError> {
        let (a, b) = (self.rings.edge(first), self.rings.edge(second));
        let crosses = a.crosses(b);
        let coincides = a == b || (a.start == b.end && a.end == b.start);
        if !crosses && !coincides && a.start != b.start {
            return Ok(());
        }
        let (one, other) = (self.position(first), self.position(second));
        let sorted = |a: usize, b: usize| format!("{} and {}", a.min(b), a.max(b));
        let fault = if one.ring == other.ring {
            let fault = if crosses {
                format!("Edges {} cross", sorted(one.edge, other.edge))
            } else if coincides {
                format!("Edges {} coincide", sorted(one.edge, other.edge))
            } else {
                format!("Duplicate vertices: {}", sorted(one.vertex, other.vertex))
            };
            format!("Loop is not valid: {fault} in loop {}", one.ring)
        } else if crosses || coincides {
            let verb = if crosses { "crosses" } else { "duplicates" };
            format!(
                "Polygon isn't valid: edge {} of loop {} {verb} edge {} of loop {}",
                other.edge, other.ring, one.edge, one.ring
            )
        } else if one.ring == 0 && self.touches_exterior[other.ring] {
            format!(
                "Loop {} shares more than one vertex with its parent loop 0",
                other.ring
            )
        } else {
            self.touches_exterior[other.ring] |= one.ring == 0;
            self.starts_at_contact[first] = true;
            self.starts_at_contact[second] = true;
            return Ok(work::charge_steps(1)?);
        };
        Err(DocumentError::bad_value(fault))
    }

    fn position(&self, number: usize) -> Position {
        let ring = self.rings.chain_of(number);
        let edges = &self.rings.ranges()[ring];
        let (offset, count) = (number - edges.start, edges.len());
        let (edge, vertex) = if self.reversed[ring] {
            (count - 1 - offset, (count - offset) % count)
        } else {
            (offset, offset)
        };
        Position { ring, edge, vertex }
    }
}
