//! Turns the events of one collection into writes of the documents' current contents.
//!
//! An inserted document is deleted and inserted again even if the copy already has it. This gives
//! the target the source's natural order, on which a capped collection's eviction depends.

use std::collections::HashMap;

use bson::RawDocumentBuf;
use state_machine::Namespace;

use crate::change::{Change, Id, Kind};
use crate::endpoints::{Found, ReadAt, Source, Writes};
use crate::{Error, Result};

/// The size limit for the documents of one non-atomic lookup, and for the `_id`s of any lookup.
pub(crate) const CHUNK_BYTES_MAX: usize = 8 << 20;

/// A document whose copy on the target may be outdated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stale<'a> {
    pub id: &'a Id,
    pub was_inserted: bool,
}

/// Lists each changed document once. Inserted documents are in the order of their last inserts.
pub(crate) fn stale_documents<'a>(changes: &[&'a Change]) -> Vec<Stale<'a>> {
    let mut last_inserts: HashMap<&Id, (usize, bool)> = HashMap::new();
    for (position, change) in changes.iter().enumerate() {
        let Some(id) = change.id() else { continue };
        let entry = last_inserts.entry(id).or_insert((position, false));
        if matches!(change.kind, Kind::Insert(_)) {
            *entry = (position, true);
        }
    }
    let mut ordered: Vec<_> = last_inserts.into_iter().collect();
    ordered.sort_by_key(|(_, (position, _))| *position);
    let stale = |(id, (_, was_inserted))| Stale { id, was_inserted };
    ordered.into_iter().map(stale).collect()
}

/// Reads all the documents at once, or fails with `TooLarge`.
pub(crate) fn read(
    source: &dyn Source,
    namespace: &Namespace,
    stale: &[Stale<'_>],
    at: ReadAt,
    bytes_max: usize,
) -> Result<Found> {
    let ids: Vec<&Id> = stale.iter().map(|it| it.id).collect();
    if ids.len() > 1 && ids.iter().map(|id| id.bytes().len()).sum::<usize>() > CHUNK_BYTES_MAX {
        return Err(Error::TooLarge);
    }
    source.lookup(namespace, &ids, at, bytes_max)
}

/// Reads the documents in order, in chunks of bounded size.
pub(crate) fn read_in_chunks(
    source: &dyn Source,
    namespace: &Namespace,
    mut stale: &[Stale<'_>],
    at: ReadAt,
    mut visit: impl FnMut(Writes) -> Result<()>,
) -> Result<()> {
    let mut count = stale.len();
    while !stale.is_empty() {
        let (chunk, rest) = stale.split_at(count.min(stale.len()));
        match read(source, namespace, chunk, at, CHUNK_BYTES_MAX) {
            Ok(found) => {
                visit(writes(chunk, found.documents))?;
                stale = rest;
                count += count / 4 + 1;
            }
            Err(Error::TooLarge) if chunk.len() > 1 => count = chunk.len().div_ceil(4),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The writes that make the target's `stale` documents equal to `documents`.
pub(crate) fn writes(stale: &[Stale<'_>], documents: Vec<RawDocumentBuf>) -> Writes {
    let keyed = |document: RawDocumentBuf| Some((Id::of(&document)?, document));
    let mut found: HashMap<Id, RawDocumentBuf> = documents.into_iter().filter_map(keyed).collect();
    let mut writes = Writes::default();
    for &Stale { id, was_inserted } in stale {
        match found.remove(id) {
            Some(document) if !was_inserted => writes.replacements.push(document),
            document => {
                writes.deletes.push(id.clone());
                writes.inserts.extend(document);
            }
        }
    }
    // MongoDB lets a replacement change `_id` from 1 to 1.0, and its event has only the old form.
    // The documents left in `found` have such a changed `_id`.
    let mut respelled: Vec<_> = found.into_iter().collect();
    respelled.sort_by(|left, right| left.0.cmp(&right.0));
    for (id, document) in respelled {
        writes.deletes.push(id);
        writes.inserts.push(document);
    }
    writes
}
