//! Collects values into the most specific kind of vector that holds them all.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use bson::spec::ElementType;
use document::encoded::Encoded;

use super::vector::{EncodedValues, Vector};
use crate::key_table::KeyTable;

/// Fewer values are not searched for repetitions.
const CODED_ROWS_MIN: usize = 16;
/// The search ends once the distinct values exceed half of those seen by this many.
const CODED_SLACK: usize = 48;
/// Values that are larger on average cost more to copy than the interpreter needs to read them.
const VALUE_BYTES_MAX: usize = 1 << 10;
/// Keeps a large value among the first from deciding that average.
const BULK_SLACK_BYTES: usize = 32 << 10;

/// A vector under construction.
pub(crate) struct Builder {
    /// Holds the values while they have one fixed-size type; never `Mixed` or `Coded`.
    typed: Option<Vector>,
    mixed: EncodedValues,
    rows: usize,
    expected_rows: usize,
    buffer: Vec<u8>,
}

impl Builder {
    pub fn new(expected_rows: usize) -> Builder {
        Builder {
            typed: None,
            mixed: EncodedValues::default(),
            rows: 0,
            expected_rows,
            buffer: Vec::new(),
        }
    }

    /// Adds a value; `None` is a missing one.
    #[inline]
    pub fn push(&mut self, value: Option<RawBsonRef<'_>>) {
        match (&mut self.typed, value) {
            (Some(Vector::Int32(all)), Some(RawBsonRef::Int32(it))) => all.push(it),
            (Some(Vector::Int64(all)), Some(RawBsonRef::Int64(it))) => all.push(it),
            (Some(Vector::Double(all)), Some(RawBsonRef::Double(it))) => all.push(it),
            (Some(Vector::Boolean(all)), Some(RawBsonRef::Boolean(it))) => all.push(it),
            (Some(Vector::Date(all)), Some(RawBsonRef::DateTime(it))) => {
                all.push(it.timestamp_millis());
            }
            _ => {
                let mut buffer = std::mem::take(&mut self.buffer);
                self.push_encoded(value.map(|it| Encoded::of(it, &mut buffer)));
                self.buffer = buffer;
                return;
            }
        }
        self.rows += 1;
    }

    /// Adds the value of a row of another vector.
    #[inline]
    pub fn push_from(&mut self, vector: &Vector, row: usize) {
        match vector {
            Vector::Mixed(values) => self.push_encoded(values.encoded(row)),
            Vector::Coded(codes, values) => self.push_encoded(values.encoded(codes[row] as usize)),
            _ => self.push(vector.get(row)),
        }
    }

    #[inline]
    pub(super) fn push_encoded(&mut self, value: Option<Encoded<'_>>) {
        use ElementType as T;
        if self.rows == 0 && self.typed.is_none() {
            self.begin(value.map(|it| it.kind));
        }
        let (kind, bytes) = value.map_or((None, &[][..]), |it| (Some(it.kind), it.bytes));
        match (&mut self.typed, kind, bytes) {
            (Some(Vector::Int32(all)), Some(T::Int32), &[a, b, c, d]) => {
                all.push(i32::from_le_bytes([a, b, c, d]));
            }
            (Some(Vector::Int64(all)), Some(T::Int64), &[a, b, c, d, e, f, g, h])
            | (Some(Vector::Date(all)), Some(T::DateTime), &[a, b, c, d, e, f, g, h]) => {
                all.push(i64::from_le_bytes([a, b, c, d, e, f, g, h]));
            }
            (Some(Vector::Double(all)), Some(T::Double), &[a, b, c, d, e, f, g, h]) => {
                all.push(f64::from_le_bytes([a, b, c, d, e, f, g, h]));
            }
            (Some(Vector::Boolean(all)), Some(T::Boolean), &[byte @ (0 | 1)]) => {
                all.push(byte == 1)
            }
            (Some(Vector::Irregular), ..) => {}
            _ if value.is_some_and(|it| !it.is_common()) => self.spoil(),
            (typed, ..) => {
                if typed.is_some() {
                    self.widen();
                }
                self.mixed.push(value);
            }
        }
        self.rows += 1;
    }

    /// Makes the result [`Vector::Irregular`].
    #[cold]
    pub(super) fn spoil(&mut self) {
        self.typed = Some(Vector::Irregular);
        self.mixed = EncodedValues::default();
    }

    pub(super) fn spoil_if_bulky(&mut self) {
        if self.mixed.used_bytes() > self.rows * VALUE_BYTES_MAX + BULK_SLACK_BYTES {
            self.spoil();
        }
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    pub(super) fn bytes(&self) -> usize {
        self.typed.as_ref().map_or(0, Vector::bytes) + self.variable_bytes()
    }

    /// The part of the memory that the number of rows does not bound, after its next growth.
    #[inline]
    pub(super) fn variable_bytes(&self) -> usize {
        2 * self.mixed.used_bytes()
    }

    pub fn finish(mut self) -> Vector {
        self.typed.unwrap_or_else(|| {
            coded(&self.mixed).unwrap_or_else(|| {
                self.mixed.shrink();
                Vector::Mixed(Arc::new(self.mixed))
            })
        })
    }

    #[cold]
    fn begin(&mut self, kind: Option<ElementType>) {
        let rows = self.expected_rows;
        self.typed = match kind {
            Some(ElementType::Int32) => Some(Vector::Int32(Vec::with_capacity(rows))),
            Some(ElementType::Int64) => Some(Vector::Int64(Vec::with_capacity(rows))),
            Some(ElementType::Double) => Some(Vector::Double(Vec::with_capacity(rows))),
            Some(ElementType::DateTime) => Some(Vector::Date(Vec::with_capacity(rows))),
            Some(ElementType::Boolean) => Some(Vector::Boolean(Vec::with_capacity(rows))),
            _ => None,
        };
    }

    #[cold]
    fn widen(&mut self) {
        let typed = self.typed.take().expect("the caller has seen it");
        let mut buffer = Vec::new();
        for row in 0..self.rows {
            self.mixed
                .push(typed.get(row).map(|it| Encoded::of(it, &mut buffer)));
        }
    }
}

/// The same values with each distinct one stored once; `None` if too few are repeated.
fn coded(values: &EncodedValues) -> Option<Vector> {
    if values.len() < CODED_ROWS_MIN {
        return None;
    }
    let (mut table, mut distinct) = (KeyTable::default(), EncodedValues::default());
    let mut codes: Vec<u32> = Vec::with_capacity(values.len());
    for row in 0..values.len() {
        let entry = values.entry(row);
        let repeated = codes.last().filter(|it| table.key(**it as usize) == entry);
        let code = match repeated
            .map(|it| *it as usize)
            .or_else(|| table.find(entry))
        {
            Some(code) => code,
            None if distinct.len() > row / 2 + CODED_SLACK => return None,
            None => {
                distinct.push(values.encoded(row));
                table.insert(entry)
            }
        };
        codes.push(code as u32);
    }
    distinct.shrink();
    Some(Vector::Coded(codes, Arc::new(distinct)))
}
