//! The index: a term dictionary with postings for text, and a column for each other field.
//!
//! Everything is append-only. `remove` marks a document and corrects the statistics of its fields;
//! its postings and values stay until the index is compacted.

mod column;
mod dictionary;
mod file;
mod memory;
mod meter;
mod postings;
mod prepare;
mod walk;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use fixedbitset::FixedBitSet;

use crate::definition::Definition;
pub(crate) use column::{Column, ValueRange};
pub(crate) use dictionary::Dictionary;
use memory::{allocated, heap_bytes, push};
pub use meter::Reserve;
pub(crate) use postings::{Cursor, Postings, decode_length};
pub use prepare::Prepared;
pub(crate) use walk::{Leaf, each_leaf};

/// The amortized memory per entry of `Index::fields`, given that B-tree nodes are about 60% full.
const FIELD_ENTRY_BYTES: usize = 48;

/// An in-memory index of documents that are numbered 0, 1, 2, ... in the order of insertion.
pub struct Index {
    pub(crate) definition: Arc<Definition>,
    /// The number of documents, including removed ones.
    pub(crate) count: u32,
    pub(crate) removed: FixedBitSet,
    pub(crate) removed_count: u32,
    pub(crate) dictionary: Dictionary,
    /// The fields, keyed by [`crate::value::Kind::field_name`].
    fields: BTreeMap<Box<str>, Field>,
    texts: Vec<TextField>,
    columns: Vec<Column>,
    /// Sorted pairs of document number and text field, so that `remove` visits only the fields that
    /// the document has.
    texts_of_documents: Vec<(u32, TextId)>,
    /// The memory of the fields' names and contents.
    field_bytes: usize,
}

/// Identifies a text field within one index.
pub(crate) type TextId = u32;

#[derive(Clone, Copy)]
enum Field {
    Text(TextId),
    Column(u32),
}

#[derive(Default)]
struct TextField {
    numbers: Vec<u32>,
    /// The field's length in terms, for each document in `numbers`.
    lengths: Vec<u32>,
    /// The field's statistics, excluding removed documents.
    totals: Totals,
}

/// The statistics of a text field.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Totals {
    /// The number of documents that have at least one term in the field.
    pub documents: u64,
    pub terms: u64,
}

impl Index {
    /// An empty index. Allocates nothing.
    pub fn new(definition: Arc<Definition>) -> Index {
        Index {
            definition,
            count: 0,
            removed: FixedBitSet::new(),
            removed_count: 0,
            dictionary: Dictionary::default(),
            fields: BTreeMap::new(),
            texts: Vec::new(),
            columns: Vec::new(),
            texts_of_documents: Vec::new(),
            field_bytes: 0,
        }
    }

    /// Analyzes a document. Values that do not fit their mapping are skipped. The result depends
    /// only on the definition, so any index with that definition can insert it.
    pub fn prepare(&self, document: &RawDocument) -> Prepared {
        let prepared = self.prepare_within(document, &mut |_, _| true);
        prepared.expect("every request is granted")
    }

    /// Like [`Index::prepare`], but returns `None` as soon as `reserve` refuses. The requests do not
    /// depend on the contents of the index, so they are equal on all members.
    pub fn prepare_within(&self, document: &RawDocument, reserve: Reserve<'_>) -> Option<Prepared> {
        Prepared::new(&self.definition, document, reserve)
    }

    /// Adds a document under the next number.
    pub fn insert(&mut self, prepared: Prepared) {
        let number = self.count;
        self.count += 1;
        for (name, text) in &prepared.texts {
            let id = self.text_id_or_new(name);
            self.push_length(id, number, text.length());
            let norm = postings::encode_length(text.length());
            for (term, occurrences) in text.terms() {
                let positions = occurrences.iter().map(|it| it.position);
                self.dictionary
                    .update(id, term, |postings| postings.push(number, norm, positions));
            }
        }
        for (name, values) in &prepared.values {
            let id = self.column_id_or_new(name);
            self.push_values(id, number, values.iter());
        }
    }

    /// Removes a document. Does nothing if it does not exist or is removed already.
    pub fn remove(&mut self, number: u32) {
        if number >= self.count || self.is_removed(number) {
            return;
        }
        if self.removed.len() <= number as usize {
            self.removed.grow((self.count as usize).next_power_of_two());
        }
        self.removed.insert(number as usize);
        self.removed_count += 1;
        let start = self.texts_of_documents.partition_point(|it| it.0 < number);
        for (_, id) in self.texts_of_documents[start..]
            .iter()
            .take_while(|it| it.0 == number)
        {
            let text = &mut self.texts[*id as usize];
            text.totals = text.without(text.totals, number);
        }
    }

    /// A copy without the removed documents; the others are renumbered in order. `None` if `stop`
    /// returned true.
    pub fn compacted(&self, stop: &dyn Fn() -> bool) -> Option<Index> {
        let mut copy = Index::new(self.definition.clone());
        let renumber = |old| {
            let new = (!self.is_removed(old)).then_some(copy.count);
            copy.count += u32::from(new.is_some());
            new
        };
        let new_numbers: Vec<Option<u32>> = (0..self.count).map(renumber).collect();
        // Checks `stop` at the start of each field and term, and every 1,024 documents of a field.
        let poll = |step: usize| (!step.is_multiple_of(1024) || !stop()).then_some(());
        for (name, field) in &self.fields {
            // The field is created lazily, so it is dropped if only removed documents have it.
            let mut new_id = None;
            for (row, old) in self.numbers(*field).iter().enumerate() {
                poll(row)?;
                let Some(number) = new_numbers[*old as usize] else {
                    continue;
                };
                match *field {
                    Field::Text(id) => {
                        let new_id = *new_id.get_or_insert_with(|| copy.text_id_or_new(name));
                        copy.push_length(new_id, number, self.texts[id as usize].lengths[row]);
                    }
                    Field::Column(id) => {
                        let new_id = *new_id.get_or_insert_with(|| copy.column_id_or_new(name));
                        copy.push_values(new_id, number, self.columns[id as usize].row(row));
                    }
                }
            }
            let (Field::Text(id), Some(new_id)) = (*field, new_id) else {
                continue;
            };
            let mut terms = self.dictionary.terms_from(id, b"");
            while let Some((term, postings)) = terms.next() {
                poll(0)?;
                let kept = postings.renumbered(|old| new_numbers[old as usize]);
                if kept.len() > 0 {
                    copy.dictionary
                        .update(new_id, term, |postings| *postings = kept);
                }
            }
        }
        copy.texts_of_documents.sort_unstable();
        Some(copy)
    }

    /// The allocated memory, estimated in constant time.
    pub fn memory_bytes(&self) -> usize {
        self.field_bytes
            + self.dictionary.memory_bytes()
            + heap_bytes(&self.texts)
            + heap_bytes(&self.columns)
            + heap_bytes(&self.texts_of_documents)
            + self.removed.len() / 8
    }

    /// The number of terms and fields.
    pub(crate) fn list_count(&self) -> usize {
        self.dictionary.len() + self.fields.len()
    }

    pub(crate) fn is_removed(&self, number: u32) -> bool {
        self.removed.contains(number as usize)
    }

    pub(crate) fn text_id(&self, name: &str) -> Option<TextId> {
        match self.fields.get(name)? {
            Field::Text(id) => Some(*id),
            Field::Column(_) => None,
        }
    }

    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        match self.fields.get(name)? {
            Field::Column(id) => Some(&self.columns[*id as usize]),
            Field::Text(_) => None,
        }
    }

    /// The statistics of a text field, excluding the removed documents and `masked`. The numbers in
    /// `masked` must be distinct and not removed.
    pub(crate) fn totals(&self, id: TextId, masked: &[u32]) -> Totals {
        let text = &self.texts[id as usize];
        masked
            .iter()
            .fold(text.totals, |totals, number| text.without(totals, *number))
    }

    /// The fields whose names start with `prefix`, each with the documents that have it.
    pub(crate) fn fields_under<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, &'a [u32])> {
        let from = self
            .fields
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(move |(name, _)| name.starts_with(prefix))
            .map(|(name, field)| (&**name, self.numbers(*field)))
    }

    fn numbers(&self, field: Field) -> &[u32] {
        match field {
            Field::Text(id) => &self.texts[id as usize].numbers,
            Field::Column(id) => self.columns[id as usize].numbers(),
        }
    }

    fn text_id_or_new(&mut self, name: &str) -> TextId {
        self.text_id(name).unwrap_or_else(|| {
            let id = self.texts.len() as TextId;
            push(&mut self.texts, TextField::default());
            self.add_field(name, Field::Text(id));
            id
        })
    }

    fn column_id_or_new(&mut self, name: &str) -> u32 {
        if let Some(Field::Column(id)) = self.fields.get(name) {
            return *id;
        }
        let id = self.columns.len() as u32;
        push(&mut self.columns, Column::default());
        self.add_field(name, Field::Column(id));
        id
    }

    fn add_field(&mut self, name: &str, field: Field) {
        self.fields.insert(name.into(), field);
        self.field_bytes += FIELD_ENTRY_BYTES + allocated(name.len());
    }

    fn push_length(&mut self, id: TextId, number: u32, length: u32) {
        let text = &mut self.texts[id as usize];
        self.field_bytes -= 2 * heap_bytes(&text.numbers);
        push(&mut text.numbers, number);
        push(&mut text.lengths, length);
        self.field_bytes += 2 * heap_bytes(&text.numbers);
        text.totals.documents += u64::from(length > 0);
        text.totals.terms += u64::from(length);
        push(&mut self.texts_of_documents, (number, id));
    }

    fn push_values<'v>(&mut self, id: u32, number: u32, values: impl Iterator<Item = &'v [u8]>) {
        let column = &mut self.columns[id as usize];
        self.field_bytes -= column.memory_bytes();
        column.push(number, values);
        self.field_bytes += column.memory_bytes();
    }
}

impl TextField {
    fn without(&self, totals: Totals, number: u32) -> Totals {
        let length = row_of(&self.numbers, number).map_or(0, |row| self.lengths[row]);
        Totals {
            documents: totals.documents - u64::from(length > 0),
            terms: totals.terms - u64::from(length),
        }
    }
}

/// The position of `number` in an ascending list. Constant time if all documents are in the list.
pub(crate) fn row_of(numbers: &[u32], number: u32) -> Option<usize> {
    if numbers.get(number as usize) == Some(&number) {
        return Some(number as usize);
    }
    numbers.binary_search(&number).ok()
}
