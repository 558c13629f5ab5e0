//! Collects documents in memory. Tokens are only appended, and one counting sort inverts them at the end.

use std::io::{self, Write};
use std::ops::Range;

use crate::encoding::put_varint;
use crate::postings::encode_length;
use crate::segment::{Detail, Document, Layout};
use crate::strings::{StringSet, Strings};
use crate::writer::Writer;

// The peak memory of each item besides its bytes, with spare capacity and the final sort.
const FIELD_BYTES: usize = 320;
const ROW_BYTES: usize = 20;
const TOKEN_BYTES: usize = 20;
const TERM_BYTES: usize = 36;
const VALUE_BYTES: usize = 16;
const DOCUMENT_BYTES: usize = 56;

/// Builds a segment row by row. The caller must keep its memory below [`Builder::BYTES_MAX`].
#[derive(Default)]
pub struct Builder {
    names: StringSet,
    fields: Vec<FieldBuffer>,
    keys: Strings,
    documents: Vec<Document>,
    /// The number of the current row.
    number: u32,
    bytes: usize,
    /// `bytes` at the end of the last document.
    bytes_before: usize,
}

/// A field of a builder's current row.
#[derive(Debug, Clone, Copy)]
pub struct FieldId(usize);

struct FieldBuffer {
    layout: Layout,
    rows: Vec<Row>,
    /// The distinct terms, or the list of all values.
    set: StringSet,
    /// The term and position of each token.
    tokens: Vec<(u32, u32)>,
}

struct Row {
    number: u32,
    /// Its first token or value.
    start: u32,
    overlaps: u32,
}

impl Builder {
    /// Offsets have 32 bits.
    pub const BYTES_MAX: usize = 1 << 32;

    /// Gives the current row a field, unless it has it already.
    pub fn field(&mut self, name: &str, layout: Layout) -> FieldId {
        let (id, is_new) = self.names.insert(name.as_bytes());
        if is_new {
            self.bytes += FIELD_BYTES + name.len() * 3 / 2;
            self.fields.push(FieldBuffer {
                layout,
                rows: Vec::new(),
                set: StringSet::default(),
                tokens: Vec::new(),
            });
        }
        let field = &mut self.fields[id as usize];
        if field.rows.last().is_none_or(|it| it.number != self.number) {
            self.bytes += ROW_BYTES;
            field.rows.push(Row {
                number: self.number,
                start: field.len(),
                overlaps: 0,
            });
        }
        FieldId(id as usize)
    }

    /// Adds a value to a field that has no terms.
    #[inline]
    pub fn add_value(&mut self, field: FieldId, value: &[u8]) {
        let field = &mut self.fields[field.0];
        debug_assert!(!matches!(field.layout, Layout::Terms(_)));
        field.set.strings.push(value);
        self.bytes += VALUE_BYTES + 2 * value.len();
    }

    /// Adds a token. Positions must not decrease within a row.
    #[inline]
    pub fn add_term(&mut self, field: FieldId, term: &[u8], position: u32) {
        let field = &mut self.fields[field.0];
        let (id, is_new) = field.set.insert(term);
        field.tokens.push((id, position));
        self.bytes += TOKEN_BYTES + usize::from(is_new) * (TERM_BYTES + term.len() * 3 / 2);
    }

    /// Leaves the last token out of the row's norm, as an alternative to the one before.
    pub fn discount_term(&mut self, field: FieldId) {
        let row = self.fields[field.0].rows.last_mut();
        row.expect("an id stands for a row").overlaps += 1;
    }

    /// The position of the field's last token in the current row.
    pub fn last_position(&self, field: FieldId) -> Option<u32> {
        let FieldBuffer { rows, tokens, .. } = &self.fields[field.0];
        Some(tokens[rows.last()?.start as usize..].last()?.1)
    }

    /// Ends the current row as a child of the next document.
    pub fn end_child(&mut self) {
        self.number += 1;
        self.bytes += ROW_BYTES;
    }

    /// Ends the current row as a document. Its key must be unique in the builder, and not empty.
    pub fn end_document(&mut self, key: &[u8], fingerprint: u64) {
        self.number += 1;
        self.bytes += DOCUMENT_BYTES + 2 * key.len();
        self.keys.push(key);
        self.documents.push(Document {
            rows: self.documents.last().map_or(0, |it| it.rows.end)..self.number,
            fingerprint,
            weight: (self.document_bytes() / 32) as u32,
        });
        self.bytes_before = self.bytes;
    }

    /// Whether no document has ended.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }

    /// An estimate of the peak memory, if the builder were finished now.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The part of that memory that was added since the last document ended.
    #[inline]
    pub fn document_bytes(&self) -> usize {
        self.bytes - self.bytes_before
    }

    /// Writes the segment. The last row must have ended as a document.
    pub fn finish(mut self, out: &mut dyn Write) -> io::Result<()> {
        assert_eq!(self.document_bytes(), 0, "a document is unfinished");
        let mut writer = Writer::new(out);
        for at in self.keys.order() {
            writer.document(self.keys.get(at), &self.documents[at as usize]);
        }
        for (document, at) in self.documents.iter().zip(0..) {
            writer.row(document.rows.end - 1, [self.keys.get(at)]);
        }
        for id in self.names.strings.order() {
            let field = &mut self.fields[id as usize];
            writer.start_field(self.names.get(id), field.layout);
            if let Layout::Terms(detail) = field.layout {
                field.write_terms(detail, &mut writer);
            } else {
                for (row, values) in field.rows() {
                    writer.row(row.number, values.map(|at| field.set.get(at as u32)));
                }
            }
        }
        writer.finish(self.number)
    }
}

impl FieldBuffer {
    fn len(&self) -> u32 {
        match self.layout {
            Layout::Terms(_) => self.tokens.len() as u32,
            Layout::Values | Layout::Opaque => self.set.strings.len(),
        }
    }

    /// Each row with its tokens or values.
    fn rows(&self) -> impl Iterator<Item = (&Row, Range<usize>)> {
        let ends = self.rows[1..].iter().map(|it| it.start).chain([self.len()]);
        (self.rows.iter().zip(ends)).map(|(row, end)| (row, row.start as usize..end as usize))
    }

    fn write_terms(&mut self, detail: Detail, writer: &mut Writer<'_>) {
        let terms = std::mem::take(&mut self.set).strings;
        let order = terms.order();
        // Each term's range of `inverted`, which starts out empty.
        let mut ranges = vec![0..0_u32; order.len()];
        (self.tokens.iter()).for_each(|(term, _)| ranges[*term as usize].end += 1);
        order.iter().fold(0, |start, term| {
            start + std::mem::replace(&mut ranges[*term as usize], start..start).end
        });
        let mut inverted = vec![(0, 0); self.tokens.len()];
        let (mut norms, mut encoded) = (Vec::with_capacity(self.rows.len()), Vec::new());
        for ((row, tokens), at) in self.rows().zip(0_u32..) {
            let mut length = 0_u32;
            for (term, position) in &self.tokens[tokens] {
                let Range { start, end } = &mut ranges[*term as usize];
                if detail != Detail::Documents
                    || start == end
                    || inverted[*end as usize - 1].0 != at
                {
                    inverted[*end as usize] = (at, *position);
                    (*end, length) = (*end + 1, length + 1);
                }
            }
            let overlaps = row.overlaps * u32::from(detail != Detail::Documents);
            norms.push((row.number, encode_length(length - overlaps)));
            encoded.clear();
            put_varint(&mut encoded, length);
            writer.row(row.number, [&encoded[..]]);
        }
        self.tokens = Vec::new();
        for term in order {
            let Range { start, end } = ranges[term as usize];
            for tokens in inverted[start as usize..end as usize].chunk_by(|a, b| a.0 == b.0) {
                if detail == Detail::Positions {
                    tokens.iter().fold(0, |previous, (_, position)| {
                        put_varint(&mut writer.postings.positions, position - previous);
                        *position
                    });
                }
                let (number, norm) = norms[tokens[0].0 as usize];
                writer.posting(number, tokens.len() as u32, norm);
            }
            writer.end_term(terms.get(term));
        }
    }
}
