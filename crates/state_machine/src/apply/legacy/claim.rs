//! Picks the document for a *claim*, a statement that changes the first match in a sort order. The
//! document must be the first match *at this log index*.
//!
//! The candidates were the first matches in the planner's snapshot. Documents that have not been
//! written since keep their order, so the first match now is either the first unchanged candidate
//! that still exists, or one of the recently written documents that the collection's write journal
//! lists (`write_journal.rs`). If that cannot be decided within the limits, the statement is stale
//! and the planner tries again.
//!
//! The journal does not include earlier statements of the same command, so the planner puts a claim
//! only after statements that cannot reorder its matches.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawBson, RawDocument};
use document::DocumentError;
use query_language::Context;
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use storage_engine::StorageFault;

use crate::apply::overlay::Overlay;
use crate::apply::{OrFault, Stop, documents};
use crate::catalog::{CollectionEntry, IdKey};
use crate::command::{ClaimOrder, Claims, claim_sort_key};
use crate::keyspace;
use crate::limits::{CLAIM_EXAMINED_BYTES_MAX, CLAIM_WRITES_MAX};
use crate::write_journal::WriteJournal;

/// The fixed cost, in bytes, that each document lookup adds to the entry's work budget, besides the
/// document's size.
const LOOKUP_BYTES: usize = 4096;

/// One claim of a command.
#[derive(Clone, Copy)]
pub(super) struct Claim<'c> {
    claims: &'c Claims,
    order: &'c ClaimOrder,
    may_pick_unnamed: bool,
}

/// The document that a claim takes.
pub(super) enum Pick {
    /// The document with this `_id`.
    Document(IdKey),
    /// No document of the collection matches.
    NoMatch,
    /// The planner has to try again.
    Stale,
}

impl<'c> Claim<'c> {
    /// The claim of the statement at `position`, if it is one.
    pub(super) fn at(claims: Option<&'c Claims>, position: usize) -> Option<Self> {
        let claims = claims?;
        Some(Claim {
            claims,
            order: claims.orders.get(position)?.as_ref()?,
            // Only the last statement may pick a document outside its candidates: later statements
            // were planned on the assumption that this one picks a candidate.
            may_pick_unnamed: claims.may_pick_unnamed && position + 1 == claims.orders.len(),
        })
    }

    pub(super) fn pick(
        &self,
        overlay: &mut Overlay<'_>,
        collection: &CollectionEntry,
        filter: &Filter,
        named: &[RawBson],
        context: &Context,
    ) -> Result<Pick, Stop> {
        let Some(written) = self.later_writes(overlay, collection).or_fault()? else {
            return Ok(Pick::Stale);
        };
        let candidates = named
            .iter()
            .map(|id| documents::id_key(collection, id.as_raw_bson_ref(), overlay.edition))
            .collect::<Result<Vec<_>, Stop>>()?;
        let mut ranking = Ranking {
            filter,
            sort: SortSpec::parse(&self.order.sort)?
                .in_edition(context.edition())
                .with_collation(context.collation()),
            first: None,
            examined_bytes: 0,
        };
        for (place, id) in candidates.iter().enumerate() {
            if ranking.first.is_none()
                && let Some(key) = collection.locate(id, |key| overlay.get(key)).or_fault()?
                && !written.contains(&key)
            {
                ranking.consider(overlay, &key, |_| place)?;
            }
        }
        if ranking.first.is_none() && !self.order.is_complete {
            // The first match may be one that the planner left out.
            return Ok(Pick::Stale);
        }
        let places: BTreeMap<&IdKey, usize> = candidates.iter().zip(0..).collect();
        for key in &written {
            if ranking.examined_bytes > CLAIM_EXAMINED_BYTES_MAX {
                return Ok(Pick::Stale);
            }
            let place = |id: &IdKey| places.get(id).copied().unwrap_or(candidates.len());
            match ranking.consider(overlay, key, place) {
                // Plan again instead of failing: a search through an index might never have
                // evaluated the filter on this document.
                Err(Stop::Refused(_)) => return Ok(Pick::Stale),
                outcome => outcome?,
            }
        }
        Ok(match ranking.first {
            None if self.order.needs_match => Pick::Stale,
            None => Pick::NoMatch,
            Some(first) if first.place < candidates.len() || self.may_pick_unnamed => {
                Pick::Document(first.id)
            }
            Some(_) => Pick::Stale,
        })
    }

    /// The keys of the documents written since planning; `None` if they are unknown or too many.
    /// Makes sure that the journal is recording for the next claim.
    fn later_writes(
        &self,
        overlay: &mut Overlay<'_>,
        collection: &CollectionEntry,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, StorageFault> {
        if overlay.is_isolated() || self.claims.planned_at == overlay.position.0 - 1 {
            return Ok(Some(BTreeSet::new()));
        }
        let mut journal = WriteJournal::read(&|key| overlay.get(key), collection)?;
        if journal.renew() {
            let (key, head) = journal.head();
            overlay.put(key, head);
        }
        if !collection.has_write_journal {
            overlay.put_collection(CollectionEntry {
                has_write_journal: true,
                ..collection.clone()
            });
        }
        let (Some(since), Some(end)) = (self.claims.journal, journal.position()) else {
            return Ok(None);
        };
        let slots = end.sequence.saturating_sub(since.sequence);
        overlay
            .budget
            .charge_input(slots.min(CLAIM_WRITES_MAX) as usize * LOOKUP_BYTES);
        journal.written_since(&|key| overlay.get(key), since, CLAIM_WRITES_MAX)
    }
}

/// Appends the keys of the documents that a log entry has stored to the write journals that are
/// recording. The keys come from the entry's write batch, so no kind of command can bypass the
/// journals.
pub(in crate::apply) fn record_writes(overlay: &mut Overlay<'_>) -> Result<(), StorageFault> {
    if overlay.is_isolated() || !overlay.written_collections().any(|it| it.has_write_journal) {
        return Ok(());
    }
    let mut records = Vec::new();
    let keys: Vec<&[u8]> = overlay.stored_document_keys().collect();
    for keys in keys.chunk_by(|a, b| keyspace::catalog_id(a) == keyspace::catalog_id(b)) {
        let id = keyspace::catalog_id(keys[0]);
        let Some(collection) = id.and_then(|id| overlay.catalog().collection_by_id(id)) else {
            continue;
        };
        let mut journal = WriteJournal::read(&|key| overlay.get(key), collection)?;
        if journal.position().is_some() {
            records.extend(keys.iter().map(|key| journal.append(key)));
            records.push(journal.head());
        }
    }
    for (key, value) in records {
        overlay.put(key, value);
    }
    Ok(())
}

/// The first match among the documents considered so far.
struct Ranking<'f> {
    filter: &'f Filter,
    sort: SortSpec,
    first: Option<Rank>,
    examined_bytes: usize,
}

/// Ties in the sort order go to the earlier candidate, then to the lower key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    sort_key: Vec<u8>,
    place: usize,
    key: Vec<u8>,
    id: IdKey,
}

impl Ranking<'_> {
    fn consider(
        &mut self,
        overlay: &mut Overlay<'_>,
        key: &[u8],
        place: impl FnOnce(&IdKey) -> usize,
    ) -> Result<(), Stop> {
        let Some(stored) = overlay.get(key).or_fault()? else {
            return Ok(());
        };
        self.examined_bytes += stored.len();
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        let sort_key = overlay.budget.evaluate(stored.len(), || {
            let matches = self.filter.try_matches(document)?;
            matches
                .then(|| claim_sort_key(&self.sort, document))
                .transpose()
        })?;
        if let Some(sort_key) = sort_key {
            let id = IdKey::of(documents::id_of(document)?);
            let rank = Rank {
                sort_key,
                place: place(&id),
                key: key.to_vec(),
                id,
            };
            if self.first.as_ref().is_none_or(|first| rank < *first) {
                self.first = Some(rank);
            }
        }
        Ok(())
    }
}
