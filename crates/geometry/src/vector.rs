//! Vectors and axis-aligned boxes in three dimensions.

use std::ops::{Add, Mul, Neg, Sub};

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(crate) struct Vector(pub [f64; 3]);

/// A closed, axis-aligned box.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub min: Vector,
    pub max: Vector,
}

impl Vector {
    #[inline]
    pub fn dot(self, other: Vector) -> f64 {
        let (a, b) = (self.0, other.0);
        a[0] * b[0] + a[1] * b[1] + a[2] * b[2]
    }

    #[inline]
    pub fn cross(self, other: Vector) -> Vector {
        let (a, b) = (self.0, other.0);
        Vector([
            a[1] * b[2] - a[2] * b[1],
            a[2] * b[0] - a[0] * b[2],
            a[0] * b[1] - a[1] * b[0],
        ])
    }

    #[inline]
    pub fn length_squared(self) -> f64 {
        self.dot(self)
    }

    #[inline]
    pub fn length(self) -> f64 {
        self.length_squared().sqrt()
    }

    /// The unit vector in this direction. The vector must not be zero.
    #[inline]
    pub fn normalized(self) -> Vector {
        self * (1.0 / self.length())
    }

    /// The angle to `other` in radians. Neither needs unit length.
    pub fn angle(self, other: Vector) -> f64 {
        libm::atan2(self.cross(other).length(), self.dot(other))
    }

    /// tan²(angle / 2) for the angle between two unit vectors. It grows with the angle, so it can
    /// replace the angle in comparisons. It needs no trigonometry, and stays precise near 0 and π.
    #[inline]
    pub fn separation(self, other: Vector) -> f64 {
        (self - other).length_squared() / (self + other).length_squared()
    }

    #[inline]
    fn zip(self, other: Vector, combine: impl Fn(f64, f64) -> f64) -> Vector {
        let (a, b) = (self.0, other.0);
        Vector([
            combine(a[0], b[0]),
            combine(a[1], b[1]),
            combine(a[2], b[2]),
        ])
    }
}

impl Add for Vector {
    type Output = Vector;

    #[inline]
    fn add(self, other: Vector) -> Vector {
        self.zip(other, |a, b| a + b)
    }
}

impl Sub for Vector {
    type Output = Vector;

    #[inline]
    fn sub(self, other: Vector) -> Vector {
        self.zip(other, |a, b| a - b)
    }
}

impl Mul<f64> for Vector {
    type Output = Vector;

    #[inline]
    fn mul(self, factor: f64) -> Vector {
        self.zip(self, |a, _| a * factor)
    }
}

impl Neg for Vector {
    type Output = Vector;

    #[inline]
    fn neg(self) -> Vector {
        self * -1.0
    }
}

impl Bounds {
    #[inline]
    pub fn of(point: Vector) -> Bounds {
        Bounds {
            min: point,
            max: point,
        }
    }

    #[inline]
    pub fn union(self, other: Bounds) -> Bounds {
        // Avoids `f64::min` and `f64::max`, whose choice between 0.0 and -0.0 depends on the
        // platform.
        Bounds {
            min: self.min.zip(other.min, |a, b| if a < b { a } else { b }),
            max: self.max.zip(other.max, |a, b| if a > b { a } else { b }),
        }
    }

    #[inline]
    pub fn padded(self, margin: f64) -> Bounds {
        Bounds {
            min: self.min - Vector([margin; 3]),
            max: self.max + Vector([margin; 3]),
        }
    }

    #[inline]
    pub fn center(&self) -> Vector {
        self.min * 0.5 + self.max * 0.5
    }

    #[inline]
    pub fn overlaps(&self, other: &Bounds) -> bool {
        let on = |axis: usize| {
            self.min.0[axis] <= other.max.0[axis] && other.min.0[axis] <= self.max.0[axis]
        };
        on(0) && on(1) && on(2)
    }

    /// The largest dot product of `direction` with a point in the box.
    #[inline]
    pub fn reach(&self, direction: Vector) -> f64 {
        let on = |axis: usize| {
            let weight = direction.0[axis];
            let corner = if weight < 0.0 { self.min } else { self.max };
            weight * corner.0[axis]
        };
        on(0) + on(1) + on(2)
    }

    #[inline]
    pub fn distance_squared(&self, point: Vector) -> f64 {
        let outside = (self.min - point).zip(point - self.max, |a, b| a.max(b).max(0.0));
        outside.length_squared()
    }
}
