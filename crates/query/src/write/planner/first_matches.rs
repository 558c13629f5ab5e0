//! The search of a statement that changes one document.
//!
//! Only the first match is required. Later matches are *spares*, which save a second attempt if
//! another client changes the first match concurrently. Spares are worth a few more scan steps, but
//! not a scan of the rest of the collection, unless competing writes are expected.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use bson::RawBson;
use document::work;
use state_machine::ReadableState;

use super::WritePlanner;
use super::chunks::{CANDIDATE_ID_BYTES_MAX, document_id};
use crate::error::InterruptReason;
use crate::find_entry::find;
use crate::interrupt::{Interrupt, Owner, Suspend};
use crate::write::pending::{Id, id_of};
use crate::write::statement::Work;
use crate::{FindRequest, PlanSummary, QueryError, Row};

/// Maximum candidates for a single-document statement: enough that one survives a few competing
/// writes.
pub(super) const SINGLE_CANDIDATES_MAX: usize = 16;
/// The number of interrupt checks that a scan may pass after its first match before it is stopped.
/// A scan makes one check every few dozen steps.
const SPARE_CHECKS_MAX: u32 = 1;

impl WritePlanner {
    /// The first matches of the statement at `place`, at most `limit`.
    pub(super) fn first_matches(
        &self,
        place: usize,
        state: &dyn ReadableState,
        mut request: FindRequest,
        limit: usize,
    ) -> Result<SearchResult, QueryError> {
        request.limit = Some(limit as u64);
        if self.expects_competition(place) {
            return collect(find(state, request)?, limit);
        }
        let budget = Arc::new(SpareBudget {
            owner: request.interrupt,
            has_match: AtomicBool::new(false),
            checks: AtomicU32::new(0),
        });
        request.interrupt = Interrupt::of(budget.clone());
        let mut is_cut = false;
        let rows = find(state, request)?.map_while(|row| {
            is_cut = matches!(row, Err(QueryError::Interrupted(_))) && budget.is_spent();
            budget.has_match.store(true, Ordering::Relaxed);
            (!is_cut).then_some(row)
        });
        let mut found = collect(rows, limit)?;
        found.is_cut |= is_cut;
        Ok(found)
    }

    fn expects_competition(&self, place: usize) -> bool {
        let filter = |place: usize| match &self.work[place] {
            Work::Change(change) => Some(&change.filter),
            Work::Insert(_) | Work::Refused(_) => None,
        };
        let repeats_filter = place > self.first_open && filter(place) == filter(place - 1);
        repeats_filter || self.stale_attempts > 0 || self.competing_claims > 1
    }
}

/// Interrupts a scan soon after its first match.
struct SpareBudget {
    owner: Interrupt,
    has_match: AtomicBool,
    /// The number of interrupt checks since the first match, excluding those that `owner` answered
    /// with a reason to stop.
    checks: AtomicU32,
}

impl SpareBudget {
    fn is_spent(&self) -> bool {
        self.checks.load(Ordering::Relaxed) > SPARE_CHECKS_MAX
    }
}

impl Owner for SpareBudget {
    fn reason(&self) -> Option<InterruptReason> {
        self.owner.reason().or_else(|| {
            if self.has_match.load(Ordering::Relaxed) {
                self.checks.fetch_add(1, Ordering::Relaxed);
            }
            self.is_spent().then_some(InterruptReason::Killed)
        })
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.owner.planned(plan);
    }

    fn examined(&self, keys: u64, documents: u64) {
        self.owner.examined(keys, documents);
    }

    fn opened(&self, scan: Weak<dyn Suspend>) {
        self.owner.opened(scan);
    }
}

/// The candidates that a search found.
pub(super) struct SearchResult {
    pub ids: Vec<RawBson>,
    pub keys: Vec<Id>,
    pub documents: Vec<Row>,
    pub id_bytes: usize,
    /// Whether the search stopped early, so that there may be more matches.
    pub is_cut: bool,
}

pub(super) fn collect(
    rows: impl Iterator<Item = Result<Row, QueryError>>,
    limit: usize,
) -> Result<SearchResult, QueryError> {
    let mut found = SearchResult {
        ids: Vec::new(),
        keys: Vec::new(),
        documents: Vec::new(),
        id_bytes: 0,
        is_cut: false,
    };
    for row in rows {
        if found.ids.len() == limit || found.id_bytes >= CANDIDATE_ID_BYTES_MAX {
            found.is_cut = true;
            break;
        }
        let row = row?;
        let id = document_id(&row)?;
        found.id_bytes += work::value_bytes(id.as_raw_bson_ref());
        found.ids.push(id);
        found.keys.extend(id_of(&row)?);
        found.documents.push(row);
    }
    Ok(found)
}
