//! Probes candidates by counting their first keys, so that a scan that proves to be short wins over
//! a scan that only ranks higher. Reads a bounded number of keys and no documents.

use state_machine::ReadableState;

use super::candidate::Candidate;
use crate::error::QueryError;
use crate::plan::IndexScan;
use crate::plan::covering::Covering;
use crate::scan::entries::Entries;
use crate::scan::step::ScanStep;

/// Maximum keys counted per candidate; the probe cannot distinguish longer scans.
const PROBED_KEYS_MAX: u64 = 100;
/// Maximum candidates probed, in rank order.
const PROBED_CANDIDATES_MAX: usize = 8;

/// Moves the shortest bounded candidate to the front, if any ends within the probe, and returns its
/// key count. A lower-ranked candidate wins only if it has less than half as many keys.
pub(crate) fn prefer_shortest(
    state: &dyn ReadableState,
    candidates: &mut [Candidate],
) -> Result<Option<u64>, QueryError> {
    prefer_shortest_of(state, candidates, is_probed)
}

/// Like [`prefer_shortest`], but also probes sparse indexes without bounds, which are often short.
pub(super) fn prefer_shortest_or_sparse(
    state: &dyn ReadableState,
    candidates: &mut [Candidate],
) -> Result<Option<u64>, QueryError> {
    prefer_shortest_of(state, candidates, |it| {
        is_probed(it) || it.scan.index.sparse && !it.is_dominated
    })
}

fn prefer_shortest_of(
    state: &dyn ReadableState,
    candidates: &mut [Candidate],
    is_probed: fn(&Candidate) -> bool,
) -> Result<Option<u64>, QueryError> {
    let mut shortest: Option<(u64, usize)> = None;
    for (position, candidate) in candidates.iter().enumerate().take(PROBED_CANDIDATES_MAX) {
        if !is_probed(candidate) {
            continue;
        }
        let most = shortest.map_or(PROBED_KEYS_MAX, |(keys, _)| keys / 2);
        let keys = count_entries(state, &candidate.scan, most)?;
        if keys < most {
            shortest = Some((keys, position));
        }
    }
    if let Some((_, position)) = shortest {
        candidates[..=position].rotate_right(1);
    }
    Ok(shortest.map(|(keys, _)| keys))
}

/// Whether the candidate has at most `keys_max` keys and ends within the probe.
pub(crate) fn ends_within(
    state: &dyn ReadableState,
    candidate: &Candidate,
    keys_max: u64,
) -> Result<bool, QueryError> {
    let most = PROBED_KEYS_MAX.min(keys_max.saturating_add(1));
    Ok(count_entries(state, &candidate.scan, most)? < most)
}

/// Whether probing can change the choice, which needs a bounded candidate other than the first.
pub(crate) fn can_change_choice(candidates: &[Candidate]) -> bool {
    candidates.iter().skip(1).any(is_probed)
}

fn is_probed(candidate: &Candidate) -> bool {
    candidate.is_bounded() && !candidate.is_dominated
}

/// Counts the scan's keys, up to `most`.
pub(crate) fn count_entries(
    state: &dyn ReadableState,
    scan: &IndexScan,
    most: u64,
) -> Result<u64, QueryError> {
    let mut entries = Entries::new(scan.clone(), None);
    let mut keys = 0;
    while keys < most && !matches!(entries.next(state)?, ScanStep::End) {
        keys += 1;
        query_language::interruption::count(1)?;
    }
    Ok(keys)
}

/// Whether the scan's first entry gives a row without its document.
pub(crate) fn is_first_entry_covered(
    state: &dyn ReadableState,
    scan: &IndexScan,
    covering: &Covering,
) -> Result<bool, QueryError> {
    let first = Entries::new(scan.clone(), None).next(state)?;
    Ok(
        matches!(first, ScanStep::Item((key, value)) if covering.untested_row(&key, &value).is_some()),
    )
}
