//! Inserts, replaces or removes one document with all its index entries. Nothing is written unless
//! every check passes.
//!
//! Some checks depend on the *edition* (`document::Edition`), the set of rules under which the log
//! entry is applied.

use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::collated;
use document::key_encoding::ValueType;
use document::path::{Path, each_index_tuple};
use document::{DocumentError, Edition, key_encoding};

use super::index_keys::{self, NewKeys};
use super::overlay::Overlay;
use super::write_buffer::Edit;
use super::{OrFault, Stop, array_paths, capped, series_entries, shadow_entries};
use crate::catalog::{
    ChangedFields, CollectionEntry, IdKey, IndexEntry, IndexKind, Layout, NewArrays, duplicate_key,
};
use crate::changes::{DocumentWrite, UpdateForm};
use crate::error::CommandError;
use crate::keyspace;
use crate::limits::{DOCUMENT_BYTES_MAX, ENTRY_OUTPUT_BYTES_MAX, KEY_BYTES_MAX};

/// The fixed cost that each eviction adds to the entry's work budget, besides the document's size.
/// It limits one entry to evicting about 100,000 small documents. Changing it would change the
/// results of apply.
const EVICTION_CHARGE_BYTES: usize = 256;

/// The stored form of an `_id`. Fails if the `_id` is too long to be stored.
pub(super) fn id_key(
    collection: &CollectionEntry,
    id: RawBsonRef<'_>,
    edition: Edition,
) -> Result<IdKey, Stop> {
    id_key_if_any(collection, id, edition).ok_or_else(|| {
        let bytes = keyspace::PREFIX_BYTES + key_encoding::id_key(id).len();
        too_long(collection, &collection.indexes[0], bytes)
    })
}

/// Like `id_key`, but `None` if the `_id` is too long to be stored.
pub(super) fn id_key_if_any(
    collection: &CollectionEntry,
    id: RawBsonRef<'_>,
    edition: Edition,
) -> Option<IdKey> {
    let id = IdKey::of(id);
    let bytes = keyspace::PREFIX_BYTES + id.as_bytes().len();
    (bytes <= KEY_BYTES_MAX || collection.takes_long_keys(edition)).then_some(id)
}

/// The `_id` of a document that must have one.
#[inline]
pub fn id_of(document: &RawDocument) -> Result<RawBsonRef<'_>, DocumentError> {
    if let Some(id) = document::raw::field(document, "_id") {
        return Ok(id);
    }
    // Repeat the lookup with the `bson` crate, which distinguishes a corrupt document from one
    // without `_id`.
    document
        .get("_id")?
        .ok_or_else(|| DocumentError::bad_value("a document to be stored has no _id"))
}

/// Inserts a new document.
pub(super) fn insert(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    document: Vec<u8>,
) -> Result<(), Stop> {
    if collection.layout == Layout::Clustered {
        return insert_at(overlay, collection, None, document);
    }
    let record_id = overlay.next_record_id(collection.id).or_fault()?;
    let key = keyspace::record_key(collection.id, record_id);
    let bytes = document.len();
    insert_at(overlay, collection, Some(key), document)?;
    overlay.consume_record_id(collection.id, record_id);
    evict(overlay, collection, bytes)
}

/// Inserts a document at an unused `key`; with `None`, the key is derived from its `_id`.
pub(super) fn insert_at(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: Option<Vec<u8>>,
    document: Vec<u8>,
) -> Result<(), Stop> {
    let raw = RawDocument::from_bytes(&document).map_err(DocumentError::from)?;
    let id = id_of(raw)?;
    let lookup_key = collection.lookup_key(&id_key(collection, id, overlay.edition)?);
    if overlay.get(&lookup_key).or_fault()?.is_some() {
        return Err(duplicate_key(&collection.namespace, &collection.indexes[0], &[id]).into());
    }
    check_size(raw)?;
    let (key, id_map_key) = match key {
        Some(key) => (key, collection.id_map().map(|_| lookup_key)),
        None => (lookup_key, None),
    };
    change_entries(overlay, collection, &key, None, Some(raw))?;
    if let Some(id_map_key) = id_map_key {
        let entry = (id_map_key, Some(id_map_value(collection, &key, id)));
        write_edits(overlay, [entry]);
    }
    overlay.budget.charge_documents(document.len());
    overlay.count(collection.id, 1, document.len() as i64);
    capped::count_write(overlay, collection, 1, document.len() as i64)?;
    let write = DocumentWrite::Insert(raw);
    overlay.changes.written(collection, &key, write);
    overlay.put(key, document);
    Ok(())
}

/// The value of the entry that maps `id` to the document at `key`.
fn id_map_value(collection: &CollectionEntry, key: &[u8], id: RawBsonRef<'_>) -> Vec<u8> {
    let value_type = ValueType::of(id);
    let is_stored = collection.has_id_types() && value_type != ValueType::Usual;
    let types: &[u8] = if is_stored {
        &[value_type.to_byte()]
    } else {
        &[]
    };
    keyspace::index_entry_value(true, keyspace::id_part(key), types)
}

/// Replaces `old` with `new`, which must have the same `_id`.
pub(super) fn replace(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: &[u8],
    old: &RawDocument,
    new: Vec<u8>,
    form: UpdateForm,
) -> Result<(), Stop> {
    let raw = RawDocument::from_bytes(&new).map_err(DocumentError::from)?;
    let new_id = id_of(raw)?;
    let id = id_key(collection, new_id, overlay.edition)?;
    let old_id = id_of(old)?;
    if id != IdKey::of(old_id) {
        return Err(DocumentError::new(
            document::ErrorKind::ImmutableField,
            "Performing an update on the path '_id' would modify the immutable field '_id'",
        )
        .into());
    }
    check_size(raw)?;
    change_entries(overlay, collection, key, Some(old), Some(raw))?;
    // An equal `_id` of another type, such as `1.0` for `1`, keeps its key.
    if collection.has_id_types() && ValueType::of(new_id) != ValueType::of(old_id) {
        let value = id_map_value(collection, key, new_id);
        write_edits(overlay, [(collection.lookup_key(&id), Some(value))]);
    }
    overlay
        .budget
        .charge_documents(old.as_bytes().len() + new.len());
    let grown = new.len() as i64 - old.as_bytes().len() as i64;
    overlay.count(collection.id, 0, grown);
    capped::count_write(overlay, collection, 0, grown)?;
    let write = DocumentWrite::Update(old, raw, form);
    overlay.changes.written(collection, key, write);
    overlay.put(key.to_vec(), new);
    Ok(())
}

/// Writes a time series measurement, replacing `old` if there is one at `key`.
pub(super) fn store(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: &[u8],
    old: Option<&RawDocument>,
    new: RawDocumentBuf,
) -> Result<(), Stop> {
    check_size(&new)?;
    change_entries(overlay, collection, key, old, Some(&new))?;
    let (old_bytes, new) = (old.map_or(0, |old| old.as_bytes().len()), new.into_bytes());
    overlay.budget.charge_documents(old_bytes + new.len());
    let grown = new.len() as i64 - old_bytes as i64;
    overlay.count(collection.id, i64::from(old.is_none()), grown);
    overlay.put(key.to_vec(), new);
    Ok(())
}

/// Evicts the oldest documents of a capped collection after an insert of `inserted_bytes`.
///
/// Eviction continues until the collection fits or the entry's work budget is spent, but does not
/// stop for the budget before it has offset the insert's own size. So the collection stays over its
/// cap only after a `collMod`, updates that grow documents, or a large document that displaces very
/// many small ones. Later inserts evict the remaining excess.
fn evict(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    inserted_bytes: usize,
) -> Result<(), Stop> {
    let Some(cap) = collection.cap() else {
        return Ok(());
    };
    let mut freed_bytes = 0;
    loop {
        let window = capped::read(overlay, collection)?;
        let may_stop = freed_bytes >= inserted_bytes && overlay.budget.stops_documents();
        if may_stop || !cap.is_exceeded_by(window.documents, window.bytes) {
            return Ok(());
        }
        let (key, stored) = capped::oldest(overlay, collection, window)?;
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        match remove(overlay, collection, &key, document) {
            // The entry has reached its output limit (`check_output`). Stop evicting, because the
            // insert has already happened and must not fail.
            Err(Stop::Refused(_)) => return Ok(()),
            removed => removed?,
        }
        overlay.budget.charge_documents(EVICTION_CHARGE_BYTES);
        freed_bytes += stored.len() + EVICTION_CHARGE_BYTES;
    }
}

/// Deletes a document.
pub(super) fn remove(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: &[u8],
    old: &RawDocument,
) -> Result<(), Stop> {
    change_entries(overlay, collection, key, Some(old), None)?;
    if collection.id_map().is_some() {
        let entry = (collection.lookup_key(&IdKey::of(id_of(old)?)), None);
        write_edits(overlay, [entry]);
    }
    overlay.budget.charge_documents(old.as_bytes().len());
    overlay.count(collection.id, -1, -(old.as_bytes().len() as i64));
    capped::count_removal(overlay, collection, key, old.as_bytes().len())?;
    let write = DocumentWrite::Delete(old);
    overlay.changes.written(collection, key, write);
    overlay.delete(key.to_vec());
    Ok(())
}

/// Rejects a document that is too large to store.
#[inline]
pub fn check_size(document: &RawDocument) -> Result<(), DocumentError> {
    let bytes = document.as_bytes().len();
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::new(
            document::ErrorKind::BsonObjectTooLarge,
            format!("Resulting document after update is larger than {DOCUMENT_BYTES_MAX}: {bytes}"),
        ));
    }
    Ok(())
}

/// Fails once the entry has produced too many bytes of index entries and change events. This bounds
/// a transaction's commit, which cannot be split. The commit's size was checked before it was
/// proposed, but an index or pre-images may have been added since.
pub(super) fn check_output(overlay: &Overlay<'_>) -> Result<(), DocumentError> {
    let bytes = overlay.budget.index_bytes() + overlay.changes.bytes();
    if overlay.edition >= Edition::Third && bytes > ENTRY_OUTPUT_BYTES_MAX {
        return Err(DocumentError::new(
            document::ErrorKind::ExceededMemoryLimit,
            format!(
                "the write produces more than {ENTRY_OUTPUT_BYTES_MAX} bytes of index entries and change events"
            ),
        ));
    }
    Ok(())
}

fn change_entries(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: &[u8],
    old: Option<&RawDocument>,
    new: Option<&RawDocument>,
) -> Result<(), Stop> {
    check_output(overlay)?;
    let id = keyspace::id_part(key);
    let mut new_keys = new.map(|new| NewKeys::of(collection, new, key));
    let mut edits: Vec<Edit> = Vec::new();
    // Entries that keep their keys but get other types. Shadows, which have no types, ignore them.
    let mut retyped: Vec<Edit> = Vec::new();
    let mut new_arrays = Vec::new();
    let mut of_series = Vec::new();
    let takes_long_keys = collection.takes_long_keys(overlay.edition);
    // Compare the whole key: editions before the third count its prefix towards the limit.
    let mut has_long_keys = key.len() > KEY_BYTES_MAX;
    // Skip the map from `_id` to record id: the callers maintain it, and an update never changes
    // it.
    let is_derived =
        |index: &&Arc<IndexEntry>| !index.is_id() && Some(index.id) != collection.id_map();
    let derived = collection.indexes.iter().filter(is_derived);
    let changed = derived.clone().next().and(old.zip(new));
    let changed = changed.and_then(|(old, new)| changed_fields(overlay, old, new));
    let is_affected = |index: &&Arc<IndexEntry>| is_affected(index, changed.as_ref());
    for index in derived.clone().filter(is_affected) {
        let (added, multikey) = match &mut new_keys {
            Some(keys) => keys.for_write(overlay, index)?,
            None => (Vec::new(), false),
        };
        let removed = match old {
            Some(old) => index_keys::stored(overlay, collection, index, old, id)?,
            None => Vec::new(),
        };
        if let Some(new) = new.filter(|_| multikey) {
            let mut arrays = NewArrays::default();
            arrays.add(index, new);
            new_arrays.extend((!arrays.is_empty()).then_some((index.id, arrays)));
        }
        has_long_keys |= added.iter().any(|key| keyspace::is_long(key));
        if index.per_series.is_some() {
            if index.converted().is_some() {
                edits.extend(converted_edits(index, (&removed, &added), id, new));
            }
            of_series.push((index, removed, added));
            continue;
        }
        // Where long keys are not allowed, they were never written, so there is nothing to delete.
        let gone =
            difference(&removed, &added).filter(|key| takes_long_keys || !keyspace::is_long(key));
        for fields in gone {
            let entry = keyspace::index_entry_key(index.id, index.unique, fields, id);
            if owns_entry(overlay, index, &entry, id)? {
                edits.push((entry, None));
            }
        }
        let Some(new) = new.filter(|_| !added.is_empty()) else {
            continue;
        };
        let types = index.entry_types(new);
        let value = || Some(keyspace::index_entry_value(index.unique, id, &types));
        for fields in difference(&added, &removed) {
            let entry = entry_for(overlay, collection, index, fields, key, new)?;
            edits.push((entry, value()));
        }
        for entry in retyped_entries(index, old, &types, (&removed, &added), id) {
            if owns_entry(overlay, index, &entry, id)? {
                retyped.push((entry, value()));
            }
        }
    }
    if let Some(keys) = &mut new_keys {
        let unaffected = derived.filter(|index| !is_affected(index));
        keys.check_total(overlay, unaffected)?;
    }
    shadow_entries::mirror_edits(overlay, collection, id, &edits)?;
    write_edits(overlay, edits.into_iter().chain(retyped));
    for (index, removed, added) in of_series {
        match new {
            Some(new) => series_entries::add(overlay, (collection.id, index), &added, (key, new)),
            None => series_entries::remove(overlay, index, &removed, key),
        }
        .or_fault()?;
    }
    for (index_id, arrays) in new_arrays {
        array_paths::record(overlay, collection.id, index_id, arrays);
    }
    if takes_long_keys && has_long_keys {
        set_long_keys(overlay, collection.id);
    }
    Ok(())
}

/// The changes to a measurement's own entries in an index that is being converted. A measurement
/// that keeps its storage key also keeps its index keys.
pub(super) fn converted_edits(
    index: &IndexEntry,
    (removed, added): (&[Vec<u8>], &[Vec<u8>]),
    id: &[u8],
    new: Option<&RawDocument>,
) -> Vec<Edit> {
    let value = new.map(|it| keyspace::index_entry_value(false, id, &index.entry_types(it)));
    let keys = if new.is_some() { added } else { removed };
    let entries = keys
        .iter()
        .map(|it| keyspace::index_entry_key(index.id, false, it, id));
    entries.map(|entry| (entry, value.clone())).collect()
}

/// The storage keys of the entries that both versions of a document have, if their types differ, as
/// after an update from `1` to `1.0` or from null to missing.
fn retyped_entries(
    index: &IndexEntry,
    old: Option<&RawDocument>,
    new_types: &[u8],
    (old_keys, new_keys): (&[Vec<u8>], &[Vec<u8>]),
    id: &[u8],
) -> Vec<Vec<u8>> {
    let kept = new_keys.iter();
    let mut kept = kept
        .filter(|it| old_keys.binary_search(it).is_ok())
        .peekable();
    let is_retyped = |old| index.entry_types(old) != new_types;
    if !(index.has_types() && kept.peek().is_some() && old.is_some_and(is_retyped)) {
        return Vec::new();
    }
    kept.map(|fields| keyspace::index_entry_key(index.id, index.unique, fields, id))
        .collect()
}

/// The fields that an update changes; `None`, meaning all fields, before the third edition. Those
/// editions must generate the keys of every index, because that can fail even for an unchanged
/// field, if another edition or an index build accepted the document.
fn changed_fields(
    overlay: &Overlay<'_>,
    old: &RawDocument,
    new: &RawDocument,
) -> Option<ChangedFields> {
    (overlay.edition >= Edition::Third).then(|| ChangedFields::between(old, new))
}

/// Whether a write has to generate keys for `index`. Always true during a build, which may not have
/// indexed the document yet.
fn is_affected(index: &IndexEntry, changed: Option<&ChangedFields>) -> bool {
    !index.is_ready() || changed.is_none_or(|changed| changed.affect(index))
}

/// Whether replacing `old` with `new` may remove or add a unique key.
pub(super) fn may_change_unique_keys(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    old: &RawDocument,
    new: &RawDocument,
) -> bool {
    let indexes = collection.indexes.iter();
    let mut unique = indexes.filter(|index| index.unique && !index.is_primary_key());
    let changed = unique.clone().next();
    let changed = changed.and_then(|_| changed_fields(overlay, old, new));
    unique.any(|index| is_affected(index, changed.as_ref()))
}

pub(super) fn write_edits(overlay: &mut Overlay<'_>, edits: impl IntoIterator<Item = Edit>) {
    for (entry, value) in edits {
        overlay
            .budget
            .charge_index_entry(entry.len() + value.as_ref().map_or(0, Vec::len));
        match value {
            Some(value) => overlay.put(entry, value),
            None => overlay.delete(entry),
        }
    }
}

/// The storage key of the index entry for one key of a document. Fails if the key is too long or
/// would violate uniqueness.
pub(super) fn entry_for(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    fields: &[u8],
    key: &[u8],
    document: &RawDocument,
) -> Result<Vec<u8>, Stop> {
    let id = keyspace::id_part(key);
    let entry = keyspace::index_entry_key(index.id, index.unique, fields, id);
    if keyspace::is_long(fields) && !collection.takes_long_keys(overlay.edition) {
        return Err(too_long(collection, index, fields.len()));
    }
    if index.unique
        && let Some(holder) = overlay.get(&entry).or_fault()?
        && keyspace::unique_entry_id(&holder) != Some(id)
    {
        return Err(collision(collection, index, fields, document).into());
    }
    if shadow_entries::is_taken(overlay, index, fields)? {
        return Err(collision(collection, index, fields, document).into());
    }
    Ok(entry)
}

/// Whether `entry` belongs to the document `id`, and so may be deleted. While a unique index is
/// being built, the entry may belong to another document with the same key. It must then stay, so
/// that the build still detects any duplicate of that key.
fn owns_entry(
    overlay: &Overlay<'_>,
    index: &IndexEntry,
    entry: &[u8],
    id: &[u8],
) -> Result<bool, Stop> {
    if !index.unique || index.is_ready() {
        return Ok(true);
    }
    let holder = overlay.get(entry).or_fault()?;
    Ok(holder.is_some_and(|holder| keyspace::unique_entry_id(&holder) == Some(id)))
}

pub(super) fn set_long_keys(overlay: &mut Overlay<'_>, collection_id: u32) {
    if let Some(collection) = overlay.catalog().collection_by_id(collection_id)
        && !collection.has_long_keys
    {
        let changed = CollectionEntry {
            has_long_keys: true,
            ..CollectionEntry::clone(collection)
        };
        overlay.put_collection(changed);
    }
}

/// The keys of `left` that are not in `right`. Both must be sorted.
fn difference<'k>(left: &'k [Vec<u8>], right: &[Vec<u8>]) -> impl Iterator<Item = &'k Vec<u8>> {
    let mut right = right.iter().peekable();
    left.iter().filter(move |key| {
        while right.next_if(|other| other < key).is_some() {}
        right.peek() != Some(key)
    })
}

fn collision(
    collection: &CollectionEntry,
    index: &IndexEntry,
    fields: &[u8],
    document: &RawDocument,
) -> CommandError {
    if let IndexKind::Text(text) = &index.kind {
        let values = text
            .values_of_key(index, fields, document)
            .unwrap_or_default();
        let values: Vec<_> = values.iter().map(|it| it.as_raw_bson_ref()).collect();
        return duplicate_key(&collection.namespace, index, &values);
    }
    let paths: Vec<&Path> = index.fields.iter().map(|(path, _)| path).collect();
    let mut colliding = Vec::new();
    // Cannot fail: `fields` is one of this document's keys.
    each_index_tuple(document, &paths, |values| {
        if !colliding.is_empty() {
            return;
        }
        let mut key = Vec::new();
        for (value, (_, direction)) in values.iter().zip(&index.fields) {
            let value = collated(index.collation.as_ref(), *value);
            key_encoding::encode(value.as_ref(), *direction, &mut key);
        }
        if key == fields {
            colliding = values;
        }
    })
    .ok();
    if matches!(index.kind, IndexKind::Geo(_)) {
        // Geospatial keys hold cell ids, so the search above found nothing. Report the field
        // values instead.
        let value = |path: &&Path| path.get(document).unwrap_or(RawBsonRef::Null);
        colliding = paths.iter().map(value).collect();
    }
    duplicate_key(&collection.namespace, index, &colliding)
}

fn too_long(collection: &CollectionEntry, index: &IndexEntry, bytes: usize) -> Stop {
    CommandError::KeyTooLong {
        namespace: collection.namespace.clone(),
        index: index.name.clone(),
        bytes,
    }
    .into()
}
