//! Test helpers that write and read real Parquet files.

mod bad_files;
mod layouts;
mod marks;
mod round_trip;
mod schemas;

use std::fs::File;
use std::io::Write;

use bson::{Document, RawDocumentBuf};

use crate::{Nulls, Reader, Writer};

fn file_of(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(bytes).expect("writable");
    file
}

/// Writes the documents, and returns the file's bytes and the notices.
fn write_raw(documents: &[RawDocumentBuf], row_group_bytes: usize) -> (Vec<u8>, Vec<String>) {
    let mut writer = Writer::new(file_of(&[]));
    writer.row_group_bytes = row_group_bytes;
    for document in documents {
        writer.push(document).expect("valid BSON");
    }
    let mut out = Vec::new();
    let notices = writer.finish(&mut out, |_| {}).expect("writable");
    (out, notices)
}

fn write(documents: &[Document], row_group_bytes: usize) -> (Vec<u8>, Vec<String>) {
    let raw = documents.iter().map(RawDocumentBuf::try_from);
    let raw: Result<Vec<_>, _> = raw.collect();
    write_raw(&raw.expect("valid BSON"), row_group_bytes)
}

/// Reads a file, and returns the documents and the notices, or the error message.
fn read_with(bytes: &[u8], nulls: Nulls) -> Result<(Vec<Document>, Vec<String>), String> {
    let mut reader = Reader::open(file_of(bytes), nulls).map_err(|it| it.to_string())?;
    let mut documents = Vec::new();
    while let Some(document) = reader.next_document().map_err(|it| it.to_string())? {
        documents.push(document);
    }
    assert_eq!(documents.len() as u64, reader.rows());
    Ok((documents, reader.notices()))
}

fn read(bytes: &[u8]) -> Result<Vec<Document>, String> {
    read_with(bytes, Nulls::Keep).map(|(documents, _)| documents)
}
