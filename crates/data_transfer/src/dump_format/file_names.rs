//! Maps collection names to file names. As in a URL query, characters other than letters, digits,
//! `-`, `_`, `.` and `~` are percent-encoded, and a space becomes `+`. A name that is too long is
//! truncated and gets a hash suffix; its metadata file has the full name.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use sha1::{Digest, Sha1};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b' ');
/// The longest escaped name. With the longest suffix, `.metadata.json.gz`, it fills the 255 bytes
/// that a file name may have.
const NAME_BYTES_MAX: usize = 238;
/// The length to which a longer name is truncated, before `%24` and a 27-character hash are added.
const CUT_BYTES: usize = 208;

/// The file that `--archive=PATH` means. In a directory, it has a fixed name.
pub(crate) fn archive_path(path: &Path, is_compressed: bool) -> PathBuf {
    if path == Path::new("-") || !path.is_dir() {
        return path.to_owned();
    }
    path.join(if is_compressed {
        "archive.gz"
    } else {
        "archive"
    })
}

/// The file name for a collection, without an extension.
pub(crate) fn escaped(collection: &str) -> String {
    let name = utf8_percent_encode(collection, ESCAPED).to_string();
    let name = name.replace(' ', "+");
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    let hash = URL_SAFE_NO_PAD.encode(Sha1::digest(collection.as_bytes()));
    format!("{}%24{hash}", &name[..CUT_BYTES])
}

/// Decodes a file name to a collection name. Returns it unchanged if the result is not valid UTF-8.
pub(crate) fn unescaped(file_name: &str) -> Cow<'_, str> {
    let with_blanks = file_name.replace('+', " ");
    match percent_decode_str(&with_blanks).decode_utf8() {
        Ok(name) => Cow::Owned(name.into_owned()),
        Err(_) => Cow::Borrowed(file_name),
    }
}

/// Returns an error message if a database name is invalid. The check matters because a dump uses
/// database names as directory names.
pub(crate) fn database_fault(database: &str) -> Option<String> {
    let checked = state_machine::catalog::validate_database_name(database);
    checked.err().map(|fault| fault.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_written_as_mongodump_writes_them() {
        for (collection, file) in [
            ("people", "people"),
            ("a.b-c_d~", "a.b-c_d~"),
            ("with blank/slash", "with+blank%2Fslash"),
            ("100%+", "100%25%2B"),
            ("größe", "gr%C3%B6%C3%9Fe"),
        ] {
            assert_eq!(escaped(collection), file);
            assert_eq!(unescaped(file), collection);
        }
    }

    #[test]
    fn long_names_are_truncated_to_the_file_name_limit() {
        let name = escaped(&"ä".repeat(100));
        assert_eq!(name.len(), 238);
        assert!(name[208..].starts_with("%24"), "{name}");
    }

    #[test]
    fn database_names_cannot_escape_the_dump_directory() {
        for database in ["..", "", "a/b", "a.b", "$x"] {
            assert!(database_fault(database).is_some(), "{database}");
        }
        assert_eq!(database_fault("shop"), None);
    }
}
