//! Opens a segment, and finds its documents, fields and terms.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use crate::blocks::{Address, Blocks, CHECKSUM_BYTES, Cache, ReadAt, Source, invalid};
use crate::column::Column;
use crate::encoding::{Reader, prefix, put_varint};
use crate::postings::Postings;
use crate::table::{Root, TableCursor};

const MAGIC: &[u8] = b"CSSEGMT1";
const FOOTER_BYTES: usize = 112;
/// The ordinal of the column of keys.
pub(crate) const KEYS: u32 = 0;
const LAYOUTS: [Layout; 5] = [
    Layout::Values,
    Layout::Opaque,
    Layout::Terms(Detail::Documents),
    Layout::Terms(Detail::Frequencies),
    Layout::Terms(Detail::Positions),
];

/// An immutable set of indexed documents.
pub struct Segment {
    source: Source,
    pub(crate) footer: Footer,
}

#[derive(Default)]
pub(crate) struct Footer {
    pub digest: u32,
    pub rows: u32,
    pub documents: u32,
    pub weight: u64,
    pub lists: u64,
    pub keys: Root,
    pub fields: Root,
    pub terms: Root,
    pub columns: Root,
}

/// What a field stores. It must be the same in all segments that are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Values that can be searched. Those of a row become distinct and ascending.
    Values,
    /// Values that are only read by row, as they were added. They must not be empty.
    Opaque,
    /// Terms with postings. The column has the number of terms in each row.
    Terms(Detail),
}

/// What the postings of a field record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Rows; a term counts once in each.
    Documents,
    /// Rows and frequencies.
    Frequencies,
    /// Rows, frequencies and positions.
    Positions,
}

/// The statistics of a field with terms.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    /// The number of rows that have at least one term.
    pub documents: u64,
    /// The sum of all frequencies.
    pub terms: u64,
}

/// A document of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The rows of its children, and lastly its own.
    pub rows: Range<u32>,
    /// As given to the builder.
    pub fingerprint: u64,
    /// Roughly proportional to the space that it takes.
    pub(crate) weight: u32,
}

/// A field of a segment.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    segment: &'a Segment,
    fills_cache: bool,
    pub(crate) entry: FieldEntry,
}

#[derive(Clone, Copy)]
pub(crate) struct FieldEntry {
    pub ordinal: u32,
    pub layout: Layout,
    pub rows: u32,
    pub totals: Totals,
}

/// A cursor over fields, in ascending order of name.
pub struct Fields<'a> {
    segment: &'a Segment,
    pub(crate) cursor: TableCursor<'a>,
}

/// A cursor over the terms of a field, in ascending order.
pub struct Terms<'a> {
    cursor: TableCursor<'a>,
    field: [u8; 4],
    sought: Vec<u8>,
}

impl Segment {
    /// A segment must have fewer rows.
    pub const ROWS_MAX: u32 = 1 << 28;

    /// Opens a segment in memory. Its checksums are not verified.
    pub fn in_memory(bytes: Vec<u8>) -> io::Result<Segment> {
        Segment::open(Source::memory(bytes))
    }

    /// Opens a file of `len` bytes, and reads only its footer.
    pub fn on_disk(file: Arc<dyn ReadAt>, len: u64, cache: &Arc<Cache>) -> io::Result<Segment> {
        Segment::open(Source::file(file, len, cache))
    }

    fn open(source: Source) -> io::Result<Segment> {
        let address = Address {
            offset: (source.len).saturating_sub((FOOTER_BYTES + CHECKSUM_BYTES) as u64),
            len: FOOTER_BYTES as u32,
        };
        let footer = Footer::read(&source.read(address, false)?);
        let footer = footer.ok_or_else(|| invalid("unknown format"))?;
        Ok(Segment { source, footer })
    }

    /// The number of rows.
    #[inline]
    pub fn rows(&self) -> u32 {
        self.footer.rows
    }

    /// The number of terms and fields.
    pub fn lists(&self) -> u64 {
        self.footer.lists
    }

    /// The size of its encoding.
    pub fn bytes(&self) -> u64 {
        self.source.len
    }

    /// Its encoding, if that is in memory.
    pub fn resident(&self) -> Option<&[u8]> {
        self.source.resident()
    }

    /// The first read error or corruption that any reader has met.
    pub fn fault(&self) -> Option<&str> {
        self.source.fault.get().map(String::as_str)
    }

    /// The column that has the key of each document. Children have no row in it.
    pub fn keys(&self) -> Column<'_> {
        Column::new(self.table(self.footer.columns, true), KEYS)
    }

    /// The field with this name, if any row has it.
    pub fn field(&self, name: &str) -> Option<Field<'_>> {
        let fields = self.fields_from(name);
        let (found, field) = fields.current()?;
        (found == name).then_some(field)
    }

    /// The fields at and after `name`.
    pub fn fields_from(&self, name: &str) -> Fields<'_> {
        self.fields(name, true)
    }

    pub(crate) fn fields(&self, first: &str, fills_cache: bool) -> Fields<'_> {
        let (segment, mut cursor) = (self, self.table(self.footer.fields, fills_cache));
        cursor.seek(first.as_bytes());
        Fields { segment, cursor }
    }

    pub(crate) fn table(&self, root: Root, fills_cache: bool) -> TableCursor<'_> {
        let blocks = Blocks {
            source: &self.source,
            fills_cache,
            rows: self.rows(),
        };
        TableCursor::new(blocks, root)
    }
}

impl Footer {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        let counts = [self.digest, self.rows, self.documents].map(u64::from);
        for number in counts.into_iter().chain([self.weight, self.lists]) {
            put_varint(&mut out, number);
        }
        for root in [self.keys, self.fields, self.terms, self.columns] {
            root.write(&mut out);
        }
        assert!(out.len() <= FOOTER_BYTES);
        out.resize(FOOTER_BYTES, 0);
        out
    }

    fn read(bytes: &[u8]) -> Option<Footer> {
        let reader = &mut Reader::new(bytes.strip_prefix(MAGIC)?, 0);
        let footer = Footer {
            digest: reader.u32(),
            rows: reader.u32(),
            documents: reader.u32(),
            weight: reader.varint(),
            lists: reader.varint(),
            keys: Root::read(reader),
            fields: Root::read(reader),
            terms: Root::read(reader),
            columns: Root::read(reader),
        };
        (footer.documents <= footer.rows && footer.rows < Segment::ROWS_MAX).then_some(footer)
    }
}

impl Document {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        for number in [self.rows.start, self.rows.len() as u32, self.weight] {
            put_varint(out, number);
        }
        out.extend(self.fingerprint.to_be_bytes());
    }

    pub(crate) fn at(entry: &TableCursor<'_>) -> Option<Document> {
        let mut reader = Reader::new(entry.value(), 0);
        let start = reader.u32();
        let rows = start..start.saturating_add(reader.u32());
        let is_valid = !rows.is_empty() && rows.end <= entry.blocks.rows;
        entry.blocks.check(is_valid, "document").then(|| Document {
            rows,
            weight: reader.u32(),
            fingerprint: prefix(reader.take(8)),
        })
    }
}

impl Totals {
    /// The statistics of one row, from its value in the field's column.
    #[inline]
    pub(crate) fn of_row(length: Option<&[u8]>) -> Totals {
        let terms = Reader::new(length.unwrap_or_default(), 0).u32().into();
        let documents = u64::from(terms > 0);
        Totals { documents, terms }
    }

    /// Adds the statistics of other rows.
    #[inline]
    pub fn add(&mut self, other: Totals) {
        self.documents = self.documents.saturating_add(other.documents);
        self.terms = self.terms.saturating_add(other.terms);
    }

    pub(crate) fn subtract(&mut self, other: Totals) {
        self.documents = self.documents.saturating_sub(other.documents);
        self.terms = self.terms.saturating_sub(other.terms);
    }
}

impl FieldEntry {
    pub fn write(&self, out: &mut Vec<u8>) {
        let layout = LAYOUTS.iter().position(|it| *it == self.layout);
        out.push(layout.expect("all are listed") as u8);
        put_varint(out, self.ordinal);
        put_varint(out, self.rows);
        put_varint(out, self.totals.documents);
        put_varint(out, self.totals.terms);
    }

    fn read(reader: &mut Reader<'_>) -> Option<FieldEntry> {
        Some(FieldEntry {
            layout: *LAYOUTS.get(usize::from(reader.byte()))?,
            ordinal: reader.u32(),
            rows: reader.u32(),
            totals: Totals {
                documents: reader.varint(),
                terms: reader.varint(),
            },
        })
    }
}

impl<'a> Fields<'a> {
    /// `None` after the last field.
    pub fn current(&self) -> Option<(&str, Field<'a>)> {
        let name = str::from_utf8(self.cursor.key()?).ok();
        let entry = FieldEntry::read(&mut Reader::new(self.cursor.value(), 0));
        let blocks = self.cursor.blocks;
        blocks.check(name.is_some() && entry.is_some(), "field");
        let field = Field {
            segment: self.segment,
            fills_cache: blocks.fills_cache,
            entry: entry?,
        };
        Some((name?, field))
    }

    /// Moves to the next field.
    pub fn advance(&mut self) {
        self.cursor.advance();
    }
}

impl<'a> Field<'a> {
    /// The number of rows that have the field, including removed ones.
    pub fn rows(&self) -> u32 {
        self.entry.rows
    }

    /// A new reader of its column.
    pub fn column(&self) -> Column<'a> {
        let directory = (self.segment).table(self.segment.footer.columns, self.fills_cache);
        Column::new(directory, self.entry.ordinal)
    }

    /// The postings of a term.
    pub fn postings(&self, term: &[u8]) -> Option<Postings<'a>> {
        let terms = self.terms_from(term);
        (terms.term() == Some(term)).then(|| terms.postings().detached())
    }

    /// The terms at and after `first`.
    pub fn terms_from(&self, first: &[u8]) -> Terms<'a> {
        let mut terms = Terms {
            cursor: (self.segment).table(self.segment.footer.terms, self.fills_cache),
            field: self.entry.ordinal.to_be_bytes(),
            sought: Vec::with_capacity(4 + first.len()),
        };
        terms.seek(first);
        terms
    }
}

impl<'a> Terms<'a> {
    /// `None` after the last term.
    #[inline]
    pub fn term(&self) -> Option<&[u8]> {
        let (field, term) = self.cursor.key()?.split_first_chunk()?;
        (*field == self.field).then_some(term)
    }

    /// The postings of the current term.
    #[inline]
    pub fn postings(&self) -> Postings<'a> {
        Postings::at(&self.cursor)
    }

    /// Moves to the next term.
    #[inline]
    pub fn advance(&mut self) {
        self.cursor.advance();
    }

    /// Moves to the first term at or after `term`.
    pub fn seek(&mut self, term: &[u8]) {
        self.sought.clear();
        self.sought.extend(self.field);
        self.sought.extend_from_slice(term);
        self.cursor.seek(&self.sought);
    }
}
