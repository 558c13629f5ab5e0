//! The entries that one step of a build adds to one index, without an allocation for each.

use bson::RawDocument;
use storage_engine::SortedEntries;

use crate::catalog::IndexEntry;
use crate::keyspace::{self, PREFIX_BYTES};

/// Index entries in their stored form, in the order of their documents until they are sorted.
#[derive(Default)]
pub(super) struct EntryRun {
    /// The key and the value of each entry.
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

/// The position of an entry in [`EntryRun::bytes`].
#[derive(Clone, Copy)]
struct Entry {
    /// The 16 bytes after the key's prefix, which decide most comparisons.
    head: u128,
    start: usize,
    key_bytes: u32,
    value_bytes: u32,
}

impl Entry {
    fn key(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start..][..self.key_bytes as usize]
    }

    fn value(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start + self.key_bytes as usize..][..self.value_bytes as usize]
    }
}

impl EntryRun {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds the `keys` of `document`, whose storage key ends in `id`. Returns the bytes that they
    /// cost the work budget.
    pub(super) fn add(
        &mut self,
        index: &IndexEntry,
        keys: &[Vec<u8>],
        document: &RawDocument,
        id: &[u8],
    ) -> usize {
        self.add_typed(index, keys, &index.entry_types(document), id)
    }

    /// Like [`EntryRun::add`], given the document's [`IndexEntry::entry_types`].
    pub(super) fn add_typed(
        &mut self,
        index: &IndexEntry,
        keys: &[Vec<u8>],
        types: &[u8],
        id: &[u8],
    ) -> usize {
        let prefix = keyspace::index_prefix(index.id);
        let value = keyspace::index_entry_value(index.unique, id, types);
        let mut cost = 0;
        for key in keys {
            let (start, fields) = (self.bytes.len(), keyspace::shortened(key));
            // The same bytes as `keyspace::index_entry_key`.
            self.bytes.extend_from_slice(&prefix);
            self.bytes.extend_from_slice(&fields);
            if !index.unique {
                self.bytes.extend_from_slice(id);
            }
            self.entries.push(Entry {
                head: keyspace::head(&self.bytes[start + PREFIX_BYTES..]),
                start,
                key_bytes: (self.bytes.len() - start) as u32,
                value_bytes: value.len() as u32,
            });
            self.bytes.extend_from_slice(&value);
            cost += PREFIX_BYTES + fields.len() + id.len() + types.len();
        }
        cost
    }

    /// Adds the first `count` entries of `other`, which must not have been sorted.
    pub(super) fn add_first(&mut self, other: &EntryRun, count: usize) {
        let offset = self.bytes.len();
        let moved = other.entries[..count].iter().map(|it| Entry {
            start: it.start + offset,
            ..*it
        });
        self.entries.extend(moved);
        let next = other.entries.get(count);
        let end = next.map_or(other.bytes.len(), |it| it.start);
        self.bytes.extend_from_slice(&other.bytes[..end]);
    }

    pub(super) fn sort(&mut self) {
        let bytes = &self.bytes;
        self.entries.sort_unstable_by(|a, b| {
            let by_head = a.head.cmp(&b.head);
            by_head.then_with(|| a.key(bytes).cmp(b.key(bytes)))
        });
    }

    /// The keys and values.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        let entries = self.entries.iter();
        entries.map(|it| (it.key(&self.bytes), it.value(&self.bytes)))
    }

    /// Concatenates sorted runs, which are in the order of their indexes' ids.
    pub(super) fn join<'r>(runs: impl Iterator<Item = &'r EntryRun> + Clone) -> SortedEntries {
        let mut all = SortedEntries::default();
        let bytes = runs.clone().map(|it| it.bytes.len()).sum();
        all.reserve(runs.clone().map(EntryRun::len).sum(), bytes);
        for run in runs {
            let bytes = &run.bytes[..];
            let is_same = |a: &Entry, b: &Entry| a.head == b.head && a.key(bytes) == b.key(bytes);
            for same in run.entries.chunk_by(is_same) {
                all.push(same[0].key(bytes), same[0].value(bytes));
            }
        }
        all
    }
}
