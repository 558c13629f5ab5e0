//! Collects consecutive measurements of one series, and encodes them.
//!
//! A column holds the top-level fields of one name and type. The *shape* of a row lists its columns
//! in order, so rows may differ in their fields, in their order and in their types.

use std::collections::{BTreeMap, BTreeSet};

use bson::spec::ElementType;
use byte_fields::put_varint;

use crate::integers::{put_bytes, put_list, put_signed};
use crate::{COLUMNS_MAX, PLAIN_BYTES_MAX, POSITION_BYTES, ROWS_MAX, cells};
use crate::{series_of, split_position};

/// With fewer rows, the block header would outweigh the savings.
const ROWS_MIN: usize = 16;

/// Buffers the rows of the next column block.
#[derive(Default)]
pub struct Builder {
    /// The keys and values of all rows, concatenated.
    bytes: Vec<u8>,
    key_bytes: usize,
    /// The version of each row, and its end offset in `bytes`.
    rows: Vec<(u64, usize)>,
}

struct Column<'a> {
    /// The BSON element header: the type byte, the field name and its NUL terminator.
    head: &'a [u8],
    kind: ElementType,
    cells: Vec<&'a [u8]>,
}

/// The buffered rows, split into columns. The first column is the time field, whose values are
/// encoded from the keys.
#[derive(Default)]
struct Table<'a> {
    columns: Vec<Column<'a>>,
    shapes: BTreeMap<Vec<u8>, i64>,
    shape_numbers: Vec<i64>,
}

impl Builder {
    /// Whether an entry can be a row of a block.
    #[inline]
    pub fn is_measurement(key: &[u8], value: &[u8]) -> bool {
        value.get(4) == Some(&(ElementType::DateTime as u8))
            && key.len() + value.len() <= PLAIN_BYTES_MAX / ROWS_MIN
            && key.last_chunk().is_some_and(|position| {
                let time = split_position(position).0.to_le_bytes();
                split_element(&value[4..]).is_some_and(|(_, _, cell)| *cell == time)
            })
    }

    /// Whether a measurement can join the buffered rows: it must be of the same series, and the
    /// block must have room.
    #[inline]
    pub fn accepts(&self, key: &[u8], value: &[u8]) -> bool {
        self.rows.is_empty()
            || self.rows.len() < ROWS_MAX
                && self.bytes.len() + key.len() + value.len() <= PLAIN_BYTES_MAX
                && series_of(key) == series_of(&self.bytes[..self.key_bytes])
    }

    /// Adds a measurement. `accepts` must be true for it, and its key must be above all earlier
    /// keys.
    pub fn push(&mut self, key: &[u8], version: u64, value: &[u8]) {
        self.key_bytes = key.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.rows.push((version, self.bytes.len()));
    }

    /// Whether no rows are buffered.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.rows.clear();
    }

    /// The key, version and value of each row.
    pub fn entries(
        &self,
    ) -> impl DoubleEndedIterator<Item = (&[u8], u64, &[u8])> + ExactSizeIterator {
        self.rows.iter().enumerate().map(|(row, (version, end))| {
            let start = row.checked_sub(1).map_or(0, |before| self.rows[before].1);
            let (key, value) = self.bytes[start..*end].split_at(self.key_bytes);
            (key, *version, value)
        })
    }

    /// Encodes the rows as a block; `None` if they are too few, or cannot be represented as
    /// columns.
    pub fn encode(&self) -> Option<Vec<u8>> {
        if self.rows.len() < ROWS_MIN {
            return None;
        }
        let (mut table, mut shape) = (Table::default(), Vec::new());
        let (mut times, mut record_ids, mut versions) = (Vec::new(), Vec::new(), Vec::new());
        for (key, version, value) in self.entries() {
            table.add(value, &mut shape)?;
            let (time, record_id) = split_position(key.last_chunk()?);
            times.push(time);
            record_ids.push(record_id);
            versions.push(version.cast_signed());
        }

        let mut out = Vec::new();
        put_varint(&mut out, self.rows.len() as u64);
        put_bytes(&mut out, &self.bytes[..self.key_bytes - POSITION_BYTES]);
        for row in [0, self.rows.len() - 1] {
            put_signed(&mut out, times[row]);
            put_signed(&mut out, record_ids[row]);
        }
        put_varint(&mut out, self.rows.iter().map(|row| row.0).max()?);
        for list in [&times, &record_ids, &versions, &table.shape_numbers] {
            let mut encoded = Vec::new();
            put_list(&mut encoded, list);
            put_bytes(&mut out, &encoded);
        }
        table.encode(&mut out);
        Some(out)
    }
}

impl<'a> Table<'a> {
    /// Adds a document. `shape` holds the previous document's shape on entry, and this document's
    /// shape on return.
    fn add(&mut self, document: &'a [u8], shape: &mut Vec<u8>) -> Option<()> {
        let (length, mut rest) = document.strip_suffix(&[0])?.split_first_chunk()?;
        if u32::from_le_bytes(*length) as usize != document.len() {
            return None;
        }
        let mut count = 0;
        while !rest.is_empty() {
            let (head, kind, cell) = split_element(rest)?;
            rest = &rest[head.len() + cell.len()..];
            let expected = shape.get(count).map(|it| usize::from(*it));
            let number = match expected.filter(|it| self.columns[*it].head == head) {
                Some(number) => number,
                None => {
                    let number = self.column(head, kind)?;
                    shape.truncate(count);
                    shape.push(number as u8);
                    number
                }
            };
            self.columns[number].cells.push(cell);
            count += 1;
        }
        shape.truncate(count);
        let number = match self.shapes.get(shape) {
            Some(number) => *number,
            None => self.add_shape(shape)?,
        };
        self.shape_numbers.push(number);
        Some(())
    }

    fn column(&mut self, head: &'a [u8], kind: ElementType) -> Option<usize> {
        let known = self.columns.iter().position(|it| it.head == head);
        if known.is_none() && self.columns.len() < COLUMNS_MAX {
            let cells = Vec::new();
            self.columns.push(Column { head, kind, cells });
            return Some(self.columns.len() - 1);
        }
        known
    }

    /// Registers a new shape and returns its number. Returns `None` unless the time field is first
    /// and no field name repeats, because readers rely on both.
    fn add_shape(&mut self, shape: &[u8]) -> Option<i64> {
        let names = shape
            .iter()
            .map(|it| &self.columns[usize::from(*it)].head[1..]);
        if shape.first() != Some(&0) || names.collect::<BTreeSet<_>>().len() < shape.len() {
            return None;
        }
        let number = self.shapes.len() as i64;
        self.shapes.insert(shape.to_vec(), number);
        Some(number)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let mut shapes: Vec<_> = self.shapes.iter().collect();
        shapes.sort_by_key(|(_, number)| **number);
        let mut encoded = Vec::new();
        shapes
            .iter()
            .for_each(|(shape, _)| put_bytes(&mut encoded, shape));
        put_bytes(out, &encoded);
        put_varint(out, self.columns.len() as u64);
        put_bytes(out, self.columns[0].head);
        for Column { head, kind, cells } in &self.columns[1..] {
            put_bytes(out, head);
            put_varint(out, cells.len() as u64);
            let extremes = cells::extremes(*kind, cells);
            out.push(u8::from(extremes.is_some()));
            if let Some((least, greatest)) = extremes {
                put_signed(out, least);
                put_signed(out, greatest);
            }
            put_bytes(out, &cells::encode(*kind, cells));
        }
    }
}

/// Splits the BSON element at the start of `bytes` into its header (type byte and name), type and
/// value.
#[inline]
fn split_element(bytes: &[u8]) -> Option<(&[u8], ElementType, &[u8])> {
    let kind = ElementType::from(*bytes.first()?)?;
    let (head, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == 0)? + 1);
    Some((head, kind, rest.get(..cells::value_bytes(kind, rest)?)?))
}
