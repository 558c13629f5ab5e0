//! The statements of one write, and how far they have come. A statement is *open* until it has an
//! outcome. A planner decides which open statements form the next entry; this module searches for
//! their documents, and turns the entry's reply into outcomes.

mod chunks;
mod identity;
mod moved;
mod replies;
mod search;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::RawDocumentBuf;
use document::validate;
use query::{Interrupt, QueryError, parse_search};
use query_language::{filter::Filter, projection::Projection, resources::outside_operation};
use state_machine::{CommandError, Namespace, ReadableState, is_statement_recorded};

use crate::invariants;
use crate::outcome::{StatementOutcome, WriteOutcome};
use crate::request::{Environment, WriteOptions};
use crate::statement::{Work, prepare_insert};
pub(crate) use chunks::KEPT_BYTES_MAX;
pub use chunks::{Search, nothing_matched};
pub use replies::Reached;
pub(crate) use search::CheckBudget;
pub use search::{CANDIDATES_MAX, SearchResult, collect};

/// Maximum statements per command.
pub const COMMAND_STATEMENTS_MAX: usize = 10_000;

/// Statements are added to a command until their total size reaches this limit; the last statement
/// may exceed it.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;

/// If at least this many leading statements need no search, they are proposed without waiting for a
/// snapshot.
const DIRECT_STATEMENTS_MIN: usize = 100;

/// The statements of one write and their outcomes. A single statement is a bulk of one.
#[derive(Debug)]
pub struct Bulk {
    /// What applies to all statements.
    pub options: WriteOptions,
    /// The statements, in the client's order.
    pub work: Vec<Work>,
    /// Whether all statements are deletes that return no document.
    only_deletes: bool,
    /// The outcome of each statement, in order; `None` while the statement is open.
    pub outcomes: Vec<Option<StatementOutcome>>,
    /// The position of the first open statement.
    pub first_open: usize,
    /// The snapshot for searches. It includes every command so far, and is dropped when the next
    /// command is proposed.
    pub snapshot: Option<Arc<dyn ReadableState>>,
    /// The entry whose reply is outstanding.
    pub in_flight: Proposed,
    /// Set while the first open statement proceeds in chunks.
    pub search: Option<Search>,
    /// Statements that apply suspended before their last candidate, by position. Each resumes as
    /// `search` once it is the first open statement.
    pub suspended: BTreeMap<usize, Search>,
    /// The most candidates that the next chunk takes from `search`.
    chunk_candidates_max: usize,
    /// Index entries and documents that searches have examined.
    examined: Arc<AtomicU64>,
    /// Whether an ordered write has met an error.
    stopped: bool,
    /// The number of consecutive commands after which the first open statement was still open.
    pub(crate) stale_attempts: u32,
    error_details: state_machine::ErrorDetails,
    /// The number of claims in progress on the collection, including this write's; 0 if unknown.
    competing_claims: usize,
    /// Whether any statement changes all of its matches.
    has_multi: bool,
    /// The id of the collection on which the next command, or the command in flight, is planned.
    pub(crate) collection_id: Option<u32>,
    pub(crate) projection: Option<Projection>,
    /// The source of `projection`, kept for reparsing if the projection may depend on the time, the
    /// collation or the filter.
    pub(crate) unbound_projection: Option<RawDocumentBuf>,
    /// The filter that the returned document matched, if its projection needs it.
    matched_by: Option<Filter>,
    value: Option<RawDocumentBuf>,
    pub(crate) inserts: Inserts,
    has_had_snapshot: bool,
}

/// The contents of the command being replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proposed {
    /// No reply is outstanding.
    Nothing,
    /// The complete statements at these positions.
    Statements(Vec<usize>),
    /// A part of the first open statement, which touches many documents.
    Chunk,
}

/// What the inserted documents are.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Inserts {
    Documents,
    /// Those of a time series get neither a generated `_id` nor timestamps.
    Measurements,
    /// They are known to be valid, and are stored as they are.
    Copies,
}

impl Bulk {
    pub(crate) fn new(options: WriteOptions, work: Vec<Work>) -> Bulk {
        let seed = options.terms.random_seed;
        let mut bulk = Bulk {
            outcomes: vec![None; work.len()],
            only_deletes: work.iter().all(Work::is_plain_delete),
            has_multi: work.iter().any(Work::is_multi),
            options,
            work,
            first_open: 0,
            snapshot: None,
            in_flight: Proposed::Nothing,
            search: None,
            suspended: BTreeMap::new(),
            chunk_candidates_max: chunks::CHUNK_CANDIDATES_MAX,
            examined: Arc::default(),
            stopped: false,
            stale_attempts: 0,
            error_details: Default::default(),
            competing_claims: 0,
            collection_id: None,
            projection: None,
            unbound_projection: None,
            matched_by: None,
            value: None,
            inserts: Inserts::Documents,
            has_had_snapshot: false,
        };
        bulk.seed_random_numbers(seed);
        bulk
    }

    /// Turns to the first open statement, and resumes it if it was suspended. False if none is left.
    pub fn resume(&mut self) -> bool {
        invariants::between_entries(
            self.in_flight == Proposed::Nothing,
            &self.outcomes,
            self.first_open,
        );
        if self.is_finished() {
            return false;
        }
        if let Some(search) = self.suspended.remove(&self.first_open) {
            self.search = Some(search);
        }
        true
    }

    /// Supplies the snapshot for the next searches.
    pub fn set_snapshot(&mut self, snapshot: &dyn ReadableState) {
        self.snapshot = Some(snapshot.pin());
        self.has_had_snapshot = true;
        self.note_collection(snapshot.catalog());
    }

    /// Whether planning may search, and so take long or be interrupted.
    pub fn may_search(&self) -> bool {
        self.has_had_snapshot
    }

    /// Whether no statement is left to run.
    pub fn is_finished(&self) -> bool {
        self.stopped || self.first_open == self.work.len()
    }

    /// Whether any statement has finished. A statement that matches nothing can finish without a
    /// command.
    pub fn has_results(&self) -> bool {
        self.outcomes.iter().any(Option::is_some)
    }

    /// The collection that is written.
    pub fn namespace(&self) -> &Namespace {
        &self.options.namespace
    }

    /// If the next statement is a claim, the number of its attempts that were stale. A claim is
    /// guaranteed to succeed only if the collection is not written between the claim's snapshot and
    /// its log entry.
    pub fn stale_claim_attempts(&self) -> Option<u32> {
        let next = self.work.get(self.first_open).filter(|_| !self.stopped);
        matches!(next, Some(Work::Change(change)) if change.is_claim())
            .then_some(self.stale_attempts)
    }

    /// Sets the number of claims in progress on the collection. With more competitors, a claim
    /// names more candidates.
    pub fn set_competing_claims(&mut self, count: usize) {
        self.competing_claims = count;
    }

    /// Seeds `$rand`. Call before the first step, with a seed that is unique to this request.
    pub fn seed_random_numbers(&mut self, seed: u64) {
        self.options.terms.random_seed = seed;
        for place in 0..self.work.len() {
            let seed = self.options.terms.seed_of(self.statement_id(place));
            if let Work::Change(change) = &mut self.work[place] {
                change.random_seed = seed;
            }
        }
    }

    /// Whether all statements are deletes that return no document, as in a `delete` command.
    pub fn only_deletes(&self) -> bool {
        self.only_deletes
    }

    /// Ends the write early. All open statements fail with `error`; in an ordered write, only the
    /// first open statement does. The outcome of a partially applied write then shows which
    /// statements completed.
    pub fn give_up(&mut self, error: &CommandError) {
        self.in_flight = Proposed::Nothing;
        while !self.stopped && self.first_open < self.work.len() {
            self.finish(self.first_open, StatementOutcome::Failed(error.clone()));
        }
    }

    /// The outcome so far; complete once the write [is finished](Bulk::is_finished).
    pub fn outcome(self) -> WriteOutcome {
        WriteOutcome {
            statements: self.outcomes.into_iter().map_while(|one| one).collect(),
            value: self.value,
        }
    }

    /// Whether any statement of the next command needs a search, and therefore a snapshot.
    pub fn needs_snapshot(&self) -> bool {
        if let Some(search) = &self.search {
            return search.is_unopened();
        }
        let open = (self.first_open..self.work.len()).filter(|at| self.outcomes[*at].is_none());
        for index in open.take(DIRECT_STATEMENTS_MIN) {
            match &self.work[index] {
                Work::Change(change)
                    if !change.is_direct() || self.unbound_projection.is_some() =>
                {
                    return true;
                }
                Work::Refused(_) if self.options.ordered => return false,
                Work::Refused(_) | Work::Insert(_) | Work::Change(_) => {}
            }
        }
        false
    }

    /// Gives an open statement its outcome.
    pub fn finish(&mut self, index: usize, mut outcome: StatementOutcome) {
        if let StatementOutcome::Failed(error) = &mut outcome {
            self.error_details.limit(error);
        }
        self.stopped = self.options.ordered && matches!(outcome, StatementOutcome::Failed(_));
        invariants::finishes_once(&self.outcomes[index]);
        self.outcomes[index] = Some(outcome);
        while self
            .outcomes
            .get(self.first_open)
            .is_some_and(Option::is_some)
        {
            self.first_open += 1;
            self.stale_attempts = 0;
        }
    }

    /// Parses the projection again, now that the time and the collection's collation are known.
    pub fn bind_projection(&mut self, state: &dyn ReadableState, now_ms: i64) {
        let (Some(fields), Work::Change(change)) =
            (&self.unbound_projection, &self.work[self.first_open])
        else {
            return;
        };
        let mut search = change.search(&self.options, now_ms);
        search.projection = Some(fields.clone());
        // A parse error can be ignored, because the statement fails with it too. That would not be
        // true of a memory or time limit error, which `outside_operation` rules out.
        if let Ok(parsed) = outside_operation(|| parse_search(state, search)) {
            self.projection = parsed.projection;
            self.matched_by = Some(parsed.filter);
        }
    }

    /// Whether an earlier attempt of this retryable write has executed the statement.
    pub fn is_recorded(&self, place: usize, state: &dyn ReadableState) -> Result<bool, QueryError> {
        match &self.options.session {
            Some(stamp) => Ok(is_statement_recorded(
                state,
                stamp,
                self.statement_id(place),
            )?),
            None => Ok(false),
        }
    }

    /// The id under which a session records the statement at `place`.
    pub fn statement_id(&self, place: usize) -> i32 {
        let given = self.options.statement_ids.get(place).copied();
        given.unwrap_or_else(|| i32::try_from(place).unwrap_or(i32::MAX))
    }

    /// Fails if the namespace is a view in `state`.
    pub fn check_not_a_view(&self, state: &dyn ReadableState) -> Result<(), CommandError> {
        match state.catalog().is_view(self.namespace()) {
            true => Err(CommandError::NotOnView {
                namespace: self.namespace().clone(),
            }),
            false => Ok(()),
        }
    }

    /// The document that the statement at `place` inserts, or the error with which it is rejected.
    pub fn prepare_insert(
        &mut self,
        place: usize,
        environment: &mut Environment<'_>,
    ) -> Result<&RawDocumentBuf, CommandError> {
        match &mut self.work[place] {
            Work::Insert(document) => {
                match self.inserts {
                    Inserts::Copies => {}
                    Inserts::Measurements => {
                        validate::measurement_in(document, self.options.edition)?
                    }
                    Inserts::Documents => {
                        prepare_insert(document, self.options.edition, environment)?
                    }
                }
                Ok(document)
            }
            Work::Refused(error) => Err(error.clone()),
            Work::Change(_) => unreachable!("it is no update or delete"),
        }
    }

    /// The index entries and documents that searches have examined so far.
    pub fn examined(&self) -> u64 {
        self.examined.load(Ordering::Relaxed)
    }

    /// The write's interrupt handle, for a search that counts towards [`Bulk::examined`].
    pub fn counted_interrupt(&self) -> Interrupt {
        let interrupt = self.options.interrupt.clone();
        interrupt.counted_in(self.examined.clone())
    }
}
