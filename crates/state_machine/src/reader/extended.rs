//! A snapshot with an additional virtual collection, whose documents are in this member's memory
//! and not replicated. Readers plan and query it like any other collection.

use std::ops::{Bound, Range};
use std::sync::Arc;

use bson::{RawBsonRef, RawDocumentBuf};
use storage_engine::{Slice, StorageFault};

use super::{EntryScan, ReadableState, Snapshot};
use crate::catalog::{Catalog, CollectionCounts, Namespace, new_collection};
use crate::keyspace;

/// The id of the virtual collection. The ids of replicated collections count up from 1, and never
/// reach it.
const COLLECTION_ID: u32 = u32::MAX;

/// The result of [`Snapshot::with_collection`]. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ExtendedSnapshot {
    below: Snapshot,
    catalog: Arc<Catalog>,
    namespace: Namespace,
    /// Keys and documents; key order is the documents' original order.
    documents: Arc<[(Slice, Slice)]>,
}

impl Snapshot {
    /// Adds a virtual collection without any index, so its documents need no `_id`. They keep their
    /// order.
    pub fn with_collection(
        self,
        namespace: Namespace,
        documents: impl IntoIterator<Item = RawDocumentBuf>,
    ) -> ExtendedSnapshot {
        let mut collection = new_collection(
            COLLECTION_ID,
            namespace.clone(),
            RawDocumentBuf::new(),
            (0, 0),
        );
        collection.indexes.clear();
        let mut catalog = Catalog::clone(self.catalog());
        catalog.put(Arc::new(collection));
        let keyed = (0_i64..).zip(documents).map(|(place, document)| {
            let key = keyspace::document_key(COLLECTION_ID, RawBsonRef::Int64(place));
            (Slice::from(key), Slice::from(document.into_bytes()))
        });
        ExtendedSnapshot {
            documents: keyed.collect(),
            catalog: Arc::new(catalog),
            namespace,
            below: self,
        }
    }
}

impl ExtendedSnapshot {
    /// The replicated part of the state.
    pub fn below(&self) -> &Snapshot {
        &self.below
    }

    /// The positions in `documents` of the keys between two bounds.
    fn places(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<usize> {
        let count_below = |bound: &[u8], with_equal: bool| {
            self.documents.partition_point(|(key, _)| match with_equal {
                true => **key <= *bound,
                false => **key < *bound,
            })
        };
        let first = match from {
            Bound::Included(key) => count_below(key, false),
            Bound::Excluded(key) => count_below(key, true),
            Bound::Unbounded => 0,
        };
        let end = match to {
            Bound::Included(key) => count_below(key, true),
            Bound::Excluded(key) => count_below(key, false),
            Bound::Unbounded => self.documents.len(),
        };
        first..end.max(first)
    }
}

impl ReadableState for ExtendedSnapshot {
    fn as_of(&self) -> u64 {
        self.below.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        match self.documents.binary_search_by(|(own, _)| (**own).cmp(key)) {
            Ok(place) => Ok(Some(self.documents[place].1.clone())),
            Err(_) => self.below.get_key(key),
        }
    }

    /// Assumes that no range spans the documents of two collections.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let places = self.places(from, to);
        if places.is_empty() {
            return self.below.range(from, to);
        }
        let documents = Arc::clone(&self.documents);
        Box::new(places.map(move |place| Ok(documents[place].clone())))
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        if *namespace != self.namespace {
            return self.below.counts(namespace);
        }
        let bytes = self.documents.iter().map(|(_, document)| document.len());
        Some(CollectionCounts {
            documents: self.documents.len() as u64,
            bytes: bytes.sum::<usize>() as u64,
        })
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}
