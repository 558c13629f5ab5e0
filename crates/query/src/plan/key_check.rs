//! Conditions on the index fields that a scan's key ranges do not constrain. They are tested on the
//! keys, so that documents are fetched only for entries that can match.

use std::ops::Bound;

use document::DocumentError;
use document::key_encoding::{self, Direction, ValueType};
use query_language::filter::{Interval, KeyPattern, Modulo};
use state_machine::catalog::IndexEntry;
use state_machine::keyspace::PREFIX_BYTES;

use super::bounds;
use crate::request::ScanDirection;

/// The longest key of a number that a double holds exactly: a tag and eight bytes.
const DOUBLE_KEY_BYTES: usize = 9;

/// A range of encoded values, in key order.
type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The bounds that the fields of a key must satisfy.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyCheck {
    /// Per field: its direction and, if it is checked, its ranges, ascending and disjoint.
    fields: Vec<(Direction, Option<Vec<Range>>)>,
    /// Regular expressions, each with the position of its field.
    patterns: Vec<(usize, KeyPattern)>,
    /// A `$mod` with the position of its field.
    modulo: Option<(usize, Modulo)>,
}

impl KeyCheck {
    /// Builds the check for the fields from position `first` on; `None` if none of them is bounded.
    pub fn new(fields: &[(Direction, &[Interval])], first: usize) -> Option<KeyCheck> {
        let is_checked =
            |position: usize| position >= first && !bounds::is_everything(fields[position].1);
        let last = (0..fields.len()).rev().find(|at| is_checked(*at))?;
        let checked = fields[..=last].iter().enumerate();
        Some(KeyCheck {
            fields: checked
                .map(|(position, (direction, intervals))| {
                    let ranges = || {
                        let mut ranges: Vec<Range> =
                            intervals.iter().map(|one| range(one, *direction)).collect();
                        if *direction == Direction::Descending {
                            ranges.reverse();
                        }
                        ranges
                    };
                    (*direction, is_checked(position).then(ranges))
                })
                .collect(),
            patterns: Vec::new(),
            modulo: None,
        })
    }

    /// Adds a regular expression to test on the field at `position`. The field's bounds must
    /// contain only strings and the regular expression value itself.
    pub fn add_pattern(&mut self, index: &IndexEntry, position: usize, pattern: KeyPattern) {
        self.extend_to(index, position);
        self.patterns.push((position, pattern));
    }

    /// Sets the `$mod` of [`KeyCheck::may_have_remainder`].
    pub fn set_modulo(&mut self, index: &IndexEntry, position: usize, modulo: Modulo) {
        self.extend_to(index, position);
        self.modulo = Some((position, modulo));
    }

    fn extend_to(&mut self, index: &IndexEntry, position: usize) {
        let missing = index.fields[..=position].iter().skip(self.fields.len());
        self.fields
            .extend(missing.map(|(_, direction)| (*direction, None)));
    }

    /// Whether every key within the scan's bounds passes.
    pub fn has_only_bounds(&self) -> bool {
        self.patterns.is_empty() && self.modulo.is_none()
    }

    /// False if the encoded fields of an entry fail the `$mod`. Only numbers that equal a double are
    /// tested, so the filter has to test the other entries again.
    pub fn may_have_remainder(&self, key: &[u8]) -> bool {
        let Some((position, modulo)) = self.modulo else {
            return true;
        };
        let directions = self.fields.iter().map(|(direction, _)| *direction);
        let (direction, mut buffer) = (self.fields[position].0, Vec::new());
        field_at(key, directions, position)
            .filter(|field| field.len() <= DOUBLE_KEY_BYTES)
            .and_then(|field| {
                key_encoding::decode(field, direction, Some(ValueType::Usual), &mut buffer)?
            })
            .is_none_or(|number| modulo.holds_for(number))
    }

    /// Whether the encoded fields of an entry are within the bounds and match the regular
    /// expressions.
    pub fn passes(&self, key: &[u8]) -> Result<bool, DocumentError> {
        if !self.accepts(key) {
            return Ok(false);
        }
        for (position, pattern) in &self.patterns {
            let directions = self.fields.iter().map(|(direction, _)| *direction);
            let field = field_at(key, directions, *position);
            let direction = self.fields[*position].0;
            if let Some(text) = field.and_then(|field| key_encoding::exact(field, direction))
                && !pattern.matches(text.as_raw_bson_ref())?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The seek target that skips `key`, a complete storage key, and the following keys that fail
    /// for the same reason. In a forward scan that is the next key that could pass; in a backward
    /// scan, the exclusive upper bound of the earlier keys that could pass. `None` if `key` is
    /// within the bounds.
    pub fn end_of_gap(&self, key: &[u8], scan: ScanDirection) -> Option<Vec<u8>> {
        let mut start = PREFIX_BYTES;
        for (direction, ranges) in &self.fields {
            let (before, rest) = key.split_at_checked(start)?;
            let field = &rest[..key_encoding::skip(rest, *direction)?];
            start += field.len();
            let Some(ranges) = ranges
                .as_ref()
                .filter(|ranges| !any_contains(ranges, field))
            else {
                continue;
            };
            let (lower, higher) = ranges.split_at(count_before(ranges, field));
            let at = |value: &[u8]| Some([before, value].concat());
            let behind = |value: &[u8]| bounds::end_of(&[before, value].concat());
            return match scan {
                ScanDirection::Forward => match higher.first() {
                    Some((Bound::Included(from), _)) => at(from),
                    Some((Bound::Excluded(from), _)) => behind(from),
                    Some((Bound::Unbounded, _)) => None,
                    None => behind(&[]),
                },
                ScanDirection::Backward => match lower.last() {
                    Some((_, Bound::Included(to))) => behind(to),
                    Some((_, Bound::Excluded(to))) => at(to),
                    Some((_, Bound::Unbounded)) => None,
                    None => at(&[]),
                },
            };
        }
        None
    }

    /// Whether the encoded fields of an entry are within the bounds.
    pub fn accepts(&self, mut key: &[u8]) -> bool {
        for (direction, ranges) in &self.fields {
            let Some(length) = key_encoding::skip(key, *direction) else {
                return true; // undecodable; the filter will test the document
            };
            let (field, rest) = key.split_at(length);
            if !ranges
                .as_ref()
                .is_none_or(|ranges| any_contains(ranges, field))
            {
                return false;
            }
            key = rest;
        }
        true
    }
}

/// The encoded field at `position` within the concatenated `fields`.
pub(crate) fn field_at(
    mut fields: &[u8],
    directions: impl Iterator<Item = Direction>,
    position: usize,
) -> Option<&[u8]> {
    let mut field = None;
    for direction in directions.take(position + 1) {
        let (first, rest) = fields.split_at_checked(key_encoding::skip(fields, direction)?)?;
        (field, fields) = (Some(first), rest);
    }
    field
}

fn range(interval: &Interval, direction: Direction) -> Range {
    let encoded = |end: &Bound<bson::RawBson>| {
        end.as_ref().map(|value| {
            let mut key = Vec::new();
            key_encoding::encode(value.as_raw_bson_ref(), direction, &mut key);
            key
        })
    };
    match direction {
        Direction::Ascending => (encoded(&interval.lower), encoded(&interval.upper)),
        Direction::Descending => (encoded(&interval.upper), encoded(&interval.lower)),
    }
}

/// How many of the ranges end before the field.
fn count_before(ranges: &[Range], field: &[u8]) -> usize {
    ranges.partition_point(|(_, to)| match to {
        Bound::Unbounded => false,
        Bound::Included(to) => to.as_slice() < field,
        Bound::Excluded(to) => to.as_slice() <= field,
    })
}

/// Whether any range contains the field. The ranges are sorted and disjoint, so only the first
/// range that does not end before the field is tested.
fn any_contains(ranges: &[Range], field: &[u8]) -> bool {
    let first = count_before(ranges, field);
    ranges.get(first).is_some_and(|(from, _)| match from {
        Bound::Unbounded => true,
        Bound::Included(from) => field >= from.as_slice(),
        Bound::Excluded(from) => field > from.as_slice(),
    })
}
