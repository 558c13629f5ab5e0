//! Detects the compression and the format of a file from its first bytes.

use std::io::{self, Read};

use crate::dump_format::{Documents, GZIP_MAGIC, MAGIC};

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

/// Whether the input is compressed. The bytes that were read to decide that are left in `start`.
///
/// A BSON file starts with gzip's magic number too if the size of its first document is 35,615
/// modulo 65,536. The third byte of a gzip file is always 8, and its flags in the fourth would exceed
/// the size limit. That leaves one size, which is settled by parsing the document.
pub(super) fn is_gzip(input: &mut dyn Read, start: &mut Vec<u8>) -> io::Result<bool> {
    const DEFLATE: u8 = 8;
    const AMBIGUOUS: [u8; 4] = [GZIP_MAGIC[0], GZIP_MAGIC[1], DEFLATE, 0];
    input.take(4).read_to_end(start)?;
    if *start != AMBIGUOUS {
        return Ok(start.starts_with(&AMBIGUOUS[..3]));
    }
    let size = u64::from(u32::from_le_bytes(AMBIGUOUS));
    input.take(size - 4).read_to_end(start)?;
    Ok(Documents::new(&start[..]).next().is_err())
}

/// Detects the format of decompressed input.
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
    fn documents_that_start_like_gzip_are_not_decompressed() {
        let detected = |mut bytes: &[u8]| is_gzip(&mut bytes, &mut Vec::new()).expect("in memory");
        for size in (0..10).map(|high| high << 16 | 0x8b1f) {
            let document = bson::rawdoc! { "x": "x".repeat(size - 13) }.into_bytes();
            assert!(document.starts_with(&GZIP_MAGIC) && !detected(&document));
            let mut compressed = Vec::new();
            let mut encoder =
                flate2::read::GzEncoder::new(&document[..], flate2::Compression::none());
            encoder.read_to_end(&mut compressed).expect("in memory");
            assert!(detected(&compressed), "{size}");
        }
    }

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
