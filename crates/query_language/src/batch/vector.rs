//! The values of one path or expression in the rows of a batch.

use std::sync::Arc;

use bson::DateTime;
use bson::raw::{RawBson, RawBsonRef};
use bson::spec::ElementType;
use document::encoded::Encoded;
use document::{DocumentError, work};

/// Why the documents of a batch are left to the interpreter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Declined {
    /// The vectors exceed the memory that was reserved for them.
    TooLarge,
    /// A value is unusual, or its evaluation failed or was interrupted.
    Unsuitable,
}

impl From<DocumentError> for Declined {
    fn from(_: DocumentError) -> Declined {
        Declined::Unsuitable
    }
}

/// One value for each row.
#[derive(Debug)]
pub enum Vector {
    /// The same value in any number of rows; `None` is a missing value.
    Constant(Option<RawBson>),
    /// 32-bit integers.
    Int32(Vec<i32>),
    /// 64-bit integers.
    Int64(Vec<i64>),
    /// Doubles.
    Double(Vec<f64>),
    /// Dates, in milliseconds.
    Date(Vec<i64>),
    /// Booleans.
    Boolean(Vec<bool>),
    /// Values of any common type, or missing ones.
    Mixed(Arc<EncodedValues>),
    /// Each row's position in a list of values. Work on such a vector is done once per position.
    Coded(Vec<u32>, Arc<EncodedValues>),
    /// A column that no vector can hold: its path crosses an array, or a value has a rare type.
    Irregular,
}

/// A list of values, each stored as its type byte and its BSON encoding. A missing value is empty.
#[derive(Debug, Default)]
pub struct EncodedValues {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl EncodedValues {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The type byte and the encoding.
    #[inline]
    pub(super) fn entry(&self, position: usize) -> &[u8] {
        let start = position.checked_sub(1).map_or(0, |it| self.ends[it]);
        &self.bytes[start as usize..self.ends[position] as usize]
    }

    #[inline]
    pub(super) fn encoded(&self, position: usize) -> Option<Encoded<'_>> {
        let (tag, bytes) = self.entry(position).split_first()?;
        let kind = ElementType::from(*tag)?;
        Some(Encoded { kind, bytes })
    }

    #[inline]
    pub(super) fn push(&mut self, value: Option<Encoded<'_>>) {
        if let Some(value) = value {
            self.bytes.push(value.kind as u8);
            self.bytes.extend_from_slice(value.bytes);
        }
        let end = u32::try_from(self.bytes.len()).expect("a batch has a few megabytes");
        self.ends.push(end);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.capacity() + 4 * self.ends.capacity()
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.bytes.len() + 4 * self.ends.len()
    }

    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.ends.shrink_to_fit();
    }
}

impl Vector {
    /// The value of a row.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> Option<RawBsonRef<'_>> {
        match self {
            Vector::Constant(value) => value.as_ref().map(RawBson::as_raw_bson_ref),
            Vector::Int32(values) => Some(RawBsonRef::Int32(values[row])),
            Vector::Int64(values) => Some(RawBsonRef::Int64(values[row])),
            Vector::Double(values) => Some(RawBsonRef::Double(values[row])),
            Vector::Date(values) => Some(RawBsonRef::DateTime(DateTime::from_millis(values[row]))),
            Vector::Boolean(values) => Some(RawBsonRef::Boolean(values[row])),
            Vector::Mixed(values) => values.encoded(row)?.decode(),
            Vector::Coded(codes, values) => values.encoded(codes[row] as usize)?.decode(),
            Vector::Irregular => unreachable!("a frame declines such a column"),
        }
    }

    /// The values of `rows`. Values of variable size are shared, not copied.
    pub(crate) fn take(self: &Arc<Self>, rows: &[u32]) -> Arc<Vector> {
        fn pick<T: Copy>(values: &[T], rows: &[u32]) -> Vec<T> {
            rows.iter().map(|row| values[*row as usize]).collect()
        }
        Arc::new(match &**self {
            Vector::Constant(_) | Vector::Irregular => return Arc::clone(self),
            Vector::Int32(values) => Vector::Int32(pick(values, rows)),
            Vector::Int64(values) => Vector::Int64(pick(values, rows)),
            Vector::Double(values) => Vector::Double(pick(values, rows)),
            Vector::Date(values) => Vector::Date(pick(values, rows)),
            Vector::Boolean(values) => Vector::Boolean(pick(values, rows)),
            Vector::Mixed(values) => Vector::Coded(rows.to_vec(), Arc::clone(values)),
            Vector::Coded(codes, values) => Vector::Coded(pick(codes, rows), Arc::clone(values)),
        })
    }

    /// The memory that the vector keeps allocated.
    pub fn bytes(&self) -> usize {
        self.bytes_with(|_| true)
    }

    /// Like [`Vector::bytes`], without what other vectors share.
    pub(super) fn own_bytes(self: &Arc<Self>) -> usize {
        if Arc::strong_count(self) > 1 {
            return 0;
        }
        self.bytes_with(|values| Arc::strong_count(values) == 1)
    }

    fn bytes_with(&self, counts: fn(&Arc<EncodedValues>) -> bool) -> usize {
        let list = |values| if counts(values) { values.bytes() } else { 0 };
        size_of::<Vector>()
            + match self {
                Vector::Constant(_) => self.get(0).map_or(0, work::value_bytes),
                Vector::Int32(values) => 4 * values.capacity(),
                Vector::Int64(values) | Vector::Date(values) => 8 * values.capacity(),
                Vector::Double(values) => 8 * values.capacity(),
                Vector::Boolean(values) => values.capacity(),
                Vector::Mixed(values) => list(values),
                Vector::Coded(codes, values) => 4 * codes.capacity() + list(values),
                Vector::Irregular => 0,
            }
    }

    /// The size of a separate copy of each of the `rows` values.
    pub(crate) fn expanded_bytes(&self, rows: usize) -> usize {
        match self {
            Vector::Constant(_) => rows * self.get(0).map_or(0, work::value_bytes),
            Vector::Mixed(values) => values.bytes.len(),
            Vector::Coded(codes, values) => {
                let entries = codes.iter().map(|it| values.entry(*it as usize));
                entries.map(<[u8]>::len).sum()
            }
            _ => 8 * rows,
        }
    }

    /// The size of the value of `row`.
    pub(crate) fn value_bytes(&self, row: usize) -> usize {
        match self {
            Vector::Mixed(values) => values.entry(row).len(),
            Vector::Coded(codes, values) => values.entry(codes[row] as usize).len(),
            _ => self.expanded_bytes(1),
        }
    }

    /// The type of the value of `row`.
    #[inline]
    pub(crate) fn kind(&self, row: usize) -> Option<ElementType> {
        match self {
            Vector::Mixed(values) => Some(values.encoded(row)?.kind),
            Vector::Coded(codes, values) => Some(values.encoded(codes[row] as usize)?.kind),
            _ => Some(self.get(row)?.element_type()),
        }
    }
}
