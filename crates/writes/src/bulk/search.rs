//! The search for the candidates of a statement that changes one document, or only a few.
//!
//! Of one document, only the first match is required. Later matches are *spares*, which save a second attempt if
//! another client changes the first match concurrently. Spares are worth a few more scan steps, but
//! not a scan of the rest of the collection, unless competing writes are expected.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use bson::RawBson;
use document::work;
use query::{
    CostlyStep, FindRequest, Interrupt, InterruptReason, Owner, PlanSummary, QueryError, Row,
    Suspend, find,
};
use state_machine::ReadableState;

use super::Bulk;
use super::chunks::{CANDIDATE_ID_BYTES_MAX, document_id};
use crate::locks::LatchProbe;
use crate::statement::Work;

/// Maximum candidates for a single-document statement: enough that one survives a few competing
/// writes.
const SINGLE_CANDIDATES_MAX: usize = 16;
/// A multi-document statement shares an entry only if it has at most this many candidates.
const FEW_CANDIDATES_MAX: usize = 100;
/// The maximum number of candidates of a claim, reached with many competing claims.
pub const CANDIDATES_MAX: usize = 128;
/// The number of spare candidates on a first attempt, in addition to 1.25 candidates for each
/// running claim.
const CANDIDATES_MARGIN: usize = 3;
/// A claim gets extra candidates only while their total size, estimated from the average document
/// size, stays within this limit.
const CANDIDATES_BYTES_MAX: u64 = 1 << 20;
/// A search stops once it holds this many bytes of documents, whatever their number.
const FOUND_BYTES_MAX: usize = 16 << 20;
/// The number of interrupt checks that a scan may pass after its first match before it is stopped.
/// A scan makes one check every few dozen steps.
const SPARE_CHECKS_MAX: u32 = 1;
/// The same for a scan that runs while others wait for the latches of its entry: about a millisecond.
const LATCHED_CHECKS_MAX: u32 = 64;

impl Bulk {
    /// The candidates of the statement at `place`.
    pub fn find_candidates(
        &self,
        place: usize,
        state: &dyn ReadableState,
        request: FindRequest,
    ) -> Result<SearchResult, QueryError> {
        let change = self.work[place].change();
        if change.multi {
            return collect(find(state, request)?, FEW_CANDIDATES_MAX);
        }
        let limit = match change.is_claim() {
            true => self.candidate_limit(state),
            false => SINGLE_CANDIDATES_MAX,
        };
        self.first_matches(place, state, request, limit)
    }

    /// The number of candidates that a claim should name, so that one is still left after each
    /// competing claim has taken a document.
    pub fn candidate_limit(&self, state: &dyn ReadableState) -> usize {
        let competitors = self.competing_claims;
        let wanted = if competitors == 0 || self.stale_attempts > 0 {
            (2 * competitors).max(SINGLE_CANDIDATES_MAX)
        } else {
            // The margin is for later claims that reach the log first, and for other writers.
            competitors + competitors / 4 + CANDIDATES_MARGIN
        };
        if wanted <= SINGLE_CANDIDATES_MAX {
            return wanted;
        }
        let counts = state.counts(self.namespace()).unwrap_or_default();
        let average_bytes = counts.bytes / counts.documents.max(1);
        let fitting = (CANDIDATES_BYTES_MAX / average_bytes.max(1)) as usize;
        wanted
            .min(fitting)
            .clamp(SINGLE_CANDIDATES_MAX, CANDIDATES_MAX)
    }

    /// The first matches of the statement at `place`, at most `limit`.
    pub fn first_matches(
        &self,
        place: usize,
        state: &dyn ReadableState,
        mut request: FindRequest,
        limit: usize,
    ) -> Result<SearchResult, QueryError> {
        request.limit = Some(limit as u64);
        let budget = (!self.expects_competition(place)).then(|| {
            let budget = CheckBudget::new(std::mem::take(&mut request.interrupt), None);
            request.interrupt = Interrupt::of(budget.clone());
            budget
        });
        let (mut is_cut, mut spares) = (false, budget.as_ref());
        let rows = find(state, request)?.map_while(|row| {
            let is_spent = || budget.as_ref().is_some_and(|it| it.is_spent());
            is_cut = matches!(row, Err(QueryError::Interrupted(_))) && is_spent();
            spares.take().inspect(|it| it.start());
            (!is_cut).then_some(row)
        });
        let mut found = collect(rows, limit)?;
        found.is_cut |= is_cut || found.ids.len() == limit;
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

/// Interrupts a scan once it has passed a number of interrupt checks. At first there is no limit.
pub(crate) struct CheckBudget {
    owner: Interrupt,
    /// Checks that `owner` answers with a reason to stop do not count.
    checks_left: AtomicI64,
    /// If set, the budget is renewed while these latches are uncontended.
    latches: Option<LatchProbe>,
}

impl CheckBudget {
    pub(crate) fn new(owner: Interrupt, latches: Option<LatchProbe>) -> Arc<CheckBudget> {
        Arc::new(CheckBudget {
            owner,
            checks_left: AtomicI64::new(i64::MAX),
            latches,
        })
    }

    /// Limits the scan from now on.
    pub(crate) fn start(&self) {
        let checks = self
            .latches
            .as_ref()
            .map_or(SPARE_CHECKS_MAX, |_| LATCHED_CHECKS_MAX);
        self.checks_left.store(checks.into(), Ordering::Relaxed);
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.checks_left.load(Ordering::Relaxed) < 0
    }

    pub(crate) fn delays_others(&self) -> bool {
        self.latches.as_ref().is_some_and(LatchProbe::is_awaited)
    }
}

impl Owner for CheckBudget {
    fn reason(&self) -> Option<InterruptReason> {
        self.owner.reason().or_else(|| {
            let is_last = self.checks_left.fetch_sub(1, Ordering::Relaxed) == 0;
            if is_last && self.latches.is_some() && !self.delays_others() {
                self.start();
            }
            self.is_spent().then_some(InterruptReason::Killed)
        })
    }

    fn takes(&self, step: CostlyStep) {
        self.owner.takes(step);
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

    fn requires_indexes(&self) -> bool {
        self.owner.requires_indexes()
    }
}

/// The candidates that a search found.
pub struct SearchResult {
    /// Their `_id`s, in the order of the search.
    pub ids: Vec<RawBson>,
    /// Their documents.
    pub documents: Vec<Row>,
    id_bytes: usize,
    /// Whether the search stopped early, so that there may be more matches.
    pub is_cut: bool,
}

/// Takes up to `limit` rows as candidates, or fewer if they are large.
pub fn collect(
    rows: impl Iterator<Item = Result<Row, QueryError>>,
    limit: usize,
) -> Result<SearchResult, QueryError> {
    let mut found = SearchResult {
        ids: Vec::new(),
        documents: Vec::new(),
        id_bytes: 0,
        is_cut: false,
    };
    let mut bytes = 0;
    for row in rows {
        if found.ids.len() == limit
            || bytes >= FOUND_BYTES_MAX
            || found.id_bytes >= CANDIDATE_ID_BYTES_MAX
        {
            found.is_cut = true;
            break;
        }
        let row = row?;
        let id = document_id(&row)?;
        found.id_bytes += work::value_bytes(id.as_raw_bson_ref());
        bytes += row.as_bytes().len();
        found.ids.push(id);
        found.documents.push(row);
    }
    Ok(found)
}
