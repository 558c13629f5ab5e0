//! Decides which statements of a write form its next command.

mod claims;

use std::collections::BTreeMap;

use bson::{RawBson, RawDocumentBuf};
use document::Edition;
use query::QueryError;
use state_machine::catalog::time_series::Candidate;
use state_machine::{
    ClaimOrder, Claims, CommandError, Operation, ReadableState, Reply, Statement, WriteCommand,
};
use writes::bulk::{
    COMMAND_BYTES_MAX, COMMAND_STATEMENTS_MAX, Proposed, Reached, Search, collect, nothing_matched,
};
use writes::statement::{Change, Work, checking};
use writes::{Bulk, Environment, StatementOutcome};

use crate::restriction::Restriction;
use crate::statement::{check_edition, operation};
use claims::{PreviousSearch, journal_position};

/// A command ends once apply would copy this many bytes to stem its `$text` filters, so that other
/// writes get their turn.
const COMMAND_STEMMING_COST_MAX: u64 = 1 << 28;

/// The next action for the caller of a [`LegacyPlanner`].
#[derive(Debug)]
pub enum LegacyStep {
    /// Supply a snapshot with every write that has finished so far ([`Bulk::set_snapshot`]).
    NeedSnapshot,
    /// Propose this command, and supply its reply.
    Propose(Box<WriteCommand>),
    /// The write is complete; take the outcome.
    Finished,
}

/// Plans one write, command by command.
#[derive(Debug)]
pub struct LegacyPlanner {
    /// The statements and their outcomes.
    pub bulk: Bulk,
    /// Whether the statements have had the checks that need no data.
    is_checked: bool,
    /// Whether any statement has its own constants for its update pipeline.
    has_constants: bool,
    /// The limit on the statements of the next command.
    statements_max: usize,
    /// The hinted indexes that may omit matches, by the position of their statement.
    restrictions: BTreeMap<usize, Restriction>,
    /// The last search of a claim, kept for its retry if it was expensive.
    previous_search: Option<PreviousSearch>,
}

/// A command under construction.
#[derive(Default)]
struct Draft {
    operations: Vec<Operation>,
    /// The positions of `operations` in the write.
    places: Vec<usize>,
    claims: Option<Claims>,
    bytes: usize,
    stemming_cost: u64,
}

impl LegacyPlanner {
    /// Plans a write that has not begun. `edition` is the one in which apply will evaluate it. The
    /// search must use the same: with different math functions, it could keep proposing a candidate
    /// that apply rejects.
    pub fn new(mut bulk: Bulk, edition: Edition) -> LegacyPlanner {
        assert!(
            edition <= Edition::LAST_FROZEN,
            "apply evaluates only frozen editions"
        );
        // Index scans do not implement the first edition. The second has the same math functions.
        bulk.options.edition = edition.max(Edition::Second);
        bulk.options.allows_random = false;
        // Every member takes `$$NOW` from the command's own time.
        bulk.options.terms.request_ms = None;
        LegacyPlanner {
            bulk,
            is_checked: false,
            has_constants: false,
            statements_max: COMMAND_STATEMENTS_MAX,
            restrictions: BTreeMap::new(),
            previous_search: None,
        }
    }

    /// Returns the next step. An error ends the whole write; earlier commands are not rolled back.
    pub fn next(&mut self, environment: &mut Environment<'_>) -> Result<LegacyStep, QueryError> {
        if !std::mem::replace(&mut self.is_checked, true) {
            self.check_statements();
        }
        let environment = &mut Environment {
            now_ms: environment.now_ms,
            generate_id: &mut *environment.generate_id,
        };
        while self.bulk.resume() {
            if self.bulk.snapshot.is_none() && self.bulk.needs_snapshot() {
                return Ok(LegacyStep::NeedSnapshot);
            }
            let mut draft = Draft::default();
            if self.bulk.search.is_none() {
                self.add_statements(&mut draft, environment)?;
            } else if let Some(chunk) = self.bulk.next_targets(None, environment)? {
                self.add_change(self.bulk.first_open, chunk.ids, &mut draft, environment);
            }
            if !draft.places.is_empty() {
                // A transaction would otherwise have to copy its writes for every statement.
                self.bulk.snapshot = None;
                return Ok(LegacyStep::Propose(Box::new(
                    self.propose(draft, environment.now_ms),
                )));
            }
        }
        Ok(LegacyStep::Finished)
    }

    /// Supplies the reply to the command; see [`Bulk::applied`].
    pub fn applied(&mut self, reply: Reply) -> Result<(), CommandError> {
        if matches!(&reply, Reply::Write(reply) if reply.results.is_empty()) {
            // The transaction may have restarted and cleared its read set, so search again.
            self.previous_search = None;
        }
        if let Some(Reached {
            proposed,
            answered,
            open,
        }) = self.bulk.applied(reply)?
        {
            self.statements_max = match open {
                // The remaining statements were logged in vain.
                0 if answered < proposed && self.bulk.options.ordered => (2 * answered)
                    .max(proposed / 4)
                    .clamp(1, self.statements_max),
                0 => COMMAND_STATEMENTS_MAX.min(self.statements_max * 2),
                _ => (answered - open).max(1),
            };
        }
        self.restrictions
            .retain(|place, _| self.bulk.outcomes[*place].is_none());
        Ok(())
    }

    /// Call when the statement at `position` in the proposed command is blocked by a locked
    /// document, and none of it has been applied. If it is a direct statement on several `_id`s, it
    /// is converted to a searched one, which names only the documents that match, and the result is
    /// true. The reply must then end before this statement.
    pub fn require_search(&mut self, position: usize) -> bool {
        let Proposed::Statements(places) = &self.bulk.in_flight else {
            return false;
        };
        match &mut self.bulk.work[places[position]] {
            Work::Change(change) if change.listed_ids > 1 && change.is_direct() => {
                change.make_searched();
                true
            }
            _ => false,
        }
    }

    /// Makes the checks that need no data, so that a malformed update never reaches the log.
    fn check_statements(&mut self) {
        for work in &mut self.bulk.work {
            let Work::Change(change) = work else { continue };
            match change.parse(checking(&self.bulk.options.terms), &self.bulk.options) {
                Err(error) => *work = Work::Refused(error),
                Ok(_) => self.has_constants |= !change.constants.is_empty(),
            }
        }
    }

    /// Leaves the draft empty if the statements finish without a command, or if the first open one
    /// turns out to affect many documents.
    fn add_statements(
        &mut self,
        draft: &mut Draft,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        self.previous_search
            .take_if(|it| it.place != self.bulk.first_open);
        if let Some(previous) = &self.previous_search {
            environment.now_ms = previous.now_ms;
        }
        if let Some(snapshot) = self.bulk.snapshot.clone() {
            self.bulk.check_not_a_view(&*snapshot)?;
            self.bulk.bind_projection(&*snapshot, environment.now_ms);
        }
        for place in self.bulk.first_open..self.bulk.work.len() {
            let is_full = draft.places.len() >= self.statements_max
                || draft.bytes >= COMMAND_BYTES_MAX
                || draft.stemming_cost >= COMMAND_STEMMING_COST_MAX;
            if is_full || self.bulk.is_finished() || self.bulk.suspended.contains_key(&place) {
                break;
            }
            if self.bulk.outcomes[place].is_none() && !self.add(place, draft, environment)? {
                break;
            }
        }
        Ok(())
    }

    /// Adds a statement to the draft, finishes it without a command, or leaves it for the next
    /// command. Returns whether another statement may follow.
    fn add(
        &mut self,
        place: usize,
        draft: &mut Draft,
        environment: &mut Environment<'_>,
    ) -> Result<bool, QueryError> {
        let Work::Change(change) = &self.bulk.work[place] else {
            // Keep a copy: the command may end before it reaches this statement.
            let document = match self.bulk.prepare_insert(place, environment) {
                Ok(document) => document.clone(),
                Err(error) => return Ok(self.refuse(place, draft, error)),
            };
            draft.bytes += document.as_bytes().len();
            draft.places.push(place);
            draft.operations.push(Operation::Insert { document });
            return Ok(true);
        };
        match check_edition(change, &self.bulk.options) {
            Ok(cost) => draft.stemming_cost += cost,
            Err(error) => return Ok(self.refuse(place, draft, error)),
        }
        if change.is_direct() {
            self.add_change(place, Vec::new(), draft, environment);
            return Ok(true);
        }
        if draft.places.is_empty()
            && let Some(snapshot) = self.bulk.snapshot.clone()
        {
            match self.add_searched(place, draft, &*snapshot, environment) {
                Err(QueryError::Command(error)) => {
                    self.bulk.finish(place, StatementOutcome::Failed(error))
                }
                other => other?,
            }
        }
        Ok(false)
    }

    /// Fails a statement and returns true. Returns false instead if the write is ordered and the
    /// draft has earlier statements, because one of those might fail first.
    fn refuse(&mut self, place: usize, draft: &Draft, error: CommandError) -> bool {
        let is_its_turn = !self.bulk.options.ordered || draft.places.is_empty();
        if is_its_turn {
            self.bulk.finish(place, StatementOutcome::Failed(error));
        }
        is_its_turn
    }

    fn add_change(
        &mut self,
        place: usize,
        candidates: Vec<RawBson>,
        draft: &mut Draft,
        environment: &mut Environment<'_>,
    ) {
        let change = self.bulk.work[place].change_mut();
        let restriction = self.restrictions.get(&place);
        draft.bytes += change.bytes();
        draft.places.push(place);
        draft
            .operations
            .push(operation(change, restriction, candidates, environment));
    }

    /// Searches for the first open statement, and makes it the only one of the draft.
    fn add_searched(
        &mut self,
        place: usize,
        draft: &mut Draft,
        snapshot: &dyn ReadableState,
        environment: &mut Environment<'_>,
    ) -> Result<(), QueryError> {
        let change = self.bulk.work[place].change();
        let series = snapshot.catalog().time_series(self.bulk.namespace());
        if let Some(series) = series {
            change.check_on(series).map_err(CommandError::from)?;
        }
        let mut request = change.search(&self.bulk.options, environment.now_ms);
        match Restriction::of(snapshot, &request) {
            Some(restriction) => self.restrictions.insert(place, restriction),
            None => self.restrictions.remove(&place),
        };
        if change.multi {
            self.bulk.search = Some(Search::default());
            return Ok(());
        }
        request.interrupt = self.bulk.counted_interrupt();
        let found = if change.is_claim() {
            self.search_claim(place, snapshot, request, environment.now_ms)
        } else {
            self.bulk.find_candidates(place, snapshot, request)
        };
        let mut found = match found {
            // A retry is answered from the session's record, even if the index that its search
            // needs has since been dropped.
            Err(QueryError::Command(_)) if self.bulk.is_recorded(place, snapshot)? => {
                collect(std::iter::empty(), 0)?
            }
            found => found?,
        };
        let change = self.bulk.work[place].change();
        // A statement of a retryable write is proposed even without a match, because a retry must
        // be answered from the session's record.
        if found.ids.is_empty() && !change.upsert && self.bulk.options.session.is_none() {
            let outcome = nothing_matched(change);
            self.bulk.finish(place, outcome);
            return Ok(());
        }
        if let Some(sort) = change.sort.clone() {
            let order = ClaimOrder {
                sort,
                is_complete: !found.is_cut,
                // An upsert inserts only when it is proposed without candidates.
                needs_match: change.upsert && !found.ids.is_empty(),
            };
            draft.claims = Some(Claims {
                planned_at: snapshot.as_of(),
                journal: journal_position(snapshot, self.bulk.namespace())?,
                orders: vec![Some(order)],
                // A hinted index may be sparse or partial and omit a matching document, so with a
                // hint apply must choose among the candidates only.
                may_pick_unnamed: change.hint.is_none(),
            });
        }
        if series.is_some() && found.ids.is_empty() {
            found.ids.push(Candidate::NoMatch.encode());
        }
        self.add_change(place, found.ids, draft, environment);
        Ok(())
    }

    /// Builds the command, whose reply must come next.
    fn propose(&mut self, draft: Draft, now_ms: i64) -> WriteCommand {
        let (options, places) = (&self.bulk.options, draft.places);
        let of_each = |field: fn(&Change) -> &RawDocumentBuf| {
            Vec::from_iter(places.iter().map(|place| match &self.bulk.work[*place] {
                Work::Change(change) => field(change).clone(),
                Work::Insert(_) | Work::Refused(_) => RawDocumentBuf::new(),
            }))
        };
        let is_collated = |place: &usize| matches!(&self.bulk.work[*place], Work::Change(it) if !it.collation.is_empty());
        let mut terms = options.terms.clone();
        if places.iter().any(is_collated) {
            terms.collations = of_each(|change| &change.collation);
        }
        if self.has_constants {
            terms.constants = of_each(|change| &change.constants);
        }
        // A hinted statement is searched, and so is alone.
        if let Some(id) = self
            .restrictions
            .get(&places[0])
            .and_then(Restriction::index_to_test)
        {
            terms.restricting_indexes = vec![Some(id)];
        }
        terms.collection_id = terms
            .collection_id
            .or(self.bulk.expected_collection(&places));
        terms.claims = draft.claims;
        let statements = places
            .iter()
            .zip(draft.operations)
            .map(|(place, operation)| Statement {
                statement_id: self.bulk.statement_id(*place),
                operation,
            });
        let command = WriteCommand {
            namespace: options.namespace.clone(),
            session: options.session.clone(),
            ordered: options.ordered,
            now_ms,
            terms,
            statements: statements.collect(),
        };
        self.bulk.in_flight = match self.bulk.search {
            Some(_) => Proposed::Chunk,
            None => Proposed::Statements(places),
        };
        command
    }
}
