//! Requests that are encoded once and patched in place for each operation. The offsets to patch
//! are found by searching the message for placeholders that occur nowhere else in it.

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use client::message::{self, Sequence};

/// An encoded OP_MSG whose request id, transaction number, document ids and values can be replaced.
#[derive(Debug)]
pub struct Template {
    bytes: Vec<u8>,
    number_at: Option<usize>,
    ids_at: Vec<usize>,
    values_at: Vec<usize>,
}

impl Template {
    /// The placeholder for `txnNumber`.
    pub const NUMBER: i64 = 0x7e11_a0c3_5bd2_9f46;

    /// Encodes a request in which each occurrence of the bytes `id` stands for a document id.
    pub fn new(body: &RawDocument, sequence: Option<Sequence<'_>>, id: &[u8]) -> Template {
        let bytes = message::encode(0, body, sequence);
        Template {
            number_at: find_all(&bytes, &Self::NUMBER.to_le_bytes()).pop(),
            ids_at: find_all(&bytes, id),
            values_at: Vec::new(),
            bytes,
        }
    }

    /// Makes each occurrence of `placeholder` a replaceable value.
    pub fn with_values(mut self, placeholder: &[u8]) -> Template {
        self.values_at = find_all(&self.bytes, placeholder);
        self
    }

    /// Whether the request has a transaction number, as every write does.
    pub fn writes(&self) -> bool {
        self.number_at.is_some()
    }

    /// The number of id placeholders.
    pub fn ids(&self) -> usize {
        self.ids_at.len()
    }

    /// The number of value placeholders.
    pub fn values(&self) -> usize {
        self.values_at.len()
    }

    /// Sets the transaction number, if there is one, and derives the request id from it.
    pub fn set_number(&mut self, number: i64) {
        self.patch(4, &((number & 0x3fff_ffff) as i32).to_le_bytes());
        if let Some(at) = self.number_at {
            self.patch(at, &number.to_le_bytes());
        }
    }

    /// Overwrites the id at position `which`. `id` must have the placeholder's length.
    pub fn set_id(&mut self, which: usize, id: &[u8]) {
        self.patch(self.ids_at[which], id);
    }

    /// Overwrites the value at position `which`. `value` must have the placeholder's length.
    pub fn set_value(&mut self, which: usize, value: &[u8]) {
        self.patch(self.values_at[which], value);
    }

    /// The message as last patched.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn patch(&mut self, at: usize, bytes: &[u8]) {
        self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
    }
}

/// A new `lsid`, as drivers generate it.
pub fn new_session() -> RawDocumentBuf {
    rawdoc! { "id": bson::Binary::from(bson::Uuid::new()) }
}

/// The offsets of the non-overlapping occurrences of `needle`, which is not empty.
pub fn find_all(bytes: &[u8], needle: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    while at + needle.len() <= bytes.len() {
        if bytes[at] == needle[0] && bytes[at..].starts_with(needle) {
            found.push(at);
            at += needle.len();
        } else {
            at += 1;
        }
    }
    found
}

#[test]
fn occurrences_do_not_overlap() {
    assert_eq!(find_all(b"aaaa", b"aa"), [0, 2]);
    assert_eq!(find_all(b"abcab", b"ab"), [0, 3]);
    assert!(find_all(b"a", b"ab").is_empty());
}
