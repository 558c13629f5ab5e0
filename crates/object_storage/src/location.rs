//! Where a store is: parsing and printing of `s3://` URLs, `file://` URLs and paths.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::key;

const FORMS: &str = "use s3://BUCKET/PREFIX, file:///PATH or a path";

/// A directory, or a prefix in an S3 bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory of a local or network file system. It must exist.
    Directory(PathBuf),
    /// A prefix in an existing bucket.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The key prefix, without a leading or trailing `/`. It may be empty.
        prefix: String,
    },
}

impl Location {
    /// Parses `s3://bucket[/prefix]`, `file:///path` or a path.
    ///
    /// # Errors
    /// For any other URL (see [`Location::is_url`]), an empty text, or an invalid bucket or prefix.
    pub fn parse(text: &str) -> Result<Location, Error> {
        match Url::of(text) {
            None if text.is_empty() => Err(invalid(format!("it is empty; {FORMS}"))),
            None => Ok(Location::Directory(text.into())),
            Some(Url::S3(rest)) => parse_s3(rest),
            Some(Url::File(rest)) => parse_file(rest),
            Some(Url::OneSlash(scheme)) => Err(invalid(format!(
                "{scheme}: must be followed by two slashes; {FORMS}"
            ))),
            Some(Url::Unknown(scheme)) => {
                Err(invalid(format!("{scheme}:// is not supported; {FORMS}")))
            }
        }
    }

    /// Whether the text is meant as a URL: it starts with `scheme://`, `s3:/` or `file:/`. An
    /// unsupported or malformed URL counts as a path instead if its first component, such as `a:`,
    /// is an existing directory.
    #[must_use]
    pub fn is_url(text: &str) -> bool {
        Url::of(text).is_some()
    }

    /// For a location that names one object: its parent, and its name.
    ///
    /// # Errors
    /// If the location is a whole bucket, or a path without a file name.
    pub fn split_last(&self) -> Result<(Location, String), Error> {
        let no_name = || invalid(format!("{self} does not end in a file name"));
        match self {
            Location::Directory(path) => {
                let name = path.file_name().and_then(|name| name.to_str());
                let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
                let parent = Location::Directory(parent.unwrap_or(Path::new(".")).into());
                Ok((parent, name.ok_or_else(no_name)?.to_owned()))
            }
            Location::S3 { prefix, .. } if prefix.is_empty() => Err(no_name()),
            Location::S3 { bucket, prefix } => {
                let (prefix, name) = prefix.rsplit_once('/').unwrap_or(("", prefix));
                let (bucket, prefix) = (bucket.clone(), prefix.to_owned());
                Ok((Location::S3 { bucket, prefix }, name.to_owned()))
            }
        }
    }

    pub(crate) fn url(&self, key: &str) -> String {
        let location = self.to_string();
        if key.is_empty() {
            return location;
        }
        format!("{}/{key}", location.trim_end_matches('/'))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => path.display().fmt(f),
            Location::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Location::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// A text that looks like a URL. `S3` and `File` hold the text after `://`; the two invalid forms
/// hold their scheme.
enum Url<'a> {
    S3(&'a str),
    File(&'a str),
    OneSlash(&'a str),
    Unknown(&'a str),
}

impl Url<'_> {
    fn of(text: &str) -> Option<Url<'_>> {
        let (scheme, rest) = text.split_once(":/").filter(|(scheme, _)| {
            scheme.starts_with(|c: char| c.is_ascii_alphabetic())
                && (scheme.chars()).all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        })?;
        match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix('/')) {
            ("s3", Some(rest)) => Some(Url::S3(rest)),
            ("file", Some(rest)) => Some(Url::File(rest)),
            _ if Path::new(&format!("{scheme}:")).is_dir() => None,
            ("s3" | "file", None) => Some(Url::OneSlash(scheme)),
            (_, Some(_)) => Some(Url::Unknown(scheme)),
            (_, None) => None,
        }
    }
}

fn parse_s3(rest: &str) -> Result<Location, Error> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains([':', '@']) {
        return Err(invalid(
            "an s3:// URL cannot contain credentials or a host; set AWS_ACCESS_KEY_ID, \
             AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL instead",
        ));
    }
    // Upper case and underscores occur in old buckets and in other vendors' stores.
    let is_name = bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
        && (bucket.chars()).all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if !is_name {
        return Err(invalid(
            "s3:// must be followed by a bucket name of letters, digits, '-', '.' and '_'",
        ));
    }
    let prefix = prefix.trim_matches('/');
    key::directory_prefix(prefix).map_err(invalid)?;
    let (bucket, prefix) = (bucket.to_owned(), prefix.to_owned());
    Ok(Location::S3 { bucket, prefix })
}

fn parse_file(rest: &str) -> Result<Location, Error> {
    let path = rest.strip_prefix("localhost").unwrap_or(rest);
    if !path.starts_with('/') {
        return Err(invalid(
            "a file:// URL needs an absolute path, as in file:///PATH",
        ));
    }
    let path = percent_encoding::percent_decode_str(path).decode_utf8();
    let path = path.map_err(|_| invalid("the path of the file:// URL is not UTF-8"))?;
    Ok(Location::Directory(path.as_ref().into()))
}

fn invalid(reason: impl Into<String>) -> Error {
    let reason = reason.into();
    Error::InvalidLocation { reason }
}
