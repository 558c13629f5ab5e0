//! The order in which a collection stores its documents, and the lookup of one by its `_id`.
//!
//! Commands, locks and change events identify a document by its [`IdKey`], whatever the layout.
//! Indexes, scans and the write journal identify it by its storage key.

use bson::{RawBsonRef, RawDocument};
use storage_engine::{Slice, StorageFault};

use super::{CollectionEntry, damaged};
use crate::keyspace;

/// The format of a collection's document keys. Fixed when the collection is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Documents are keyed by `_id`, so scans return them in `_id` order.
    Clustered,
    /// Documents are keyed by a counter that apply assigns, so scans return them in insertion
    /// order.
    RecordId {
        /// The index id of the entries that map an [`IdKey`] to its record id. This is the id of
        /// `_id_` itself, unless that index has a collation.
        id_map: u32,
    },
    /// Documents are keyed by meta value, time and record id: see [`super::time_series`]. There is
    /// no lookup by `_id`; where a transaction needs an [`IdKey`], it uses the storage key without
    /// its prefix.
    TimeSeries,
}

/// An `_id` in its stored encoding. Equal values of different numeric types have the same encoding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdKey(Vec<u8>);

impl IdKey {
    /// Encodes an `_id`.
    #[inline]
    pub fn of(id: RawBsonRef<'_>) -> IdKey {
        IdKey(keyspace::id_part_of(id))
    }

    /// Encodes the `_id` of a stored document; `None` if the document has no `_id`.
    pub fn of_document(document: &[u8]) -> Option<IdKey> {
        let document = RawDocument::from_bytes(document).ok()?;
        document::raw::field(document, "_id").map(IdKey::of)
    }

    /// Wraps the result of [`keyspace::id_part_of`].
    pub fn from_bytes(encoded: Vec<u8>) -> IdKey {
        IdKey(encoded)
    }

    /// The encoded `_id`.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The encoded `_id`.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// A document with the key under which it is stored.
#[derive(Debug, Clone)]
pub struct StoredDocument {
    /// The storage key, as defined in [`keyspace`].
    pub key: Vec<u8>,
    /// Raw BSON.
    pub bytes: Slice,
}

impl CollectionEntry {
    /// The key that exists if and only if a document with this `_id` does.
    #[inline]
    pub fn lookup_key(&self, id: &IdKey) -> Vec<u8> {
        match self.layout {
            Layout::Clustered | Layout::TimeSeries => {
                keyspace::document_key_from_id_part(self.id, &id.0)
            }
            Layout::RecordId { id_map } => [&keyspace::index_prefix(id_map)[..], &id.0].concat(),
        }
    }

    /// The storage key of the document with this `_id`. For a clustered collection this needs no
    /// read, and returns a key whether or not the document exists.
    pub fn locate(
        &self,
        id: &IdKey,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<Option<Vec<u8>>, StorageFault> {
        let key = self.lookup_key(id);
        Ok(match self.layout {
            Layout::Clustered | Layout::TimeSeries => Some(key),
            Layout::RecordId { .. } => {
                read(&key)?.map(|entry| keyspace::document_key_from_id_map(self.id, &entry))
            }
        })
    }

    /// The document with this `_id`.
    pub fn find_by_id(
        &self,
        id: &IdKey,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<Option<StoredDocument>, StorageFault> {
        let Some(key) = self.locate(id, &read)? else {
            return Ok(None);
        };
        Ok(read(&key)?.map(|bytes| StoredDocument { key, bytes }))
    }

    /// Finds a stored `_id` that differs from `id` but is equal to it under the collation of the
    /// `_id_` index.
    pub fn equivalent_id(
        &self,
        id: RawBsonRef<'_>,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<Option<IdKey>, StorageFault> {
        let index = &self.indexes[0];
        let Some(collation) = &index.collation else {
            return Ok(None);
        };
        let fields = document::key_encoding::id_key(collation.of(id).as_ref());
        let entry = keyspace::index_entry_key(index.id, index.unique, &fields, &[]);
        let Some(holder) = read(&entry)? else {
            return Ok(None);
        };
        let stored = read(&keyspace::document_key_from_id_part(self.id, &holder))?;
        let other = stored.and_then(|stored| IdKey::of_document(&stored));
        Ok(other.filter(|other| *other != IdKey::of(id)))
    }

    /// See [`Layout::RecordId`].
    pub fn id_map(&self) -> Option<u32> {
        match self.layout {
            Layout::Clustered | Layout::TimeSeries => None,
            Layout::RecordId { id_map } => Some(id_map),
        }
    }

    /// Whether the map from `_id` to record id stores types. It is then the `_id_` index itself.
    #[inline]
    pub(crate) fn has_id_types(&self) -> bool {
        self.id_map().is_some() && self.indexes[0].has_types()
    }

    /// Whether the collection is known to hold only well-formed BSON. The first release stored
    /// field names with NUL, and only the types of `_id_` show that a collection is newer than
    /// that. A capped collection may be a conversion, which copies documents without a check.
    pub fn is_validated(&self) -> bool {
        self.has_id_types() && self.cap().is_none()
    }

    /// The distinct index ids under which the collection stores entries, including those of shadows
    /// (`shadow.rs`), of entries per series and of the map from `_id` to record id.
    pub(crate) fn index_ids(&self) -> impl Iterator<Item = u32> {
        let indexes = self.indexes.iter().filter(|index| !index.is_id());
        let separate_map = self.id_map().filter(|id| self.index_by_id(*id).is_none());
        let shadows = self.indexes.iter().filter_map(|index| index.shadow_id());
        let series = self.indexes.iter().filter_map(|index| index.series_id());
        indexes
            .map(|it| it.id)
            .chain(shadows)
            .chain(series)
            .chain(separate_map)
    }
}

/// The record id that the next document of the collection gets. Record ids begin at 1, follow
/// insertion order and are never reused.
///
/// A transaction assigns ids in its private view, continuing from the counter in its snapshot.
/// Those ids are provisional: the commit inserts the documents again, in the same order.
pub(crate) fn next_record_id(
    collection_id: u32,
    read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
) -> Result<u64, StorageFault> {
    let Some(stored) = read(&keyspace::next_record_id_key(collection_id))? else {
        return Ok(1);
    };
    let bytes = stored[..].try_into();
    let bytes = bytes.map_err(|error| damaged("reading the next record id", error))?;
    Ok(u64::from_be_bytes(bytes))
}
