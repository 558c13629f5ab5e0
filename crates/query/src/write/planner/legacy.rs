//! Plans commands below feature level 9, where the log carries statements and every member evaluates
//! them. This code is frozen.
//!
//! As many statements as possible are searched on one snapshot and proposed together. They are still
//! applied sequentially. The only hazard is that a statement would have found other documents if it
//! had been searched after its predecessors were applied:
//!
//! - An earlier statement makes *more* documents match: it inserts or upserts one, or changes a field
//!   that the filter tests.
//! - An earlier statement changes the *order* of a sorted search, or of the index in which a
//!   statement finds its first match.
//! - An earlier statement invalidates *all* candidates. Apply detects that, but in an unordered
//!   command the stale statement would be retried after later statements.
//!
//! `pending` predicts these cases, and the statement is then deferred to the next command and its
//! newer snapshot. The first statement of a command is never deferred, so a write always makes
//! progress.
//!
//! In an ordered write, another client can add a match too. The proposer checks that with the command's
//! [`LegacySearches`].

mod claims;
mod generated;
mod pending;
mod statement;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bson::RawDocument;
use document::DocumentError;
use query_language::filter::Filter;
use state_machine::catalog::time_series::Candidate;
use state_machine::{
    ClaimOrder, Claims, CommandError, IdKey, LegacySearches, Operation, ReadableState, Statement,
    WriteCommand, keyspace,
};

use super::chunks::{REWRITTEN_BYTES_MAX, nothing_matched};
use super::search::{SearchResult, collect};
use super::{COMMAND_BYTES_MAX, COMMAND_EXAMINED_MAX, InFlight, Search, Step, WritePlanner};
use crate::QueryError;
use crate::write::outcome::StatementOutcome;
use crate::write::request::{Environment, WriteOptions};
use crate::write::restriction::Restriction;
use crate::write::statement::{Change, Work, checking};
pub(super) use claims::PreviousSearch;
use claims::journal_position;
use pending::{Id, PATHS_MAX, PendingChanges, Question, id_of};

/// A command ends once apply would copy this many bytes to stem its `$text` filters, so that other
/// writes get their turn.
const COMMAND_STEMMING_COST_MAX: u64 = 1 << 28;
/// The approximate size of a candidate in a command, excluding a variable-length `_id`.
const CANDIDATE_BYTES: usize = 16;

/// A command under construction.
struct Draft {
    /// The snapshot for its searches; `None` if no statement needs a search.
    snapshot: Option<Arc<dyn ReadableState>>,
    pending: PendingChanges,
    statements: Vec<Statement>,
    /// The positions of `statements` in the write.
    places: Vec<usize>,
    /// The sort order of each claim (sorted single-document write) in `statements`, by its position
    /// in the write.
    claims: BTreeMap<usize, ClaimOrder>,
    bytes: usize,
    /// The total size of the documents that the statements are expected to change.
    rewritten_bytes: usize,
    stemming_cost: u64,
    /// The planner's examined count when the draft was started.
    examined: u64,
    /// Whether no more statements may be added.
    is_closed: bool,
}

impl Draft {
    fn add(&mut self, place: usize, statement: Statement, bytes: usize) {
        self.statements.push(statement);
        self.places.push(place);
        self.bytes += bytes;
    }

    fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }
}

impl WritePlanner {
    /// The next step; `None` if statements have finished without a command.
    pub(super) fn plan_legacy(
        &mut self,
        environment: &mut Environment<'_>,
    ) -> Result<Option<Step>, QueryError> {
        if self.fixed_paths.is_none() {
            self.check_statements();
        }
        if self.snapshot.is_none() && self.needs_snapshot() {
            return Ok(Some(Step::NeedSnapshot));
        }
        if self.search.is_none() {
            return Ok(self.plan_command(environment)?.map(Step::Propose));
        }
        let (first, Some(targets)) = (self.first_open, self.next_targets(environment)?) else {
            return Ok(None);
        };
        let Work::Change(change) = &mut self.work[first] else {
            unreachable!("only changes are searched for");
        };
        let operation = change.operation(targets.ids, environment);
        self.in_flight = InFlight::Chunk;
        let statements = vec![self.statement(first, operation)];
        let command = self.command(&[first], statements, environment.now_ms);
        Ok(Some(Step::Propose(command)))
    }

    /// The searches of the proposed command that other clients' writes can invalidate, if any. The
    /// command must end before such a statement.
    pub fn take_legacy_searches(&mut self) -> Option<Box<LegacySearches>> {
        self.legacy_searches.take()
    }

    /// Makes the checks that need no data, so that a malformed update never reaches the log, and
    /// collects the paths that the filters fix to a value.
    fn check_statements(&mut self) {
        let paths = self.fixed_paths.insert(Vec::new());
        for work in &mut self.work {
            let Work::Change(change) = work else { continue };
            match change.parse(checking(&self.options.terms), &self.options) {
                Err(error) => *work = Work::Refused(error),
                Ok(parsed) => {
                    for path in statement::fixed_paths(&parsed.filter) {
                        if paths.len() < PATHS_MAX && !paths.contains(&path) {
                            paths.push(path);
                        }
                    }
                }
            }
        }
        self.has_constants = self.work.iter().any(Work::has_constants);
    }

    /// Call when the statement at `position` in the proposed command is blocked by a locked
    /// document, and none of it has been applied. If it is a direct statement on several `_id`s, it
    /// is converted to a searched one, which names only the documents that match, and the result is
    /// true. The reply must then end before this statement.
    pub fn require_search(&mut self, position: usize) -> bool {
        let InFlight::Statements(places) = &self.in_flight else {
            return false;
        };
        match &mut self.work[places[position]] {
            Work::Change(change) if change.listed_ids > 1 && change.is_direct() => {
                change.make_searched();
                true
            }
            _ => false,
        }
    }

    /// The next command. `None` if the statements finished without one, or if the first open
    /// statement turned out to affect many documents.
    fn plan_command(
        &mut self,
        environment: &mut Environment<'_>,
    ) -> Result<Option<WriteCommand>, QueryError> {
        if let Some(previous) = &self.previous_search {
            environment.now_ms = previous.now_ms;
        }
        let mut draft = self.new_draft(environment)?;
        if let Some(snapshot) = &draft.snapshot {
            self.bind_projection(&**snapshot, environment.now_ms);
        }
        let mut place = self.first_open;
        while place < self.work.len() && !self.stopped && !self.is_full(&draft) {
            if self.outcomes[place].is_none() && !self.add(place, &mut draft, environment)? {
                break;
            }
            place += 1;
        }
        if draft.is_empty() {
            return Ok(None);
        }
        let claims = self.claims_of(&mut draft)?;
        let mut command = self.command(&draft.places, draft.statements, environment.now_ms);
        command.terms.claims = claims;
        let searches = draft.pending.searches;
        self.legacy_searches = (!searches.is_empty()).then(|| Box::new(searches));
        self.in_flight = InFlight::Statements(draft.places);
        Ok(Some(command))
    }

    fn claims_of(&self, draft: &mut Draft) -> Result<Option<Claims>, QueryError> {
        let Some(snapshot) = draft
            .snapshot
            .as_deref()
            .filter(|_| !draft.claims.is_empty())
        else {
            return Ok(None);
        };
        let last = draft.places.last().map(|place| &self.work[*place]);
        Ok(Some(Claims {
            planned_at: snapshot.as_of(),
            journal: journal_position(snapshot, &self.options.namespace)?,
            orders: draft
                .places
                .iter()
                .map(|place| draft.claims.remove(place))
                .collect(),
            // A hinted index may be sparse or partial and omit a matching document, so with a hint
            // evaluation must choose among the candidates only.
            may_pick_unnamed: matches!(last, Some(Work::Change(it)) if it.hint.is_none()),
        }))
    }

    fn new_draft(&self, environment: &Environment<'_>) -> Result<Draft, QueryError> {
        let snapshot = self.snapshot.clone();
        let namespace = &self.options.namespace;
        if let Some(snapshot) = &snapshot {
            self.check_not_a_view(&**snapshot)?;
        }
        let collection = snapshot
            .as_ref()
            .and_then(|it| it.catalog().collection(namespace));
        let collation = snapshot.as_ref().and_then(|_| {
            let own = collection.and_then(|collection| collection.collation.as_ref());
            let change = self.first_searched()?;
            let context = change.context(&self.options, environment.now_ms, own);
            context.collation().cloned()
        });
        let rules = collection.map(|collection| &*collection.rules);
        let pending = PendingChanges::new(
            self.fixed_paths.as_deref().unwrap_or_default(),
            collation,
            rules,
        );
        Ok(Draft {
            snapshot,
            pending,
            statements: Vec::new(),
            places: Vec::new(),
            claims: BTreeMap::new(),
            bytes: 0,
            rewritten_bytes: 0,
            stemming_cost: 0,
            examined: self.examined.load(Ordering::Relaxed),
            is_closed: false,
        })
    }

    /// The first open statement that needs a search. `PendingChanges` compares the values of all
    /// statements in the draft by this statement's collation.
    fn first_searched(&self) -> Option<&Change> {
        self.work[self.first_open..]
            .iter()
            .find_map(|work| match work {
                Work::Change(change) if !change.is_direct() => Some(&**change),
                _ => None,
            })
    }

    fn is_full(&self, draft: &Draft) -> bool {
        draft.is_closed
            || draft.statements.len() >= self.statements_max
            || draft.bytes >= COMMAND_BYTES_MAX
            || draft.rewritten_bytes >= REWRITTEN_BYTES_MAX
            || (draft.stemming_cost >= COMMAND_STEMMING_COST_MAX && !draft.is_empty())
            || self.examined.load(Ordering::Relaxed) - draft.examined > COMMAND_EXAMINED_MAX
    }

    /// Adds a statement to the draft, or finishes it without a command. Returns false if the
    /// statement must wait for the next command.
    fn add(
        &mut self,
        place: usize,
        draft: &mut Draft,
        environment: &mut Environment<'_>,
    ) -> Result<bool, QueryError> {
        if self.suspended.contains_key(&place) {
            return Ok(false);
        }
        match &mut self.work[place] {
            Work::Refused(error) => {
                let error = error.clone();
                Ok(self.refuse(place, draft, error))
            }
            Work::Insert(_) => Ok(self.draft_insert(place, draft, environment)),
            Work::Change(change) => {
                match change.check_edition(&self.options) {
                    Ok(cost) => draft.stemming_cost += cost,
                    Err(error) => return Ok(self.refuse(place, draft, error)),
                }
                match (change.is_direct(), draft.snapshot.clone()) {
                    (true, snapshot) => {
                        self.add_direct(place, draft, snapshot.as_deref(), environment)?;
                        Ok(true)
                    }
                    (false, Some(snapshot)) => {
                        self.add_searched(place, draft, &*snapshot, environment)
                    }
                    (false, None) => Ok(false),
                }
            }
        }
    }

    /// Fails a statement and returns true. Returns false instead if the write is ordered and the
    /// draft has earlier statements, because one of those might fail first.
    fn refuse(&mut self, place: usize, draft: &Draft, error: CommandError) -> bool {
        let is_its_turn = !self.options.ordered || draft.is_empty();
        if is_its_turn {
            self.finish(place, StatementOutcome::Failed(error));
        }
        is_its_turn
    }

    fn draft_insert(
        &mut self,
        place: usize,
        draft: &mut Draft,
        environment: &mut Environment<'_>,
    ) -> bool {
        // Keep a copy: the command may end before it reaches this statement.
        let document = match self.prepare_insert(place, environment) {
            Ok(document) => document.clone(),
            Err(error) => return self.refuse(place, draft, error),
        };
        if draft.snapshot.is_some() {
            draft.is_closed |= draft.pending.insert(&document, |_| false).is_err();
        }
        let bytes = document.as_bytes().len();
        let statement = self.statement(place, Operation::Insert { document });
        draft.add(place, statement, bytes);
        true
    }

    /// Adds a statement that names the `_id`s it may touch.
    fn add_direct(
        &mut self,
        place: usize,
        draft: &mut Draft,
        snapshot: Option<&dyn ReadableState>,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        let Work::Change(change) = &mut self.work[place] else {
            unreachable!("asked for a change");
        };
        if let Some(snapshot) = snapshot {
            note_direct(change, draft, snapshot, &self.options, environment)?;
        }
        let bytes = change.bytes();
        let operation = change.operation(Vec::new(), environment);
        let statement = self.statement(place, operation);
        draft.add(place, statement, bytes);
        Ok(())
    }

    fn add_searched(
        &mut self,
        place: usize,
        draft: &mut Draft,
        snapshot: &dyn ReadableState,
        environment: &mut Environment<'_>,
    ) -> Result<bool, QueryError> {
        let is_last = place + 1 == self.work.len();
        let Work::Change(change) = &mut self.work[place] else {
            unreachable!("asked for a change");
        };
        let series = snapshot.catalog().time_series(&self.options.namespace);
        if let Some(series) = series {
            // `pending` identifies documents by `_id`, which is not unique in a time series, so the
            // statement gets a command of its own.
            if !draft.is_empty() {
                return Ok(false);
            }
            if let Err(error) = change.check_on(series) {
                return Ok(self.refuse(place, draft, error.into()));
            }
            draft.is_closed = true;
        }
        let mut request = change.search(&self.options, environment.now_ms);
        change.restriction = Restriction::of(snapshot, &request);
        if change.multi && (is_last || series.is_some()) && draft.is_empty() {
            self.search = Some(Search::default());
            return Ok(false);
        }
        request.interrupt = request.interrupt.counted_in(self.examined.clone());
        let found = if change.is_claim() {
            self.search_claim(place, snapshot, request, environment.now_ms)
        } else {
            self.find_candidates(place, snapshot, request)
        };
        let mut found = match found {
            // A retry is answered from the session's record, even if the index that its search
            // needs has since been dropped.
            Err(QueryError::Command(_)) if self.is_recorded(place, snapshot)? => {
                collect(std::iter::empty(), 0)?
            }
            Err(QueryError::Command(error)) => return Ok(self.refuse(place, draft, error)),
            found => found?,
        };
        let Work::Change(change) = &self.work[place] else {
            unreachable!("asked for a change");
        };
        if change.multi && found.is_cut {
            if draft.is_empty() {
                self.search = Some(Search::default());
            }
            return Ok(false);
        }
        // A statement of a retryable write is proposed even without a match, because a retry must
        // be answered from the session's record.
        let needs_no_command = found.ids.is_empty()
            && !change.upsert
            && self.options.session.is_none()
            && (draft.is_empty() || !self.options.ordered);
        let has_company = !(is_last && draft.is_empty());
        if has_company
            && !self.confirm_search_result(place, draft, snapshot, &found, environment)?
        {
            return Ok(false);
        }
        let Work::Change(change) = &mut self.work[place] else {
            unreachable!("asked for a change");
        };
        if needs_no_command {
            let outcome = nothing_matched(change);
            self.finish(place, outcome);
            return Ok(true);
        }
        // Whether the upsert must insert is known only after the command is applied, so no later
        // statement of an ordered write may join the command.
        draft.is_closed |=
            self.options.ordered && change.multi && change.upsert && !found.ids.is_empty();
        let bytes = change.bytes() + found.ids.len() * CANDIDATE_BYTES + found.id_bytes;
        let taken = if change.multi { found.ids.len() } else { 1 };
        let documents = found.documents.iter().take(taken);
        draft.rewritten_bytes += documents.map(|row| row.as_bytes().len()).sum::<usize>();
        if let Some(sort) = change.sort.clone() {
            let order = ClaimOrder {
                sort,
                is_complete: !found.is_cut,
                // An upsert inserts only when it is proposed without candidates.
                needs_match: change.upsert && !found.ids.is_empty(),
            };
            draft.claims.insert(place, order);
        }
        if series.is_some() && found.ids.is_empty() {
            found.ids.push(Candidate::NoMatch.encode());
        }
        let operation = change.operation(found.ids, environment);
        let statement = self.statement(place, operation);
        draft.add(place, statement, bytes);
        Ok(true)
    }

    /// Whether the search result still holds after the earlier statements of the draft. If so,
    /// records the statement's changes.
    fn confirm_search_result(
        &mut self,
        place: usize,
        draft: &mut Draft,
        snapshot: &dyn ReadableState,
        found: &SearchResult,
        environment: &mut Environment<'_>,
    ) -> Result<bool, QueryError> {
        let is_last = place + 1 == self.work.len();
        let Work::Change(change) = &mut self.work[place] else {
            unreachable!("asked for a change");
        };
        let collection = snapshot.catalog().collection(&self.options.namespace);
        let own = collection.and_then(|collection| collection.collation.as_ref());
        let context = change.context(&self.options, environment.now_ms, own);
        if context.collation() != draft.pending.collation() {
            if !draft.is_empty() {
                return Ok(false);
            }
            draft.is_closed = true;
        }
        let filter = Filter::parse_in(&change.filter, &context).map_err(CommandError::from)?;
        let keys = keys_of(found)?;
        let has_several = keys.len() > 1 || found.is_cut;
        let mut indexes = collection.iter().flat_map(|it| it.ready_indexes());
        let is_hinted = change.hint.is_some();
        let needs_order = !change.multi || collection.is_some_and(|it| change.may_collide_in(it));
        let is_reordered = has_several
            && needs_order
            && indexes.any(|index| draft.pending.reorders(index, &change.filter, is_hinted));
        let moved = change
            .restriction
            .as_ref()
            .filter(|it| draft.pending.changes_members(&it.index));
        // No candidate may have left the index if evaluation could overlook that, or if later
        // statements would overtake this one while it is planned again.
        let is_reordered =
            is_reordered || moved.is_some_and(|it| !(it.is_exact && self.options.ordered));
        // Apply checks a claim. Any other single match is valid as long as it still matches.
        let needs_all_matches = change.multi || found.ids.is_empty() || filter.near().is_some();
        let is_guarded = self.options.ordered && !draft.is_empty() && needs_all_matches;
        let question = Question {
            guarded_at: is_guarded.then_some(draft.statements.len()),
            is_restricted: change.restriction.is_some(),
            filter: &filter,
            filter_document: &change.filter,
            found: &keys,
            has_several,
            is_sorted: change.sort.is_some() || is_reordered || filter.near().is_some(),
            takes_all: change.multi,
            is_index_changed: moved.is_some(),
        };
        let Some(taken) = draft.pending.predict_targets(&question) else {
            return Ok(false);
        };
        if is_last {
            // No statement is left to depend on the changes.
            return Ok(true);
        }
        if change.upsert && (found.ids.is_empty() || change.upserts_by_id()) {
            let inserted = change.upserted(&filter, &context, &self.options, environment);
            let may_vary = |name: &str| change.may_vary(name);
            if found.ids.is_empty() {
                let noted = inserted.and_then(|it| draft.pending.insert(&it, may_vary));
                draft.is_closed |= noted.is_err();
            } else {
                draft.pending.may_insert(inserted.as_deref().ok(), may_vary);
            }
        }
        if !found.ids.is_empty() {
            note_searched(change, draft, found, &keys, taken);
        }
        Ok(true)
    }

    fn statement(&self, place: usize, operation: Operation) -> Statement {
        Statement {
            statement_id: self.statement_id(place),
            operation,
        }
    }

    /// Builds the command for the statements at these positions.
    fn command(&self, places: &[usize], statements: Vec<Statement>, now_ms: i64) -> WriteCommand {
        let mut terms = self.options.terms.clone();
        let works = || places.iter().map(|place| &self.work[*place]);
        if works().any(|work| !work.collation().is_empty()) {
            terms.collations = works().map(Work::collation).collect();
        }
        terms.collection_id = terms.collection_id.or(self.expected_collection(places));
        if works().any(|work| work.restricting_index().is_some()) {
            terms.restricting_indexes = works().map(Work::restricting_index).collect();
        }
        if self.has_constants {
            terms.constants = works().map(Work::constants).collect();
        }
        WriteCommand {
            namespace: self.options.namespace.clone(),
            session: self.options.session.clone(),
            ordered: self.options.ordered,
            now_ms,
            terms,
            statements,
        }
    }
}

/// Records a statement's changes to its candidates, of which it most likely changes `taken`.
fn note_searched(
    change: &Change,
    draft: &mut Draft,
    found: &SearchResult,
    keys: &[Id],
    taken: Vec<Id>,
) {
    match change.written() {
        None => draft.pending.delete(taken),
        Some(written) => {
            let documents = found.documents.iter().map(|row| -> &RawDocument { row });
            let documents = keys.iter().zip(documents);
            draft.pending.update(documents, &written, &taken);
        }
    }
}

/// Records a statement's changes to the documents whose `_id`s it lists.
fn note_direct(
    change: &mut Change,
    draft: &mut Draft,
    snapshot: &dyn ReadableState,
    options: &WriteOptions,
    environment: &mut Environment<'_>,
) -> Result<(), QueryError> {
    let filter =
        Filter::parse_in(&change.filter, &checking(&options.terms)).map_err(CommandError::from)?;
    let Some(ids) = filter.exact_ids().filter(|_| change.collation.is_empty()) else {
        draft.is_closed = true;
        return Ok(());
    };
    let collection = snapshot.catalog().collection(&options.namespace);
    if change.upsert {
        let own = collection.and_then(|collection| collection.collation.as_ref());
        let context = change.context(options, environment.now_ms, own);
        let inserted = change.upserted(&filter, &context, options, environment);
        let may_vary = |name: &str| change.may_vary(name);
        draft.pending.may_insert(inserted.as_deref().ok(), may_vary);
    }
    let key = |id| keyspace::id_part_of(id).into();
    let Some(written) = change.written() else {
        draft.pending.delete(ids.into_iter().map(key).collect());
        return Ok(());
    };
    for id in ids {
        let stored = match collection {
            Some(collection) => {
                collection.find_by_id(&IdKey::of(id), |key| snapshot.get_key(key))?
            }
            None => None,
        };
        let key: Id = key(id);
        match &stored {
            Some(stored) => {
                let document =
                    RawDocument::from_bytes(&stored.bytes).map_err(DocumentError::from)?;
                let documents = std::iter::once((&key, document));
                draft
                    .pending
                    .update(documents, &written, std::slice::from_ref(&key));
            }
            None => draft.pending.update_unseen(key, &written),
        }
    }
    Ok(())
}

fn keys_of(found: &SearchResult) -> Result<Vec<Id>, DocumentError> {
    let keys = found.documents.iter().map(|row| id_of(row).transpose());
    keys.flatten().collect()
}
