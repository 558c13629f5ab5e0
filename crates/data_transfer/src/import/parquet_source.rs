//! Streams documents from a Parquet file. Errors name the row, counted from 1.

use parquet_files::{Error, Nulls, Reader};

use super::input::Input;
use super::{ImportOptions, SourceError, Take};
use crate::progress::TransferProgress;

/// Passes each document to `take`, and returns warnings for the user.
pub(super) fn read(
    args: &ImportOptions,
    input: &Input,
    progress: &TransferProgress,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let invalid = |error: Error| SourceError::Input(error.to_string());
    let nulls = if args.ignore_blanks {
        Nulls::Omit
    } else {
        Nulls::Keep
    };
    let mut reader = Reader::open(input.file.try_clone()?, nulls).map_err(invalid)?;
    let (mut row, mut reported_bytes) = (0_u64, 0);
    while let Some(document) = reader.next_document().map_err(invalid)? {
        row += 1;
        take(document).map_err(|error| match error {
            SourceError::Input(reason) => SourceError::Input(format!("row {row}: {reason}")),
            sending => sending,
        })?;
        // The progress bar counts bytes, but a row has no single file offset, so estimate one from
        // the share of rows read.
        let bytes = (input.length as f64 * (row as f64 / reader.rows() as f64)) as u64;
        if bytes > reported_bytes {
            progress.add(bytes - reported_bytes);
            reported_bytes = bytes;
        }
    }
    Ok(reader.notices())
}
