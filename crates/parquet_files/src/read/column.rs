//! A cursor over the levels and values of one column in one row group. It holds the dictionary,
//! the current pages and a batch of whole rows.

use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::Result as ParquetResult;
use parquet::file::metadata::ColumnChunkMetaData;

use super::values::Stored;
use crate::Error;

/// The target size of a batch. Its row count is derived from the column's average row size.
const BATCH_BYTES: u64 = 32 << 10;
const BATCH_ROWS_MAX: u64 = 128;
/// The memory that a decoded value and its levels take, excluding the contents of a byte array.
const DECODED_BYTES: u64 = 40;

pub(super) struct Column {
    values: Box<dyn Values>,
    batch_rows: usize,
    /// The definition level of a non-null value.
    defined: i16,
    /// The batch's definition and repetition levels. A vector is empty if the column's maximum for
    /// that level is 0.
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    levels: usize,
    next_level: usize,
    next_value: usize,
}

impl Column {
    pub fn new(reader: ColumnReader, chunk: &ColumnChunkMetaData, rows: u64) -> Column {
        let values = match reader {
            ColumnReader::BoolColumnReader(it) => typed(it, |it| Stored::Boolean(*it)),
            ColumnReader::Int32ColumnReader(it) => typed(it, |it| Stored::Int32(*it)),
            ColumnReader::Int64ColumnReader(it) => typed(it, |it| Stored::Int64(*it)),
            ColumnReader::Int96ColumnReader(it) => typed(it, |it| Stored::Int96(it.data())),
            ColumnReader::FloatColumnReader(it) => typed(it, |it| Stored::Double((*it).into())),
            ColumnReader::DoubleColumnReader(it) => typed(it, |it| Stored::Double(*it)),
            ColumnReader::ByteArrayColumnReader(it) => typed(it, |it| Stored::Bytes(it.data())),
            ColumnReader::FixedLenByteArrayColumnReader(it) => {
                typed(it, |it| Stored::Bytes(it.data()))
            }
        };
        let bytes = (chunk.num_values().unsigned_abs())
            .saturating_mul(DECODED_BYTES)
            .saturating_add(chunk.uncompressed_size().unsigned_abs());
        let row_bytes = (bytes / rows.max(1)).max(1);
        Column {
            values,
            batch_rows: (BATCH_BYTES / row_bytes).clamp(1, BATCH_ROWS_MAX) as usize,
            defined: chunk.column_descr().max_def_level(),
            definitions: Vec::new(),
            repetitions: Vec::new(),
            levels: 0,
            next_level: 0,
            next_value: 0,
        }
    }

    /// Prepares the next row, and returns whether there is one.
    pub fn next_row(&mut self) -> Result<bool, Error> {
        if self.next_level == self.levels {
            self.definitions.clear();
            self.repetitions.clear();
            (self.next_level, self.next_value) = (0, 0);
            let (definitions, repetitions) = (&mut self.definitions, &mut self.repetitions);
            let read = self.values.read(self.batch_rows, definitions, repetitions);
            self.levels = read.map_err(Error::of_reading)?;
        }
        if self.repetition() != 0 {
            return Err(inconsistent());
        }
        Ok(self.next_level < self.levels)
    }

    /// The next repetition level, which is 0 at the end of a row.
    pub fn repetition(&self) -> i16 {
        self.repetitions.get(self.next_level).copied().unwrap_or(0)
    }

    /// The next definition level.
    pub fn definition(&self) -> Result<i16, Error> {
        if self.next_level == self.levels {
            return Err(inconsistent());
        }
        Ok(self.definitions.get(self.next_level).copied().unwrap_or(0))
    }

    /// Consumes a null or an empty list. `definition` is the level that the node's first column
    /// has, and this column must agree.
    pub fn skip(&mut self, definition: i16) -> Result<(), Error> {
        if self.definition()? != definition || definition >= self.defined {
            return Err(inconsistent());
        }
        self.next_level += 1;
        Ok(())
    }

    /// Consumes a value.
    pub fn take(&mut self) -> Result<Stored<'_>, Error> {
        if self.definition()? != self.defined {
            return Err(inconsistent());
        }
        self.next_level += 1;
        self.next_value += 1;
        self.values
            .get(self.next_value - 1)
            .ok_or_else(inconsistent)
    }
}

fn inconsistent() -> Error {
    Error::Corrupt("the definition or repetition levels are inconsistent".to_owned())
}

/// A column reader and its batch of values, of any physical type.
trait Values {
    /// Reads the next batch in place of the current one, and returns its number of levels.
    fn read(
        &mut self,
        rows: usize,
        definitions: &mut Vec<i16>,
        repetitions: &mut Vec<i16>,
    ) -> ParquetResult<usize>;

    fn get(&self, index: usize) -> Option<Stored<'_>>;
}

struct Typed<T: DataType> {
    reader: ColumnReaderImpl<T>,
    batch: Vec<T::T>,
    view: fn(&T::T) -> Stored<'_>,
}

fn typed<T: DataType>(
    reader: ColumnReaderImpl<T>,
    view: fn(&T::T) -> Stored<'_>,
) -> Box<dyn Values> {
    Box::new(Typed {
        reader,
        batch: Vec::new(),
        view,
    })
}

impl<T: DataType> Values for Typed<T> {
    fn read(
        &mut self,
        rows: usize,
        definitions: &mut Vec<i16>,
        repetitions: &mut Vec<i16>,
    ) -> ParquetResult<usize> {
        self.batch.clear();
        let (reader, batch) = (&mut self.reader, &mut self.batch);
        let (_, _, levels) =
            reader.read_records(rows, Some(definitions), Some(repetitions), batch)?;
        Ok(levels)
    }

    fn get(&self, index: usize) -> Option<Stored<'_>> {
        self.batch.get(index).map(self.view)
    }
}
