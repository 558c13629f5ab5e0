//! A segment and its removed rows. Clones share both until one of them removes a document, so a
//! search needs no lock, and can exclude documents for itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use fixedbitset::FixedBitSet;
use parking_lot::Mutex;

use crate::blocks::invalid;
use crate::column::Column;
use crate::encoding::{Reader, put_varint};
use crate::postings::{PACK, Postings};
use crate::segment::{Document, Field, Segment, Totals};

/// The statistics of a field with fewer rows are computed anew for each search.
const REMEMBERED_ROWS_MIN: u32 = 64;

/// The documents of a segment that have not been removed.
#[derive(Clone)]
pub struct Part {
    shared: Arc<Shared>,
    /// Empty until a document is removed.
    pub(crate) removed: Arc<FixedBitSet>,
    removed_documents: u32,
    removed_weight: u64,
}

struct Shared {
    segment: Segment,
    statistics: Mutex<Statistics>,
}

/// The statistics of the searched fields without the rows in `removed`. Successive searches exclude
/// nearly the same rows, so each corrects them by the difference.
#[derive(Default)]
struct Statistics {
    removed: Arc<FixedBitSet>,
    by_field: BTreeMap<u32, Totals>,
}

impl Part {
    /// All documents of a segment.
    pub fn new(segment: Segment) -> Part {
        let statistics = Mutex::default();
        Part {
            shared: Arc::new(Shared {
                segment,
                statistics,
            }),
            removed: Arc::default(),
            removed_documents: 0,
            removed_weight: 0,
        }
    }

    /// Its segment.
    #[inline]
    pub fn segment(&self) -> &Segment {
        &self.shared.segment
    }

    /// The number of documents that are not removed.
    pub fn documents(&self) -> u32 {
        (self.segment().footer.documents).saturating_sub(self.removed_documents)
    }

    /// Whether any row is removed.
    #[inline]
    pub fn has_removals(&self) -> bool {
        self.removed_documents > 0
    }

    /// Whether a row belongs to a removed document.
    #[inline]
    pub fn is_removed(&self, number: u32) -> bool {
        self.removed.contains(number as usize)
    }

    /// An estimate of the segment's size without the removed documents.
    pub fn live_bytes(&self) -> u64 {
        let removed = self.removed_weight as f64 / self.segment().footer.weight.max(1) as f64;
        (self.segment().bytes() as f64 * (1.0 - removed)) as u64
    }

    /// The memory outside the cache.
    pub fn memory_bytes(&self) -> usize {
        let resident = self.segment().resident().map_or(0, <[u8]>::len);
        size_of::<Shared>() + resident + 2 * self.removed.len() / 8
    }

    /// The document with this key, unless it is removed.
    pub fn find(&self, key: &[u8]) -> Option<Document> {
        let mut keys = self.segment().table(self.segment().footer.keys, true);
        keys.seek(key);
        keys.key().filter(|found| *found == key)?;
        Document::at(&keys).filter(|it| !self.is_removed(it.rows.start))
    }

    /// Removes a document that [`Part::find`] has returned, unless it is removed already.
    pub fn remove(&mut self, document: &Document) {
        if self.is_removed(document.rows.start) {
            return;
        }
        let rows = self.segment().rows();
        let removed = Arc::make_mut(&mut self.removed);
        removed.grow(rows as usize);
        removed.insert_range(document.rows.start as usize..document.rows.end as usize);
        self.removed_documents = self.removed_documents.saturating_add(1);
        self.removed_weight = self.removed_weight.saturating_add(document.weight.into());
    }

    /// Removes the documents that `earlier` has and its clone `later` has not. This brings the
    /// result of a merge up to date with one of its inputs.
    pub fn repeat_removals(&mut self, earlier: &Part, later: &Part) {
        let mut keys = later.segment().keys();
        for number in differences(&earlier.removed, &later.removed) {
            if let Some(document) = keys.values_of(number).next().and_then(|it| self.find(it)) {
                self.remove(&document);
            }
        }
    }

    /// The statistics of one of the segment's fields, without the removed rows.
    pub fn totals(&self, field: &Field<'_>) -> Totals {
        let compute = || {
            let mut totals = field.entry.totals;
            (field.column()).each_row(0..u32::MAX, |number, block, row| {
                if self.is_removed(number) {
                    totals.subtract(Totals::of_row(block.values(row).next()));
                }
            });
            totals
        };
        if !self.has_removals() {
            return field.entry.totals;
        } else if field.rows() < REMEMBERED_ROWS_MIN {
            return compute();
        }
        let statistics = &mut *self.shared.statistics.lock();
        if !Arc::ptr_eq(&statistics.removed, &self.removed) {
            self.correct(statistics);
        }
        *(statistics.by_field.entry(field.entry.ordinal)).or_insert_with(compute)
    }

    fn correct(&self, statistics: &mut Statistics) {
        let segment = self.segment();
        let before = std::mem::replace(&mut statistics.removed, self.removed.clone());
        let changed = Vec::from_iter(differences(&before, &self.removed));
        if changed.len() * statistics.by_field.len() > segment.rows() as usize {
            statistics.by_field.clear();
        }
        for (field, totals) in &mut statistics.by_field {
            let mut lengths = Column::new(segment.table(segment.footer.columns, true), *field);
            for number in &changed {
                let row = Totals::of_row(lengths.values_of(*number).next());
                if self.is_removed(*number) {
                    totals.subtract(row);
                } else {
                    totals.add(row);
                }
            }
        }
    }

    /// The number of postings of one of the segment's terms, without the removed rows.
    pub fn count(&self, postings: &Postings<'_>) -> u32 {
        if !self.has_removals() {
            return postings.count();
        }
        let (mut cursor, mut removed) = (postings.cursor(), 0);
        // Either seek to each removed row or decode the whole list, whichever is cheaper.
        let seeking = self.removed_documents as usize * 16 + self.removed.len() / PACK;
        if seeking <= postings.count() as usize {
            let numbers = self.removed.ones().map(|it| it as u32);
            removed = numbers.filter(|it| cursor.seek(*it) == Some(*it)).count();
        } else {
            while cursor.next_pack(0..u32::MAX, |_| true) {
                let numbers = cursor.numbers().iter();
                removed += numbers.filter(|it| self.is_removed(**it)).count();
            }
        }
        postings.count().saturating_sub(removed as u32)
    }

    /// Encodes the segment's identity and the removed rows.
    pub fn removals(&self) -> Vec<u8> {
        let (mut out, mut next) = (Vec::new(), 0);
        put_varint(&mut out, self.segment().footer.digest);
        put_varint(&mut out, self.removed_documents);
        put_varint(&mut out, self.removed_weight);
        for number in self.removed.ones() {
            put_varint(&mut out, (number - next) as u64);
            next = number + 1;
        }
        out
    }

    /// The part whose [`Part::removals`] are given.
    pub fn restore(segment: Segment, removals: &[u8]) -> io::Result<Part> {
        let (mut reader, rows) = (Reader::new(removals, 0), segment.rows() as usize);
        if reader.u32() != segment.footer.digest {
            return Err(invalid("it names another segment"));
        }
        let (mut part, mut next) = (Part::new(segment), 0);
        (part.removed_documents, part.removed_weight) = (reader.u32(), reader.varint());
        let removed = Arc::make_mut(&mut part.removed);
        while !reader.is_empty() {
            next += reader.u32() as usize + 1;
            if next > rows {
                return Err(invalid("invalid removed row"));
            }
            removed.grow(rows);
            removed.insert(next - 1);
        }
        Ok(part)
    }
}

/// The members of exactly one of two sets, in time proportional to their words.
fn differences(a: &FixedBitSet, b: &FixedBitSet) -> impl Iterator<Item = u32> + use<> {
    (a ^ b).into_ones().map(|it| it as u32)
}
