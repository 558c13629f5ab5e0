//! Evaluates one statement on its candidates (the documents that the planner found), and produces
//! the steps that apply performs. A statement is *stale* if it must be planned again.

use std::sync::Arc;

use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError};
use query_language::Context;
use query_language::filter::Filter;
use query_language::resources::MemoryPool;
use query_language::sort::SortSpec;
use query_language::update::{Update, UpdateContext};
use storage_engine::Slice;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::candidates::Candidates;
use super::claim::{self, Guard, Order};
use super::contents::Contents;
use super::early_searches::EarlySearch;
use super::outcomes::Continuation;
use super::view::{Source, View};
use super::{EvaluationOptions, Halt};
use crate::apply::{ValidationWarning, check_size, id_of};
use crate::catalog::time_series::{MeasurementKey, TimeSeries};
use crate::catalog::{IdKey, IndexEntry};
use crate::command::{
    Delta, Digest, EmptyTimestamps, Ending, MatchChange, Operation, ParsedChange, Statement,
    Upsert, WriteCommand, WriteStep,
};
use crate::error::CommandError;
use crate::limits::{ENTRY_BYTES_MAX, RESULTS_BYTES_MAX};
use crate::timestamps::WriteClock;

/// Roughly the size of a step in the log, besides its `_id` and contents.
const STEP_BYTES: usize = 32;
/// An evaluation reports the size of its results whenever they have grown by this much, so it may
/// hold this much even if memory is exhausted.
const CHARGE_STEP_BYTES: usize = 256 << 10;
/// An entry ends once the filters of its early searches hold this much query memory.
const FILTER_BYTES_MAX: usize = 1 << 20;

/// The state of one command's evaluation.
pub(super) struct Evaluator<'a> {
    pub write: &'a WriteCommand,
    pub view: View<'a>,
    clock: &'a WriteClock<'a>,
    options: &'a EvaluationOptions<'a>,
    /// The time for the current document: the last reading of the wall clock.
    pub document_ms: i64,
    /// The statements and candidates so far, in the units of a [`super::Window`].
    pub work: usize,
    /// The steps of the current statement.
    pub steps: Vec<WriteStep>,
    /// The data for resuming the current statement; set only for a `multi` statement.
    pub continuation: Option<Continuation>,
    pub guards: Vec<Guard>,
    pub early_searches: Vec<EarlySearch>,
    /// The query memory that the filters in `early_searches` hold.
    filter_bytes: usize,
    /// For each insert step, true if its document was not recorded in the view.
    pub unrecorded_inserts: Vec<bool>,
    pub validator: Option<Filter>,
    pub warning: Option<ValidationWarning>,
    /// The last auto-increment value that was assigned.
    pub last_number: Option<i64>,
    /// The size of all steps so far.
    entry_bytes: usize,
    /// The size of the results at which it is reported next.
    next_charge_bytes: usize,
    pub has_met_memory_limit: bool,
    /// The position of the last statement that reads documents.
    last_read: Option<usize>,
}

/// An update or a delete, parsed.
struct Change {
    filter: Filter,
    /// A hinted index outside which no document matches.
    index: Option<Arc<IndexEntry>>,
    /// `None` for a delete.
    update: Option<Arc<Update>>,
    multi: bool,
    is_upsert: bool,
}

impl Change {
    fn matches(&self, document: &RawDocument) -> Result<bool, DocumentError> {
        let is_omitted = self.index.as_ref().is_some_and(|it| it.omits(document));
        Ok(!is_omitted && self.filter.try_matches(document)?)
    }
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        write: &'a WriteCommand,
        view: View<'a>,
        clock: &'a WriteClock<'a>,
        options: &'a EvaluationOptions<'a>,
    ) -> Self {
        let reads = |it: &Statement| !matches!(it.operation, Operation::Insert { .. });
        Evaluator {
            last_read: write.statements.iter().rposition(reads),
            write,
            view,
            clock,
            options,
            document_ms: write.now_ms,
            work: 0,
            early_searches: Vec::new(),
            filter_bytes: 0,
            next_charge_bytes: CHARGE_STEP_BYTES,
            has_met_memory_limit: false,
            steps: Vec::new(),
            continuation: None,
            guards: Vec::new(),
            unrecorded_inserts: Vec::new(),
            validator: None,
            warning: None,
            last_number: None,
            entry_bytes: 0,
        }
    }

    /// Whether the entry has reached a size limit, so that further documents belong in the next
    /// one.
    pub(super) fn is_full(&mut self) -> bool {
        self.view.bytes >= ENTRY_BYTES_MAX
            || self.entry_bytes >= RESULTS_BYTES_MAX
            || self.filter_bytes >= FILTER_BYTES_MAX
            || self.options.window.is_filled_by(self.work)
            || self.is_out_of_memory()
    }

    fn is_out_of_memory(&mut self) -> bool {
        let bytes = self.view.held_bytes() + self.entry_bytes;
        if bytes >= self.next_charge_bytes
            && let Some(bytes_max) = self.options.bytes_max
            && let Source::Leader { writer, .. } = &mut self.view.source
        {
            self.next_charge_bytes = bytes + CHARGE_STEP_BYTES;
            self.has_met_memory_limit = writer.charge(bytes) > Some(bytes_max);
            return self.has_met_memory_limit;
        }
        false
    }

    /// Whether any statement is an update or a delete.
    pub(super) fn reads_documents(&self) -> bool {
        self.last_read.is_some()
    }

    /// Reads the wall clock. Call after the document is latched, so that its times never go back.
    fn current_ms(&mut self) -> i64 {
        if let Some(wall_ms) = self.options.wall_ms {
            self.document_ms = wall_ms();
        }
        self.document_ms
    }

    pub(super) fn evaluate(&mut self, position: usize) -> Result<Ending, Halt> {
        let write = self.write;
        if self.view.collection.as_ref().is_some_and(|it| it.is_view()) {
            let namespace = write.namespace.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let has_later_reads = self.last_read.is_some_and(|last| last > position);
        self.view.unique_keys.take_if(|_| !has_later_reads);
        let operation = &write.statements[position].operation;
        let (filter, named, multi, upsert, ending) = match operation {
            Operation::Insert { document } => {
                let filled = self.fill_timestamps(document, true);
                self.insert(filled.unwrap_or_else(|| document.clone()), has_later_reads)?;
                return Ok(Ending::Inserted);
            }
            Operation::Update {
                filter,
                candidates,
                multi,
                upsert,
                image,
                ..
            } => {
                let ending = Ending::Updated(*image);
                (filter, candidates, *multi, upsert.as_ref(), ending)
            }
            Operation::Delete {
                filter,
                candidates,
                multi,
                image,
            } => (filter, candidates, *multi, None, Ending::Deleted(*image)),
        };
        let context = self.context(position, named)?;
        let seed = write.terms.seed_of(write.statements[position].statement_id);
        // The filter must see the same random numbers for each document as the search did.
        let filter_context = context.clone().with_repeatable_random(seed);
        let index_id = write
            .terms
            .restricting_indexes
            .get(position)
            .copied()
            .flatten();
        let index = index_id.and_then(|id| self.view.collection.as_ref()?.index_by_id(id).cloned());
        if index_id.is_some() && index.is_none() && named.is_empty() {
            // The index was dropped since the search, so the listed `_id`s cannot be tested.
            return Ok(Ending::Rejected);
        }
        let none = ParsedChange::default();
        let known = write.terms.parsed.get(position).unwrap_or(&none);
        let (parsed, filter_bytes) =
            MemoryPool::measure(|| known.filter.or_parse(filter, &filter_context));
        let change = Change {
            index,
            filter: parsed?,
            update: self.parse_update(position, known, context)?,
            multi,
            is_upsert: upsert.is_some(),
        };
        let candidates = self.candidates(position, &change, filter, named, &filter_context)?;
        let Some(candidates) = candidates else {
            return Ok(Ending::Rejected);
        };
        // With `$near`, a write of any match can change which one is nearest.
        let takes_nearest = || !multi && change.filter.near().is_some();
        if self.is_searched_early(position) && (candidates.may_miss_matches || takes_nearest()) {
            if !self.can_guard(position) {
                return Ok(Ending::Rejected);
            }
            self.filter_bytes += usize::try_from(filter_bytes).unwrap_or(0);
            self.early_searches.push(EarlySearch {
                position,
                filter: change.filter.clone(),
                collation: filter_context.collation().cloned(),
                candidates: if multi {
                    candidates.keys.clone()
                } else {
                    Vec::new()
                },
            });
        }
        let (is_by_id, may_be_stale) = (!candidates.keys.is_empty(), candidates.may_be_stale);
        let Some(matched) = self.change_matches(&change, candidates)? else {
            return Ok(Ending::Unfinished);
        };
        if matched == 0 && may_be_stale && (change.is_upsert || !multi) {
            return Ok(Ending::Rejected);
        }
        if let (0, Some(upsert), Some(update)) = (matched, upsert, &change.update) {
            let document = self.upserted(position, &change.filter, update, upsert)?;
            let is_whole = update.is_replacement() || write.terms.supplied;
            let document = self
                .fill_timestamps(&document, is_whole)
                .unwrap_or(document);
            self.insert(document, is_by_id || has_later_reads)?;
        }
        Ok(ending)
    }

    /// Whether other clients' writes can precede the statement, but follow its search.
    fn is_searched_early(&self, position: usize) -> bool {
        let from = self.write.terms.searched_early_from;
        matches!(self.view.source, Source::Leader { .. }) && from.is_some_and(|it| position >= it)
    }

    /// Whether an early search can be compared with those writes, and is not yet known to be stale.
    fn can_guard(&self, position: usize) -> bool {
        matches!(&self.view.source, Source::Leader { writer, watch: Some(watch), .. }
            if watch.target.id == self.view.writes.target.id
                && writer.stale_from.is_none_or(|from| position < from))
    }

    /// The statement's expression context.
    fn context(&self, position: usize, named: &[RawBson]) -> Result<Context, DocumentError> {
        let (write, collection) = (self.write, self.view.collection.as_deref());
        let collation = match write.terms.collations.get(position) {
            Some(given) if !given.is_empty() => Collation::parse(given)?,
            _ => collection.and_then(|collection| collection.collation.clone()),
        };
        // Mix the first candidate into the seed, so that a statement that is split across entries
        // does not repeat its random numbers in each.
        let first = named.first().map(|id| IdKey::of(id.as_raw_bson_ref()));
        let seed = write.terms.seed_of(write.statements[position].statement_id);
        let seed = xxh3_64_with_seed(first.as_ref().map_or(&[], IdKey::as_bytes), seed);
        Ok(Context::at(write.request_ms(), seed)
            .with_constants(&write.terms.variables)
            .with_collation(collation)
            .with_text(collection.and_then(|collection| collection.text_rules())))
    }

    fn parse_update(
        &self,
        position: usize,
        known: &ParsedChange,
        mut context: Context,
    ) -> Result<Option<Arc<Update>>, DocumentError> {
        let Operation::Update {
            filter,
            update,
            array_filters,
            multi,
            upsert,
            ..
        } = &self.write.statements[position].operation
        else {
            return Ok(None);
        };
        let update = update.as_raw_bson_ref();
        if let Some(series) = self.series() {
            series.check_update(filter, update, *multi, upsert.is_some())?;
        }
        if let Some(constants) = self.write.terms.constants.get(position) {
            context = context.with_constants(constants);
        }
        (known.update.or_parse(update, array_filters, &context)).map(Some)
    }

    fn series(&self) -> Option<&TimeSeries> {
        self.view.collection.as_ref()?.time_series()
    }

    /// The documents on which to evaluate the statement; `None` if it is stale.
    fn candidates(
        &mut self,
        position: usize,
        change: &Change,
        filter: &RawDocument,
        named: &[RawBson],
        context: &Context,
    ) -> Result<Option<Candidates>, Halt> {
        if self.series().is_some() {
            // A delete without candidates is stale: the planner skipped the search and relied on
            // the filter's `_id`s, but measurements are not stored by `_id`.
            let is_searched = !named.is_empty() || change.update.is_some();
            return Ok(is_searched.then(|| Candidates::of_measurements(named)));
        }
        let keys: Vec<IdKey> = named
            .iter()
            .map(|id| IdKey::of(id.as_raw_bson_ref()))
            .collect();
        let collection = self.view.collection.clone();
        if let Some(claims) = &self.write.terms.claims
            && let Some(Some(plan)) = claims.orders.get(position)
            && (collection.is_some() || plan.needs_match)
        {
            // The collection was dropped since the search, so an upsert must be planned again.
            let Some(collection) = &collection else {
                return Ok(None);
            };
            let order = Order {
                filter: change.filter.clone(),
                sort: SortSpec::parse(&plan.sort)?.with_collation(context.collation()),
                collection: collection.clone(),
            };
            // Only the last statement may pick a document that is not a candidate, because the
            // later ones were planned on the assumption that it takes a candidate.
            let may_pick_unnamed = claims.may_pick_unnamed && position + 1 == claims.orders.len();
            let pick = claim::pick(&mut self.view, order, plan, &keys, may_pick_unnamed)?;
            return Ok(pick.map(|pick| self.take(pick, change)));
        }
        let uncollated;
        let mut listed = change.filter.exact_ids();
        if listed.is_none()
            && named.is_empty()
            && collection.is_some_and(|it| it.collation.is_some())
        {
            // The planner skips the search if the filter lists its `_id`s, without knowing the
            // collection's collation. If the collation makes another `_id` match, the statement
            // needs a search after all.
            uncollated = Filter::parse_in(filter, &context.clone().with_collation(None))?;
            listed = uncollated.exact_ids();
            for id in listed.iter().flatten() {
                if self.matches_other_spelling(*id, change)? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(Candidates::new(keys, named, listed, change.multi)))
    }

    fn take(&mut self, pick: claim::Pick, change: &Change) -> Candidates {
        for (id, document) in pick.passed {
            self.skip(id, document.as_deref(), None);
        }
        self.guards.extend(pick.guard);
        let (key, picked) = pick.first.unzip();
        Candidates {
            // The pick ignores the hinted index, which the document may have left.
            may_be_stale: key.is_some() && change.index.is_some(),
            keys: key.into_iter().collect(),
            picked,
            ..Candidates::default()
        }
    }

    /// Whether the filter matches a document whose `_id` differs from `id`, but equals it under the
    /// collection's collation.
    fn matches_other_spelling(
        &mut self,
        id: RawBsonRef<'_>,
        change: &Change,
    ) -> Result<bool, Halt> {
        let collection = self.view.collection.clone().expect("it has a collation");
        let state = self.view.applied();
        let found = collection.equivalent_id(id, |key| state.get_key(key));
        let found = found.map_err(Halt::Fault)?;
        self.steps.push(WriteStep::Equivalent {
            id: id.into(),
            found: found.clone(),
        });
        let Some(other) = found else {
            return Ok(false);
        };
        let document = self.view.read(&other)?;
        self.skip(other, document.as_deref(), None);
        Ok(document.map_or(Ok(false), |it| change.matches(raw(&it)?))?)
    }

    /// Returns the number of matches; `None` if the later candidates need another entry.
    fn change_matches(
        &mut self,
        change: &Change,
        mut candidates: Candidates,
    ) -> Result<Option<u64>, Halt> {
        let is_series = self.series().is_some();
        self.continuation = change.multi.then(|| Continuation {
            names: candidates.names,
            is_delete: change.update.is_none(),
            is_upsert: change.is_upsert,
            ..Continuation::default()
        });
        let mut matched = 0;
        // To save reads, the leader may assume the versions that the search has read. An upsert may
        // not: without a match it starts again, and would keep failing on the same outdated
        // version.
        let may_assume = matches!(self.view.source, Source::Leader { .. }) && !change.is_upsert;
        let mut searched: &[Slice] = &[];
        for (place, id) in candidates.keys.into_iter().enumerate() {
            // An upsert cannot be split before its first match, because a single entry must decide
            // whether it inserts.
            let may_stop = change.multi && place > 0 && (matched > 0 || !change.is_upsert);
            if may_stop && (self.view.expects_failure || self.is_full()) {
                return Ok(None);
            }
            let assumed = searched
                .get(place)
                .map(|it| (it, self.write.terms.searched_at));
            let read = match candidates.picked.take() {
                Some(picked) => self.view.latch(&id).map(|_| (Some(picked), None)),
                None => self.view.read_or_assume(&id, assumed),
            };
            // The first candidate is always read, so that every entry makes progress. The search's
            // versions of the other candidates are used only if the first is unchanged; otherwise
            // they have probably changed too.
            if let (0, true, Ok((Some(first), _))) = (place, may_assume, &read)
                && self.write.terms.searched.first().map(|it| &it[..]) == Some(&first[..])
            {
                searched = &self.write.terms.searched;
            }
            let outcome = read.and_then(|(document, read_at)| {
                if let Some(continuation) = &mut self.continuation
                    && document.is_none()
                    && is_series
                {
                    continuation.vanished.push(place);
                }
                self.change_if_match(change, id, document, read_at)
            });
            match outcome {
                // Propose the steps so far, which releases their latches.
                Err(Halt::Busy(_)) if may_stop => return Ok(None),
                outcome => matched += u64::from(outcome?),
            }
            match &mut self.continuation {
                Some(continuation) => {
                    continuation.ends.push(self.steps.len());
                    self.work += 1;
                }
                None if matched > 0 => break,
                None => {}
            }
        }
        Ok(Some(matched))
    }

    fn change_if_match(
        &mut self,
        change: &Change,
        id: IdKey,
        document: Option<Contents>,
        read_at: Option<u64>,
    ) -> Result<bool, Halt> {
        let Some(before) = document else {
            self.skip(id, None, read_at);
            return Ok(false);
        };
        let (steps_before, versions_before) = (self.steps.len(), self.view.writes.versions.len());
        match self.change_of(change, &id, raw(&before)?) {
            Ok(Some(change)) => {
                let digest = Digest::of_document(&before, self.write.now_ms);
                if self.steps.len() > steps_before {
                    // Check the digest before the step that advances the auto-increment counter,
                    // which must not advance unless the document is as predicted.
                    let (id, digest) = (id.clone(), Some(digest));
                    self.steps.insert(
                        steps_before,
                        WriteStep::Skip {
                            id,
                            digest,
                            read_at,
                        },
                    );
                }
                self.entry_bytes += STEP_BYTES + id.as_bytes().len();
                self.steps.push(WriteStep::Match {
                    id,
                    digest,
                    read_at,
                    change,
                });
                Ok(true)
            }
            // The entry ends here, so the auto-increment counter must not advance.
            Err(busy @ Halt::Busy(_)) => {
                self.steps.truncate(steps_before);
                self.view.writes.versions.truncate(versions_before);
                Err(busy)
            }
            // Record the version that was read: both a mismatch and an error hold only for that
            // version.
            outcome => {
                self.skip(id, Some(&before), read_at);
                outcome.map(|_| false)
            }
        }
    }

    /// Computes the change to one document and records it in the view; `None` if the document does
    /// not match.
    fn change_of(
        &mut self,
        change: &Change,
        id: &IdKey,
        before: &RawDocument,
    ) -> Result<Option<MatchChange>, Halt> {
        if !change.matches(before)? {
            return Ok(None);
        }
        let Some(update) = &change.update else {
            self.view.write(id, before, None)?;
            return Ok(Some(MatchChange::Delete));
        };
        let positional = update
            .is_positional()
            .then(|| change.filter.try_matched_element(before));
        let context = UpdateContext {
            now_ms: self.current_ms(),
            timestamps: Some(self.clock),
            inserting: false,
            matched_element: positional.transpose()?.flatten(),
        };
        let after = update.apply(before, &context)?;
        let filled =
            self.fill_timestamps(after.as_deref().unwrap_or(before), update.is_replacement());
        let after = match filled.or(after) {
            Some(after) => after,
            None if self.series().is_none() && update.rewrites(before, &context) => {
                before.to_owned()
            }
            None => return Ok(Some(MatchChange::Keep)),
        };
        let after = self.complete(after, Some(before))?;
        check_size(&after)?;
        let (diff, is_moved) = match (self.series(), MeasurementKey::parse(id.as_bytes())) {
            (Some(series), Some(key)) => (
                None,
                series.id_part(&after, key.record_id)? != id.as_bytes(),
            ),
            _ => {
                let rules = self.view.collection.as_ref().map(|it| &it.rules);
                let generated = rules.map(|it| it.generated_fields()).unwrap_or_default();
                (update.diff(before, &after, &context, &generated), false)
            }
        };
        let diff_bytes = diff
            .as_ref()
            .map_or(&[][..], |it| it.as_document().as_bytes());
        let delta = Delta::between(before.as_bytes(), diff_bytes, after.as_bytes());
        self.entry_bytes += delta.bytes() + diff_bytes.len();
        self.view.write(id, before, (!is_moved).then_some(after))?;
        Ok(Some(MatchChange::Update { delta, diff }))
    }

    /// The document with its empty timestamps filled in; `None` if it stays as it is. `is_whole`
    /// means that the client gave the document, rather than an update that computes it.
    fn fill_timestamps(&self, document: &RawDocument, is_whole: bool) -> Option<RawDocumentBuf> {
        match self.write.terms.empty_timestamps {
            EmptyTimestamps::Keep => None,
            EmptyTimestamps::Fill if !is_whole => None,
            EmptyTimestamps::Fill | EmptyTimestamps::FillAlways => self.clock.fill(document),
        }
    }

    fn skip(&mut self, id: IdKey, document: Option<&[u8]>, read_at: Option<u64>) {
        let digest = document.map(|it| Digest::of_document(it, self.write.now_ms));
        self.entry_bytes += STEP_BYTES + id.as_bytes().len();
        self.steps.push(WriteStep::Skip {
            id,
            digest,
            read_at,
        });
    }

    /// The document that an upsert inserts.
    fn upserted(
        &mut self,
        position: usize,
        filter: &Filter,
        update: &Update,
        upsert: &Upsert,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let terms = &self.write.terms;
        let constants = terms.constants.get(position).filter(|_| terms.supplied);
        if let Some(Ok(supplied)) = constants.map(|it| it.get_document("new")) {
            document::validate::document(supplied)?;
            return with_id_first(supplied);
        }
        let context = UpdateContext {
            now_ms: self.current_ms(),
            timestamps: Some(self.clock),
            inserting: true,
            matched_element: None,
        };
        update.upsert(filter, upsert.generated_id.clone(), &context)
    }

    /// Adds an insert step. Apply checks uniqueness, so the `_id` is latched and looked up only if
    /// `is_read`: other statements may read the new document before it is applied.
    fn insert(&mut self, document: RawDocumentBuf, is_read: bool) -> Result<(), Halt> {
        let document = self.complete(document, None)?;
        check_size(&document)?;
        let mut is_recorded = false;
        if is_read && self.series().is_none() {
            let id = IdKey::of(id_of(&document)?);
            let is_new = self.view.read(&id)?.is_none();
            self.view.check_not_held(&id)?;
            is_recorded = is_new && self.view.insert(id, &document)?;
        } else if self.view.was_blocked()
            && let Some(id) = IdKey::of_document(document.as_bytes())
        {
            self.view.latch(&id)?;
            self.view.check_not_held(&id)?;
        }
        self.entry_bytes += STEP_BYTES + document.as_bytes().len();
        self.unrecorded_inserts.push(!is_recorded);
        self.steps.push(WriteStep::Insert(document));
        Ok(())
    }
}

fn with_id_first(document: &RawDocument) -> Result<RawDocumentBuf, DocumentError> {
    let mut ordered = RawDocumentBuf::new();
    ordered.append(bson::raw::cstr!("_id"), id_of(document)?);
    for element in document {
        let (name, value) = element?;
        if name != "_id" {
            ordered.append(name, value);
        }
    }
    Ok(ordered)
}

fn raw(stored: &[u8]) -> Result<&RawDocument, DocumentError> {
    Ok(RawDocument::from_bytes(stored)?)
}
