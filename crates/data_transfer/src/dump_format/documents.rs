//! Reads a sequence of concatenated BSON documents.

use std::io::{self, Read};

use bson::RawDocumentBuf;

/// The document limit of 16 MiB, plus the overhead of an oplog entry.
const DOCUMENT_BYTES_MAX: usize = (16 << 20) + (16 << 10);
/// The size of an empty document.
const DOCUMENT_BYTES_MIN: usize = 5;
/// The nesting limit: the levels of a stored document, plus room for an enclosing oplog entry.
const NESTING_MAX: usize = document::validate::REQUEST_NESTING_MAX;

/// An unreadable, truncated or corrupt dump file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("{0}")]
    Unreadable(#[from] io::Error),
    #[error(
        "the dump is truncated: unexpected end of file in {what} at byte {at}; create or \
         copy the dump again"
    )]
    CutOff { at: u64, what: &'static str },
    #[error("the dump is corrupt: {reason} (at byte {at})")]
    Damaged { at: u64, reason: String },
}

/// Reads documents and tracks the byte offset.
pub(crate) struct Documents<R> {
    input: R,
    /// Bytes read so far.
    at: u64,
}

impl<R: Read> Documents<R> {
    pub fn new(input: R) -> Self {
        Documents { input, at: 0 }
    }

    /// The next document; `None` at the end.
    pub fn next(&mut self) -> Result<Option<RawDocumentBuf>, Damage> {
        match self.length()? {
            None => Ok(None),
            Some(length) => self.document(length).map(Some),
        }
    }

    /// Reads a four-byte length prefix or marker; `None` at the end.
    pub(super) fn length(&mut self) -> Result<Option<u32>, Damage> {
        let mut prefix = [0; 4];
        let mut filled = 0;
        while filled < prefix.len() {
            match self.input.read(&mut prefix[filled..]) {
                Ok(0) if filled == 0 => return Ok(None),
                Ok(0) => return Err(self.cut_off("a length prefix")),
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(self.cut_off("compressed data"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(u32::from_le_bytes(prefix)))
    }

    /// Reads the rest of a document whose length prefix has been read.
    pub(super) fn document(&mut self, length: u32) -> Result<RawDocumentBuf, Damage> {
        let size = length as usize;
        if !(DOCUMENT_BYTES_MIN..=DOCUMENT_BYTES_MAX).contains(&size) {
            return Err(self.damaged(format!("invalid document length {length}")));
        }
        let mut bytes = Vec::with_capacity(size);
        bytes.extend_from_slice(&length.to_le_bytes());
        let read = (&mut self.input)
            .take((size - 4) as u64)
            .read_to_end(&mut bytes);
        match read {
            Ok(_) if bytes.len() == size => {}
            Ok(_) => return Err(self.cut_off("a document")),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(self.cut_off("compressed data"));
            }
            Err(error) => return Err(error.into()),
        }
        let checked = RawDocumentBuf::from_bytes(bytes)
            .map_err(|error| error.to_string())
            .and_then(|document| {
                document::validate::well_formed(&document, NESTING_MAX)
                    .map_err(|error| error.message)?;
                Ok(document)
            });
        let document = checked.map_err(|reason| self.damaged(reason))?;
        self.at += size as u64;
        Ok(document)
    }

    /// Advances the offset past a four-byte marker.
    pub(super) fn skip_marker(&mut self) {
        self.at += 4;
    }

    pub(super) fn cut_off(&self, what: &'static str) -> Damage {
        Damage::CutOff { at: self.at, what }
    }

    pub(super) fn damaged(&self, reason: String) -> Damage {
        Damage::Damaged {
            at: self.at,
            reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    fn read(bytes: &[u8]) -> Result<usize, Damage> {
        let mut documents = Documents::new(bytes);
        let mut count = 0;
        while documents.next()?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    #[test]
    fn truncation_is_distinguished_from_corruption() {
        let one = rawdoc! { "_id": 1, "a": "text" }.into_bytes();
        let two = [one.clone(), one.clone()].concat();
        assert_eq!(read(&two).ok(), Some(2));
        for end in 0..two.len() {
            match read(&two[..end]) {
                Ok(count) => assert_eq!(end, count * one.len()),
                Err(Damage::CutOff { at, .. }) => {
                    assert_eq!(at as usize, end / one.len() * one.len())
                }
                Err(other) => panic!("{other}"),
            }
        }
        let mut damaged = two.clone();
        damaged[one.len() + 4] = 0x77;
        let error = read(&damaged).expect_err("an unknown type").to_string();
        assert!(error.contains(&format!("at byte {}", one.len())), "{error}");
        let error = read(b"{\"a\": 1}").expect_err("JSON").to_string();
        assert!(error.contains("invalid document length"), "{error}");
    }
}
