//! The read set of a strict (serializable) transaction.
//!
//! Every query reduces to point lookups and range scans, so recording those covers all reads,
//! including absent keys and other collections. A scan records only the range that it actually
//! read, not the range that was requested.
//!
//! A plan also depends on the paths at which each index has arrays, which are recorded in the
//! catalog. A write that adds such a path conflicts with every scan of its collection; that happens
//! only once for each path.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use parking_lot::Mutex;
use storage_engine::{Slice, StorageFault};

use super::key_ranges::KeyRanges;
use crate::catalog::{Catalog, CollectionEntry, IdKey};
use crate::keyspace;
use crate::reader::EntryScan;

/// The keys that were read.
#[derive(Debug, Default)]
pub(super) struct ReadSet {
    /// The collection id and `_id` of documents that were looked up, whether they existed or not.
    pub documents: BTreeSet<(u32, IdKey)>,
    /// Index entries that were looked up.
    entries: BTreeSet<Vec<u8>>,
    ranges: KeyRanges,
    /// The ids of the collections whose multikey flags a plan relied on.
    pub multikey_flags: BTreeSet<u32>,
}

/// A read set that the clones of a transaction's view share.
pub(super) type ReadLog = Arc<Mutex<ReadSet>>;

impl ReadSet {
    /// Records a point lookup. Only documents and index entries are visible to clients.
    pub fn look_up(&mut self, key: &[u8], value: Option<&[u8]>) {
        match (key.first(), keyspace::catalog_id(key)) {
            (Some(&keyspace::DOCUMENTS), Some(collection_id)) => {
                // A missing document has no `_id` to read, so take it from the key. That works
                // because only a key of a clustered collection can miss: a record id comes from an
                // existing index entry.
                let id = value.and_then(IdKey::of_document);
                let id = id.unwrap_or_else(|| IdKey::from_bytes(keyspace::id_part(key).to_vec()));
                self.documents.insert((collection_id, id));
            }
            (Some(&keyspace::INDEX_ENTRIES), _) => {
                self.entries.insert(key.to_vec());
            }
            _ => {}
        }
    }

    /// Records a read of all documents of a collection.
    pub fn read_collection(&mut self, collection_id: u32) {
        let (from, to) = keyspace::documents_range(collection_id);
        self.ranges.add(from, to);
    }

    /// The collections whose documents, index entries or multikey flags were read, in order of name.
    pub fn collections<'c>(&self, catalog: &'c Catalog) -> Vec<&'c Arc<CollectionEntry>> {
        let mut ids = self.multikey_flags.clone();
        ids.extend(self.documents.iter().map(|(id, _)| *id));
        let mut index_ids: Vec<_> = self
            .entries
            .iter()
            .filter_map(|key| keyspace::catalog_id(key))
            .collect();
        index_ids.dedup();
        let owners = index_ids
            .into_iter()
            .filter_map(|id| catalog.collection_of_index(id));
        ids.extend(owners.map(|collection| collection.id));
        for (from, to) in self.ranges.iter() {
            let reaches = |prefix: &[u8]| to.is_none_or(|to| prefix < to);
            let collections = catalog.collection_ids_from(from);
            ids.extend(collections.take_while(|id| reaches(&keyspace::documents_prefix(*id))));
            let indexes = catalog.index_ids_from(from);
            let indexes = indexes.take_while(|(id, _)| reaches(&keyspace::index_prefix(*id)));
            ids.extend(indexes.map(|(_, owner)| owner));
        }
        catalog.collections_among(ids)
    }

    /// The encoded fields of the entries that were looked up in an index.
    pub fn looked_up_in(&self, index_id: u32) -> impl Iterator<Item = &[u8]> {
        let prefix = keyspace::index_prefix(index_id);
        let bounds = (
            Bound::Included(prefix.to_vec()),
            keyspace::prefix_end(&prefix),
        );
        self.entries.range(bounds).map(|key| keyspace::id_part(key))
    }

    /// Whether the reads of a collection go beyond lookups by `_id`, so that a write to any of its
    /// documents may conflict.
    pub fn has_scanned(&self, collection: &CollectionEntry) -> bool {
        // A lookup in the index that maps `_id`s to record ids reads a single document, and does
        // not count.
        let has_looked_up =
            |id| Some(id) != collection.id_map() && self.looked_up_in(id).next().is_some();
        // In a capped collection any read counts, because an insert's write set does not list the
        // documents that it evicts.
        let may_be_evicted =
            collection.cap().is_some() && self.documents.iter().any(|(id, _)| *id == collection.id);
        may_be_evicted
            || self.multikey_flags.contains(&collection.id)
            || self
                .ranges
                .touch(&keyspace::documents_prefix(collection.id))
            || collection
                .index_ids()
                .any(|id| self.ranges.touch(&keyspace::index_prefix(id)) || has_looked_up(id))
    }

    /// Whether a document version, before or after a concurrent write, is in a range or index entry
    /// that was read.
    pub fn has_met(&self, collection: &CollectionEntry, id: &[u8], document: &[u8]) -> bool {
        let Ok(document) = RawDocument::from_bytes(document) else {
            return true;
        };
        if self
            .ranges
            .hold(&keyspace::document_key_from_id_part(collection.id, id))
        {
            return true;
        }
        let mut indexes = collection.indexes.iter().filter(|index| !index.is_id());
        indexes.any(|index| match index.keys(document) {
            // The scan's bounds assumed no arrays on the path, so they may miss this document.
            Ok((_, true)) if index.misses_arrays_of(document) => self.has_scanned(collection),
            Ok((fields, _)) => fields.iter().any(|fields| {
                let entry = keyspace::index_entry_key(index.id, index.unique, fields, id);
                self.ranges.hold(&entry) || self.entries.contains(&entry)
            }),
            Err(_) => true,
        })
    }
}

/// A scan that records how far it was read from either end.
pub(super) struct NotedScan {
    scan: EntryScan,
    log: ReadLog,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    /// The latest key returned by `next`; `last` is the same for `next_back`.
    first: Option<Slice>,
    last: Option<Slice>,
    is_over: bool,
}

impl NotedScan {
    pub fn new(scan: EntryScan, log: ReadLog, from: Bound<&[u8]>, to: Bound<&[u8]>) -> NotedScan {
        NotedScan {
            scan,
            log,
            from: from.map(<[u8]>::to_vec),
            to: to.map(<[u8]>::to_vec),
            first: None,
            last: None,
            is_over: false,
        }
    }
}

type Entry = Result<(Slice, Slice), StorageFault>;

impl Iterator for NotedScan {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let next = self.scan.next();
        match &next {
            Some(Ok((key, _))) => self.first = Some(key.clone()),
            Some(Err(_)) => {}
            None => self.is_over = true,
        }
        next
    }
}

impl DoubleEndedIterator for NotedScan {
    fn next_back(&mut self) -> Option<Entry> {
        let next = self.scan.next_back();
        match &next {
            Some(Ok((key, _))) => self.last = Some(key.clone()),
            Some(Err(_)) => {}
            None => self.is_over = true,
        }
        next
    }
}

impl Drop for NotedScan {
    fn drop(&mut self) {
        let mut log = self.log.lock();
        let (from, to) = (self.from.clone(), self.to.clone());
        if self.is_over {
            log.ranges.add(from, to);
            return;
        }
        if let Some(first) = &self.first {
            log.ranges.add(from, Bound::Included(first.to_vec()));
        }
        if let Some(last) = &self.last {
            log.ranges.add(Bound::Included(last.to_vec()), to);
        }
    }
}
