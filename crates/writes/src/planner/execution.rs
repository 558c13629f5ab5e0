//! Executes statements. Each is parsed, searched and evaluated in turn, and
//! as many as possible share a log entry.
//!
//! The first statement of an entry is parsed and searched before the evaluation begins, because that
//! may take long or wait for memory. The result is kept while the statement waits for a lock. The
//! later ones run while the earlier ones hold latches, so their searches give way to waiters,
//! unless `scans` has made them in advance.

use std::sync::Arc;

use query::{Interrupt, QueryError};
use query_language::resources::MemoryPool;
use state_machine::catalog::time_series::Candidate;
use state_machine::{CollectionEntry, CommandError, ReadableState};

use super::prepared::{FirstTargets, Parsed};
use super::scans::SCAN_EXAMINED_MIN;
use super::{COMMAND_EXAMINED_MAX, Step, WritePlanner};
use crate::bulk::{
    COMMAND_BYTES_MAX, CheckBudget, KEPT_BYTES_MAX, Proposed, Search, nothing_matched,
};
use crate::evaluate::{Chain, Evaluator, ParsedChange, Targets, WriteHeader};
use crate::invariants;
use crate::outcome::StatementOutcome;
use crate::request::Environment;
use crate::statement::{Change, Work};

/// Once its later searches have examined this many index entries and documents, an entry ends if another
/// writer waits for it.
const LATCHED_EXAMINED_MAX: u64 = 4_096;

/// What the searches of an entry's later statements share.
struct LaterSearches {
    interrupt: Interrupt,
    /// `None` in a transaction.
    budget: Option<Arc<CheckBudget>>,
}

impl LaterSearches {
    fn new(owner: Interrupt, evaluator: &Evaluator<'_>) -> LaterSearches {
        let budget = (evaluator.latch_probe()).map(|it| CheckBudget::new(owner.clone(), Some(it)));
        let interrupt = budget.clone().map_or(owner, Interrupt::of);
        LaterSearches { interrupt, budget }
    }
}

impl Change {
    /// Completes the targets of the next attempt, and keeps what a continuation of it needs.
    fn aim(&mut self, targets: &mut Targets, environment: &mut Environment<'_>) {
        targets.upsert = self.arm(&targets.ids, environment);
        self.index_id = targets.index_id;
    }
}

impl WritePlanner {
    /// Parses and searches the first open statement. `None` if it needs no entry, or must begin again.
    pub(super) fn prepare_first(
        &mut self,
        environment: &mut Environment<'_>,
    ) -> Result<Option<Step>, QueryError> {
        let (place, collection) = (self.bulk.first_open, self.collection.clone());
        let prepared = match &self.bulk.work[place] {
            Work::Refused(error) => Err(error.clone()),
            Work::Insert(_) => self.bulk.prepare_insert(place, environment).map(drop),
            Work::Change(_) => self.parse_first(collection.as_ref()),
        };
        if let Err(error) = prepared {
            self.bulk.finish_search(StatementOutcome::Failed(error));
            return Ok(None);
        }
        if self.bulk.snapshot.is_none() && self.bulk.needs_snapshot() {
            return Ok(Some(Step::NeedSnapshot));
        }
        let (snapshot, examined) = (self.bulk.snapshot.clone(), self.bulk.examined());
        let mut first = FirstTargets::default();
        if self.bulk.search.is_some() {
            let filter = self.parsed.as_ref().map(|it| &it.change.filter);
            let Some(targets) = self.bulk.next_targets(filter, environment)? else {
                return Ok(None);
            };
            (first.targets, first.is_alone) = (targets, true);
        } else if let Some(snapshot) = snapshot.as_deref() {
            if let Err(error) = self.bulk.check_not_a_view(snapshot) {
                self.bulk.finish(place, StatementOutcome::Failed(error));
                return Ok(None);
            }
            self.bulk.bind_projection(snapshot, environment.now_ms);
            if matches!(&self.bulk.work[place], Work::Change(it) if !it.is_direct()) {
                let Some(targets) = self.search_first(snapshot)? else {
                    return Ok(None);
                };
                first.targets = targets;
                // `_id` does not identify a measurement, so the entry's own writes cannot be tracked.
                first.is_alone = snapshot
                    .catalog()
                    .time_series(self.bulk.namespace())
                    .is_some();
            }
            first.allows_searches = !first.is_alone;
            // A stale statement may hold a pause or a reservation, for which others wait.
            let is_scan = self.bulk.examined() - examined >= SCAN_EXAMINED_MIN;
            if first.allows_searches && is_scan && self.bulk.stale_attempts == 0 {
                first.scanned = self.scan_ahead(snapshot, examined)?;
            }
        }
        if let Work::Change(change) = &mut self.bulk.work[place] {
            change.aim(&mut first.targets, environment);
        }
        let is_searched = first.targets.is_searched;
        first.collection_id = self
            .bulk
            .expected_collection(&[place])
            .filter(|_| is_searched);
        first.examined = self.bulk.examined() - examined;
        self.first = Some(first);
        self.bulk.in_flight = match self.bulk.search {
            Some(_) => Proposed::Chunk,
            None => Proposed::Statements(Vec::new()),
        };
        Ok(Some(Step::Evaluate))
    }

    fn parse_first(
        &mut self,
        collection: Option<&Arc<CollectionEntry>>,
    ) -> Result<(), CommandError> {
        if !(self.parsed.as_ref()).is_some_and(|it| it.is_valid_for(collection)) {
            let (change, bytes) =
                MemoryPool::measure(|| self.parse(self.bulk.first_open, collection));
            self.parsed = Some(Parsed {
                place: self.bulk.first_open,
                change: change?,
                bytes: u64::try_from(bytes).unwrap_or(0),
                collection: collection.cloned(),
            });
        }
        Ok(())
    }

    pub(super) fn parse(
        &mut self,
        place: usize,
        collection: Option<&Arc<CollectionEntry>>,
    ) -> Result<ParsedChange, CommandError> {
        self.parses += 1;
        let change = self.bulk.work[place].change_mut();
        change.parse_for(collection.map(|it| &**it), &self.bulk.options, self.parses)
    }

    /// `None` if the statement has finished, or continues in chunks.
    fn search_first(&mut self, state: &dyn ReadableState) -> Result<Option<Targets>, QueryError> {
        let place = self.bulk.first_open;
        let series = state.catalog().time_series(self.bulk.namespace());
        let change = self.bulk.work[place].change();
        if let Some(Err(error)) = series.map(|it| change.check_on(it)) {
            self.bulk
                .finish(place, StatementOutcome::Failed(error.into()));
            return Ok(None);
        }
        let is_alone = place + 1 == self.bulk.work.len() || series.is_some();
        let parsed = &self.parsed.as_ref().expect("it is parsed").change;
        let found = match change.multi && is_alone {
            true => Ok(None),
            false => self.find_targets(place, parsed, state, self.bulk.counted_interrupt()),
        };
        let mut targets = match found {
            Ok(Some(targets)) => targets,
            Ok(None) => {
                self.bulk.search = Some(Search::default());
                return Ok(None);
            }
            // A retry is answered from the session's record, even if the index that its search
            // needs has since been dropped.
            Err(QueryError::Command(_)) if self.bulk.is_recorded(place, state)? => Targets {
                is_searched: true,
                ..Targets::default()
            },
            Err(QueryError::Command(error)) => {
                self.bulk.finish(place, StatementOutcome::Failed(error));
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        // A statement of a retryable write is proposed even without a match, because a retry must
        // be answered from the session's record.
        if targets.ids.is_empty() && !change.upsert && self.bulk.options.session.is_none() {
            let outcome = nothing_matched(change);
            self.bulk.finish(place, outcome);
            return Ok(None);
        }
        if series.is_some() {
            targets.documents.clear();
            if targets.ids.is_empty() {
                targets.ids.push(Candidate::NoMatch.encode());
            }
        }
        Ok(Some(targets))
    }

    /// Searches for a statement's documents; `None` if it affects too many to share an entry.
    pub(super) fn find_targets(
        &self,
        place: usize,
        parsed: &ParsedChange,
        state: &dyn ReadableState,
        interrupt: Interrupt,
    ) -> Result<Option<Targets>, QueryError> {
        let change = self.bulk.work[place].change();
        let mut request = change.search(&self.bulk.options, self.request_ms());
        (request.parsed_filter, request.interrupt) = (Some(parsed.filter.clone()), interrupt);
        let restriction = query::restricting_index(state, &request);
        let found = self.bulk.find_candidates(place, state, request)?;
        let first = found.documents.into_iter().next();
        let first = first.filter(|it| it.as_bytes().len() <= KEPT_BYTES_MAX);
        Ok((!change.multi || !found.is_cut).then(|| Targets {
            ids: found.ids,
            is_searched: true,
            is_cut: found.is_cut,
            documents: Vec::from_iter(first.map(|it| it.into_slice())),
            read_at: Some(state.as_of()),
            is_hinted: change.hint.is_some(),
            index_id: restriction.map(|(index, _)| index.id),
            ..Targets::default()
        }))
    }

    /// After [`Step::Evaluate`], the header of the entry.
    pub(super) fn header(&self, now_ms: i64) -> WriteHeader {
        let (options, first) = (
            &self.bulk.options,
            self.first.as_ref().expect("it is prepared"),
        );
        let mut header = WriteHeader::new(options.namespace.clone(), &options.terms, now_ms);
        (header.session, header.ordered) = (options.session.clone(), options.ordered);
        let lowest_id = self.lowest_ids.get(self.bulk.first_open).copied();
        header.lowest_id = lowest_id.unwrap_or(self.bulk.statement_id(self.bulk.first_open));
        header.collection_id = header.collection_id.or(first.collection_id);
        let has_followers = !first.is_alone && self.bulk.first_open + 1 < self.bulk.work.len();
        header.chain =
            (has_followers && self.last_change >= Some(self.bulk.first_open)).then_some(Chain {
                stores_documents: !self.bulk.only_deletes(),
                has_searches: first.allows_searches,
            });
        header
    }

    /// After [`Step::Evaluate`], adds the next statements to an entry.
    pub(super) fn add_statements(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        let first = self.first.as_mut().expect("it is prepared");
        if evaluator.collection().map(Arc::as_ptr) != self.collection.as_ref().map(Arc::as_ptr) {
            first.scanned.clear();
        }
        let last_scanned = first.scanned.keys().next_back().copied();
        self.add_first(evaluator, environment)?;
        self.parsed.take_if(|it| !it.is_small());
        if self.bulk.in_flight == Proposed::Chunk {
            return Ok(());
        }
        // A suspended statement must continue on this collection.
        self.bulk.collection_id = evaluator.collection().map(|it| it.id);
        let first = self.first.as_ref().expect("it is prepared");
        let end = if first.is_alone {
            0
        } else {
            self.bulk.work.len()
        };
        let (examined_first, examined_before) = (first.examined, self.bulk.examined());
        let searches = (first.allows_searches && self.bulk.first_open + 1 < end)
            .then(|| LaterSearches::new(self.bulk.counted_interrupt(), evaluator));
        // A transaction has reserved auto-increment values for the expected statements only.
        let statements_max = match evaluator.is_isolated() {
            true => self.statements_max,
            false => self.contested_max,
        };
        let (mut places, mut bytes) = (
            vec![self.bulk.first_open],
            self.bulk.work[self.bulk.first_open].bytes(),
        );
        for place in self.bulk.first_open + 1..end {
            if self.bulk.outcomes[place].is_some() {
                continue;
            }
            let examined = self.bulk.examined() - examined_before;
            let examined_ahead = examined_first * u64::from(Some(place) > last_scanned);
            let budget = searches.as_ref().and_then(|it| it.budget.as_ref());
            let has_room = places.len() < statements_max
                && bytes < COMMAND_BYTES_MAX
                && examined_ahead + examined <= COMMAND_EXAMINED_MAX
                && !(examined > LATCHED_EXAMINED_MAX
                    && budget.is_some_and(|it| it.delays_others()))
                && !self.bulk.suspended.contains_key(&place)
                && evaluator.has_room();
            if !has_room || !self.add_later(place, evaluator, searches.as_ref(), environment)? {
                break;
            }
            places.push(place);
            bytes += self.bulk.work[place].bytes();
        }
        invariants::entry_follows_places(evaluator.statement_count(), &places);
        self.bulk.in_flight = Proposed::Statements(places);
        Ok(())
    }

    fn add_first(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        let (place, id) = (
            self.bulk.first_open,
            self.bulk.statement_id(self.bulk.first_open),
        );
        let is_alone = self.first.as_ref().is_some_and(|it| it.is_alone);
        evaluator.expect_reads(!is_alone && self.last_change > Some(place));
        if !matches!(self.bulk.work[place], Work::Change(_)) {
            return self.add_insert(place, evaluator, environment);
        }
        if evaluator.add_if_recorded(id) {
            return Ok(());
        }
        let collection = evaluator.collection().cloned();
        let parsed = self.parse_first(collection.as_ref());
        self.collection.clone_from(&collection);
        let targets = &self.first.as_ref().expect("it is prepared").targets;
        let series = collection.as_ref().and_then(|it| it.time_series());
        let checked = series.map_or(Ok(()), |it| self.bulk.work[place].change().check_on(it));
        match (
            parsed.and(checked.map_err(CommandError::from)),
            &self.parsed,
        ) {
            (Err(error), _) => evaluator.fail(id, error)?,
            (Ok(()), Some(parsed)) => evaluator.change(id, &parsed.change, targets)?,
            (Ok(()), None) => unreachable!("it is parsed"),
        }
        Ok(())
    }

    fn add_insert(
        &mut self,
        place: usize,
        evaluator: &mut Evaluator<'_>,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        let id = self.bulk.statement_id(place);
        if evaluator.add_if_recorded(id) {
            return Ok(());
        }
        // The first statement has been validated already.
        let document = match &self.bulk.work[place] {
            Work::Insert(document) if place == self.bulk.first_open => Ok(document),
            _ => self.bulk.prepare_insert(place, environment),
        };
        Ok(match document {
            // Keep a copy: apply may end before it reaches this statement.
            Ok(document) => evaluator.insert(id, document.clone()),
            Err(error) => evaluator.fail(id, error),
        }?)
    }

    /// Returns false if the statement must wait for the next entry. Without `searches`, that is so for
    /// every statement that needs a search.
    fn add_later(
        &mut self,
        place: usize,
        evaluator: &mut Evaluator<'_>,
        searches: Option<&LaterSearches>,
        environment: &mut Environment<'_>,
    ) -> Result<bool, QueryError> {
        let id = self.bulk.statement_id(place);
        evaluator.expect_reads(self.last_change > Some(place));
        if !matches!(self.bulk.work[place], Work::Change(_)) {
            return self
                .add_insert(place, evaluator, environment)
                .map(|()| true);
        }
        if evaluator.add_if_recorded(id) {
            return Ok(true);
        }
        if evaluator
            .collection()
            .is_some_and(|it| it.time_series().is_some())
        {
            return Ok(false);
        }
        if let Some((parsed, found)) = self.first.as_ref().and_then(|it| it.scanned.get(&place)) {
            let (change, mut targets) = (self.bulk.work[place].change_mut(), found.clone());
            let is_valid = evaluator.reconcile(parsed, &change.filter, &mut targets);
            if is_valid {
                change.aim(&mut targets, environment);
                evaluator.change(id, parsed, &targets)?;
            }
            return Ok(is_valid);
        }
        let parsed = match self.parse(place, evaluator.collection()) {
            Ok(parsed) => parsed,
            Err(error) => return Ok(evaluator.fail(id, error).map(|()| true)?),
        };
        let (change, mut targets) = (self.bulk.work[place].change(), Targets::default());
        if !change.is_direct() {
            let Some((searches, state)) = searches.zip(evaluator.searchable()) else {
                return Ok(false);
            };
            let budget = searches.budget.as_ref().inspect(|it| it.start());
            targets = match self.find_targets(place, &parsed, state, searches.interrupt.clone()) {
                Ok(Some(targets)) => targets,
                Ok(None) => return Ok(false),
                Err(QueryError::Interrupted(_)) if budget.is_some_and(|it| it.is_spent()) => {
                    return Ok(false);
                }
                // The error may come from a document that the entry has changed or deleted.
                Err(QueryError::Command(_))
                    if evaluator.has_written() && change.may_fail_on_data() =>
                {
                    return Ok(false);
                }
                Err(QueryError::Command(error)) => {
                    return Ok(evaluator.fail(id, error).map(|()| true)?);
                }
                Err(error) => return Err(error),
            };
            if !evaluator.reconcile(&parsed, &change.filter, &mut targets) {
                return Ok(false);
            }
        }
        self.bulk.work[place]
            .change_mut()
            .aim(&mut targets, environment);
        evaluator.change(id, &parsed, &targets)?;
        Ok(true)
    }
}
