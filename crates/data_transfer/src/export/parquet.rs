//! Parquet output. The query runs once, and its documents are spooled to `TMPDIR` until the schema
//! is known, so the cursor is not held open while the file is encoded and uploaded.

use parquet_files::{Error, Writer};

use super::{Documents, Output};
use crate::TransferError;
use crate::progress::Unit;

/// Writes the Parquet file. Returns the number of documents, and notices for the user.
pub(super) fn write(
    documents: Documents<'_>,
    output: &mut Output,
) -> Result<(u64, Vec<String>), TransferError> {
    let progress = documents.progress;
    let spool = tempfile::tempfile().map_err(|error| failed(Error::Spool(error)))?;
    let mut writer = Writer::new(spool);
    let count = documents.for_each(|document, _| writer.push(document).map_err(failed))?;
    progress.in_phase("rows written", Unit::Pieces, 0, count);
    let notices = writer.finish(output, |rows| progress.at_least(rows));
    Ok((count, notices.map_err(failed)?))
}

fn failed(error: Error) -> TransferError {
    match error {
        Error::Io(error) => TransferError::Output(error),
        Error::Spool(error) => TransferError::Failed(format!(
            "cannot buffer the documents in {}: {error}; set TMPDIR to use another directory",
            std::env::temp_dir().display()
        )),
        other => TransferError::Failed(other.to_string()),
    }
}
