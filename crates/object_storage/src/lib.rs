//! Blocking access to objects in an S3 bucket or a directory.
//!
//! Both kinds of [`Store`] behave alike: a reader never sees part of an object, and a write that
//! returned `Ok` is durable. A write that returned an error may still have taken effect. This crate
//! knows nothing about what the objects contain.
#![forbid(unsafe_code)]

mod directory;
mod error;
mod key;
mod location;
mod resume;
mod s3;
mod settings;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

pub use error::Error;
pub use location::Location;
pub use resume::{ResumeFile, download};

/// Settings that do not come from the environment.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// S3 credentials, and optionally the region and endpoint, in AWS's INI format or as
    /// `AWS_X=value` lines. Takes precedence over the environment; `~/.aws` is then not read.
    pub credentials_file: Option<PathBuf>,
}

/// How long a request to S3 is repeated after a temporary failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// For a few seconds, as suits a server, which reports the failure and tries again later.
    Brief,
    /// For minutes (`CSTORE_S3_RETRY_SECONDS`), with notices on standard error, as suits a command.
    Patient,
}

/// Distinguishes the successive contents of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The size of the content.
    pub bytes: u64,
    /// The entity tag, if the store has those.
    pub tag: Option<String>,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The object's key, relative to the store's location, not to the listed directory.
    pub key: String,
    /// The size of the content.
    pub bytes: u64,
    /// The modification time in milliseconds since the Unix epoch, by the store's clock.
    pub modified_ms: i64,
}

/// The objects below one [`Location`].
///
/// Keys are relative to the location, with `/` as separator. A segment must not be empty, `.` or
/// `..`, and a key must not also be the directory of another key. All calls block. They may be made
/// concurrently, from any thread except an async runtime's workers.
pub trait Store: Send + Sync {
    /// The address of an object, for messages. The key `""` gives the location.
    fn url(&self, key: &str) -> String;

    /// Identifies the endpoint and the location; `None` if reading needs no download.
    fn remote_id(&self) -> Option<String> {
        None
    }

    /// Creates or replaces an object. A bucket that forbids replacing it gives [`Error::Locked`].
    fn put(&self, key: &str, content: Vec<u8>) -> Result<(), Error>;

    /// Creates an object unless the key exists. Of concurrent calls, exactly one returns true.
    fn create(&self, key: &str, content: Vec<u8>) -> Result<bool, Error>;

    /// The content of an object, or [`Error::NotFound`].
    fn get(&self, key: &str) -> Result<Vec<u8>, Error>;

    /// Part of an object. The result is shorter than the range if the object ends first.
    fn get_range(&self, key: &str, range: Range<u64>) -> Result<Vec<u8>, Error>;

    /// The size of an object in bytes, or [`Error::NotFound`].
    fn size(&self, key: &str) -> Result<u64, Error>;

    /// The current version of an object, or [`Error::NotFound`].
    fn version(&self, key: &str) -> Result<Version, Error> {
        self.size(key).map(|bytes| Version { bytes, tag: None })
    }

    /// The objects below `directory` (recursively) whose key is greater than `after`, sorted by
    /// key. A missing `directory` is empty; a missing bucket or root directory is an error.
    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Error>;

    /// The sorted names of the subdirectories of `directory` that contain an object.
    fn list_directories(&self, directory: &str) -> Result<Vec<String>, Error>;

    /// Deletes objects, in no particular order. Missing keys are ignored. After [`Error::Locked`],
    /// at least the keys before the first locked one are deleted.
    fn delete(&self, keys: &[String]) -> Result<(), Error>;

    /// Starts to write a large object in bounded memory.
    fn upload(&self, key: &str) -> Result<Box<dyn Upload>, Error>;
}

/// An object being written. It appears only at `finish`; dropping it aborts the upload.
pub trait Upload: io::Write + Send {
    /// Makes the object visible and durable. Fails if an earlier write failed.
    fn finish(self: Box<Self>) -> Result<(), Error>;
}

/// Opens a store with [`Retries::Patient`]. Makes no request and creates nothing.
///
/// # Errors
/// For S3, if the settings in the environment and the credentials file are invalid or incomplete.
pub fn open(location: &Location, options: &Options) -> Result<Arc<dyn Store>, Error> {
    open_with_environment(location, options, Retries::Patient, &environment())
}

/// The process's environment, without the variables that are not UTF-8.
pub fn environment() -> BTreeMap<String, String> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    variables.collect()
}

/// Like [`open`], with the given retries, and variables in place of the process's environment.
///
/// # Errors
/// As for [`open`].
pub fn open_with_environment(
    location: &Location,
    options: &Options,
    retries: Retries,
    environment: &BTreeMap<String, String>,
) -> Result<Arc<dyn Store>, Error> {
    match location {
        Location::Directory(root) => Ok(Arc::new(directory::DirectoryStore::new(root.clone()))),
        Location::S3 { bucket, prefix } => {
            let file = options.credentials_file.as_deref();
            let (variables, path) = (environment.clone(), options.credentials_file.clone());
            let reload = Box::new(move || {
                settings::resolve(&variables, path.as_deref(), &settings::read_file_again).ok()
            });
            let store = settings::resolve(environment, file, &settings::read_file)
                .and_then(|settings| s3::S3Store::new(bucket, prefix, settings, retries, reload))
                .map_err(|cause| Error::failed("open", location.to_string(), cause))?;
            Ok(Arc::new(store))
        }
    }
}
