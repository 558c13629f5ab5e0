//! An input or output that is named by a URL, such as `s3://bucket/key`.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use object_storage::{Location, Options, Store, Upload};

use crate::TransferError;
use crate::progress::TransferProgress;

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

    /// Copies the object to a temporary file, and returns that and its size. The inner error is a
    /// failure to write the file.
    pub fn download(&self, quiet: bool) -> Result<io::Result<(File, u64)>, TransferError> {
        let progress = TransferProgress::new(Some(0), quiet).logged(quiet);
        progress.say("downloading");
        let report = |done, total| progress.at_of(done, total);
        let copied = object_storage::download(&*self.store, &self.key, report);
        progress.finish();
        Ok(copied?)
    }
}
