//! A checksum of the whole file, in a record between the last row group and the footer.
//!
//! The `parquet` crate cannot write page checksums, and those would not cover the names and types
//! in the footer. Other readers follow the footer's offsets and so never see the record. Unlike
//! key-value metadata, it is not copied by a program that rewrites the file.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use crc32c::crc32c_append;

use crate::Error;

/// Its last character is the record's version.
const MAGIC: &[u8; 8] = b"CSTOREP1";
/// The magic number, the footer's length, and the CRC-32C of all bytes outside the record.
const RECORD_BYTES: usize = 16;
/// A Parquet file ends with the footer's length and `PAR1`.
const TRAILER_BYTES: usize = 8;
const BUFFER_BYTES: usize = 256 << 10;

/// An output that inserts the record.
pub(crate) struct ChecksumWriter<W> {
    out: W,
    checksum: u32,
    footer: Option<Vec<u8>>,
}

impl<W: Write> ChecksumWriter<W> {
    pub fn new(out: W) -> Self {
        ChecksumWriter {
            out,
            checksum: 0,
            footer: None,
        }
    }

    /// Buffers all later bytes, which must be exactly the footer and the trailer.
    pub fn begin_footer(&mut self) {
        self.footer = Some(Vec::new());
    }

    /// Writes the record and the buffered bytes.
    pub fn finish(mut self) -> io::Result<()> {
        let footer = self.footer.expect("the footer has begun");
        let length = ((footer.len() - TRAILER_BYTES) as u32).to_le_bytes();
        assert_eq!(footer[footer.len() - TRAILER_BYTES..][..4], length);
        for part in [&MAGIC[..], &length, &self.checksum.to_le_bytes(), &footer] {
            self.out.write_all(part)?;
        }
        self.out.flush()
    }
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match &mut self.footer {
            Some(footer) => footer.write(bytes)?,
            None => self.out.write(bytes)?,
        };
        self.checksum = crc32c_append(self.checksum, &bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Verifies the checksum, if the file has one. The file must be long enough for a trailer.
pub(crate) fn verify(file: &File, length: u64) -> Result<(), Error> {
    let (trailer, mut footer_length) = (length - TRAILER_BYTES as u64, [0; 4]);
    file.read_exact_at(&mut footer_length, trailer)?;
    let footer = trailer.saturating_sub(u32::from_le_bytes(footer_length).into());
    let Some(start) = footer.checked_sub(RECORD_BYTES as u64) else {
        return Ok(());
    };
    let mut record = [0; RECORD_BYTES];
    file.read_exact_at(&mut record, start)?;
    // The lengths differ if another program has replaced the footer in place.
    let rest = record.strip_prefix(MAGIC);
    let Some(expected) = rest.and_then(|rest| rest.strip_prefix(&footer_length)) else {
        return Ok(());
    };
    let (mut checksum, mut buffer) = (0, vec![0; BUFFER_BYTES]);
    for (from, to) in [(0, start), (footer, length)] {
        for offset in (from..to).step_by(BUFFER_BYTES) {
            let piece = &mut buffer[..(to - offset).min(BUFFER_BYTES as u64) as usize];
            file.read_exact_at(piece, offset)?;
            checksum = crc32c_append(checksum, piece);
        }
    }
    if expected != checksum.to_le_bytes() {
        return Err(Error::Corrupt("its checksum does not match".to_owned()));
    }
    Ok(())
}
