//! One column of the row group that is being collected. Levels are run-length encoded, so a
//! missing field takes almost no memory.

use bson::RawBsonRef;
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::Result;

use super::schema::Leaf;
use crate::decimal::Finite;
use crate::extended_json;

/// The encoder receives whole rows, in batches of about this many levels or bytes.
const BATCH_LEVELS: usize = 4096;
const BATCH_BYTES: usize = 256 << 10;

/// The Dremel levels of a value or a null, which locate it among its optional and repeated
/// ancestors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Levels {
    pub definition: i16,
    pub repetition: i16,
}

/// The levels and non-null values of a column.
#[derive(Default)]
pub(super) struct Column {
    runs: Vec<(Levels, u32)>,
    /// The values, concatenated. Numbers are little-endian, except for decimals.
    values: Vec<u8>,
    lengths: Vec<u32>,
}

impl Column {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.runs[..]) + self.values.len() + size_of_val(&self.lengths[..])
    }

    pub fn push_null(&mut self, levels: Levels) {
        match self.runs.last_mut() {
            Some((last, count)) if *last == levels && *count < u32::MAX => *count += 1,
            _ => self.runs.push((levels, 1)),
        }
    }

    /// Adds the value that `write` appends to its argument.
    pub fn push_with(
        &mut self,
        levels: Levels,
        write: impl FnOnce(&mut Vec<u8>) -> bson::error::Result<()>,
    ) -> bson::error::Result<()> {
        let start = self.values.len();
        write(&mut self.values)?;
        let length = u32::try_from(self.values.len() - start);
        self.lengths
            .push(length.expect("the text of a document is far below 4 GiB"));
        self.push_null(levels);
        Ok(())
    }

    /// Adds a non-null value. Schema inference must have seen it, so that it fits the type `leaf`.
    pub fn push(
        &mut self,
        levels: Levels,
        leaf: Leaf,
        value: RawBsonRef<'_>,
    ) -> bson::error::Result<()> {
        self.push_with(levels, |out| encode(leaf, value, out))
    }

    pub fn write(self, writer: &mut ColumnWriter<'_>) -> Result<()> {
        fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
            bytes.try_into().expect("values have their type's width")
        }
        match writer {
            ColumnWriter::BoolColumnWriter(it) => self.write_as(it, |bytes| bytes == [1]),
            ColumnWriter::Int32ColumnWriter(it) => {
                self.write_as(it, |bytes| i32::from_le_bytes(array(bytes)))
            }
            ColumnWriter::Int64ColumnWriter(it) => {
                self.write_as(it, |bytes| i64::from_le_bytes(array(bytes)))
            }
            ColumnWriter::DoubleColumnWriter(it) => {
                self.write_as(it, |bytes| f64::from_le_bytes(array(bytes)))
            }
            ColumnWriter::ByteArrayColumnWriter(it) => {
                self.write_as(it, |bytes| ByteArray::from(bytes.to_vec()))
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(it) => {
                self.write_as(it, |bytes| ByteArray::from(bytes.to_vec()).into())
            }
            ColumnWriter::Int96ColumnWriter(_) | ColumnWriter::FloatColumnWriter(_) => {
                unreachable!("no leaf has this physical type")
            }
        }
    }

    fn write_as<T: DataType>(
        self,
        writer: &mut ColumnWriterImpl<'_, T>,
        decode: impl Fn(&[u8]) -> T::T,
    ) -> Result<()> {
        let defined = writer.get_descriptor().max_def_level();
        let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
        let mut lengths = self.lengths.iter();
        let (mut offset, mut batch_offset) = (0, 0);
        for (levels, count) in self.runs {
            for _ in 0..count {
                if levels.repetition == 0
                    && (definitions.len() >= BATCH_LEVELS || offset - batch_offset >= BATCH_BYTES)
                {
                    writer.write_batch(&values, Some(&definitions), Some(&repetitions))?;
                    definitions.clear();
                    repetitions.clear();
                    values.clear();
                    batch_offset = offset;
                }
                definitions.push(levels.definition);
                repetitions.push(levels.repetition);
                if levels.definition == defined {
                    let length = *lengths.next().expect("a defined level has a value") as usize;
                    values.push(decode(&self.values[offset..offset + length]));
                    offset += length;
                }
            }
        }
        assert_eq!(offset, self.values.len());
        writer.write_batch(&values, Some(&definitions), Some(&repetitions))?;
        Ok(())
    }
}

fn encode(leaf: Leaf, value: RawBsonRef<'_>, out: &mut Vec<u8>) -> bson::error::Result<()> {
    match (leaf, value) {
        (Leaf::Json, value) => extended_json::write(value, out)?,
        (Leaf::Boolean, RawBsonRef::Boolean(it)) => out.push(it.into()),
        (Leaf::Int32, RawBsonRef::Int32(it)) => out.extend(it.to_le_bytes()),
        (_, RawBsonRef::Int32(it)) => encode(leaf, RawBsonRef::Int64(it.into()), out)?,
        (Leaf::Int64, RawBsonRef::Int64(it)) => out.extend(it.to_le_bytes()),
        (Leaf::Double { .. }, RawBsonRef::Int64(it)) => out.extend((it as f64).to_le_bytes()),
        (Leaf::Double { .. }, RawBsonRef::Double(it)) => out.extend(it.to_le_bytes()),
        (Leaf::Decimal { scale }, RawBsonRef::Int64(it)) => {
            out.extend(Finite::of_integer(it).unscaled(scale).to_be_bytes());
        }
        (Leaf::Decimal { scale }, RawBsonRef::Decimal128(it)) => {
            let number = Finite::of(it).expect("other decimals make the column JSON");
            out.extend(number.unscaled(scale).to_be_bytes());
        }
        (Leaf::Date, RawBsonRef::DateTime(it)) => out.extend(it.timestamp_millis().to_le_bytes()),
        (Leaf::String, RawBsonRef::String(it)) => out.extend(it.as_bytes()),
        (Leaf::ObjectId, RawBsonRef::ObjectId(it)) => out.extend(it.to_hex().as_bytes()),
        (Leaf::Uuid | Leaf::Binary { .. }, RawBsonRef::Binary(it)) => out.extend(it.bytes),
        (leaf, value) => unreachable!("{leaf:?} was inferred for {:?}", value.element_type()),
    }
    Ok(())
}
