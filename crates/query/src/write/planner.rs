//! The planning state machine of one write command. The parent module shows how to drive it.

mod assembly;
mod chunks;
mod claims;
mod first_matches;
mod identity;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bson::{RawBson, RawDocumentBuf};
use document::{DocumentError, Edition, ErrorKind};
use query_language::{filter::Filter, projection::Projection, resources::outside_operation};
use state_machine::{CommandError, Namespace, ReadableState, Reply, StatementResult, WriteCommand};

use super::moved::MovedMeasurements;
use super::outcome::{StatementOutcome, WriteOutcome};
use super::pending::PATHS_MAX;
use super::request::{
    BulkStatement, DeleteStatement, Environment, FindAndModifyRequest, InsertRequest,
    UpdateStatement, WriteOptions,
};
use super::statement::{Change, Work, checking};
use crate::find::parse_find;
use crate::{FindCursor, QueryError};
use claims::PreviousSearch;

/// Maximum statements per command.
const COMMAND_STATEMENTS_MAX: usize = 10_000;
/// The statements after this many bytes of a write are parsed again when they run. Parsed forms are up
/// to 30 times as large, and no budget accounts for them.
const PARSED_SOURCE_BYTES_MAX: usize = 2 << 10;
/// Maximum retries of an upsert that lost a race on a unique index.
const UPSERT_RACES_MAX: u32 = 16;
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
    /// Supply a linearizable snapshot taken after this step, then call `next` again.
    NeedSnapshot,
    /// Propose this command, supply the reply, then call `next` again.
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
    /// Whether any statement has its own constants for its update pipeline.
    has_constants: bool,
    /// Paths that filters fix to a value.
    fixed_paths: Vec<String>,
    /// The outcome of each statement, in order; `None` while the statement is open.
    outcomes: Vec<Option<StatementOutcome>>,
    /// The position of the first open statement.
    first_open: usize,
    /// The snapshot for searches. It includes every command so far, and is dropped when the next
    /// command is proposed.
    snapshot: Option<Arc<dyn ReadableState>>,
    in_flight: InFlight,
    search: Option<Search>,
    /// Statements that apply suspended before their last candidate, by position. Each resumes as
    /// `search` once it is the first open statement.
    suspended: BTreeMap<usize, Search>,
    /// Index entries and documents that searches have examined.
    examined: Arc<AtomicU64>,
    /// The current limit on statements per command. It drops below [`COMMAND_STATEMENTS_MAX`] after
    /// a command leaves statements unfinished, which happens with conflicting writes.
    statements_max: usize,
    stopped: bool,
    /// Set for a time series, whose inserted documents get neither a generated `_id` nor
    /// timestamps.
    inserts_measurements: bool,
    /// The number of consecutive commands after which the first open statement was still open.
    stale_attempts: u32,
    /// The number of claims in progress on the collection, including this write's; 0 if unknown.
    competing_claims: usize,
    /// The last search result of the first open statement, kept for a retry if that statement is a
    /// claim and its search was expensive.
    previous_search: Option<PreviousSearch>,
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

/// The progress of the first open statement, if it affects many documents.
#[derive(Debug, Default)]
struct Search {
    pub rows: Option<FindCursor>,
    /// The log index and the collection id that `rows` are from.
    pub read_at: Option<(u64, u32)>,
    /// The id of the collection on which the statement began.
    pub collection_id: Option<u32>,
    /// Candidates that the last command did not reach; they come before `rows`.
    pub remaining: Vec<RawBson>,
    /// Whether a command stopped before its last candidate, which may mean that `rows` are
    /// outdated.
    pub was_suspended: bool,
    /// There are no candidates besides `remaining`.
    pub is_complete: bool,
    /// Set if `rows` are measurements of a time series.
    pub moved: Option<MovedMeasurements>,
    pub matched: u64,
    pub modified: u64,
    pub deleted: u64,
}

impl Search {
    /// Whether the search still has to be started on a snapshot.
    fn is_unopened(&self) -> bool {
        self.rows.is_none() && !self.is_complete
    }

    /// Adds the counts of one command, and keeps the candidates that it did not reach.
    fn add(&mut self, result: StatementResult) {
        match result {
            StatementResult::Updated {
                matched, modified, ..
            } => {
                self.matched += matched;
                self.modified += modified;
            }
            StatementResult::Deleted { n, .. } => self.deleted += n,
            StatementResult::Suspended { done, remaining } => {
                self.remaining = remaining;
                if let Some(moved) = &mut self.moved {
                    moved.collect(&mut self.remaining);
                }
                self.add(*done);
            }
            StatementResult::Inserted | StatementResult::Failed(_) | StatementResult::Stale => {}
        }
    }
}

impl WritePlanner {
    /// Plans an `insert`.
    pub fn insert(options: WriteOptions, request: InsertRequest) -> WritePlanner {
        let work = request.documents.into_iter();
        Self::new(options, work.map(Work::Insert).collect())
    }

    /// Plans an `update`.
    pub fn update(options: WriteOptions, statements: Vec<UpdateStatement>) -> WritePlanner {
        let terms = options.terms.clone();
        let change = |statement| Change::from_update(statement, &terms);
        Self::of_changes(options, statements.into_iter().map(change))
    }

    /// Plans a `delete`.
    pub fn delete(options: WriteOptions, statements: Vec<DeleteStatement>) -> WritePlanner {
        let terms = options.terms.clone();
        let change = |statement| Change::from_delete(statement, &terms);
        Self::of_changes(options, statements.into_iter().map(change))
    }

    /// Plans statements of any kind, in their order.
    pub fn bulk(options: WriteOptions, statements: Vec<BulkStatement>) -> WritePlanner {
        let (mut to_work, terms) = (work_of(&options), options.terms.clone());
        let work = statements.into_iter().map(|statement| match statement {
            BulkStatement::Insert(document) => Work::Insert(document),
            BulkStatement::Update(update, constants) => {
                to_work(Change::from_update_with(update, &terms, constants))
            }
            BulkStatement::Delete(delete) => to_work(Change::from_delete(delete, &terms)),
        });
        Self::new(options, work.collect())
    }

    /// Plans a `findAndModify`. The document to return is in [`WriteOutcome::value`].
    pub fn find_and_modify(options: WriteOptions, request: FindAndModifyRequest) -> WritePlanner {
        let mut context = checking(&options.terms).without_random();
        let specification = request.projection.clone();
        // With `$near`, the projection may use `$meta` to return the distance.
        if specification.is_some()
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
        let change = match &projection {
            Ok(_) => Change::from_find_and_modify(request, &options.terms),
            Err(error) => Err(error.clone().into()),
        };
        let mut planner = Self::of_changes(options, std::iter::once(change));
        planner.projection = projection.ok().flatten();
        let is_plain = planner.projection.as_ref().is_none_or(Projection::is_plain);
        planner.unbound_projection = specification.filter(|_| !is_plain);
        planner
    }

    fn of_changes(
        options: WriteOptions,
        changes: impl Iterator<Item = Result<Change, CommandError>>,
    ) -> WritePlanner {
        let work = changes.map(work_of(&options)).collect();
        Self::new(options, work)
    }

    fn new(options: WriteOptions, work: Vec<Work>) -> WritePlanner {
        let seed = options.terms.random_seed;
        let mut planner = WritePlanner {
            outcomes: vec![None; work.len()],
            first_open: 0,
            has_constants: work.iter().any(Work::has_constants),
            fixed_paths: fixed_paths(&work),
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
            stopped: false,
            inserts_measurements: false,
            stale_attempts: 0,
            competing_claims: 0,
            previous_search: None,
            projection: None,
            unbound_projection: None,
            matched_by: None,
            value: None,
        };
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
            let searches = || {
                self.search
                    .as_ref()
                    .map_or_else(|| self.needs_snapshot(), Search::is_unopened)
            };
            if self.snapshot.is_none() && searches() {
                return Ok(Step::NeedSnapshot);
            }
            let command = match self.search {
                Some(_) => self.plan_chunk(environment)?,
                None => self.plan_command(environment)?,
            };
            if let Some(mut command) = command {
                if is_evaluated {
                    command.now_ms = wall_ms;
                }
                // Evaluation does not need the snapshot, so release it.
                self.snapshot = None;
                return Ok(Step::Propose(command));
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

    /// Whether the next command may have to be compared with the writes that follow its snapshot:
    /// if a statement changes the first match in a sort order, or follows another in an ordered
    /// write.
    pub fn needs_watch(&self) -> bool {
        self.has_claims || (self.options.ordered && self.first_open + 1 < self.work.len())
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

    /// Sets the edition (version of the query language) in which the next command will be
    /// evaluated. The search must use the same edition: with different math functions, it could
    /// keep proposing a candidate that evaluation rejects.
    pub fn set_edition(&mut self, edition: Edition) {
        // Index scans do not implement the first edition. The second edition has the same math
        // functions, so it is used instead.
        self.options.edition = edition.max(Edition::Second);
    }

    /// Declares that the collection is a time series, where `_id` is an ordinary field. If the
    /// collection turns out not to be one, apply rejects the statements or returns them to be
    /// planned again.
    pub fn expect_time_series(&mut self) {
        self.inserts_measurements = true;
        self.options.terms.empty_timestamps = state_machine::EmptyTimestamps::Keep;
        for work in &mut self.work {
            if let Work::Change(change) = work {
                change.make_searched();
            }
        }
    }

    /// Call when the statement at `position` in the proposed command is blocked by a locked or
    /// latched document, and none of it has been applied. If it is a direct statement on several
    /// `_id`s, it is converted to a searched one, which names only the documents that match, and
    /// the result is true. The reply must then end before this statement.
    pub fn require_search(&mut self, position: usize) -> bool {
        let InFlight::Statements(places) = &self.in_flight else {
            return false;
        };
        match &mut self.work[places[position]] {
            Work::Change(change) => change.require_search(),
            Work::Insert(_) | Work::Refused(_) => false,
        }
    }

    /// Supplies the requested snapshot.
    pub fn snapshot(&mut self, snapshot: &dyn ReadableState) {
        self.snapshot = Some(snapshot.pin());
        self.note_collection(snapshot.catalog());
    }

    /// Supplies the reply to the proposed command. A reply without results means that nothing was
    /// done, and the command is planned again. An error means that the whole command was rejected,
    /// and ends the write.
    pub fn applied(&mut self, reply: Reply) -> Result<(), CommandError> {
        let in_flight = std::mem::replace(&mut self.in_flight, InFlight::Nothing);
        self.snapshot = None;
        let collection_id = self.collection_id.take();
        let reply = match reply {
            Reply::Write(reply) => reply,
            Reply::Failed(error @ CommandError::CollectionGone { .. }) => {
                return self.collection_gone(&in_flight, error);
            }
            Reply::Failed(error) => return Err(error),
            other => panic!("unexpected reply to a write: {other:?}"),
        };
        if reply.results.is_empty() {
            // The transaction may have restarted and cleared its read set, so search again.
            self.previous_search = None;
        }
        match in_flight {
            InFlight::Nothing => panic!("no command was proposed"),
            InFlight::Statements(proposed) => {
                let count = reply.results.len();
                assert!(count <= proposed.len(), "more results than statements");
                self.stale_attempts = self.stale_attempts.saturating_add(1);
                let mut open = 0;
                for (index, (_, result)) in proposed.iter().zip(reply.results) {
                    open += usize::from(!self.absorb(*index, result));
                    if let Some(search) = self.suspended.get_mut(index) {
                        search.collection_id = collection_id;
                    }
                }
                self.statements_max = match open {
                    0 => COMMAND_STATEMENTS_MAX.min(self.statements_max * 2),
                    _ => (count - open).max(1),
                };
            }
            InFlight::Chunk => {
                match reply.results.into_iter().next() {
                    Some((_, result)) => self.absorb_chunk(result),
                    // Nothing was done, so search again on a newer snapshot.
                    None => self.search = None,
                }
            }
        }
        Ok(())
    }

    /// Whether all statements are deletes that return no document, as in a `delete` command.
    pub fn only_deletes(&self) -> bool {
        self.work.iter().all(Work::is_plain_delete)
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

    fn finish(&mut self, index: usize, outcome: StatementOutcome) {
        self.stopped = self.options.ordered && matches!(outcome, StatementOutcome::Failed(_));
        self.outcomes[index] = Some(outcome);
        while self
            .outcomes
            .get(self.first_open)
            .is_some_and(Option::is_some)
        {
            self.first_open += 1;
            self.stale_attempts = 0;
            self.previous_search = None;
        }
    }

    /// Records the result of a statement; false if it has to be planned again.
    fn absorb(&mut self, index: usize, result: StatementResult) -> bool {
        let outcome = match result {
            StatementResult::Inserted => StatementOutcome::Inserted,
            // The candidates no longer match. Search again before inserting, since other documents
            // may match.
            StatementResult::Updated {
                matched: 0,
                upserted: None,
                ..
            } if self.is_upsert_of_many(index) => return false,
            StatementResult::Updated {
                matched,
                modified,
                upserted,
                image,
            } => {
                let outcome = StatementOutcome::Updated {
                    matched,
                    modified,
                    upserted,
                };
                self.keep_image(image)
                    .map_or(outcome, StatementOutcome::Failed)
            }
            StatementResult::Deleted { n, image } => {
                let outcome = StatementOutcome::Deleted { count: n };
                self.keep_image(image)
                    .map_or(outcome, StatementOutcome::Failed)
            }
            StatementResult::Failed(error) if self.is_lost_race(index, &error) => return false,
            StatementResult::Failed(error) => StatementOutcome::Failed(error),
            StatementResult::Stale => {
                self.note_stale(index);
                return false;
            }
            StatementResult::Suspended { .. } => {
                let search = self.suspended.entry(index).or_default();
                search.is_complete = true;
                search.add(result);
                return false;
            }
        };
        self.finish(index, outcome);
        true
    }

    /// Handles a stale statement. A direct statement is stale only if the collection's collation
    /// makes one of its `_id`s equal to a differently spelled stored `_id`. All later statements
    /// are then searched too, so that each does not waste a command on the same discovery.
    fn note_stale(&mut self, index: usize) {
        let Work::Change(change) = &self.work[index] else {
            return;
        };
        if !change.is_direct() {
            return;
        }
        for (place, work) in self.work.iter_mut().enumerate().skip(index) {
            if let Work::Change(change) = work
                && !self.suspended.contains_key(&place)
            {
                change.make_searched();
            }
        }
    }

    fn is_upsert_of_many(&self, index: usize) -> bool {
        matches!(&self.work[index], Work::Change(change) if change.multi && change.upsert && !change.is_direct())
    }

    /// Whether an upsert failed only because a concurrent upsert inserted first. If so, counts the
    /// attempt toward `UPSERT_RACES_MAX`.
    fn is_lost_race(&mut self, index: usize, error: &CommandError) -> bool {
        let CommandError::DuplicateKey { key_value, .. } = error else {
            return false;
        };
        let Work::Change(change) = &mut self.work[index] else {
            return false;
        };
        let is_lost = change.races < UPSERT_RACES_MAX
            && change.lost_upsert_race(key_value, &self.options.terms);
        change.races += u32::from(is_lost);
        is_lost
    }

    /// Parses the projection again, now that the time and the collection's collation are known.
    fn bind_projection(&mut self, state: &dyn ReadableState, now_ms: i64) {
        let (Some(fields), Work::Change(change)) =
            (&self.unbound_projection, &self.work[self.first_open])
        else {
            return;
        };
        let mut search = change.search(None, &self.options, now_ms);
        search.projection = Some(fields.clone());
        // A parse error can be ignored, because the statement fails with it too. That would not be
        // true of a memory or time limit error, which `outside_operation` rules out.
        if let Ok(parsed) = outside_operation(|| parse_find(state, search)) {
            self.projection = parsed.projection;
            self.matched_by = Some(parsed.filter);
        }
    }

    /// Projects and stores the document of a `findAndModify`. Returns the error if the projection
    /// fails.
    fn keep_image(&mut self, image: Option<RawDocumentBuf>) -> Option<CommandError> {
        let (Some(image), Some(projection)) = (&image, &self.projection) else {
            self.value = image;
            return None;
        };
        match projection.apply_to_match(image, self.matched_by.as_ref()) {
            Ok(projected) => {
                self.value = Some(projected);
                None
            }
            Err(error) => Some(error.into()),
        }
    }
}

/// Converts the changes of one write, in their order.
fn work_of(options: &WriteOptions) -> impl FnMut(Result<Change, CommandError>) -> Work + use<> {
    let (retryable, mut bytes) = (options.session.is_some(), 0);
    move |change| match change {
        Ok(change) if change.multi && retryable => Work::Refused(refuse_retryable_multi()),
        Ok(mut change) => {
            bytes += change.bytes();
            if bytes > PARSED_SOURCE_BYTES_MAX {
                change.parsed = Default::default();
            }
            Work::Change(Box::new(change))
        }
        Err(error) => Work::Refused(error),
    }
}

/// The paths that the statements' filters fix to a value, at most `PATHS_MAX`.
fn fixed_paths(work: &[Work]) -> Vec<String> {
    let mut paths: Vec<String> = Vec::new();
    for one in work {
        let Work::Change(change) = one else { continue };
        for path in &change.fixed_paths {
            if !paths.contains(path) {
                paths.push(path.clone());
            }
            if paths.len() == PATHS_MAX {
                return paths;
            }
        }
    }
    paths
}

fn refuse_retryable_multi() -> CommandError {
    DocumentError::new(
        ErrorKind::InvalidOptions,
        "Cannot use retryable writes with multi=true or limit=0",
    )
    .into()
}
