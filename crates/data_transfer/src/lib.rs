//! Moves documents between files and a running cluster, in the formats of MongoDB's tools:
//! [`import`] and [`export`] for JSON, CSV and Parquet, [`dump`] and [`restore`] for BSON.
//!
//! Each module has a `run` function that takes options and returns a summary. The options derive
//! `clap::Args`, so that a command line can embed them. The caller supplies the connection and
//! prints warnings and summaries; this crate draws only the [`progress`] bar.
#![forbid(unsafe_code)]

pub mod dump;
mod dump_format;
pub mod export;
mod flag_values;
mod formula;
pub mod import;
mod legacy;
mod member;
mod partial;
pub mod progress;
mod remote;
mod replacement;
pub mod restore;
pub mod search_indexes;
mod senders;
mod server_state;
mod supported;
mod target_catalog;

use std::path::Path;

pub use dump_format::{Pattern, Selection};
pub use legacy::{Converted, convert_index, convert_options};
pub use replacement::is_staging;
pub use server_state::{SERVER_DATABASES, has_sharding_metadata, is_server_state};
pub use supported::Supported;

/// A failed transfer.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A command failed.
    #[error(transparent)]
    Client(#[from] client::ClientError),
    /// The server would reject a collection or an index.
    #[error(transparent)]
    DryRun(#[from] requests::DryRunError),
    /// An object store failed, or its settings are invalid.
    #[error(transparent)]
    Storage(#[from] object_storage::Error),
    /// A step for the named collection failed.
    #[error("{0}: {1}")]
    Collection(String, Box<TransferError>),
    /// A reply lacks a field.
    #[error(
        "the reply from {0} lacks the field {1:?}; it may be running a different version of cstore"
    )]
    Reply(String, &'static str),
    /// A file cannot be read or written, or its contents are invalid.
    #[error("{path}: {reason}")]
    File {
        /// The file's name, for display.
        path: String,
        /// The cause.
        reason: String,
    },
    /// Writing the output failed, for example because a pipe was closed.
    #[error("cannot write the output: {0}")]
    Output(#[source] std::io::Error),
    /// The output so far cannot be continued.
    #[error("reading was interrupted and cannot be resumed: {0}")]
    Interrupted(String),
    /// Any other failure, as a complete message.
    #[error("{0}")]
    Failed(String),
}

impl TransferError {
    fn file(path: &Path, reason: impl ToString) -> TransferError {
        TransferError::File {
            path: path.display().to_string(),
            reason: reason.to_string(),
        }
    }
}

/// Supplies the connection settings. Called at most once and only when needed, since it may prompt
/// for a password.
pub type Connect<'a> = &'a dyn Fn() -> Result<client::Access, TransferError>;

fn read_text(path: &Path) -> Result<String, TransferError> {
    std::fs::read_to_string(path).map_err(|error| TransferError::file(path, error))
}

/// Checks that this build supports Parquet, and that no flag of another format was given. `flags`
/// holds the name of each such flag, and whether it was given.
fn check_parquet(flags: &[(&str, bool)]) -> Result<(), String> {
    if !cfg!(feature = "parquet") {
        let reason = "this build of cstore has no Parquet support (Cargo feature \"parquet\")";
        return Err(reason.to_owned());
    }
    match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(format!("{flag} does not apply to Parquet")),
        None => Ok(()),
    }
}

/// Parses the value of `--delimiter`: one ASCII character, or `tab`.
fn delimiter(text: &str) -> Result<char, String> {
    match text {
        "tab" | "\\t" => Ok('\t'),
        _ => {
            let mut characters = text.chars();
            let only = characters
                .next()
                .filter(|it| it.is_ascii() && characters.next().is_none());
            only.ok_or_else(|| "the delimiter must be one ASCII character, or tab".to_owned())
        }
    }
}
