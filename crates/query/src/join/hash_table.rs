//! The build side of a hash join: every value that an equality filter would see at one path of a
//! collection's documents, mapped to those documents.
//!
//! The table holds copies of the first documents and only the ids of the rest, which take a few
//! dozen bytes for each document and distinct value. If even the ids do not fit in the memory pool,
//! no table is built, and the join scans the collection for each input value.

use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::DocumentError;
use document::path::{LeafArrays, Path};
use document::value_order::ValueOrder;
use query_language::aggregation::{DocumentStream, EqualityIndex};
use query_language::key_table::KeyTable;
use query_language::resources::{MEMORY_BYTES_MAX, MemoryShare};
use state_machine::{CollectionEntry, keyspace};

use super::{Foreign, or_null};
use crate::error::QueryError;
use crate::find::ParsedFind;
use crate::row::Row;
use crate::scan::numbering::all_documents;
use crate::usage;

/// The memory limit for cached copies of documents.
const COPIES_BYTES_MAX: usize = 8 << 20;
/// Ends a list of postings.
const NO_POSTING: u32 = u32::MAX;

/// Maps each join key to the documents that have it. Documents are numbered in collection order.
#[derive(Debug)]
pub(super) struct HashTable {
    foreign: Foreign,
    order: ValueOrder,
    keys: KeyTable,
    /// The head of each key's linked list in `postings`.
    heads: Vec<u32>,
    postings: Vec<Posting>,
    /// Cached copies of the first documents, indexed by document number.
    copies: Vec<RawDocumentBuf>,
    /// The concatenated id parts of all documents' storage keys. `id_ends` holds the end offset of
    /// each.
    ids: Vec<u8>,
    id_ends: Vec<u32>,
    share: MemoryShare,
}

/// A node in the linked list of the documents that have one key.
#[derive(Debug, Clone, Copy)]
struct Posting {
    document: u32,
    previous: u32,
}

impl HashTable {
    /// Builds the table with one collection scan. `None` if the table does not fit in memory.
    pub fn build(
        foreign: Foreign,
        collection: &CollectionEntry,
        find: &ParsedFind,
        field: &Path,
    ) -> Result<Option<HashTable>, QueryError> {
        usage::count_collection_scan(collection);
        let documents = all_documents(&*foreign.state, collection.id);
        let mut table = HashTable {
            foreign,
            order: ValueOrder::new(find.collation.as_ref()),
            keys: KeyTable::default(),
            heads: Vec::new(),
            postings: Vec::new(),
            copies: Vec::new(),
            ids: Vec::new(),
            id_ends: Vec::new(),
            share: find.resources.optional_share(MEMORY_BYTES_MAX),
        };
        let (mut key, mut copies_bytes) = (Vec::new(), 0);
        crate::large_rows::admit(collection.average_document_bytes())?;
        for (number, entry) in documents.enumerate() {
            if number.is_multiple_of(64) {
                table.foreign.check()?;
            }
            let (document_key, document) = entry?;
            let row = Row::stored(document)?;
            table.foreign.interrupt.examined(0, 1);
            table.add(keyspace::id_part(&document_key), &row, field, &mut key);
            let with_copy = copies_bytes + row.as_bytes().len() + 2 * size_of::<RawDocumentBuf>();
            if table.copies.len() == number && with_copy <= COPIES_BYTES_MAX {
                table.copies.push(row.into_document());
                copies_bytes = with_copy;
            }
            if !table.share.hold(table.index_bytes() + copies_bytes) {
                (table.copies, copies_bytes) = (Vec::new(), 0);
                if !table.share.hold(table.index_bytes()) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(table))
    }

    /// Indexes a document under each of its values at `field`. Offsets fit in 32 bits because the
    /// table stays within [`MEMORY_BYTES_MAX`].
    fn add(&mut self, id: &[u8], document: &RawDocument, field: &Path, key: &mut Vec<u8>) {
        let number = self.id_ends.len() as u32;
        self.ids.extend_from_slice(id);
        self.id_ends.push(self.ids.len() as u32);
        field.any(document, LeafArrays::Traverse, &mut |value| {
            key.clear();
            self.order.encode(or_null(value), key);
            let list = self.keys.find(key).unwrap_or_else(|| {
                self.heads.push(NO_POSTING);
                self.keys.insert(key)
            });
            self.postings.push(Posting {
                document: number,
                previous: self.heads[list],
            });
            self.heads[list] = self.postings.len() as u32 - 1;
            false
        });
    }

    fn index_bytes(&self) -> usize {
        self.keys.bytes()
            + self.ids.capacity()
            + (self.heads.capacity() + self.id_ends.capacity()) * size_of::<u32>()
            + self.postings.capacity() * size_of::<Posting>()
    }

    fn document(&self, number: usize) -> Result<Option<RawDocumentBuf>, QueryError> {
        if let Some(copy) = self.copies.get(number) {
            crate::large_rows::admit(copy.as_bytes().len())?;
            return Ok(Some(copy.clone()));
        }
        let start = number.checked_sub(1).map_or(0, |it| self.id_ends[it]);
        let id = &self.ids[start as usize..self.id_ends[number] as usize];
        self.foreign.fetch(id)
    }
}

impl EqualityIndex for HashTable {
    fn matches(
        self: Arc<Self>,
        values: &[RawBsonRef<'_>],
    ) -> Result<Option<DocumentStream>, DocumentError> {
        let keys = values.iter().map(|it| self.order.key(or_null(Some(*it))));
        let mut lists: Vec<usize> = keys.filter_map(|key| self.keys.find(&key)).collect();
        lists.sort_unstable();
        lists.dedup();
        let mut documents = Vec::new();
        for list in lists {
            let mut next = self.heads[list];
            while let Some(posting) = self.postings.get(next as usize) {
                documents.push(posting.document);
                next = posting.previous;
            }
        }
        documents.sort_unstable();
        documents.dedup();
        let table = Arc::clone(&self);
        let read = move |number: u32| table.document(number as usize);
        Ok(Some(self.foreign.stream(documents, read)))
    }
}
