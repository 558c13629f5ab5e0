//! One step of an index build from command format 6 on: a single pass over the next documents for
//! all indexes of the collection whose builds are at the same position. Each index receives its
//! entries as one sorted run. Idle cores generate keys (`prepared_keys`) and sort the runs.
//!
//! This pass never fails a build. An index that hits a duplicate key or a document that it cannot
//! index does not advance; `index_build` reports the error when it processes a step for that index.
//! So an error fails only the build of that index, whichever builds shared the pass.

use std::ops::Bound;

use bson::RawDocument;
use parking_lot::Mutex;
use storage_engine::Slice;

use super::entry_run::EntryRun;
use super::index_keys::NewKeys;
use super::overlay::Overlay;
use super::prepared_keys::{Cost, Preparation};
use super::{OrFault, Stop, Workers, array_paths, documents, on_this_thread};
use crate::catalog::{CollectionEntry, IndexEntry, NewArrays};
use crate::keyspace;
use crate::limits::{BUILD_CHUNK_BYTES_MAX, ENTRY_BYTES_MAX, INDEX_BUILD_CHUNK_MAX};

/// A step generates at most about this many index entries per document of its `limit`, so that its
/// duration does not grow with the number of indexes or the length of arrays.
const ENTRIES_PER_DOCUMENT: usize = 4;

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
    let indexes = indexes.filter(|other| other.per_series.is_none());
    let companions = indexes.filter(|other| other.id != index.id && other.state == index.state);
    let mut runs: Vec<Run<'_>> = [index]
        .into_iter()
        .chain(companions)
        .map(Run::new)
        .collect();
    // Steps are small while clients write, and then not worth a thread.
    let workers = if limit > INDEX_BUILD_CHUNK_MAX {
        overlay.workers()
    } else {
        on_this_thread
    };
    let chunk = collect(overlay, collection, &mut runs, scanned, limit, workers)?;
    let unsorted = Mutex::new(runs.iter_mut());
    workers(&|| {
        let next = unsorted.lock().next();
        next.map(|run| run.entries.sort()).is_some()
    });
    let mut accepted = Vec::with_capacity(runs.len());
    for run in runs {
        if !run.index.unique || !run.has_duplicate(overlay)? {
            accepted.push(run);
        }
    }
    let advanced: Vec<u32> = accepted.iter().map(|run| run.index.id).collect();
    if !advanced.contains(&index.id) {
        return Ok(None);
    }
    accepted.sort_by_key(|run| run.index.id);
    overlay.built = EntryRun::join(accepted.iter().map(|run| &run.entries));
    for run in accepted {
        if run.has_long_keys {
            documents::set_long_keys(overlay, collection.id);
        }
        array_paths::record(overlay, collection.id, run.index.id, run.arrays);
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
    workers: Workers,
) -> Result<BuiltChunk, Stop> {
    let limits = Cost {
        documents: limit as usize,
        document_bytes: BUILD_CHUNK_BYTES_MAX + 1,
        entries: ENTRIES_PER_DOCUMENT * limit.max(INDEX_BUILD_CHUNK_MAX) as usize,
        index_bytes: ENTRY_BYTES_MAX,
        input_bytes: ENTRY_BYTES_MAX,
    };
    let preparation = Preparation {
        collection,
        indexes: runs.iter().map(|run| run.index).collect(),
        edition: overlay.edition,
        limits,
    };
    let (mut last, mut cost) = (scanned.map(Slice::from), Cost::default());
    for part in preparation.run(overlay.documents_after(collection, scanned), workers) {
        let mut taken = 0;
        for (key, own) in &part.documents {
            if cost.reaches(&limits) || overlay.budget.stops_documents() {
                break;
            }
            overlay.budget.charge_index_entry(own.index_bytes);
            overlay.budget.charge_input(own.input_bytes);
            cost.add(*own);
            (last, taken) = (Some(key.clone()), taken + 1);
        }
        for (place, run) in runs.iter_mut().enumerate() {
            part.add_to(&mut run.entries, place, taken);
        }
    }

    // Continue with the documents that were not prepared, and learn whether any is left.
    let mut complete = true;
    for entry in overlay.documents_after(collection, last.as_deref()) {
        if cost.reaches(&limits) || runs.is_empty() || overlay.budget.stops_documents() {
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
                    run.has_long_keys |= keys.iter().any(|it| keyspace::is_long(it));
                    let added_bytes =
                        run.entries
                            .add(run.index, &keys, document, keyspace::id_part(&key));
                    overlay.budget.charge_index_entry(added_bytes);
                    cost.entries += keys.len().max(1);
                    place += 1;
                }
                Err(Stop::Refused(_)) => drop(runs.remove(place)),
                Err(fault) => return Err(fault),
            }
        }
        cost.documents += 1;
        cost.document_bytes += stored.len();
        last = Some(key);
    }
    Ok(BuiltChunk {
        last: last.map(|it| it.to_vec()),
        complete,
        documents: cost.documents as u32,
    })
}

/// What one step adds to one index.
struct Run<'i> {
    index: &'i IndexEntry,
    entries: EntryRun,
    arrays: NewArrays,
    has_long_keys: bool,
}

impl<'i> Run<'i> {
    fn new(index: &'i IndexEntry) -> Self {
        Run {
            index,
            entries: EntryRun::default(),
            arrays: NewArrays::default(),
            has_long_keys: false,
        }
    }

    /// Whether two documents in the sorted run of a unique index have the same key, or a document
    /// has a key that the index already stores for another document.
    fn has_duplicate(&self, overlay: &Overlay<'_>) -> Result<bool, Stop> {
        let keys = || self.entries.iter().map(|(key, _)| key);
        if keys().zip(keys().skip(1)).any(|(a, b)| a == b) {
            return Ok(true);
        }
        let Some((first, last)) = keys().next().zip(keys().next_back()) else {
            return Ok(false);
        };
        // Fast path: if the index has no entry in the run's key range, as when keys ascend in
        // document order, one seek replaces all lookups.
        let mut stored = overlay.range_before(Bound::Included(first), Bound::Included(last));
        if stored.next().transpose().or_fault()?.is_none() {
            return Ok(false);
        }
        for (key, value) in self.entries.iter() {
            let holder = overlay.get(key).or_fault()?;
            let id = keyspace::unique_entry_id(value);
            if holder.is_some_and(|holder| keyspace::unique_entry_id(&holder) != id) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
