//! The planning state machine of one write command. The parent module shows how to drive it.

mod chunks;
mod estimates;
mod execution;
mod identity;
mod legacy;
mod prepared;
mod replies;
mod scans;
mod search;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bson::RawDocumentBuf;
use document::{Edition, validate};
use query_language::{filter::Filter, projection::Projection, resources::outside_operation};
use state_machine::{
    CollectionEntry, CommandError, LegacySearches, Namespace, ReadableState, WriteCommand,
    is_statement_recorded,
};

use super::outcome::{StatementOutcome, WriteOutcome};
use super::request::{
    BulkStatement, DeleteStatement, Environment, FindAndModifyRequest, InsertRequest,
    UpdateStatement, WriteOptions,
};
use super::statement::{Change, Work, checking, prepare_insert};
use crate::QueryError;
use crate::find::parse_find;
use chunks::Search;
use legacy::PreviousSearch;
use prepared::{FirstTargets, Parsed};

/// Maximum statements per command.
const COMMAND_STATEMENTS_MAX: usize = 10_000;
/// Statements are added to a command until their total size reaches this limit; the last statement
/// may exceed it.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// A command is closed once its searches have examined this many index entries and documents.
const COMMAND_EXAMINED_MAX: u64 = 50_000;
/// If at least this many leading statements need no search, they are proposed without waiting for a
/// snapshot.
const DIRECT_STATEMENTS_MIN: usize = 100;

/// The next action for the caller of a planner.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "returned once per command and never stored"
)]
pub enum Step {
    /// Supply a snapshot with every write that has finished so far, then call `next` again.
    NeedSnapshot,
    /// Build an entry with [`WritePlanner::header`] and [`WritePlanner::evaluate`], propose it, supply
    /// the reply, then call `next` again.
    Evaluate,
    /// Below feature level 9: propose this command, supply the reply, then call `next` again.
    Propose(WriteCommand),
    /// The write is complete; take the outcome.
    Finished,
}

/// Plans one write command, statement by statement. A statement is *open* until it has an outcome.
/// The parent module defines *candidates*, *direct* statements and *claims*.
#[derive(Debug)]
pub struct WritePlanner {
    options: WriteOptions,
    work: Vec<Work>,
    /// The position of the last update or delete.
    last_change: Option<usize>,
    /// Whether all statements are deletes that return no document.
    only_deletes: bool,
    /// For each position, the lowest statement id from there on; empty if the ids are the positions.
    lowest_ids: Vec<i32>,
    /// The outcome of each statement, in order; `None` while the statement is open.
    outcomes: Vec<Option<StatementOutcome>>,
    /// The position of the first open statement.
    first_open: usize,
    /// The snapshot for searches. It includes every command so far, and is dropped when the next
    /// command is proposed.
    snapshot: Option<Arc<dyn ReadableState>>,
    /// The collection as it was last seen.
    collection: Option<Arc<CollectionEntry>>,
    parsed: Option<Parsed>,
    /// The number of times that a statement has been parsed.
    parses: u64,
    /// Set from [`Step::Evaluate`] until the reply.
    first: Option<FirstTargets>,
    /// The statements before this position are included in an earlier estimate of bytes.
    counted_to: usize,
    in_flight: InFlight,
    search: Option<Search>,
    /// Statements that apply suspended before their last candidate, by position. Each resumes as
    /// `search` once it is the first open statement.
    suspended: BTreeMap<usize, Search>,
    /// Index entries and documents that searches have examined.
    examined: Arc<AtomicU64>,
    /// The number of statements that the next entry is expected to hold, judging by the last. In a
    /// transaction, and below feature level 9, it is also the limit.
    statements_max: usize,
    /// The limit on the statements that are searched ahead, in proportion to the last entry.
    scans_max: usize,
    stopped: bool,
    /// Set for a time series, whose inserted documents get neither a generated `_id` nor
    /// timestamps.
    inserts_measurements: bool,
    /// The number of consecutive commands after which the first open statement was still open.
    stale_attempts: u32,
    error_details: state_machine::ErrorDetails,
    /// The number of claims in progress on the collection, including this write's; 0 if unknown.
    competing_claims: usize,
    /// Whether any statement changes all of its matches.
    has_multi: bool,
    /// Whether any statement has a sort order.
    has_claims: bool,
    /// The id of the collection on which the next command, or the command in flight, is planned.
    collection_id: Option<u32>,
    projection: Option<Projection>,
    /// The source of `projection`, kept for reparsing if the projection may depend on the time, the
    /// collation or the filter.
    unbound_projection: Option<RawDocumentBuf>,
    /// The filter that the returned document matched, if its projection needs it.
    matched_by: Option<Filter>,
    value: Option<RawDocumentBuf>,

    // The remaining fields matter only below feature level 9.
    /// Whether any statement has its own constants for its update pipeline.
    has_constants: bool,
    /// Paths that filters fix to a value; `None` until the statements are checked.
    fixed_paths: Option<Vec<String>>,
    /// The last search result of the first open statement, kept for a retry if that statement is a
    /// claim and its search was expensive.
    previous_search: Option<PreviousSearch>,
    legacy_searches: Option<Box<LegacySearches>>,
}

/// The contents of the command being replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
enum InFlight {
    Nothing,
    /// The complete statements at these positions.
    Statements(Vec<usize>),
    /// A part of the first open statement, which touches many documents.
    Chunk,
}

impl WritePlanner {
    /// Plans an `insert`.
    pub fn insert(options: WriteOptions, request: InsertRequest) -> WritePlanner {
        let work = request.documents.into_iter();
        Self::new(options, work.map(Work::Insert).collect())
    }

    /// Plans an `update`.
    pub fn update(options: WriteOptions, statements: Vec<UpdateStatement>) -> WritePlanner {
        let change = |statement| Change::from_update(statement, RawDocumentBuf::new());
        Self::new(
            options,
            statements.into_iter().map(change).map(Work::from).collect(),
        )
    }

    /// Plans a `delete`.
    pub fn delete(options: WriteOptions, statements: Vec<DeleteStatement>) -> WritePlanner {
        let changes = statements.into_iter().map(Change::from_delete);
        Self::new(options, changes.map(Work::from).collect())
    }

    /// Plans statements of any kind, in their order.
    pub fn bulk(options: WriteOptions, statements: Vec<BulkStatement>) -> WritePlanner {
        let work = statements.into_iter().map(|statement| match statement {
            BulkStatement::Insert(document) => Work::Insert(document),
            BulkStatement::Update(update, constants) => {
                Change::from_update(update, constants).into()
            }
            BulkStatement::Delete(delete) => Change::from_delete(delete).into(),
        });
        Self::new(options, work.collect())
    }

    /// Plans a `findAndModify`. The document to return is in [`WriteOutcome::value`].
    pub fn find_and_modify(options: WriteOptions, request: FindAndModifyRequest) -> WritePlanner {
        let mut context = checking(&options.terms).without_random();
        let specification = request.projection.clone();
        // With `$near`, the projection may use `$meta` to return the distance.
        let has_meta = |it: &RawDocumentBuf| it.as_bytes().windows(5).any(|it| it == b"$meta");
        if specification.as_ref().is_some_and(has_meta)
            && let Ok(filter) = Filter::parse_in(&request.filter, &checking(&options.terms))
            && filter.near().is_some()
        {
            context = context.scored_by(&filter);
        }
        let projection = request
            .projection
            .as_deref()
            .map(|fields| Projection::parse_in(fields, &context))
            .transpose();
        let work = match &projection {
            Ok(_) => Change::from_find_and_modify(request).into(),
            Err(error) => Work::Refused(error.clone().into()),
        };
        let mut planner = Self::new(options, vec![work]);
        planner.projection = projection.ok().flatten();
        let is_plain = planner.projection.as_ref().is_none_or(Projection::is_plain);
        planner.unbound_projection = specification.filter(|_| !is_plain);
        planner
    }

    fn new(options: WriteOptions, work: Vec<Work>) -> WritePlanner {
        let seed = options.terms.random_seed;
        let mut planner = WritePlanner {
            outcomes: vec![None; work.len()],
            first_open: 0,
            last_change: work.iter().rposition(|it| matches!(it, Work::Change(_))),
            only_deletes: work.iter().all(Work::is_plain_delete),
            lowest_ids: Vec::new(),
            has_constants: false,
            fixed_paths: None,
            collection: None,
            parsed: None,
            parses: 0,
            first: None,
            counted_to: 0,
            has_multi: work.iter().any(Work::is_multi),
            has_claims: work.iter().any(Work::is_sorted),
            collection_id: None,
            options,
            work,
            snapshot: None,
            in_flight: InFlight::Nothing,
            search: None,
            suspended: BTreeMap::new(),
            examined: Arc::default(),
            statements_max: COMMAND_STATEMENTS_MAX,
            scans_max: COMMAND_STATEMENTS_MAX,
            stopped: false,
            inserts_measurements: false,
            stale_attempts: 0,
            error_details: Default::default(),
            competing_claims: 0,
            previous_search: None,
            legacy_searches: None,
            projection: None,
            unbound_projection: None,
            matched_by: None,
            value: None,
        };
        if !planner.options.statement_ids.is_empty() {
            let mut ids =
                Vec::from_iter((0..planner.work.len()).map(|it| planner.statement_id(it)));
            (1..ids.len())
                .rev()
                .for_each(|place| ids[place - 1] = ids[place - 1].min(ids[place]));
            planner.lowest_ids = ids;
        }
        planner.seed_random_numbers(seed);
        planner
    }

    /// Returns the next step. An error ends the whole write; earlier commands are not rolled back.
    pub fn next(&mut self, environment: &mut Environment<'_>) -> Result<Step, QueryError> {
        assert!(
            self.in_flight == InFlight::Nothing,
            "the reply to the last command comes first"
        );
        // Below feature level 9, every member takes `$$NOW` from the command's own time.
        let is_evaluated = self.options.edition >= Edition::Fourth;
        let wall_ms = environment.now_ms;
        let request_ms = &mut self.options.terms.request_ms;
        *request_ms = request_ms.or(Some(wall_ms)).filter(|_| is_evaluated);
        let environment = &mut Environment {
            now_ms: request_ms.unwrap_or(wall_ms),
            generate_id: &mut *environment.generate_id,
        };
        loop {
            if self.is_finished() {
                return Ok(Step::Finished);
            }
            if let Some(search) = self.suspended.remove(&self.first_open) {
                self.search = Some(search);
            }
            let step = match is_evaluated {
                true => self.prepare_first(environment)?,
                false => self.plan_legacy(environment)?,
            };
            if let Some(step) = step {
                // A transaction would otherwise have to copy its writes for every statement.
                self.snapshot = None;
                self.parsed.take_if(|it| !it.is_small());
                return Ok(step);
            }
        }
    }

    /// Whether the next step is [`Step::Finished`].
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

    /// Whether the next entry may have to be compared with the writes that follow its snapshot: if a
    /// statement changes the first match in a sort order, or follows another in an ordered write.
    pub fn needs_watch(&self) -> bool {
        let is_alone = self.first.as_ref().is_some_and(|it| it.is_alone);
        let has_followers = self.options.ordered && self.first_open + 1 < self.work.len();
        !is_alone && (has_followers || (self.has_claims && !self.is_legacy()))
    }

    /// Whether the write proposes statements, as it does below feature level 9.
    pub fn is_legacy(&self) -> bool {
        self.options.edition < Edition::Fourth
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

    /// Sets the edition (version of the query language) in which the statements will be evaluated. The
    /// search must use the same edition: with different math functions, it could keep proposing a
    /// candidate that evaluation rejects. Once a write has begun, it keeps its edition.
    pub fn set_edition(&mut self, edition: Edition) {
        // Index scans do not implement the first edition. The second edition has the same math
        // functions, so it is used instead.
        self.options.edition = edition.max(Edition::Second);
    }

    /// Supplies the collection as it is now, so that statements need not be parsed again for it. In
    /// a time series, `_id` is an ordinary field. If the collection turns out not to be one, apply
    /// rejects the statements or returns them to be planned again.
    pub fn expect_collection(&mut self, collection: Option<Arc<CollectionEntry>>) {
        if collection
            .as_ref()
            .is_some_and(|it| it.time_series().is_some())
        {
            self.inserts_measurements = true;
            self.options.terms.empty_timestamps = state_machine::EmptyTimestamps::Keep;
            for work in &mut self.work {
                if let Work::Change(change) = work {
                    change.make_searched();
                }
            }
        }
        self.collection = collection;
    }

    /// Supplies the requested snapshot.
    pub fn snapshot(&mut self, snapshot: &dyn ReadableState) {
        self.snapshot = Some(snapshot.pin());
        self.collection = snapshot.catalog().collection(self.namespace()).cloned();
        self.note_collection(snapshot.catalog());
    }

    /// Whether all statements are deletes that return no document, as in a `delete` command.
    pub fn only_deletes(&self) -> bool {
        self.only_deletes
    }

    /// Ends the write early. All open statements fail with `error`; in an ordered write, only the
    /// first open statement does. The outcome of a partially applied write then shows which
    /// statements completed.
    pub fn give_up(&mut self, error: &CommandError) {
        self.in_flight = InFlight::Nothing;
        while !self.stopped && self.first_open < self.work.len() {
            self.finish(self.first_open, StatementOutcome::Failed(error.clone()));
        }
    }

    /// The outcome so far; complete once [`Step::Finished`] has been returned.
    pub fn outcome(self) -> WriteOutcome {
        WriteOutcome {
            statements: self.outcomes.into_iter().map_while(|one| one).collect(),
            value: self.value,
        }
    }

    /// Whether any statement of the next command needs a search, and therefore a snapshot.
    fn needs_snapshot(&self) -> bool {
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

    fn finish(&mut self, index: usize, mut outcome: StatementOutcome) {
        if let StatementOutcome::Failed(error) = &mut outcome {
            self.error_details.limit(error);
        }
        self.stopped = self.options.ordered && matches!(outcome, StatementOutcome::Failed(_));
        self.outcomes[index] = Some(outcome);
        while self
            .outcomes
            .get(self.first_open)
            .is_some_and(Option::is_some)
        {
            self.first_open += 1;
            self.stale_attempts = 0;
            (self.parsed, self.previous_search) = (None, None);
        }
    }

    /// Parses the projection again, now that the time and the collection's collation are known.
    fn bind_projection(&mut self, state: &dyn ReadableState, now_ms: i64) {
        let (Some(fields), Work::Change(change)) =
            (&self.unbound_projection, &self.work[self.first_open])
        else {
            return;
        };
        let mut search = change.search(&self.options, now_ms);
        search.projection = Some(fields.clone());
        // A parse error can be ignored, because the statement fails with it too. That would not be
        // true of a memory or time limit error, which `outside_operation` rules out.
        if let Ok(parsed) = outside_operation(|| parse_find(state, search)) {
            self.projection = parsed.projection;
            self.matched_by = Some(parsed.filter);
        }
    }

    /// Whether an earlier attempt of this retryable write has executed the statement.
    fn is_recorded(&self, place: usize, state: &dyn ReadableState) -> Result<bool, QueryError> {
        match &self.options.session {
            Some(stamp) => Ok(is_statement_recorded(
                state,
                stamp,
                self.statement_id(place),
            )?),
            None => Ok(false),
        }
    }

    fn statement_id(&self, place: usize) -> i32 {
        let given = self.options.statement_ids.get(place).copied();
        given.unwrap_or_else(|| i32::try_from(place).unwrap_or(i32::MAX))
    }

    /// The value of `$$NOW`, from feature level 9 on.
    fn request_ms(&self) -> i64 {
        (self.options.terms.request_ms).expect("the first step has set it")
    }

    fn check_not_a_view(&self, state: &dyn ReadableState) -> Result<(), CommandError> {
        match state.catalog().is_view(self.namespace()) {
            true => Err(CommandError::NotOnView {
                namespace: self.namespace().clone(),
            }),
            false => Ok(()),
        }
    }

    /// The document that the statement at `place` inserts, or the error with which it is rejected.
    fn prepare_insert(
        &mut self,
        place: usize,
        environment: &mut Environment<'_>,
    ) -> Result<&RawDocumentBuf, CommandError> {
        match &mut self.work[place] {
            Work::Insert(document) => {
                match self.inserts_measurements {
                    true => validate::measurement_in(document, self.options.edition)?,
                    false => prepare_insert(document, self.options.edition, environment)?,
                }
                Ok(document)
            }
            Work::Refused(error) => Err(error.clone()),
            Work::Change(_) => unreachable!("it is no update or delete"),
        }
    }
}
