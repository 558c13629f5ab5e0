//! Writes documents as one Parquet file.
//!
//! The schema is known only after the last document, so the documents are buffered in a compressed
//! temporary file, and their source is read only once. The writer keeps one row group and the
//! footer in memory.

mod column;
mod inference;
mod limits;
mod row_group;
mod scalars;
mod schema;

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::SchemaDescriptor;
use snap::read::FrameDecoder;
use snap::write::FrameEncoder;

use crate::checksum::ChecksumWriter;
use crate::{Error, hints};
use inference::Inference;
use row_group::RowGroup;
use schema::{Leaf, Schema};

/// A row group ends at either limit. The bytes are uncompressed.
const ROW_GROUP_BYTES: usize = 64 << 20;
const ROW_GROUP_ROWS: usize = 1 << 20;

/// Collects documents, and then writes them.
pub struct Writer {
    spool: FrameEncoder<File>,
    inference: Inference,
    documents: u64,
    pub(crate) row_group_bytes: usize,
}

impl Writer {
    /// Creates a writer that buffers documents in `spool`, which must be an empty file that is open
    /// for reading and writing.
    pub fn new(spool: File) -> Writer {
        Writer {
            spool: FrameEncoder::new(spool),
            inference: Inference::default(),
            documents: 0,
            row_group_bytes: ROW_GROUP_BYTES,
        }
    }

    /// Adds a row. After an error, the writer must be dropped.
    pub fn push(&mut self, document: &RawDocument) -> Result<(), Error> {
        self.inference.observe(document)?;
        self.documents += 1;
        let written = self.spool.write_all(document.as_bytes());
        written.map_err(Error::Spool)
    }

    /// Writes the file, and returns a notice for each field that became JSON text. `progress`
    /// receives the number of rows so far.
    pub fn finish(
        self,
        out: impl Write + Send,
        mut progress: impl FnMut(u64),
    ) -> Result<Vec<String>, Error> {
        let spool = self.spool.into_inner();
        let mut spool = spool.map_err(|error| Error::Spool(error.into_error()))?;
        spool.rewind().map_err(Error::Spool)?;
        let mut spool = FrameDecoder::new(spool);

        let (schema, notices) = self.inference.finish();
        let mut file = begin(&schema, ChecksumWriter::new(out)).map_err(Error::of_writing)?;
        let mut group = RowGroup::new(&schema);
        for row in 1..=self.documents {
            let bytes = read_document(&mut spool).map_err(Error::Spool)?;
            group.push(&RawDocumentBuf::from_bytes(bytes)?)?;
            if row == self.documents
                || group.rows >= ROW_GROUP_ROWS
                || group.memory_bytes() >= self.row_group_bytes
            {
                group.write(&mut file).map_err(Error::of_writing)?;
            }
            progress(row);
        }
        file.flush()?;
        file.inner_mut().begin_footer();
        file.into_inner().map_err(Error::of_writing)?.finish()?;
        Ok(notices)
    }
}

fn begin<W: Write + Send>(
    schema: &Schema,
    out: W,
) -> parquet::errors::Result<SerializedFileWriter<W>> {
    let root = schema.parquet_type()?;
    let hint = serde_json::to_string(&schema.hint()).expect("its keys are strings");
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_key_value_metadata(Some(vec![KeyValue::new(hints::KEY.to_owned(), hint)]))
        // Disable page indexes, which would stay in memory until the footer is written.
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    let descriptor = SchemaDescriptor::new(root.clone());
    for (column, leaf) in descriptor.columns().iter().zip(&schema.leaves) {
        // Omit the statistics of a column with NaN. The minimum and maximum exclude NaN, so a
        // reader's filter would wrongly skip row groups that contain it.
        if *leaf == (Leaf::Double { has_nan: true }) {
            let path = column.path().clone();
            properties = properties.set_column_statistics_enabled(path, EnabledStatistics::None);
        }
    }
    SerializedFileWriter::new(out, root, Arc::new(properties.build()))
}

fn read_document(spool: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    spool.read_exact(&mut length)?;
    let mut bytes = length.to_vec();
    bytes.resize(u32::from_le_bytes(length) as usize, 0);
    spool.read_exact(&mut bytes[length.len()..])?;
    Ok(bytes)
}
