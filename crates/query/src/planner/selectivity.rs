//! Estimates the share of a collection that long index scans find, from a small sample of its
//! documents. The sample depends only on the state, so a query gets the same plan each time.

use bson::RawDocument;
use state_machine::catalog::{CollectionEntry, IndexKind, Layout};
use state_machine::{ReadableState, keyspace};

use crate::error::QueryError;
use crate::plan::bounds::KeyRange;
use crate::plan::{Access, IndexScan};
use crate::scan::numbering::Numbering;

/// The size of a sample. The standard error is then at most 6% of the collection.
const DOCUMENTS: u32 = 64;
/// Sampling ends after this many documents if no scan has found more than one of them.
const DOCUMENTS_MIN: u32 = 16;
/// Sampling fails after this many lookups, as it does when most documents have been deleted.
const LOOKUPS_MAX: u64 = 256;
/// Larger documents are not sampled: copying them costs more than finding them, whatever the plan.
const AVERAGE_DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// 2^64 divided by the golden ratio. Its multiples are spread evenly, and unlike equal steps do not
/// resonate with data that repeats periodically.
const STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

/// For each access, the share of the documents that it fetches, from 0 to 1. `None` if the
/// collection cannot be sampled.
pub(super) fn shares(
    state: &dyn ReadableState,
    collection: &CollectionEntry,
    accesses: &[&Access],
) -> Result<Option<Vec<f64>>, QueryError> {
    // A strict transaction would conflict with writes to the sampled documents.
    if !state.allows_read_ahead()
        || collection.layout == Layout::TimeSeries
        || collection.average_document_bytes() > AVERAGE_DOCUMENT_BYTES_MAX
    {
        return Ok(None);
    }
    let is_clustered = collection.layout == Layout::Clustered;
    let Some(numbering) = Numbering::of(state, collection.id, is_clustered)? else {
        return Ok(None);
    };
    let (mut sampled, mut hits) = (0, vec![0; accesses.len()]);
    for lookup in 1..=LOOKUPS_MAX {
        let offset = (u128::from(lookup.wrapping_mul(STRIDE)) * u128::from(numbering.span)) >> 64;
        let key = numbering.key(numbering.first.wrapping_add_unsigned(offset as u64));
        let Some(stored) = state.get_key(&key)? else {
            continue;
        };
        let Ok(document) = RawDocument::from_bytes(&stored) else {
            break;
        };
        sampled += 1;
        for (count, access) in hits.iter_mut().zip(accesses) {
            let scans = access.index_scans();
            let first = scans.iter().position(|it| finds(collection, it, document));
            *count +=
                u32::from(scans.is_empty() || first.is_some_and(|it| !access.covers_branch(it)));
        }
        if sampled == DOCUMENTS || sampled == DOCUMENTS_MIN && hits.iter().all(|it| *it <= 1) {
            let share = |count| f64::from(count) / f64::from(sampled);
            return Ok(Some(hits.into_iter().map(share).collect()));
        }
    }
    Ok(None)
}

/// Whether [`shares`] supports the access. Geospatial and text keys take too long to generate.
pub(super) fn is_supported(access: &Access) -> bool {
    let is_plain =
        |scan: &IndexScan| !matches!(scan.index.kind, IndexKind::Geo(_) | IndexKind::Text(_));
    access.index_scans().iter().all(is_plain)
}

/// Whether `document` has an entry that `scan` returns.
fn finds(collection: &CollectionEntry, scan: &IndexScan, document: &RawDocument) -> bool {
    // The scan's own index may be a form of a wildcard index, which cannot generate keys.
    let keys = collection
        .index_by_id(scan.index.id)
        .map(|it| it.keys(document));
    let (Some(Ok((keys, _))), Some(first)) = (keys, scan.ranges.first()) else {
        return false;
    };
    let prefix = &first.start()[..keyspace::PREFIX_BYTES];
    keys.iter().any(|fields| {
        let key = [prefix, fields].concat();
        let started = scan.ranges.partition_point(|it| *it.start() <= *key);
        let is_in_range = scan.ranges[..started].last().is_some_and(|it| match it {
            KeyRange::Point(point) => *point == key,
            KeyRange::Span(_, to) => to.as_ref().is_none_or(|to| key < *to),
        });
        let check = scan.check.as_ref();
        is_in_range && check.is_none_or(|it| it.passes(fields).unwrap_or(true))
    })
}
