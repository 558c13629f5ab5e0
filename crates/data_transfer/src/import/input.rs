//! The input file, which is read twice: once to validate it and once to send it. Standard input and
//! pipes cannot be rewound, so they are buffered in a temporary file.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::path::Path;

use encoding_rs::Encoding;

use super::text::Text;
use crate::TransferError;
use crate::progress::{CountingReader, TransferProgress};

/// An open file that can be rewound.
pub(super) struct Input {
    file: File,
    pub length: u64,
}

impl Input {
    /// Opens a file; `None` or `-` selects standard input.
    pub fn open(path: Option<&Path>) -> Result<Input, TransferError> {
        let path = path.filter(|path| *path != Path::new("-"));
        let name = name(path);
        let failed = |error: io::Error| TransferError::File {
            path: name.clone(),
            reason: error.to_string(),
        };
        let mut given: Box<dyn Read> = match path {
            Some(path) => {
                let file = File::open(path).map_err(failed)?;
                let metadata = file.metadata().map_err(failed)?;
                if metadata.is_dir() {
                    return Err(failed(io::Error::other("is a directory")));
                }
                if metadata.is_file() {
                    let length = metadata.len();
                    return Ok(Input { file, length });
                }
                Box::new(file)
            }
            None if io::stdin().is_terminal() => {
                let reason = "no input: specify a file or pipe data to standard input";
                return Err(TransferError::Failed(reason.to_owned()));
            }
            None => Box::new(io::stdin()),
        };
        let kept = tempfile::tempfile().and_then(|mut file| {
            let length = io::copy(&mut given, &mut file)?;
            Ok(Input { file, length })
        });
        kept.map_err(|error| TransferError::File {
            path: name,
            reason: format!(
                "cannot buffer the input in {}: {error}; set TMPDIR to use another directory",
                std::env::temp_dir().display()
            ),
        })
    }

    /// Rewinds the file and returns a reader of its decoded text.
    pub fn text(
        &self,
        encoding: Option<&'static Encoding>,
        progress: &TransferProgress,
    ) -> io::Result<Text<CountingReader<&File>>> {
        let mut file = &self.file;
        file.rewind()?;
        Text::new(CountingReader::new(file, progress.clone()), encoding)
    }
}

/// The file's name in messages.
pub(super) fn name(path: Option<&Path>) -> String {
    match path {
        Some(path) if path != Path::new("-") => path.display().to_string(),
        _ => "standard input".to_owned(),
    }
}
