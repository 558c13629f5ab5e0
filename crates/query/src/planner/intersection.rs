//! Decides whether an index intersection is worthwhile (see `scan::intersection`).
//!
//! An intersection pays off if each condition matches many documents but few documents match both,
//! because it then reads keys instead of documents. A trial run over the first keys decides; if the
//! gain is unclear, the better index is used alone.

use state_machine::ReadableState;

use super::candidate::Candidate;
use crate::error::QueryError;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::{IndexScan, IntersectionScan};
use crate::scan::intersection::Intersection;
use crate::scan::step::ScanStep;

/// Maximum keys that the trial examines.
const TRIED_KEYS_MAX: u64 = 400;
/// The cost of a document fetch or a seek, relative to reading a key.
const READ_COST: u64 = 4;
/// The factor by which the intersection must be cheaper.
const GAIN_MIN: u64 = 2;

/// The intersection of the first (best) candidate with another candidate, if it is worthwhile. The
/// caller's probe has already shown that the first candidate has many keys.
pub(crate) fn worthwhile(
    state: &dyn ReadableState,
    candidates: &[Candidate],
) -> Result<Option<IntersectionScan>, QueryError> {
    let Some((best, others)) = candidates.split_first() else {
        return Ok(None);
    };
    if !is_in_id_order(&best.scan) || best.gives_order || best.covering.is_some() {
        return Ok(None);
    }
    let differs = |other: &&Candidate| {
        let fields = &best.scan.index.fields;
        let mut theirs = other.scan.index.fields.iter();
        // The scans must be on disjoint fields, or on the same index, in which case they match
        // different elements of an array.
        is_in_id_order(&other.scan)
            && (other.scan.index.id == best.scan.index.id
                || theirs.all(|(path, _)| fields.iter().all(|(known, _)| known != path)))
    };
    let Some(other) = others.iter().find(differs) else {
        return Ok(None);
    };
    let scan = IntersectionScan {
        sides: [best.scan.clone(), other.scan.clone()],
    };
    Ok(is_cheaper_than_first_scan(state, &scan)?.then_some(scan))
}

/// Whether all entries of the scan have the same key, apart from the document id suffix.
fn is_in_id_order(scan: &IndexScan) -> bool {
    let index = &scan.index;
    !index.unique
        && index.per_series.is_none()
        && index.kind.is_ordered()
        && !index.is_id()
        && scan.seeking_fields == index.fields.len()
        && scan.bounds.iter().all(|one| bounds::is_single_point(one))
        && matches!(scan.ranges[..], [KeyRange::Span(..)])
}

fn is_cheaper_than_first_scan(
    state: &dyn ReadableState,
    scan: &IntersectionScan,
) -> Result<bool, QueryError> {
    let mut trial = Intersection::new(scan.clone());
    let mut found = 0;
    while trial.keys < TRIED_KEYS_MAX {
        match trial.step(state)? {
            ScanStep::Item(_) => found += 1,
            ScanStep::Skipped => {}
            ScanStep::End => break,
        }
    }
    let alone = trial.keys_of_first() * (1 + READ_COST);
    let together = trial.keys + (trial.seeks + found) * READ_COST;
    Ok(together * GAIN_MIN < alone)
}
