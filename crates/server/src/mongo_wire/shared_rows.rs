//! Large rows of a cursor batch, which are sent from the engine's blocks without a copy.
//!
//! The reply has an empty document in place of each such row, so it is valid BSON until it is sent.

use query::Row;

/// A smaller row is cheaper to copy than to send as a part of its own.
pub(crate) const SHARED_BYTES_MIN: usize = 32 << 10;
const PLACEHOLDER_BYTES: usize = 5;
/// A reply with a batch has this after its length. The batch is the first field of that document.
const CURSOR_FIELD: &[u8] = b"\x03cursor\0";

/// The rows that a reply omits, each with the offset at which its placeholder ends.
#[derive(Debug, Default)]
pub(crate) struct SharedRows(Vec<(usize, Row)>);

impl SharedRows {
    pub(crate) fn push(&mut self, placeholder_end: usize, row: Row) {
        self.0.push((placeholder_end, row));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes by which the rows lengthen the reply.
    pub(crate) fn added_bytes(&self) -> usize {
        let rows = self.0.iter();
        rows.map(|(_, row)| row.as_bytes().len() - PLACEHOLDER_BYTES)
            .sum()
    }

    /// The parts of the whole reply. Corrects the lengths in `reply`, so call it only once.
    pub(crate) fn splice<'a>(&'a self, reply: &'a mut [u8]) -> Vec<&'a [u8]> {
        assert!(reply[4..].starts_with(CURSOR_FIELD), "rows are in a batch");
        let cursor = 4 + CURSOR_FIELD.len();
        let name = reply[cursor + 4..].iter().position(|it| *it == 0);
        let batch = cursor + 4 + name.expect("a field name ends") + 1;
        let added = i32::try_from(self.added_bytes()).expect("a batch is far smaller than 2 GiB");
        for container in [0, cursor, batch] {
            let length = reply[container..].first_chunk_mut();
            let length = length.expect("a container starts with its length");
            *length = (i32::from_le_bytes(*length) + added).to_le_bytes();
        }
        let (mut parts, mut start) = (Vec::with_capacity(2 * self.0.len() + 2), 0);
        for (end, row) in &self.0 {
            parts.extend([&reply[start..end - PLACEHOLDER_BYTES], row.as_bytes()]);
            start = *end;
        }
        parts.push(&reply[start..]);
        parts
    }

    /// Copies the rows into `reply`.
    pub(crate) fn copy_into(self, reply: &mut Vec<u8>) {
        if !self.is_empty() {
            *reply = self.splice(reply).concat();
        }
    }
}
