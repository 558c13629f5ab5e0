//! The errors of reading and writing. The caller adds the file's name.

use std::io;

use parquet::errors::ParquetError;

/// A file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the input or writing the output failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Reading or writing the writer's temporary file failed.
    #[error("cannot buffer the documents: {0}")]
    Spool(#[source] io::Error),
    /// A document that was given to the writer is malformed.
    #[error("a document is not valid BSON: {0}")]
    Bson(#[from] bson::error::Error),
    /// The input lacks the leading magic number.
    #[error("not a Parquet file: it does not start with \"PAR1\"")]
    NotParquet,
    /// The input lacks the trailing magic number.
    #[error("the Parquet file is truncated: its footer is missing")]
    Truncated,
    /// The input violates the format.
    #[error("the Parquet file is corrupt: {0}")]
    Corrupt(String),
    /// The input uses a feature that is not implemented.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// A row cannot be a BSON document.
    #[error("{0}")]
    Value(String),
    /// An error and the row at which it occurred, counted from 1.
    #[error("row {0}: {1}")]
    Row(u64, Box<Error>),
    /// The `parquet` crate rejected the writer's schema or values.
    #[error("cannot encode the Parquet file: {0}")]
    Encoding(String),
}

impl Error {
    pub(crate) fn of_reading(error: ParquetError) -> Error {
        match error {
            ParquetError::NYI(feature) => Error::Unsupported(format!("a feature ({feature})")),
            ParquetError::General(cause) | ParquetError::EOF(cause) => Error::Corrupt(cause),
            // Decompressors report corruption as I/O errors too, but without an OS error code.
            ParquetError::External(cause) => match cause.downcast::<io::Error>() {
                Ok(cause) if cause.raw_os_error().is_some() => Error::Io(*cause),
                Ok(cause) => Error::Corrupt(cause.to_string()),
                Err(cause) => Error::Corrupt(cause.to_string()),
            },
            other => Error::Corrupt(other.to_string()),
        }
    }

    pub(crate) fn of_writing(error: ParquetError) -> Error {
        match error {
            ParquetError::External(cause) => match cause.downcast::<io::Error>() {
                Ok(cause) => Error::Io(*cause),
                Err(cause) => Error::Encoding(cause.to_string()),
            },
            other => Error::Encoding(other.to_string()),
        }
    }
}
