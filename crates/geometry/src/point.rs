//! Points on the unit sphere.

use std::f64::consts::PI;

use crate::cell::{Cell, CellId};
use crate::vector::Vector;

/// The radius that MongoDB uses to convert radians to meters.
pub const EARTH_RADIUS_METERS: f64 = 6_378_100.0;

pub(crate) const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// Vector components smaller than this are flushed to zero, so that the exact predicates cannot
/// underflow.
const COMPONENT_MIN: f64 = 1e-50;

/// A point on the sphere.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Point(pub(crate) Vector);

impl Point {
    /// The point at these coordinates; `None` unless the longitude is within ±180 and the latitude
    /// within ±90.
    pub fn from_degrees(longitude: f64, latitude: f64) -> Option<Point> {
        if !Point::is_in_range(longitude, latitude) {
            return None;
        }
        let (sin_longitude, cos_longitude) = libm::sincos(longitude * RADIANS_PER_DEGREE);
        let (sin_latitude, cos_latitude) = libm::sincos(latitude * RADIANS_PER_DEGREE);
        let flush = |value: f64| {
            if value.abs() < COMPONENT_MIN {
                0.0
            } else {
                value
            }
        };
        Some(Point(Vector([
            flush(cos_longitude * cos_latitude),
            flush(sin_longitude * cos_latitude),
            flush(sin_latitude),
        ])))
    }

    /// The great-circle distance in radians.
    pub fn distance(self, other: Point) -> f64 {
        self.0.angle(other.0)
    }

    /// The leaf cell that contains the point.
    pub fn cell(self) -> CellId {
        Cell::leaf(self.0).id()
    }

    pub(crate) fn is_in_range(longitude: f64, latitude: f64) -> bool {
        longitude.abs() <= 180.0 && latitude.abs() <= 90.0
    }
}
