//! Describes the individual inconsistencies that [`super::IndexVerification`] counts, and finds
//! orphaned data.

use std::collections::BTreeSet;
use std::ops::Bound;

use bson::RawDocument;
use document::display;
use document::validate::{self, REQUEST_NESTING_MAX};
use storage_engine::StorageFault;

use super::{IndexVerification, Snapshot};
use crate::catalog::{CollectionEntry, IdKey, IndexEntry};
use crate::keyspace::{self, DroppedSpace};

/// The maximum number of inconsistencies listed per kind.
const PLACES_MAX: usize = 5;

fn name(place: String, of_kind: &str, places: &mut Vec<String>) {
    let so_far = places.iter().filter(|place| place.contains(of_kind));
    if so_far.count() < PLACES_MAX {
        places.push(place);
    }
}

fn id_of(document: &RawDocument) -> String {
    let id = document.get("_id").ok().flatten();
    id.map_or("(without _id)".to_owned(), display::value)
}

/// Adds a message to `places` about a document that lacks an entry in an index.
pub(super) fn missing(index: &IndexEntry, document: &RawDocument, places: &mut Vec<String>) {
    let kind = format!("index '{}' is missing an entry", index.name);
    name(
        format!("{kind} for the document with _id {}", id_of(document)),
        &kind,
        places,
    );
}

impl Snapshot {
    /// Counts the documents for which [`Snapshot::misfiling`] reports an error, and lists the first
    /// few.
    pub(super) fn list_misfiled(
        &self,
        collection: &CollectionEntry,
        next_record_id: u64,
        found: &mut IndexVerification,
    ) -> Result<(), StorageFault> {
        for entry in self.scan(collection.id) {
            let (key, bytes) = entry?;
            if let Some((kind, place)) = self.misfiling(collection, next_record_id, &key, &bytes)? {
                found.misfiled += 1;
                name(place, kind, &mut found.places);
            }
        }
        Ok(())
    }

    /// Checks that a document is valid BSON and is stored under the key that a lookup of its `_id`
    /// returns. If not, returns the kind of error and its description.
    pub(super) fn misfiling(
        &self,
        collection: &CollectionEntry,
        next_record_id: u64,
        key: &[u8],
        bytes: &[u8],
    ) -> Result<Option<(&'static str, String)>, StorageFault> {
        let document = RawDocument::from_bytes(bytes).ok();
        if let Some(document) = document
            && let Err(error) = validate::well_formed(document, REQUEST_NESTING_MAX)
        {
            let kind = "is not valid BSON";
            let place = format!(
                "the document with _id {} {kind}: {error}; it is stored under key {}",
                id_of(document),
                hex::encode(key)
            );
            return Ok(Some((kind, place)));
        }
        let is_filed = match IdKey::of_document(bytes) {
            _ if collection.time_series().is_some() => {
                let measurement = collection.time_series().zip(document);
                measurement.is_some_and(|(series, it)| series.is_stored_at(it, key, next_record_id))
            }
            None => false,
            // A record id that has not been assigned yet is an error: a later insert would
            // overwrite the document.
            Some(_)
                if collection.id_map().is_some()
                    && keyspace::record_id(key).is_none_or(|id| id >= next_record_id) =>
            {
                false
            }
            // The mapping from `_id` to record id is checked when the `_id_` index is verified.
            Some(_) if collection.id_map() == Some(collection.indexes[0].id) => true,
            Some(id) => collection.locate(&id, |key| self.get_key(key))?.as_deref() == Some(key),
        };
        if is_filed {
            return Ok(None);
        }
        let what = document.map_or("an invalid BSON value".to_owned(), |document| {
            format!("the document with _id {}", id_of(document))
        });
        let kind = "is stored under the wrong key";
        Ok(Some((kind, format!("{what} {kind}: {}", hex::encode(key)))))
    }

    /// Lists the entries of an index that match no document.
    pub(super) fn find_superfluous(
        &self,
        collection: &CollectionEntry,
        index: &IndexEntry,
        places: &mut Vec<String>,
    ) -> Result<(), StorageFault> {
        let kind = format!("index '{}' has an entry", index.name);
        let mut named = 0;
        for entry in self.prefix(&keyspace::index_prefix(index.id)) {
            let (key, value) = entry?;
            let Some(why) = self.why_superfluous(collection, index, &key, &value)? else {
                continue;
            };
            name(format!("{kind} {why}"), &kind, places);
            named += 1;
            if named == PLACES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn why_superfluous(
        &self,
        collection: &CollectionEntry,
        index: &IndexEntry,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<String>, StorageFault> {
        let Some(parts) = keyspace::index_entry_parts(index.unique, key, value) else {
            return Ok(Some(format!("that cannot be read: {}", hex::encode(key))));
        };
        let document_key = keyspace::document_key_from_id_part(collection.id, parts.id);
        let Some(bytes) = self.get_key(&document_key)? else {
            return Ok(Some(format!(
                "for a missing document whose key is {}",
                hex::encode(parts.id)
            )));
        };
        let document = RawDocument::from_bytes(&bytes).ok();
        let keys = document
            .and_then(|document| index.keys(document).ok())
            .map_or(Vec::new(), |(keys, _)| keys);
        let called_for = keys
            .iter()
            .any(|fields| keyspace::shortened(fields) == parts.fields)
            && document.is_some_and(|it| index.entry_types(it) == parts.types);
        Ok((!called_for).then(|| {
            let id = document.map_or(String::new(), id_of);
            format!("that does not match the document with _id {id}")
        }))
    }

    /// Messages about orphaned data: ids of collections and indexes that have keys but are neither
    /// in the catalog nor awaiting reclamation.
    pub fn stray_data(&self) -> Result<Vec<String>, StorageFault> {
        let (mut collections, mut indexes) = (BTreeSet::new(), BTreeSet::new());
        for collection in self.catalog().collections() {
            collections.insert(collection.id);
            indexes.extend(collection.index_ids());
        }
        for entry in self.prefix(&[keyspace::DROPPED]) {
            match keyspace::dropped_of_key(&entry?.0) {
                Some(DroppedSpace::Collection(id)) => drop(collections.insert(id)),
                Some(DroppedSpace::Index(id)) => drop(indexes.insert(id)),
                Some(DroppedSpace::WriteJournal(_) | DroppedSpace::CommitParts(_)) | None => {}
            }
        }
        let mut strays = Vec::new();
        for (space, known, what) in [
            (
                keyspace::DOCUMENTS,
                collections,
                "documents of a collection",
            ),
            (keyspace::INDEX_ENTRIES, indexes, "entries of an index"),
        ] {
            for id in self.ids_in(space)? {
                if !known.contains(&id) {
                    strays.push(format!("found {what} that is not in the catalog (id {id})"));
                }
            }
        }
        Ok(strays)
    }

    /// The distinct ids in a key space, found with one seek per id.
    fn ids_in(&self, space: u8) -> Result<Vec<u32>, StorageFault> {
        let mut ids = Vec::new();
        let mut from = Bound::Included(vec![space]);
        let end = [space + 1];
        loop {
            let start = from.as_ref().map(Vec::as_slice);
            let Some(entry) = self.range(start, Bound::Excluded(&end)).next() else {
                return Ok(ids);
            };
            let Some(id) = keyspace::catalog_id(&entry?.0) else {
                return Ok(ids);
            };
            ids.push(id);
            let Some(next) = id.checked_add(1) else {
                return Ok(ids);
            };
            from = Bound::Included([&[space][..], &next.to_be_bytes()].concat());
        }
    }
}
