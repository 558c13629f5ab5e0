//! Builds one entry, statement by statement.
//!
//! The first statement always gets a place in the entry, unless it must wait for a lock. A later one
//! that must wait, or that is stale, ends the entry instead. It is then the first of the next.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use query_language::filter::Filter;
use state_machine::command::{Digest, Ending, EvaluatedStatement, WriteResults, WriteStep};
use state_machine::limits::{ENTRY_BYTES_MAX, RESULTS_BYTES_MAX};
use state_machine::{
    CollectionEntry, Command, CommandError, ReadableState, RecordedStatements, StorageFault,
    WriteClock,
};

use super::claim::Guard;
use super::early_searches::EarlySearch;
use super::outcomes::{Continuation, Outcomes};
use super::own_writes::OwnWrites;
use super::request::{ParsedChange, Targets, WriteHeader};
use super::unique_keys::UniqueKeys;
use super::view::{Source, View};
use super::{Evaluated, Evaluation, EvaluationOptions, Halt};
use crate::locks::{LatchKey, LatchProbe};

/// An evaluation reports the size of its results whenever they have grown by this much, so it may
/// hold this much even if memory is exhausted.
const CHARGE_STEP_BYTES: usize = 256 << 10;
/// An entry ends once the filters of its early searches hold this much query memory.
const FILTER_BYTES_MAX: usize = 1 << 20;
/// The bytes that count as much as one document in [`Outcomes::size`].
const SIZE_UNIT_BYTES: usize = 8 << 10;

/// An entry under construction. Add statements for as long as it [has room](Evaluator::has_room).
pub struct Evaluator<'a> {
    pub(super) write: WriteHeader,
    pub(super) view: View<'a>,
    pub(super) clock: WriteClock<'a>,
    pub(super) options: EvaluationOptions<'a>,
    pub(super) statements: Vec<EvaluatedStatement>,
    pub(super) outcomes: Outcomes,
    recorded: RecordedStatements,
    is_ended: bool,
    /// The lock that the first statement must wait for.
    blocked_by: Option<LatchKey>,
    /// Whether a statement after the current one may read documents.
    pub(super) has_later_reads: bool,
    /// The time for the current document: the last reading of the wall clock.
    pub(super) document_ms: i64,
    /// The steps of the current statement.
    pub(super) steps: Vec<WriteStep>,
    /// The data for resuming the current statement; set only for a `multi` statement.
    pub(super) continuation: Option<Continuation>,
    pub(super) guards: Vec<Guard>,
    pub(super) early_searches: Vec<EarlySearch>,
    /// The query memory that the filters in `early_searches` hold.
    pub(super) filter_bytes: usize,
    /// For each insert step, true if its document was not recorded in the view.
    pub(super) unrecorded_inserts: Vec<bool>,
    pub(super) own_writes: Option<OwnWrites>,
    pub(super) validator: Option<Filter>,
    /// The size of all steps so far.
    pub(super) entry_bytes: usize,
    /// The size of the results at which it is reported next.
    next_charge_bytes: usize,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        write: WriteHeader,
        source: Source<'a>,
        clock: WriteClock<'a>,
        options: EvaluationOptions<'a>,
    ) -> Result<Self, StorageFault> {
        let (chain, mut view) = (write.chain, View::new(source, &write.namespace));
        // An ordered write ends at a duplicate key, so no later statement depends on it.
        let is_predictable = |it: &CollectionEntry| {
            it.cap().is_some() || (!write.ordered && UniqueKeys::of(it).is_some())
        };
        let may_predict = chain.is_some_and(|it| it.stores_documents)
            && view.collection.as_deref().is_some_and(is_predictable);
        if may_predict && options.window.predicts {
            view.predict(!write.ordered)?;
        }
        let mut evaluator = Evaluator {
            clock,
            document_ms: write.now_ms,
            write,
            view,
            options,
            statements: Vec::with_capacity(1),
            outcomes: Outcomes {
                may_predict,
                ..Outcomes::default()
            },
            recorded: RecordedStatements::default(),
            is_ended: false,
            blocked_by: None,
            has_later_reads: false,
            steps: Vec::new(),
            continuation: None,
            guards: Vec::new(),
            early_searches: Vec::new(),
            filter_bytes: 0,
            unrecorded_inserts: Vec::new(),
            own_writes: (chain.filter(|it| it.has_searches)).map(|_| OwnWrites::default()),
            validator: None,
            entry_bytes: 0,
            next_charge_bytes: CHARGE_STEP_BYTES,
        };
        // Apply checks the record in any case. Reading it here costs a lookup, and is needed only if a
        // wrong prediction could spoil later statements, or would wait for a lock.
        if chain.is_some() || evaluator.view.was_blocked() {
            evaluator.read_record()?;
        }
        Ok(evaluator)
    }

    fn read_record(&mut self) -> Result<(), StorageFault> {
        if let Some(stamp) = &self.write.session {
            self.recorded =
                RecordedStatements::read(self.view.applied(), stamp, self.write.lowest_id)?;
        }
        Ok(())
    }

    /// The definition with which statements must be parsed. Apply checks that it is unchanged.
    pub fn collection(&self) -> Option<&Arc<CollectionEntry>> {
        self.view.collection.as_ref()
    }

    /// The state in which to search for the next statement; `None` if the collection's definition or
    /// its indexes have changed. It lacks the entry's own writes: see [`Evaluator::reconcile`].
    pub fn searchable(&mut self) -> Option<&dyn ReadableState> {
        let (expected, state) = (self.view.collection.as_ref(), self.view.source.applied());
        let is_same = match (expected, state.catalog().collection(&self.write.namespace)) {
            (Some(one), Some(other)) => {
                Arc::ptr_eq(one, other)
                    || (Digest::of_definition(one) == Digest::of_definition(other)
                        && (one.ready_indexes().map(|it| it.id))
                            .eq(other.ready_indexes().map(|it| it.id)))
            }
            (one, other) => one.is_none() && other.is_none(),
        };
        is_same.then_some(state)
    }

    /// Whether the entry is a step of a transaction.
    pub fn is_isolated(&self) -> bool {
        matches!(self.view.source, Source::Isolated(_))
    }

    /// Shows whether others wait for the entry's latches; `None` in a transaction, which takes none.
    pub fn latch_probe(&self) -> Option<LatchProbe> {
        match &self.view.source {
            Source::Leader { writer, .. } => Some(writer.latch_probe(self.options.is_privileged)),
            Source::Isolated(_) => None,
        }
    }

    /// Whether the entry changes any document so far.
    pub fn has_written(&self) -> bool {
        !self.view.writes.versions.is_empty() || !self.unrecorded_inserts.is_empty()
    }

    /// Adjusts the result of the next statement's search, whose filter is `query`, to the entry's own
    /// writes. Returns false if that is impossible, so that the statement must wait for the next entry.
    pub fn reconcile(
        &mut self,
        change: &ParsedChange,
        query: &RawDocument,
        targets: &mut Targets,
    ) -> bool {
        let (has_written, collection) = (self.has_written(), self.view.collection.as_deref());
        let own = self.own_writes.as_mut();
        own.is_some_and(|it| it.reconcile(collection, has_written, change, query, targets))
    }

    fn has_changed_unique_key(&self) -> bool {
        let collection = self.view.collection.as_deref();
        (self.own_writes.as_ref()).is_some_and(|it| it.has_changed_unique_key(collection))
    }

    /// The number of statements in the entry.
    pub(crate) fn statement_count(&self) -> usize {
        self.statements.len()
    }

    /// Whether another statement may be added.
    pub fn has_room(&mut self) -> bool {
        !self.is_ended && !self.is_full()
    }

    /// Whether the entry has reached a size limit, so that further documents belong in the next
    /// one.
    pub(super) fn is_full(&mut self) -> bool {
        self.view.bytes >= ENTRY_BYTES_MAX
            || self.entry_bytes >= RESULTS_BYTES_MAX
            || self.filter_bytes >= FILTER_BYTES_MAX
            || self.options.window.is_filled_by(self.outcomes.work)
            || self.options.size_max.is_some_and(|max| self.size() >= max)
            || self.is_out_of_memory()
    }

    fn size(&self) -> usize {
        let bytes = self.view.bytes + self.entry_bytes;
        self.outcomes.work.max(bytes / SIZE_UNIT_BYTES)
    }

    fn is_out_of_memory(&mut self) -> bool {
        let bytes = self.view.held_bytes() + self.entry_bytes;
        if bytes >= self.next_charge_bytes
            && let Some(bytes_max) = self.options.bytes_max
            && let Source::Leader { writer, .. } = &mut self.view.source
        {
            self.next_charge_bytes = bytes + CHARGE_STEP_BYTES;
            self.outcomes.has_met_memory_limit = writer.charge(bytes) > Some(bytes_max);
            return self.outcomes.has_met_memory_limit;
        }
        false
    }

    /// Declares whether a statement after the next one may be an update or a delete.
    pub fn expect_reads(&mut self, has_later_reads: bool) {
        self.has_later_reads = has_later_reads;
    }

    /// Adds the statement and returns true if an earlier attempt of the write is known to have
    /// executed it. Call before it is parsed, because apply answers it from the session's record.
    pub fn add_if_recorded(&mut self, statement_id: i32) -> bool {
        let is_recorded = self.recorded.contains(statement_id);
        if is_recorded {
            // Apply uses the ending only if the record has expired meanwhile.
            self.push(statement_id, Ending::Rejected);
        }
        is_recorded
    }

    /// Adds an insert. The document must be valid, and begin with its `_id`.
    pub fn insert(&mut self, id: i32, document: RawDocumentBuf) -> Result<(), StorageFault> {
        self.add(id, |it| it.evaluate_insert(document))
    }

    /// Adds an update or a delete.
    pub fn change(
        &mut self,
        id: i32,
        change: &ParsedChange,
        targets: &Targets,
    ) -> Result<(), StorageFault> {
        self.add(id, |it| match it.evaluate_change(change, targets) {
            Err(Halt::Failed(_)) | Ok(Ending::Unfinished) if targets.has_old_order => {
                Ok(Ending::Rejected)
            }
            Ok(_) if targets.has_old_order && it.has_changed_unique_key() => Ok(Ending::Rejected),
            outcome => outcome,
        })
    }

    /// Adds a statement that has failed before its evaluation.
    pub fn fail(&mut self, id: i32, error: CommandError) -> Result<(), StorageFault> {
        self.add(id, |_| Err(Halt::Failed(error)))
    }

    /// `evaluate` returns [`Ending::Rejected`] for a stale statement.
    fn add(
        &mut self,
        id: i32,
        evaluate: impl FnOnce(&mut Self) -> Result<Ending, Halt>,
    ) -> Result<(), StorageFault> {
        assert!(!self.is_ended, "the entry has no room");
        let position = self.statements.len();
        let (versions, guards) = (self.view.writes.versions.len(), self.guards.len());
        self.view.unique_keys.take_if(|_| !self.has_later_reads);
        self.steps.reserve_exact(1);
        let outcome = match self.view.collection.as_ref().is_some_and(|it| it.is_view()) {
            true => Err(Halt::Failed(CommandError::NotOnView {
                namespace: self.write.namespace.clone(),
            })),
            false => evaluate(self),
        };
        // Apply continues after an unfinished statement only if that fails.
        let expects_failure = std::mem::take(&mut self.view.expects_failure);
        let (ending, is_last) = match outcome {
            Err(Halt::Fault(fault)) => return Err(fault),
            Err(Halt::Failed(error)) => {
                if let CommandError::DocumentValidation { info } = &error {
                    self.entry_bytes += info.as_bytes().len();
                }
                self.outcomes.errors.insert(position, error);
                (Ending::Rejected, self.write.ordered)
            }
            Ok(Ending::Rejected) if position == 0 => (Ending::Rejected, true),
            Ok(Ending::Rejected) | Err(Halt::Busy(_)) => {
                self.view.writes.versions.truncate(versions);
                self.guards.truncate(guards);
                self.early_searches.pop_if(|it| it.position == position);
                self.is_ended = true;
                return match outcome {
                    Err(Halt::Busy(key)) if position == 0 => self.block(id, key),
                    // Proposing the earlier statements releases their latches.
                    _ => Ok(()),
                };
            }
            Ok(ending) => (ending, ending == Ending::Unfinished && !expects_failure),
        };
        self.outcomes.work += 1;
        if let Some(continuation) = self.continuation.take() {
            (self.outcomes.continuations).insert(position, (id, continuation));
        }
        self.push(id, ending);
        self.is_ended = is_last;
        Ok(())
    }

    fn push(&mut self, statement_id: i32, ending: Ending) {
        self.statements.push(EvaluatedStatement {
            statement_id,
            steps: std::mem::take(&mut self.steps),
            ending,
        });
    }

    /// Makes the first statement wait for `key`, unless it is the retry of an applied write.
    fn block(&mut self, id: i32, key: LatchKey) -> Result<(), StorageFault> {
        if let Source::Leader { writer, .. } = &mut self.view.source
            && writer.has_found_held(key)
            && !std::mem::replace(&mut writer.was_blocked, true)
        {
            self.read_record()?;
            self.steps.clear();
        }
        self.blocked_by = (!self.add_if_recorded(id)).then_some(key);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Evaluation {
        self.outcomes.size = self.size();
        match (self.blocked_by, &self.view.source) {
            (Some(key), Source::Leader { writer, .. }) if writer.has_found_held(key) => {
                return Evaluation::Held(key);
            }
            (Some(key), _) => return Evaluation::Busy(key),
            (None, _) => {}
        }
        Evaluation::Ready(Evaluated {
            command: Command::Results(WriteResults {
                now_ms: self.write.now_ms,
                namespace: self.write.namespace,
                collection_id: self.write.collection_id,
                definition: self.view.collection.as_deref().map(Digest::of_definition),
                session: self.write.session,
                ordered: self.write.ordered,
                statements: self.statements,
            }),
            outcomes: self.outcomes,
            writes: self.view.writes,
            unrecorded_inserts: self.unrecorded_inserts,
            guards: self.guards,
            early_searches: self.early_searches,
            last_timestamp: self.clock.last(),
        })
    }
}
