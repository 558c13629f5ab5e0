//! The container of format 3's tables and manifests: named sections, a table of contents, a trailer.
//!
//! ```text
//! contents   "TOC!", count u32, then for each section: offset u64, length u64, name length u16, name
//! trailer    "SFA!", 1, 0, XXH3-128 of the contents, their offset u64, their length u64
//! ```

use std::io;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use crate::Slice;
use crate::files::{Fields, corrupt, put_key};

pub(super) const CONTENTS_MAGIC: &[u8; 4] = b"TOC!";
const TRAILER_MAGIC: &[u8; 6] = b"SFA!\x01\0";
const TRAILER_BYTES: u64 = 38;
/// A sanity limit on the size of the table of contents, which has about ten entries.
const CONTENTS_BYTES_MAX: u64 = 64 << 10;

/// The names and positions of a file's sections.
#[derive(Default)]
pub(crate) struct Sections(Vec<(Vec<u8>, Range<u64>)>);

impl Sections {
    /// Reads the table of contents at the end of a file of `file_bytes`, through
    /// `read(offset, length)`.
    pub fn read(file_bytes: u64, read: impl Fn(u64, u64) -> io::Result<Slice>) -> io::Result<Self> {
        let Some(trailer_at) = file_bytes.checked_sub(TRAILER_BYTES) else {
            return Err(corrupt(format!(
                "the file is truncated after {file_bytes} bytes"
            )));
        };
        let trailer = read(trailer_at, TRAILER_BYTES)?;
        let parse_trailer = || {
            let mut fields = Fields(trailer.strip_prefix(TRAILER_MAGIC)?);
            let (checksum, offset) = (fields.u128()?, fields.u64()?);
            let length = trailer_at.checked_sub(offset)?;
            (length <= CONTENTS_BYTES_MAX).then_some((checksum, offset, length))
        };
        let (checksum, offset, length) =
            parse_trailer().ok_or_else(|| corrupt("invalid trailer"))?;
        let contents = read(offset, length)?;
        let sections = Self::parse(&contents, offset).filter(|_| xxh3_128(&contents) == checksum);
        sections.ok_or_else(|| corrupt("its table of contents does not match its checksum"))
    }

    /// The sections of a file that is in memory.
    pub fn of(file: &[u8]) -> io::Result<Self> {
        Self::read(file.len() as u64, |offset, length| {
            Ok(file[offset as usize..][..length as usize].into())
        })
    }

    fn parse(contents: &[u8], limit: u64) -> Option<Self> {
        let mut fields = Fields(contents.strip_prefix(CONTENTS_MAGIC)?);
        let sections = (0..fields.u32()?).map(|_| {
            let (offset, length) = (fields.u64()?, fields.u64()?);
            let end = offset.checked_add(length).filter(|end| *end <= limit)?;
            Some((fields.key()?.to_vec(), offset..end))
        });
        sections.collect::<Option<_>>().map(Self)
    }

    /// The byte range of the named section. Parsing has checked that it lies within the file.
    pub fn find(&self, name: &str) -> Option<Range<u64>> {
        let found = self.0.iter().find(|(other, _)| other == name.as_bytes());
        found.map(|(_, range)| range.clone())
    }

    /// Adds a section from the end of the previous one to `end`.
    pub fn push(&mut self, name: &str, end: u64) {
        self.0.push((name.into(), self.end()..end));
    }

    /// Encodes the table of contents and the trailer, which follow the last section.
    pub fn finish(&self) -> Vec<u8> {
        let mut bytes = CONTENTS_MAGIC.to_vec();
        bytes.extend((self.0.len() as u32).to_le_bytes());
        for (name, range) in &self.0 {
            bytes.extend(range.start.to_le_bytes());
            bytes.extend((range.end - range.start).to_le_bytes());
            put_key(&mut bytes, name);
        }
        let (checksum, length) = (xxh3_128(&bytes), bytes.len() as u64);
        bytes.extend(TRAILER_MAGIC);
        bytes.extend(checksum.to_le_bytes());
        bytes.extend(self.end().to_le_bytes());
        bytes.extend(length.to_le_bytes());
        bytes
    }

    fn end(&self) -> u64 {
        self.0.last().map_or(0, |(_, range)| range.end)
    }
}
