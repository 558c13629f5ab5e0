//! Reads the rows of a Parquet file as documents.
//!
//! The reader keeps only the footer in memory and, for each column, its dictionary, its current
//! page and a few rows. Page checksums are verified if the file has them. The caller must check
//! that a document is valid for storage.

mod arrow_schema;
mod assembly;
mod column;
mod flatbuffer;
mod footer;
mod layout;
mod marks;
mod pandas;
mod period;
mod python_json;
mod values;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bson::Document;
use parquet::basic::Compression;
use parquet::column::reader::get_column_reader;
use parquet::file::metadata::{ColumnChunkMetaData, FileMetaData, ParquetMetaData};
use parquet::file::serialized_reader::SerializedPageReader;

use crate::Error;
use crate::hints::{self, Hint};
use assembly::Assembly;
use column::Column;
use layout::Layout;
use marks::Marker;
use pandas::RangeIndex;
use python_json::Json;

const MAGIC: [u8; 4] = *b"PAR1";
const ENCRYPTED_MAGIC: [u8; 4] = *b"PARE";

/// The treatment of fields whose value is null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nulls {
    /// Keep null fields, unless the file's metadata says that they stand for missing fields.
    Keep,
    /// Omit null fields. Null array elements are always kept.
    Omit,
}

/// A cursor over the rows of a file.
pub struct Reader {
    file: Arc<File>,
    metadata: ParquetMetaData,
    layout: Layout,
    index: Option<RangeIndex>,
    nulls: Nulls,
    next_group: usize,
    /// The columns of the current row group.
    columns: Vec<Column>,
    rows_left_in_group: u64,
    rows_read: u64,
    rows: u64,
}

impl Reader {
    /// Verifies the checksum of an exported file, reads the footer, and rejects unsupported types
    /// and codecs. The reader moves the file's offset.
    pub fn open(file: File, nulls: Nulls) -> Result<Reader, Error> {
        let length = file.metadata()?.len();
        match magic_at(&file, 0)? {
            Some(MAGIC) => {}
            Some(ENCRYPTED_MAGIC) => {
                return Err(Error::Unsupported("Parquet encryption".to_owned()));
            }
            _ => return Err(Error::NotParquet),
        }
        // The smallest file has both magic numbers and the footer's length.
        if length < 12 || magic_at(&file, length - 4)? != Some(MAGIC) {
            return Err(Error::Truncated);
        }
        crate::checksum::verify(&file, length)?;
        catch_panic(|| Reader::from_footer(file, length, nulls))
    }

    /// Declares that the file holds only a part of a table. Its pandas range index is then not
    /// imported, because Arrow copies the same range into every part.
    pub fn mark_as_part(&mut self) {
        let cause = "the file is one part of a data set, and the range may describe another";
        let notice = self
            .index
            .take()
            .map(|it| pandas::omission(&it.name, cause));
        self.layout.notices.extend(notice);
    }

    /// The number of rows, according to the footer.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The next row, or `None` at the end. After an error, the reader must be dropped.
    pub fn next_document(&mut self) -> Result<Option<Document>, Error> {
        let row = self.rows_read + 1;
        catch_panic(|| self.assemble()).map_err(|error| Error::Row(row, Box::new(error)))
    }

    /// A message for each type that is not imported exactly, and for each column that has had a
    /// lossy conversion in the rows so far.
    pub fn notices(&self) -> Vec<String> {
        let conversions = self.layout.conversions.iter();
        let lossy =
            conversions.filter_map(|it| Some(format!("column {:?}: {}", it.path, it.notice?)));
        self.layout.notices.iter().cloned().chain(lossy).collect()
    }

    fn from_footer(file: File, length: u64, nulls: Nulls) -> Result<Reader, Error> {
        let metadata = footer::read(&file, length)?;
        let footer = metadata.file_metadata();
        let hint: Option<Hint> = entry(footer, hints::KEY)
            .map(serde_json::from_str)
            .transpose()
            .map_err(|error| Error::Corrupt(format!("metadata {:?}: {error}", hints::KEY)))?;
        let mut layout = Layout::new(footer.schema(), hint.as_ref(), nulls)?;
        let mut rows = 0_u64;
        for group in metadata.row_groups() {
            let count = u64::try_from(group.num_rows()).ok();
            let total = count.and_then(|count| rows.checked_add(count));
            rows = total.ok_or_else(|| Error::Corrupt("invalid row count".to_owned()))?;
            if group.num_rows() > 0 {
                let mut chunks = group.columns().iter();
                chunks.try_for_each(|chunk| check_chunk(chunk, length))?;
            }
        }
        if rows > 0 && layout.conversions.is_empty() {
            return Err(Error::Unsupported("a file without columns".to_owned()));
        }
        Ok(Reader {
            file: Arc::new(file),
            index: apply_marks(footer, &mut layout, rows),
            metadata,
            layout,
            nulls,
            next_group: 0,
            columns: Vec::new(),
            rows_left_in_group: 0,
            rows_read: 0,
            rows,
        })
    }

    fn assemble(&mut self) -> Result<Option<Document>, Error> {
        while self.rows_left_in_group == 0 {
            self.advance_columns(false)?;
            self.columns.clear();
            if self.next_group == self.metadata.num_row_groups() {
                return Ok(None);
            }
            self.open_group().map_err(Error::of_reading)?;
        }
        self.advance_columns(true)?;
        let mut assembly = Assembly {
            columns: &mut self.columns,
            conversions: &mut self.layout.conversions,
            nulls: self.nulls,
            bytes: 0,
        };
        let mut document = assembly.document(&self.layout.fields)?;
        if let Some(index) = &self.index {
            index.add_to(&mut document, self.rows_read);
        }
        self.rows_left_in_group -= 1;
        self.rows_read += 1;
        Ok(Some(document))
    }

    fn open_group(&mut self) -> parquet::errors::Result<()> {
        let group = self.metadata.row_group(self.next_group);
        let rows = group.num_rows().unsigned_abs();
        if rows > 0 {
            for chunk in group.columns() {
                let builder = chunk.clone().into_builder();
                let chunk = builder
                    .set_dictionary_page_offset(dictionary_offset(chunk))
                    .build()?;
                let pages =
                    SerializedPageReader::new(self.file.clone(), &chunk, rows.try_into()?, None)?;
                let reader = get_column_reader(chunk.column_descr_ptr(), Box::new(pages));
                self.columns.push(Column::new(reader, &chunk, rows));
            }
        }
        self.next_group += 1;
        self.rows_left_in_group = rows;
        Ok(())
    }

    /// Moves every column to its next row. Fails unless each column agrees with `expects_row`,
    /// which is derived from the footer's row count.
    fn advance_columns(&mut self, expects_row: bool) -> Result<(), Error> {
        for (column, conversion) in self.columns.iter_mut().zip(&self.layout.conversions) {
            let corrupt = |cause| Error::Corrupt(format!("column {:?}: {cause}", conversion.path));
            match column.next_row() {
                Ok(has_row) if has_row == expects_row => {}
                Ok(_) => {
                    return Err(corrupt(
                        "its row count differs from the footer's".to_owned(),
                    ));
                }
                // An encrypted column under a plaintext footer also fails like this, and the
                // `parquet` crate does not reveal whether a column is encrypted.
                Err(Error::Corrupt(cause)) if self.rows_read == 0 => {
                    let hint = "or the column is encrypted, which is not supported";
                    return Err(corrupt(format!("{cause} ({hint})")));
                }
                Err(Error::Corrupt(cause)) => return Err(corrupt(cause)),
                Err(other) => return Err(other),
            }
        }
        Ok(())
    }
}

fn entry<'a>(footer: &'a FileMetaData, key: &str) -> Option<&'a str> {
    let mut entries = footer.key_value_metadata()?.iter();
    entries.find(|entry| entry.key == key)?.value.as_deref()
}

/// Applies the metadata of Arrow and pandas to `layout`, and returns the index that it describes.
fn apply_marks(footer: &FileMetaData, layout: &mut Layout, rows: u64) -> Option<RangeIndex> {
    let fields = &layout.fields;
    let mut marker = Marker {
        schema: footer.schema_descr(),
        conversions: &mut layout.conversions,
        notices: &mut layout.notices,
    };
    let arrow = entry(footer, arrow_schema::KEY);
    if arrow.is_some_and(|it| arrow_schema::apply(it, fields, &mut marker).is_none()) {
        marker.unreadable(arrow_schema::KEY);
    }
    let Some(pandas) = Json::object(entry(footer, pandas::KEY)?) else {
        marker.unreadable(pandas::KEY);
        return None;
    };
    // The Arrow schema takes precedence, because a cast in Arrow leaves the pandas types stale.
    if arrow.is_none() {
        pandas::apply(pandas, fields, &mut marker);
    }
    pandas::range_index(pandas, fields, rows, &mut marker)
}

/// Some writers give a column without a dictionary the offset 0, where the magic number is.
fn dictionary_offset(chunk: &ColumnChunkMetaData) -> Option<i64> {
    chunk.dictionary_page_offset().filter(|offset| *offset != 0)
}

fn check_chunk(chunk: &ColumnChunkMetaData, file_length: u64) -> Result<(), Error> {
    let path = || chunk.column_path().string();
    let unsupported = |feature| Error::Unsupported(format!("column {:?}: {feature}", path()));
    match chunk.compression() {
        Compression::BROTLI(_) => return Err(unsupported("Brotli compression")),
        Compression::LZO => return Err(unsupported("LZO compression")),
        _ if chunk.file_path().is_some() => return Err(unsupported("data in another file")),
        _ => {}
    }
    let start = dictionary_offset(chunk);
    let start = u64::try_from(start.unwrap_or(chunk.data_page_offset())).ok();
    let size = u64::try_from(chunk.compressed_size()).ok();
    match start.zip(size) {
        Some((start, size)) if start + size <= file_length => Ok(()),
        _ => Err(Error::Corrupt(format!(
            "column {:?} lies outside the file",
            path()
        ))),
    }
}

/// Runs `work` and converts a panic to an error, because some decoders of the `parquet` crate panic
/// on corrupt input.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    let undecodable = |_| Err(Error::Corrupt("its data cannot be decoded".to_owned()));
    platform::panics::catch(work).unwrap_or_else(undecodable)
}

fn magic_at(file: &File, offset: u64) -> io::Result<Option<[u8; 4]>> {
    let mut magic = [0; 4];
    match file.read_exact_at(&mut magic, offset) {
        Ok(()) => Ok(Some(magic)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}
