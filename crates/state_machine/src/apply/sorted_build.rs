//! One step of an index build from command format 6 on: a single pass over the next documents for
//! all indexes of the collection whose builds are at the same position. Each index receives its
//! entries as one sorted run.
//!
//! This pass never fails a build. An index that hits a duplicate key or a document that it cannot
//! index does not advance; `index_build` reports the error when it processes a step for that index.
//! So an error fails only the build of that index, whichever builds shared the pass.

use std::ops::Bound;

use bson::RawDocument;

use super::index_keys::NewKeys;
use super::overlay::Overlay;
use super::{OrFault, Stop, array_paths, documents};
use crate::catalog::{CollectionEntry, IndexEntry, NewArrays};
use crate::keyspace;
use crate::limits::INDEX_BUILD_CHUNK_MAX;

/// A step generates at most about this many index entries per document of its `limit`, so that its
/// duration does not grow with the number of indexes or the length of arrays.
const ENTRIES_PER_DOCUMENT: usize = 4;

/// A chunk ends early once it has read this many bytes of documents.
pub(super) const CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The progress made by one chunk.
pub(super) struct BuiltChunk {
    pub(super) last: Option<Vec<u8>>,
    pub(super) complete: bool,
    pub(super) documents: u32,
}

/// Adds up to `limit` documents to `index` and to the other indexes whose builds are at the same
/// position. Returns the progress and the ids of the indexes that advanced. If `index` itself hits
/// an error, writes nothing and returns `None`.
pub(super) fn step(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    scanned: Option<&[u8]>,
    limit: u32,
) -> Result<Option<(BuiltChunk, Vec<u32>)>, Stop> {
    let indexes = collection.indexes.iter().map(|other| &**other);
    let companions = indexes.filter(|other| other.id != index.id && other.state == index.state);
    let mut runs: Vec<Run<'_>> = [index]
        .into_iter()
        .chain(companions)
        .map(Run::new)
        .collect();
    let chunk = collect(overlay, collection, &mut runs, scanned, limit)?;
    let mut accepted = Vec::with_capacity(runs.len());
    for mut run in runs {
        run.sort();
        if !run.index.unique || !run.has_duplicate(overlay)? {
            accepted.push(run);
        }
    }
    let advanced: Vec<u32> = accepted.iter().map(|run| run.index.id).collect();
    if !advanced.contains(&index.id) {
        return Ok(None);
    }
    for run in accepted {
        run.write(overlay, collection.id);
    }
    Ok(Some((chunk, advanced)))
}

/// Adds the keys of the next documents to `runs`. Removes the run of any index that cannot index
/// one of those documents.
fn collect(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    runs: &mut Vec<Run<'_>>,
    scanned: Option<&[u8]>,
    limit: u32,
) -> Result<BuiltChunk, Stop> {
    let entries_max = ENTRIES_PER_DOCUMENT * limit.max(INDEX_BUILD_CHUNK_MAX) as usize;
    let (mut last, mut complete) = (None, true);
    let (mut documents, mut entries, mut bytes) = (0, 0, 0);
    for entry in overlay.documents_after(collection, scanned) {
        let is_full = documents == limit || entries >= entries_max || bytes > CHUNK_BYTES_MAX;
        if is_full || runs.is_empty() || overlay.budget.stops_documents() {
            complete = false;
            break;
        }
        let (key, stored) = entry.or_fault()?;
        let Ok(document) = RawDocument::from_bytes(&stored) else {
            runs.clear();
            break;
        };
        let mut place = 0;
        while let Some(run) = runs.get_mut(place) {
            // One document may reach the key size limit in every index. Once the work budget is far
            // exceeded, drop the remaining runs; those indexes advance in later steps.
            if place > 0 && overlay.budget.is_overdrawn() {
                runs.truncate(place);
                break;
            }
            match NewKeys::of(collection, document, &key).for_build(overlay, run.index) {
                Ok((keys, multikey)) => {
                    if multikey {
                        run.arrays.add(run.index, document);
                    }
                    let types = run.index.entry_types(document);
                    let added_bytes = run.add(&keys, keyspace::id_part(&key), &types);
                    overlay.budget.charge_index_entry(added_bytes);
                    entries += keys.len().max(1);
                    place += 1;
                }
                Err(Stop::Refused(_)) => drop(runs.remove(place)),
                Err(fault) => return Err(fault),
            }
        }
        documents += 1;
        bytes += stored.len();
        last = Some(key);
    }
    let last = last.as_deref().or(scanned).map(<[u8]>::to_vec);
    Ok(BuiltChunk {
        last,
        complete,
        documents,
    })
}

/// The entries that one step adds to one index.
struct Run<'i> {
    index: &'i IndexEntry,
    /// The concatenated entries: for each, the stored form of its fields, then its document's
    /// storage key without the prefix, then its types.
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    arrays: NewArrays,
    has_long_keys: bool,
}

/// The position of an entry in [`Run::bytes`].
#[derive(Clone, Copy)]
struct Entry {
    /// The entry's first 16 bytes, which decide most comparisons.
    head: u128,
    start: usize,
    fields_bytes: u32,
    id_bytes: u16,
    type_bytes: u8,
}

impl Entry {
    fn whole(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start..][..self.fields_bytes as usize + usize::from(self.id_bytes)]
    }

    fn types(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start + self.whole(bytes).len()..][..usize::from(self.type_bytes)]
    }

    fn fields_and_id(self, bytes: &[u8]) -> (&[u8], &[u8]) {
        self.whole(bytes).split_at(self.fields_bytes as usize)
    }
}

impl<'i> Run<'i> {
    fn new(index: &'i IndexEntry) -> Self {
        Run {
            index,
            bytes: Vec::new(),
            entries: Vec::new(),
            arrays: NewArrays::default(),
            has_long_keys: false,
        }
    }

    /// Adds the keys of one document, and returns the size of their entries.
    fn add(&mut self, keys: &[Vec<u8>], id: &[u8], types: &[u8]) -> usize {
        let before = self.bytes.len();
        for key in keys {
            self.has_long_keys |= keyspace::is_long(key);
            let (start, fields) = (self.bytes.len(), keyspace::shortened(key));
            self.bytes.extend_from_slice(&fields);
            self.bytes.extend_from_slice(id);
            self.entries.push(Entry {
                head: keyspace::head(&self.bytes[start..]),
                start,
                fields_bytes: fields.len() as u32,
                id_bytes: id.len() as u16,
                type_bytes: types.len() as u8,
            });
            self.bytes.extend_from_slice(types);
        }
        self.bytes.len() - before + keys.len() * keyspace::PREFIX_BYTES
    }

    fn sort(&mut self) {
        let bytes = &self.bytes;
        self.entries.sort_unstable_by(|a, b| {
            let by_head = a.head.cmp(&b.head);
            by_head.then_with(|| a.whole(bytes).cmp(b.whole(bytes)))
        });
    }

    /// Whether two documents in the sorted run have the same key, or a document has a key that the
    /// index already stores for another document.
    fn has_duplicate(&self, overlay: &Overlay<'_>) -> Result<bool, Stop> {
        let parts = || self.entries.iter().map(|it| it.fields_and_id(&self.bytes));
        if parts().zip(parts().skip(1)).any(|(a, b)| a.0 == b.0) {
            return Ok(true);
        }
        let key = |(fields, id)| self.key(fields, id);
        let Some((first, last)) = parts().next().map(key).zip(parts().next_back().map(key)) else {
            return Ok(false);
        };
        // Fast path: if the index has no entry in the run's key range, as when keys ascend in
        // document order, one seek replaces all lookups.
        let mut stored = overlay.range_before(Bound::Included(&first), Bound::Included(&last));
        if stored.next().transpose().or_fault()?.is_none() {
            return Ok(false);
        }
        for (fields, id) in parts() {
            let holder = overlay.get(&self.key(fields, id)).or_fault()?;
            if holder.is_some_and(|holder| keyspace::unique_entry_id(&holder) != Some(id)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`keyspace::index_entry_key`], for fields that are already in their stored (shortened)
    /// form.
    fn key(&self, fields: &[u8], id: &[u8]) -> Vec<u8> {
        let suffix = if self.index.unique { &[][..] } else { id };
        [&keyspace::index_prefix(self.index.id)[..], fields, suffix].concat()
    }

    fn write(self, overlay: &mut Overlay<'_>, collection_id: u32) {
        for entry in &self.entries {
            let (fields, id) = entry.fields_and_id(&self.bytes);
            let value =
                keyspace::index_entry_value(self.index.unique, id, entry.types(&self.bytes));
            overlay.put(self.key(fields, id), value);
        }
        if self.has_long_keys {
            documents::set_long_keys(overlay, collection_id);
        }
        array_paths::record(overlay, collection_id, self.index.id, self.arrays);
    }
}
