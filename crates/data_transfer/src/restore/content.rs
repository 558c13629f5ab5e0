//! Detects the format of a file from its first bytes, after decompression.

use crate::dump_format::MAGIC;

const BACKUP_MAGIC: &[u8] = b"CSTOREBK";

/// The detected format of a file.
pub(super) enum Content {
    Archive,
    Documents,
    Backup,
    Empty,
    /// Any other format, with an error message that advises the user.
    Other(String),
}

pub(super) fn kind_of(start: &[u8]) -> Content {
    let other = |what: &str| Content::Other(what.to_owned());
    let length = start
        .first_chunk::<4>()
        .map(|length| u32::from_le_bytes(*length));
    match length {
        _ if start.starts_with(BACKUP_MAGIC) => Content::Backup,
        Some(MAGIC) => Content::Archive,
        // A BSON document: a plausible length, followed by an element type or the terminator.
        Some(5..=0x0100_4000)
            if start
                .get(4)
                .is_some_and(|kind| *kind <= 0x13 || *kind == 0x7f || *kind == 0xff) =>
        {
            Content::Documents
        }
        None if start.is_empty() => Content::Empty,
        _ if start.trim_ascii_start().starts_with(b"{")
            || start.trim_ascii_start().starts_with(b"[") =>
        {
            other("this is a JSON file; use cstore import")
        }
        _ if start.starts_with(b"PK\x03\x04") => other("this is a ZIP file; extract it first"),
        _ if start.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) => {
            other("the file is compressed with zstd; decompress it first")
        }
        _ if start.get(257..262) == Some(b"ustar") => other("this is a tar file; extract it first"),
        _ => other(
            "not a dump: expected an archive or BSON file written by cstore dump or mongodump",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_format_is_detected_from_the_contents() {
        let word = |start: &[u8]| match kind_of(start) {
            Content::Archive => "archive".to_owned(),
            Content::Documents => "documents".to_owned(),
            Content::Backup => "backup".to_owned(),
            Content::Empty => "empty".to_owned(),
            Content::Other(what) => what,
        };
        for (start, expected) in [
            (&[0x6d, 0xe2, 0x99, 0x81, 9, 9][..], "archive"),
            (&[5, 0, 0, 0, 0], "documents"),
            (&[22, 0, 0, 0, 7, b'_'], "documents"),
            (b"CSTOREBK and so on", "backup"),
            (b" {\"a\": 1}", "JSON"),
            (b"PK\x03\x04....", "ZIP"),
            (b"", "empty"),
            (b"a,b,c\n1,2,3", "not a dump"),
        ] {
            assert!(word(start).contains(expected), "{expected}");
        }
    }
}
