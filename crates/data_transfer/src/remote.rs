//! An input or output that is named by a URL, such as `s3://bucket/key`.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use object_storage::{Location, Options, Store, Upload};

use crate::TransferError;
use crate::progress::TransferProgress;

/// The size of one download request.
const RANGE_BYTES: u64 = 16 << 20;

/// One object in a store.
pub(crate) struct Remote {
    store: Arc<dyn Store>,
    key: String,
}

impl Remote {
    /// Returns the object that `path` names; `None` if it is not a URL. Checks that credentials are
    /// present, but makes no request.
    pub fn of(
        path: Option<&Path>,
        credentials_file: Option<&Path>,
    ) -> Result<Option<Remote>, TransferError> {
        let url = path.and_then(Path::to_str);
        let url = url.filter(|text| Location::is_url(text));
        let location = url.map(Location::parse).transpose()?;
        if credentials_file.is_some() && !matches!(location, Some(Location::S3 { .. })) {
            let reason = "--s3-credentials-file requires a file of the form s3://BUCKET/KEY";
            return Err(TransferError::Failed(reason.to_owned()));
        }
        let (Some(url), Some(location)) = (url, location) else {
            return Ok(None);
        };
        if url.ends_with('/') {
            let reason = format!("{url} does not end in a file name");
            return Err(TransferError::Failed(reason));
        }
        let (directory, key) = location.split_last()?;
        let options = Options {
            credentials_file: credentials_file.map(Path::to_owned),
        };
        let store = object_storage::open(&directory, &options)?;
        Ok(Some(Remote { store, key }))
    }

    pub fn upload(&self) -> Result<Box<dyn Upload>, TransferError> {
        Ok(self.store.upload(&self.key)?)
    }

    /// Copies the object to `out` and returns its size. The inner error is a failure to write to
    /// `out`.
    pub fn download(
        &self,
        out: &mut impl Write,
        quiet: bool,
    ) -> Result<io::Result<u64>, TransferError> {
        let size = self.store.size(&self.key)?;
        let progress = TransferProgress::new(Some(size), quiet);
        progress.say("downloading");
        let copied = self.copy(size, out, &progress);
        progress.finish();
        copied
    }

    fn copy(
        &self,
        size: u64,
        out: &mut impl Write,
        progress: &TransferProgress,
    ) -> Result<io::Result<u64>, TransferError> {
        let mut copied = 0;
        for start in (0..size).step_by(RANGE_BYTES as usize) {
            let range = start..size.min(start + RANGE_BYTES);
            let bytes = self.store.get_range(&self.key, range)?;
            if let Err(error) = out.write_all(&bytes) {
                return Ok(Err(error));
            }
            copied += bytes.len() as u64;
            progress.at_least(copied);
        }
        if copied != size || self.store.size(&self.key)? != size {
            return Err(TransferError::File {
                path: self.store.url(&self.key),
                reason: "the object was replaced during the download".to_owned(),
            });
        }
        Ok(Ok(size))
    }
}
