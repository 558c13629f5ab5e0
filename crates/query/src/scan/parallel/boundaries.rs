//! Splits the rest of a scan into adjacent key ranges without reading it.
//!
//! Keys are treated as big-endian numbers, and each range is as wide as a sample range that the
//! scan has just read. That gives equal document counts for record ids without gaps, and is an
//! estimate otherwise. A wrong estimate only costs time: the ranges always cover every remaining
//! key once.

use crate::request::ScanDirection;

/// The number of bytes that a boundary has beyond the common prefix of the two sample keys.
const PRECISION_BYTES: usize = 4;

/// The keys from `from` (inclusive) to `to` (exclusive).
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl Keys {
    /// The part of this range that a scan reaches after `key`.
    pub fn after(&self, key: &[u8], direction: ScanDirection) -> Keys {
        match direction {
            ScanDirection::Forward => self.rest_at(&[key, &[0]].concat(), direction),
            ScanDirection::Backward => self.rest_at(key, direction),
        }
    }

    /// The part of this range that a scan reaches after `range`.
    pub fn following(&self, range: &Keys, direction: ScanDirection) -> Keys {
        match direction {
            ScanDirection::Forward => self.rest_at(&range.to, direction),
            ScanDirection::Backward => self.rest_at(&range.from, direction),
        }
    }

    /// The part of this range from the start of `range` on, in scan order.
    pub fn starting_with(&self, range: &Keys, direction: ScanDirection) -> Keys {
        match direction {
            ScanDirection::Forward => self.rest_at(&range.from, direction),
            ScanDirection::Backward => self.rest_at(&range.to, direction),
        }
    }

    fn rest_at(&self, boundary: &[u8], direction: ScanDirection) -> Keys {
        let (from, to) = match direction {
            ScanDirection::Forward => (boundary.to_vec(), self.to.clone()),
            ScanDirection::Backward => (self.from.clone(), boundary.to_vec()),
        };
        Keys { from, to }
    }
}

/// Adjacent ranges in the order of the scan.
pub(crate) type Ranges = Box<dyn Iterator<Item = Keys> + Send>;

/// Adjacent ascending ranges: the first starts at `from`, and each ends at the next key of `ends`.
pub(super) fn listed(mut from: Vec<u8>, ends: Vec<Vec<u8>>) -> Ranges {
    Box::new(ends.into_iter().map(move |to| Keys {
        from: std::mem::replace(&mut from, to.clone()),
        to,
    }))
}

/// Yields the ranges in the order of the scan.
pub(super) struct Boundaries {
    rest: Keys,
    /// The last boundary. It has as many bytes as `width`.
    position: Vec<u8>,
    width: Vec<u8>,
    direction: ScanDirection,
}

impl Boundaries {
    /// Splits the part of `bounds` after the key `last` into ranges as wide as the sample from
    /// `earlier` to `last`. `None` if no keys remain or the sample has no width; otherwise there is
    /// at least one range.
    pub fn new(
        bounds: &Keys,
        earlier: &[u8],
        last: &[u8],
        direction: ScanDirection,
    ) -> Option<Boundaries> {
        let shared = earlier.iter().zip(last).take_while(|(a, b)| a == b).count();
        let number = |key: &[u8]| {
            let mut digits = key.to_vec();
            digits.resize(shared + PRECISION_BYTES, 0);
            digits
        };
        let mut width = number(earlier.max(last));
        add(&mut width, &number(earlier.min(last)), -1);
        let rest = bounds.after(last, direction);
        (rest.from < rest.to && width.iter().any(|digit| *digit != 0)).then(|| Boundaries {
            rest,
            position: number(last),
            width,
            direction,
        })
    }
}

impl Iterator for Boundaries {
    type Item = Keys;

    fn next(&mut self) -> Option<Keys> {
        if self.rest.from >= self.rest.to {
            return None;
        }
        let is_forward = self.direction == ScanDirection::Forward;
        let fits = add(
            &mut self.position,
            &self.width,
            if is_forward { 1 } else { -1 },
        );
        let mut range = self.rest.clone();
        if fits && range.from < self.position && self.position < range.to {
            let end = if is_forward {
                &mut range.to
            } else {
                &mut range.from
            };
            end.clone_from(&self.position);
        }
        self.rest = self.rest.following(&range, self.direction);
        Some(range)
    }
}

/// Adds `sign` times `term` to `number`; false on overflow.
fn add(number: &mut [u8], term: &[u8], sign: i32) -> bool {
    let mut carry = 0;
    for (digit, term) in number.iter_mut().zip(term).rev() {
        let sum = i32::from(*digit) + sign * i32::from(*term) + carry;
        *digit = sum.to_le_bytes()[0];
        carry = sum >> 8;
    }
    carry == 0
}
