//! Generates the index keys of a written document, within the size and work limits of the log
//! entry's *edition* (`document::Edition`), the set of rules under which the entry is applied.
//!
//! Every index entry repeats the document's `_id` and often a long path or value, so the entries
//! can be hundreds of times larger than the document. Key generation stops soon after a limit is
//! exceeded.
//!
//! A stored document can exceed the limits, for example because an earlier edition wrote it. Such a
//! document can still be deleted, and updated in any way that does not increase the excess.

use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use document::path::LongKeyBudget;
use document::text::{STEMMING_COST_MAX, Stemming};
use document::{DocumentError, Edition, work};
use storage_engine::Slice;

use super::budget::Budget;
use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{CollectionEntry, IndexEntry, IndexKind, PartialFilter};
use crate::keyspace;
use crate::limits::{
    INDEX_BYTES_PER_DOCUMENT_MAX, INDEX_ENTRIES_PER_DOCUMENT_MAX, INDEXES_PER_COLLECTION_MAX,
    KEY_BYTES_MAX,
};

/// A partial filter is evaluated without counting its work if its size times the document's size is
/// at most this, because it is then far below the work limit.
const UNMETERED_PRODUCT_MAX: u64 = 16 * work::BASE_STEPS;
/// The entry's work budget is charged one pass over the document for each part of this size in a
/// partial filter.
const PARTIAL_FILTER_PART_BYTES: usize = 128;
/// One index's equal share of the size limit of a document's entries.
const INDEX_SHARE_BYTES: usize = INDEX_BYTES_PER_DOCUMENT_MAX / INDEXES_PER_COLLECTION_MAX;

/// Sorted keys, and whether they make the index multikey.
type Keys = (Vec<Vec<u8>>, bool);

/// Generates the keys of one document, index by index, and enforces one size limit on their total.
pub(super) struct NewKeys<'d> {
    document: &'d RawDocument,
    collection: &'d CollectionEntry,
    key: &'d [u8],
    bytes: usize,
    /// The size of the index entries of the document's previous version; computed only once the
    /// limit is exceeded.
    previous_bytes: Option<usize>,
}

impl<'d> NewKeys<'d> {
    /// Starts key generation for `document`, whose storage key is `key`.
    pub(super) fn of(
        collection: &'d CollectionEntry,
        document: &'d RawDocument,
        key: &'d [u8],
    ) -> Self {
        NewKeys {
            document,
            collection,
            key,
            bytes: 0,
            previous_bytes: None,
        }
    }

    /// The keys that an insert or update gives the document in `index`.
    pub(super) fn for_write(
        &mut self,
        overlay: &Overlay<'_>,
        index: &IndexEntry,
    ) -> Result<Keys, Stop> {
        let edition = overlay.edition;
        let limits_bytes = edition >= Edition::Third;
        let limits_count = edition == Edition::First || !matches!(index.kind, IndexKind::Text(_));
        let allowed = INDEX_BYTES_PER_DOCUMENT_MAX.max(self.previous_bytes.unwrap_or(0));
        let bytes_max = if limits_bytes {
            allowed.saturating_sub(self.bytes)
        } else if limits_count {
            INDEX_ENTRIES_PER_DOCUMENT_MAX * KEY_BYTES_MAX
        } else {
            usize::MAX
        };
        if limits_bytes {
            self.check_work(overlay, index)?;
        }
        let stemming = if edition >= Edition::Fourth {
            index.stemming(self.document)
        } else {
            Stemming::AllWords
        };
        let (keys, multikey) = generate(
            &overlay.budget,
            self.collection,
            index,
            self.document,
            edition.min(Edition::LAST_FROZEN),
            stemming,
            bytes_max,
        )?;
        if multikey && let Some(series) = self.collection.time_series() {
            series.check_arrays(index, self.document)?;
        }
        let bytes = self.bytes + entry_bytes(&keys, keyspace::id_part(self.key).len());
        if limits_bytes && bytes > allowed && self.previous_bytes.is_none() {
            let previous_bytes = self.previous_entry_bytes(overlay)?;
            self.previous_bytes = Some(previous_bytes);
            if previous_bytes >= bytes {
                // The previous version raises the limit. Generate the keys again, because the lower
                // limit may have cut them short.
                drop(keys);
                return self.for_write(overlay, index);
            }
        }
        self.bytes = bytes;
        let limit = if limits_count && keys.len() > INDEX_ENTRIES_PER_DOCUMENT_MAX {
            format!(
                "{INDEX_ENTRIES_PER_DOCUMENT_MAX} keys in index {}",
                index.name
            )
        } else if limits_bytes && bytes > allowed {
            format!(
                "{INDEX_BYTES_PER_DOCUMENT_MAX} bytes of index entries; index {} exceeds that",
                index.name
            )
        } else {
            return Ok((keys, multikey));
        };
        overlay.budget.charge_input(INDEX_BYTES_PER_DOCUMENT_MAX);
        Err(DocumentError::bad_value(format!("one document may have at most {limit}")).into())
    }

    /// The keys that the build of `index` gives the document.
    pub(super) fn for_build(
        mut self,
        overlay: &Overlay<'_>,
        index: &IndexEntry,
    ) -> Result<Keys, Stop> {
        if overlay.edition < Edition::Third {
            let (collection, edition) = (self.collection, overlay.edition);
            return Ok(generate(
                &overlay.budget,
                collection,
                index,
                self.document,
                edition,
                Stemming::AllWords,
                usize::MAX,
            )?);
        }
        let keys = self.for_write(overlay, index)?;
        let others = self.collection.indexes.iter();
        self.check_total(
            overlay,
            others.filter(|it| it.id != index.id && !it.is_id()),
        )?;
        Ok(keys)
    }

    /// Counts the document's keys in the indexes `others` towards the size limit. To save work,
    /// they are generated only if the keys so far exceed one index's equal share of the limit.
    pub(super) fn check_total<'i>(
        &mut self,
        overlay: &Overlay<'_>,
        others: impl Iterator<Item = &'i Arc<IndexEntry>>,
    ) -> Result<(), Stop> {
        if self.bytes > INDEX_SHARE_BYTES {
            for other in others {
                self.for_write(overlay, other)?;
            }
        }
        Ok(())
    }

    /// Rejects a document whose partial filter or stemming would take too long.
    fn check_work(&self, overlay: &Overlay<'_>, index: &IndexEntry) -> Result<(), Stop> {
        let document = self.document;
        let bytes = document.as_bytes().len();
        let partial = index.partial.as_ref();
        charge_partial_filter(&overlay.budget, index, document);
        if let Some(partial) = partial.filter(|it| is_metered(it, document)) {
            overlay
                .budget
                .evaluate(bytes, || Ok(partial.holds(document)))?;
        }
        let IndexKind::Text(text) = &index.kind else {
            return Ok(());
        };
        if overlay.edition >= Edition::Fourth {
            // From the fourth edition on, overlong words are not stemmed, so the cost is bounded.
            return Ok(());
        }
        let cost_of = |document: &RawDocument| {
            if (document.as_bytes().len() as u64).pow(2) > STEMMING_COST_MAX
                && partial.is_none_or(|partial| partial.holds(document))
            {
                text.rules().stemming_cost(document)
            } else {
                Ok(0)
            }
        };
        let cost = cost_of(document)?;
        if cost <= STEMMING_COST_MAX {
            return Ok(());
        }
        if index.is_ready()
            && let Some(previous) = self.previous(overlay)?
            && cost <= cost_of(RawDocument::from_bytes(&previous).map_err(DocumentError::from)?)?
        {
            return Ok(());
        }
        Err(DocumentError::bad_value(
            "the document has words that are too long to stem for a text index; set its language to \"none\"",
        ).into())
    }

    /// The document as it was before this log entry. The overlay's own writes are ignored, because
    /// a commit may update a document by deleting and reinserting it.
    fn previous(&self, overlay: &Overlay<'_>) -> Result<Option<Slice>, Stop> {
        let key = Bound::Included(self.key);
        let entry = overlay
            .range_before(key, key)
            .next()
            .transpose()
            .or_fault()?;
        Ok(entry.map(|(_, document)| document))
    }

    fn previous_entry_bytes(&self, overlay: &Overlay<'_>) -> Result<usize, Stop> {
        let Some(previous) = self.previous(overlay)? else {
            return Ok(0);
        };
        let previous = RawDocument::from_bytes(&previous).map_err(DocumentError::from)?;
        let id = keyspace::id_part(self.key);
        let indexes = self.collection.indexes.iter();
        indexes
            .filter(|index| index.is_ready() && !index.is_id())
            .map(|index| {
                Ok(entry_bytes(
                    &stored(overlay, self.collection, index, previous, id)?,
                    id.len(),
                ))
            })
            .sum()
    }
}

/// What [`NewKeys::for_build`] returns and charges, if that depends neither on stored state nor on
/// the budget that is left, and no key is long. `id` ends the document's storage key.
pub(super) fn of_ordinary(
    budget: &Budget,
    collection: &CollectionEntry,
    index: &IndexEntry,
    document: &RawDocument,
    id: &[u8],
) -> Option<Keys> {
    let partial = index.partial.as_ref();
    // Earlier editions stem by other rules.
    let is_text = matches!(index.kind, IndexKind::Text(_));
    if is_text && budget.edition() < Edition::Fourth
        || partial.is_some_and(|it| is_metered(it, document))
    {
        return None;
    }
    charge_partial_filter(budget, index, document);
    let (edition, stemming) = (Edition::LAST_FROZEN, index.stemming(document));
    let bytes_max = INDEX_SHARE_BYTES;
    let keys = generate(
        budget, collection, index, document, edition, stemming, bytes_max,
    );
    let (keys, multikey) = keys.ok()?;
    if multikey && let Some(series) = collection.time_series() {
        series.check_arrays(index, document).ok()?;
    }
    let is_ordinary = entry_bytes(&keys, id.len()) <= bytes_max
        && keys.len() <= INDEX_ENTRIES_PER_DOCUMENT_MAX
        && !keys.iter().any(|key| keyspace::is_long(key));
    is_ordinary.then_some((keys, multikey))
}

/// The keys that the stored `document` may have in `index`. A document that predates an unfinished
/// build may be impossible to index, and then has no keys.
pub(super) fn stored(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    document: &RawDocument,
    id: &[u8],
) -> Result<Vec<Vec<u8>>, Stop> {
    charge_partial_filter(&overlay.budget, index, document);
    let stemming = index
        .stored_stemming(document, id, |entry| overlay.get(entry))
        .or_fault()?;
    let keys_within = |bytes_max| {
        let keys = generate(
            &overlay.budget,
            collection,
            index,
            document,
            Edition::LAST_FROZEN,
            stemming,
            bytes_max,
        );
        keys.unwrap_or_default().0
    };
    if overlay.edition >= Edition::Third && !index.is_ready() {
        let bytes_max = INDEX_BYTES_PER_DOCUMENT_MAX;
        let keys = keys_within(bytes_max);
        if entry_bytes(&keys, id.len()) <= bytes_max {
            return Ok(keys);
        }
        // The keys exceed the limit, so only an earlier edition can have indexed the document. It
        // would have written all of the keys, so checking the first is enough.
        let entry = keyspace::index_entry_key(index.id, index.unique, &keys[0], id);
        if overlay.get(&entry).or_fault()?.is_none() {
            return Ok(Vec::new());
        }
    }
    Ok(keys_within(usize::MAX))
}

/// Calls [`IndexEntry::keys_within`], allowing keys longer than `KEY_BYTES_MAX` if the log entry
/// may write them. Such keys are stored shortened, so their full size is charged to the work budget
/// here.
fn generate(
    work_budget: &Budget,
    collection: &CollectionEntry,
    index: &IndexEntry,
    document: &RawDocument,
    edition: Edition,
    stemming: Stemming,
    bytes_max: usize,
) -> Result<Keys, DocumentError> {
    let budget = LongKeyBudget::new(INDEX_BYTES_PER_DOCUMENT_MAX);
    let long_keys = collection
        .takes_long_keys(work_budget.edition())
        .then_some(&budget);
    let generate = || index.keys_within(document, edition, stemming, bytes_max, long_keys);
    let keys = if matches!(index.kind, IndexKind::Geo(_)) {
        // All shapes of the document share one work limit: twice the limit for validating a single
        // shape.
        let mut limits = work::Limits::for_input(document.as_bytes().len());
        limits.steps *= 2;
        let (keys, steps) = work::metered(limits, generate);
        work_budget.charge_input(usize::try_from(steps).unwrap_or(usize::MAX));
        keys.map_err(|_| {
            let message = "Can't extract geo keys: the document's shapes exceed the work limit; simplify them";
            DocumentError::location(16755, message)
        })?
    } else {
        generate()
    };
    work_budget.charge_input(budget.spent());
    keys
}

/// Charges the work budget for a large partial filter of `index`, so that the log entry ends
/// sooner. Never rejects the document.
fn charge_partial_filter(budget: &Budget, index: &IndexEntry, document: &RawDocument) {
    if let Some(partial) = &index.partial {
        let parts = partial.document().as_bytes().len() / PARTIAL_FILTER_PART_BYTES;
        budget.charge_input(parts.saturating_mul(document.as_bytes().len()));
    }
}

/// Whether the work of a partial filter is measured. That takes an extra evaluation, so it is
/// skipped for small filters and documents.
fn is_metered(partial: &PartialFilter, document: &RawDocument) -> bool {
    let product = partial.document().as_bytes().len() as u64 * document.as_bytes().len() as u64;
    partial.is_geospatial() || product > UNMETERED_PRODUCT_MAX
}

fn entry_bytes(keys: &[Vec<u8>], id_bytes: usize) -> usize {
    keys.iter().map(|key| key.len() + id_bytes).sum()
}
