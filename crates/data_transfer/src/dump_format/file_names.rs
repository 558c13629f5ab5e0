//! Names of collections as names of files: what is no letter, digit, `-`, `_`, `.` or `~` is written
//! `%2F`, a blank `+`, as in the query of a URL. Names that are too long for a file are cut, with a hash
//! of the whole behind; their metadata has the name.

use std::borrow::Cow;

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
/// With the longest ending, `.metadata.json.gz`, this makes 255 bytes.
const NAME_BYTES_MAX: usize = 238;
/// What is left of a longer name, before `%24` and 27 letters of its hash.
const CUT_BYTES: usize = 208;

/// The file's name without its ending.
pub(crate) fn escaped(collection: &str) -> String {
    let name = utf8_percent_encode(collection, ESCAPED).to_string();
    let name = name.replace(' ', "+");
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    let hash = URL_SAFE_NO_PAD.encode(Sha1::digest(collection.as_bytes()));
    format!("{}%24{hash}", &name[..CUT_BYTES])
}

/// The collection's name; the file's own if it cannot be one of these.
pub(crate) fn unescaped(file_name: &str) -> Cow<'_, str> {
    let with_blanks = file_name.replace('+', " ");
    match percent_decode_str(&with_blanks).decode_utf8() {
        Ok(name) => Cow::Owned(name.into_owned()),
        Err(_) => Cow::Borrowed(file_name),
    }
}

/// Why a database cannot have this name. A dump names folders with it.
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
    fn long_names_fit_a_file() {
        let name = escaped(&"ä".repeat(100));
        assert_eq!(name.len(), 238);
        assert!(name[208..].starts_with("%24"), "{name}");
    }

    #[test]
    fn no_database_leads_out_of_the_folder() {
        for database in ["..", "", "a/b", "a.b", "$x"] {
            assert!(database_fault(database).is_some(), "{database}");
        }
        assert_eq!(database_fault("shop"), None);
    }
}
