//! Unpacks the bucket documents in which MongoDB stores a time series, as its dumps contain them.
//!
//! A bucket is `{_id, control, meta, data}`. `data` has one column per field: a document from row
//! numbers to values in version 1, and a compressed `column` in versions 2 and 3.

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use bson::spec::BinarySubtype;
use document::DocumentError;
use document::raw::{self, DocumentWriter};

use super::column;

/// A sanity limit on the measurements in one bucket. MongoDB closes a bucket at 1,000 unless it is
/// configured otherwise.
const ROWS_MAX: usize = 100_000;
/// Bounds the memory and the work of unpacking one bucket.
const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// The bytes that each row of a column counts towards `UNPACKED_BYTES_MAX`, whether or not it has a
/// value.
const CELL_BYTES: usize = 8;

/// The measurements that are being assembled, column by column.
struct Rows {
    rows: Vec<DocumentWriter>,
    bytes: usize,
}

/// Returns the measurements of a bucket. The bucket's `meta` value is added to each of them as the
/// field `meta_field`.
pub fn unpack(
    bucket: &RawDocument,
    meta_field: Option<&str>,
) -> Result<Vec<RawDocumentBuf>, DocumentError> {
    let (Ok(control), Ok(data)) = (bucket.get_document("control"), bucket.get_document("data"))
    else {
        return Err(invalid("'control' or 'data' is missing"));
    };
    let number = |name| raw::field(control, name).and_then(document::number::Numeric::of);
    if !matches!(number("version").and_then(|it| it.as_whole()), Some(1..=3)) {
        return Err(invalid("its version is not 1, 2 or 3"));
    }
    let mut rows = Rows {
        rows: Vec::new(),
        bytes: 0,
    };
    for field in raw::elements(data) {
        rows.add_column(field.name, field.value())?;
    }
    let count = rows.rows.len();
    if number("count").is_some_and(|stated| stated.as_whole() != Some(count as i64)) {
        return Err(invalid("'control.count' does not match its columns"));
    }
    match (raw::field(bucket, "meta"), meta_field) {
        (Some(meta), Some(name)) => {
            (0..count).try_for_each(|row| rows.set(row, name, Some(meta)))?
        }
        (Some(_), None) => return Err(invalid("it has a meta value, but there is no metaField")),
        (None, _) => {}
    }
    Ok(rows.rows.into_iter().map(DocumentWriter::finish).collect())
}

impl Rows {
    fn add_column(&mut self, name: &str, values: RawBsonRef<'_>) -> Result<(), DocumentError> {
        match values {
            RawBsonRef::Document(values) => raw::elements(values).try_for_each(|cell| {
                let row = cell.name.parse();
                let row = row.map_err(|_| invalid("a row number is not a number"))?;
                self.set(row, name, Some(cell.value()))
            }),
            RawBsonRef::Binary(binary) if binary.subtype == BinarySubtype::Column => {
                let mut row = 0;
                column::decode(binary.bytes, &mut |value, cells| {
                    self.bytes += cells * CELL_BYTES;
                    row += 1;
                    self.set(row - 1, name, value)
                })
            }
            _ => Err(invalid("a column is neither a document nor compressed")),
        }
    }

    fn set(
        &mut self,
        row: usize,
        name: &str,
        value: Option<RawBsonRef<'_>>,
    ) -> Result<(), DocumentError> {
        if row >= ROWS_MAX || self.bytes > UNPACKED_BYTES_MAX {
            return Err(invalid("it is too large"));
        }
        if row >= self.rows.len() {
            let empty = || DocumentWriter::with_capacity(128);
            self.rows.resize_with(row + 1, empty);
        }
        if let Some(value) = value {
            let before = self.rows[row].len();
            self.rows[row].append(name, value);
            self.bytes += self.rows[row].len() - before;
        }
        Ok(())
    }
}

fn invalid(reason: &str) -> DocumentError {
    DocumentError::bad_value(format!("invalid time series bucket: {reason}"))
}
