//! Writes a segment in one pass, in constant memory: first its keys, then each field in order of name.

use std::io::{self, Write};

use crate::blocks::BlockWriter;
use crate::column::ColumnWriter;
use crate::postings::PostingsWriter;
use crate::segment::{Document, FieldEntry, Footer, KEYS, Layout, Totals};
use crate::table::TableWriter;

pub(crate) struct Writer<'a> {
    pub out: BlockWriter<'a>,
    pub postings: PostingsWriter,
    columns: ColumnWriter,
    keys: TableWriter,
    fields: TableWriter,
    terms: TableWriter,
    /// The field that is being written. The first is the column of keys, which has no name.
    field: FieldEntry,
    name: Option<Vec<u8>>,
    weight: u64,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub fn new(out: &'a mut dyn Write) -> Writer<'a> {
        Writer {
            out: BlockWriter::new(out),
            postings: PostingsWriter::new(),
            columns: ColumnWriter::default(),
            keys: TableWriter::default(),
            fields: TableWriter::default(),
            terms: TableWriter::default(),
            field: empty_field(KEYS, Layout::Opaque),
            name: None,
            weight: 0,
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Keys must ascend.
    pub fn document(&mut self, key: &[u8], document: &Document) {
        self.value.clear();
        document.write(&mut self.value);
        self.keys.push(&mut self.out, key, &self.value);
        self.weight += u64::from(document.weight);
    }

    /// A field that gets no row is left out.
    pub fn start_field(&mut self, name: &[u8], layout: Layout) {
        self.end_field();
        self.field = empty_field(self.field.ordinal + 1, layout);
        self.name = Some(name.to_vec());
        (self.columns.field, self.columns.sorts) = (self.field.ordinal, layout == Layout::Values);
    }

    /// Adds a row to the column of the current field.
    pub fn row<'v>(&mut self, number: u32, values: impl IntoIterator<Item = &'v [u8]>) {
        let mut values = values.into_iter().peekable();
        if let Layout::Terms(_) = self.field.layout {
            self.field
                .totals
                .add(Totals::of_row(values.peek().copied()));
        }
        self.field.rows += 1;
        self.columns.push(&mut self.out, number, values);
    }

    #[inline]
    pub fn posting(&mut self, number: u32, frequency: u32, norm: u8) {
        self.postings.push(&mut self.out, number, frequency, norm);
    }

    /// Gives the postings since the last call, if any, their term. Terms must ascend.
    pub fn end_term(&mut self, term: &[u8]) {
        if self.postings.finish(&mut self.out, &mut self.value) {
            self.key.clear();
            self.key.extend(self.field.ordinal.to_be_bytes());
            self.key.extend_from_slice(term);
            self.terms.push(&mut self.out, &self.key, &self.value);
        }
    }

    pub fn finish(mut self, rows: u32) -> io::Result<()> {
        self.end_field();
        let out = &mut self.out;
        let footer = Footer {
            rows,
            documents: self.keys.entries as u32,
            weight: self.weight,
            lists: self.fields.entries + self.terms.entries,
            keys: self.keys.finish(out),
            fields: self.fields.finish(out),
            terms: self.terms.finish(out),
            columns: self.columns.table.finish(out),
            digest: out.digest,
        };
        out.write(&footer.encode());
        self.out.error.map_or(Ok(()), Err)
    }

    fn end_field(&mut self) {
        self.columns.flush(&mut self.out);
        if let Some(name) = self.name.take().filter(|_| self.field.rows > 0) {
            self.value.clear();
            self.field.write(&mut self.value);
            self.fields.push(&mut self.out, &name, &self.value);
        }
    }
}

fn empty_field(ordinal: u32, layout: Layout) -> FieldEntry {
    FieldEntry {
        ordinal,
        layout,
        rows: 0,
        totals: Totals::default(),
    }
}
