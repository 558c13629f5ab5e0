//! Reads the documents of an indexed collection, by `_id` or in storage order.

use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
use query::QueryError;
use state_machine::{CollectionEntry, EntryScan, IdKey, ReadableState, Slice, keyspace};

/// The bytes of an [`IdKey`]: a document's encoded `_id`. Also the tiebreaker for equal scores.
pub(crate) type Key = Arc<[u8]>;

/// A range of storage keys. In a collection with record ids, these differ from [`Key`]s.
pub(crate) type KeyRange = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(crate) fn key_of(document: &[u8]) -> Result<Key, QueryError> {
    let missing = || DocumentError::bad_value("a stored document has no _id");
    let id = IdKey::of_document(document).ok_or_else(missing)?;
    Ok(id.as_bytes().into())
}

pub(crate) fn parsed(document: &Slice) -> Result<&RawDocument, QueryError> {
    Ok(RawDocument::from_bytes(document).map_err(DocumentError::from)?)
}

/// The documents of one collection, as of a snapshot or a transaction's view.
#[derive(Clone)]
pub(crate) struct Documents {
    pub state: Arc<dyn ReadableState>,
    pub collection: Arc<CollectionEntry>,
}

impl Documents {
    pub fn get(&self, key: &[u8]) -> Result<Option<Slice>, QueryError> {
        let (id, read) = (IdKey::from_bytes(key.to_vec()), |key: &[u8]| {
            self.state.get_key(key)
        });
        Ok(self.collection.find_by_id(&id, read)?.map(|it| it.bytes))
    }

    pub fn count(&self) -> u64 {
        let counts = self.state.counts(&self.collection.namespace);
        counts.unwrap_or_default().documents
    }

    pub fn bytes(&self) -> u64 {
        let counts = self.state.counts(&self.collection.namespace);
        counts.unwrap_or_default().bytes
    }

    pub fn scan(&self) -> EntryScan {
        self.scan_range(&keyspace::documents_range(self.collection.id))
    }

    /// Reads one range of a full collection scan. If the collection is large, the storage engine
    /// does not cache the blocks that are read.
    pub fn scan_range(&self, (from, to): &KeyRange) -> EntryScan {
        self.state.partial_range(
            from.as_ref().map(Vec::as_slice),
            to.as_ref().map(Vec::as_slice),
            self.bytes(),
        )
    }
}
