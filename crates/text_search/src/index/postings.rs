//! The postings list of one term: the documents that contain it, and its positions in each.
//!
//! A posting is the varint `gap << 1 | (frequency == 1)`, the frequency if it is not 1, and the
//! field's length in one byte. Storing the length in the posting avoids a per-field array over all
//! documents, which would be wasteful for rare fields. Positions are varint gaps in a separate
//! buffer.

use super::memory::{heap_bytes, push};

/// The number of postings between skip entries, and thus the most that a seek decodes.
const SKIP_INTERVAL: u32 = 64;
/// Field lengths below this value are encoded exactly.
const EXACT_LENGTHS: u32 = 24;

#[derive(Default)]
pub(crate) struct Postings {
    pub(super) documents: Vec<u8>,
    pub(super) positions: Vec<u8>,
    skips: Vec<Skip>,
    count: u32,
    last_number: u32,
}

/// A skip entry: the decoder's state at a posting, so that a seek can start there.
struct Skip {
    previous_number: u32,
    documents_offset: usize,
    positions_offset: usize,
}

/// Reads postings in order. A new cursor is positioned before the first posting.
pub(crate) struct Cursor<'a> {
    postings: &'a Postings,
    pub number: u32,
    pub frequency: u32,
    /// The field's length, encoded by [`encode_length`].
    pub norm: u8,
    documents_offset: usize,
    positions_offset: usize,
    /// The number of undecoded positions from `positions_offset` to the end of the current posting.
    positions_pending: u64,
    next_skip: usize,
}

impl Postings {
    /// The number of postings, including those of removed documents.
    pub fn len(&self) -> u32 {
        self.count
    }

    pub fn cursor(&self) -> Cursor<'_> {
        Cursor {
            postings: self,
            number: 0,
            frequency: 0,
            norm: 0,
            documents_offset: 0,
            positions_offset: 0,
            positions_pending: 0,
            next_skip: 0,
        }
    }

    /// Appends a posting. `number` must exceed the previous one, and `positions` must be sorted.
    pub(super) fn push(
        &mut self,
        number: u32,
        norm: u8,
        positions: impl ExactSizeIterator<Item = u32>,
    ) {
        if self.count > 0 && self.count.is_multiple_of(SKIP_INTERVAL) {
            let skip = Skip {
                previous_number: self.last_number,
                documents_offset: self.documents.len(),
                positions_offset: self.positions.len(),
            };
            push(&mut self.skips, skip);
        }
        let frequency = positions.len() as u64;
        let gap = u64::from(number - self.last_number);
        push_varint(&mut self.documents, gap << 1 | u64::from(frequency == 1));
        if frequency != 1 {
            push_varint(&mut self.documents, frequency);
        }
        push(&mut self.documents, norm);
        let mut previous = 0;
        for position in positions {
            push_varint(&mut self.positions, u64::from(position - previous));
            previous = position;
        }
        self.count += 1;
        self.last_number = number;
    }

    /// A copy with only the documents that `renumber` maps to a new number. The new numbers must
    /// ascend.
    pub(super) fn renumbered(&self, mut renumber: impl FnMut(u32) -> Option<u32>) -> Postings {
        let mut copy = Postings::default();
        let mut cursor = self.cursor();
        let mut positions = Vec::new();
        while cursor.advance() {
            if let Some(number) = renumber(cursor.number) {
                cursor.read_positions(&mut positions);
                copy.push(number, cursor.norm, positions.iter().copied());
            }
        }
        copy
    }

    /// Rebuilds postings from their two buffers. Returns `None` unless the encoding is valid and
    /// the document numbers are ascending and below `limit`.
    pub(super) fn decode(documents: Vec<u8>, positions: Vec<u8>, limit: u32) -> Option<Postings> {
        let stored = Postings {
            documents,
            positions,
            ..Postings::default()
        };
        let mut allowed = 0..limit;
        let rebuilt = stored.renumbered(|number| {
            allowed.contains(&number).then(|| {
                allowed.start = number + 1;
                number
            })
        });
        (rebuilt.documents == stored.documents && rebuilt.positions == stored.positions)
            .then_some(rebuilt)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        heap_bytes(&self.documents) + heap_bytes(&self.positions) + heap_bytes(&self.skips)
    }
}

impl Cursor<'_> {
    /// Moves to the next posting; false at the end.
    #[inline]
    pub fn advance(&mut self) -> bool {
        let bytes = &self.postings.documents[..];
        let Some(head) = read_varint(bytes, &mut self.documents_offset) else {
            return false;
        };
        self.number = self.number.wrapping_add((head >> 1) as u32);
        self.frequency = match head & 1 {
            1 => 1,
            _ => read_varint(bytes, &mut self.documents_offset).unwrap_or(0) as u32,
        };
        self.norm = bytes.get(self.documents_offset).copied().unwrap_or(0);
        self.documents_offset += 1;
        self.positions_pending += u64::from(self.frequency);
        true
    }

    /// Moves to the first posting at or after the document `number`, and returns whether that
    /// document has a posting.
    #[inline]
    pub fn seek(&mut self, number: u32) -> bool {
        if self.documents_offset > 0 && self.number >= number {
            return self.number == number;
        }
        let skips = &self.postings.skips[self.next_skip..];
        if skips
            .first()
            .is_some_and(|skip| skip.previous_number < number)
        {
            let passed = skips.partition_point(|skip| skip.previous_number < number);
            let skip = &skips[passed - 1];
            self.next_skip += passed;
            if skip.documents_offset > self.documents_offset {
                self.number = skip.previous_number;
                self.documents_offset = skip.documents_offset;
                self.positions_offset = skip.positions_offset;
                self.positions_pending = 0;
            }
        }
        while self.advance() {
            if self.number >= number {
                return self.number == number;
            }
        }
        false
    }

    /// Replaces `out` with the positions of the current posting. Call it at most once per posting.
    pub fn read_positions(&mut self, out: &mut Vec<u32>) {
        let bytes = &self.postings.positions[..];
        let mut next = || read_varint(bytes, &mut self.positions_offset);
        let passed = self.positions_pending.saturating_sub(self.frequency.into());
        (0..passed).map_while(|_| next()).for_each(drop);
        self.positions_pending = 0;
        out.clear();
        let mut position = 0_u32;
        for gap in (0..self.frequency).map_while(|_| next()) {
            position = position.saturating_add(gap as u32);
            out.push(position);
        }
    }
}

/// Lucene's one-byte field length: a floating-point number with four significant bits.
pub(crate) fn encode_length(length: u32) -> u8 {
    let Some(excess @ 8..) = length.min(i32::MAX as u32).checked_sub(EXACT_LENGTHS) else {
        return length as u8;
    };
    let shift = excess.ilog2() - 3;
    (EXACT_LENGTHS + ((shift + 1) << 3 | (excess >> shift) & 7)) as u8
}

pub(crate) fn decode_length(norm: u8) -> u32 {
    match u32::from(norm).checked_sub(EXACT_LENGTHS) {
        Some(code @ 8..) => EXACT_LENGTHS + ((code & 7 | 8) << ((code >> 3) - 1)),
        _ => norm.into(),
    }
}

#[inline]
fn push_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        push(out, value as u8 | 0x80);
        value >>= 7;
    }
    push(out, value as u8);
}

#[inline]
fn read_varint(bytes: &[u8], offset: &mut usize) -> Option<u64> {
    let mut value = 0;
    let mut shift = 0;
    while shift < 35 {
        let byte = *bytes.get(*offset)?;
        *offset += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
        shift += 7;
    }
    None
}
