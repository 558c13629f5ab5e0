//! Evaluates a planner's statements on the leader, into the results that the log carries.
//!
//! ```text
//! let mut writer = pending.writer();
//! match writer.evaluate(&command, &reader, &options)? {
//!     Evaluation::Busy(latch) => writer.await_latch(latch, wake),         then evaluate again
//!     Evaluation::Held(key) => writer.await_holder(key, wake),            then evaluate again
//!     Evaluation::Ready(evaluated) => evaluated.submit(&mut writer, …)?,  None: evaluate again
//! }
//! writer.release();                   the next writer of these documents may begin
//! outcomes.resolve(apply's reply)     None: evaluate again
//! ```
//!
//! Filters, updates and validators run here, on the caller's thread and without a work limit, so a
//! slow statement delays only writers of the same documents. Every reply comes from an applied
//! entry, even if the entry changes nothing, so no reply is based on a pending write that is later
//! lost.
//!
//! An evaluation that was interrupted may have any result, and must be discarded.

mod candidates;
mod claim;
mod contents;
mod early_searches;
mod evictions;
mod key_hashes;
mod outcomes;
mod pending;
mod rules;
mod statement;
mod unique_keys;
mod view;
mod window;

use std::sync::Arc;

use storage_engine::StorageFault;

use crate::apply::{RecordedStatements, is_statement_recorded};
use crate::catalog::CollectionEntry;
use crate::command::{
    Command, Digest, Ending, EvaluatedStatement, Operation, WriteCommand, WriteResults, WriteStep,
};
use crate::error::CommandError;
use crate::reader::{ReadableState, Reader};
use crate::timestamps::{LastTimestamp, WriteClock};

use claim::Guard;
use early_searches::{EarlySearch, SearchGuard};
pub use outcomes::Outcomes;
use pending::{CollectionWrites, NotSubmitted};
pub use pending::{
    CommitWrites, InFlight, LatchKey, Obstacle, PendingWrites, Reservation, TransactionLocks,
    Watch, Writer,
};
use statement::Evaluator;
use unique_keys::UniqueKeys;
use view::{LatestState, Source, View};
pub use window::Window;

/// The maximum number of times that a claim (a sorted write; see `claim`) or an early search is
/// checked against newly proposed writes before it is evaluated again.
const CATCH_UPS_MAX: usize = 8;

/// The optional inputs of [`Writer::evaluate`].
#[derive(Clone, Copy, Default)]
pub struct EvaluationOptions<'a> {
    /// A watch that was started before the planner's snapshot. Without one, a claim (a sorted
    /// write) is stale, and so is an early search of an ordered write.
    pub watch: Option<&'a Watch>,
    /// The wall clock for `$currentDate` and generated update times, which is read after the
    /// document is latched. By default, they get the command's time.
    pub wall_ms: Option<&'a dyn Fn() -> i64>,
    /// The limit on the statements and candidates to evaluate.
    pub window: Window,
    /// The entry ends early if it grows while the pending writes and all evaluations together hold
    /// more bytes than this.
    pub bytes_max: Option<usize>,
}

impl<'a> EvaluationOptions<'a> {
    /// The defaults, with a watch.
    pub fn watching(watch: Option<&'a Watch>) -> Self {
        EvaluationOptions {
            watch,
            ..EvaluationOptions::default()
        }
    }
}

/// The result of [`Writer::evaluate`].
#[expect(
    clippy::large_enum_variant,
    reason = "returned once per entry and never stored"
)]
pub enum Evaluation {
    /// At least the first statement has results.
    Ready(Evaluated),
    /// The first statement must wait for this latch: another writer is evaluating the document, or
    /// its version is unknown until the entries in flight are applied.
    Busy(LatchKey),
    /// The first statement must wait for the transaction that holds this key.
    Held(LatchKey),
}

/// An entry that is ready to be proposed.
pub struct Evaluated {
    command: Command,
    outcomes: Outcomes,
    writes: CollectionWrites,
    /// For each insert step, true if its document is not recorded in `writes.versions`.
    unrecorded_inserts: Vec<bool>,
    guards: Vec<Guard>,
    early_searches: Vec<EarlySearch>,
    last_timestamp: Option<LastTimestamp>,
}

/// Why the evaluation of a statement ends early.
enum Halt {
    Failed(CommandError),
    Busy(LatchKey),
    Fault(StorageFault),
}

impl<E: Into<CommandError>> From<E> for Halt {
    fn from(error: E) -> Self {
        Halt::Failed(error.into())
    }
}

impl Command {
    /// Whether the command must be passed to [`Writer::evaluate`] before it is proposed, from
    /// feature level 9 on.
    pub fn needs_evaluation(&self) -> bool {
        matches!(self, Command::Write(_) | Command::DrawNumbers { .. })
    }
}

impl Writer {
    /// Evaluates a command for which [`Command::needs_evaluation`] is true.
    pub fn evaluate(
        &mut self,
        command: &Command,
        reader: &Reader,
        options: &EvaluationOptions<'_>,
    ) -> Result<Evaluation, StorageFault> {
        let written = match command {
            Command::Write(write) => Some(&write.namespace),
            _ => None,
        };
        if let Err(place) = self.begin(written) {
            return Ok(Evaluation::Held(place));
        }
        let source = Source::Leader {
            writer: self,
            state: LatestState::new(reader),
            watch: options.watch,
        };
        match command {
            Command::Write(write) => {
                let clock = WriteClock::new(&reader.shared, write.now_ms);
                match evaluate(write, source, &clock, options)? {
                    Evaluation::Busy(key) if self.has_found_held(key) => {
                        // The retry of an applied write must not wait.
                        let first = write.statements[0].statement_id;
                        if !std::mem::replace(&mut self.was_blocked, true)
                            && let Some(stamp) = &write.session
                            && is_statement_recorded(&reader.snapshot(), stamp, first)?
                        {
                            return self.evaluate(command, reader, options);
                        }
                        Ok(Evaluation::Held(key))
                    }
                    evaluation => Ok(evaluation),
                }
            }
            Command::DrawNumbers {
                namespace,
                least,
                count,
            } => {
                let mut view = View::new(source, namespace);
                match predict_draw(&mut view, *least, *count) {
                    Err(Halt::Busy(latch)) => Ok(Evaluation::Busy(latch)),
                    Err(Halt::Fault(fault)) => Err(fault),
                    // A command that fails here is still proposed, and apply reports the error.
                    Ok(()) | Err(Halt::Failed(_)) => Ok(Evaluation::Ready(Evaluated {
                        command: command.clone(),
                        outcomes: Outcomes::default(),
                        writes: view.writes,
                        unrecorded_inserts: Vec::new(),
                        guards: Vec::new(),
                        early_searches: Vec::new(),
                        last_timestamp: None,
                    })),
                }
            }
            other => unreachable!("{} needs no evaluation", other.summary()),
        }
    }
}

impl Evaluated {
    /// The command to propose.
    pub fn command(&self) -> &Command {
        &self.command
    }

    /// What [`Evaluated::submit`] returns if it succeeds.
    pub fn outcomes(&self) -> &Outcomes {
        &self.outcomes
    }

    /// Set if timestamps were filled in. The entry must then carry it in a [`crate::Timing`], and
    /// be proposed only for its term.
    pub fn last_timestamp(&self) -> Option<LastTimestamp> {
        self.last_timestamp
    }

    /// Calls `enqueue` to propose the entry, or returns `None` if the evaluation is outdated and
    /// must be repeated. `enqueue` runs under a lock, and must only queue the proposal. The other
    /// arguments must be those given to [`Writer::evaluate`].
    pub fn submit(
        mut self,
        writer: &mut Writer,
        reader: &Reader,
        watch: Option<&Watch>,
        enqueue: impl FnOnce(InFlight),
    ) -> Result<Option<Outcomes>, StorageFault> {
        let mut statements = 0;
        if let Command::Results(results) = self.command {
            statements = results.statements.len();
            let steps = results.statements.into_iter().flat_map(|it| it.steps);
            let inserted = steps.filter_map(|step| match step {
                WriteStep::Insert(document) => Some(document),
                _ => None,
            });
            let inserted = inserted.zip(self.unrecorded_inserts);
            let inserted = inserted.filter_map(|(document, keep)| keep.then_some(document));
            self.writes.inserted = inserted.collect();
        }
        let versions = self.writes.versions.iter();
        let mut keys = versions.map(|it| self.writes.target.key(&it.id)).collect();
        let writes: Arc<[CollectionWrites]> = Arc::new([self.writes]);
        let mut enqueue = Some(enqueue);
        let mut enqueue = |in_flight| enqueue.take().expect("it is submitted once")(in_flight);
        let mut state = LatestState::new(reader);
        let mut searches = SearchGuard::new(&self.early_searches, &writes[0].versions);
        for _ in 0..CATCH_UPS_MAX {
            let considered = self.guards.iter().map(|guard| guard.considered);
            let considered = considered
                .chain(searches.iter().map(|it| it.considered))
                .min();
            match writer.submit(&writes, &mut keys, watch.zip(considered), &mut enqueue) {
                Ok(()) => {
                    watch.inspect(|it| it.note_entry(statements));
                    return Ok(Some(self.outcomes));
                }
                Err(NotSubmitted::Outdated) => return Ok(None),
                Err(NotSubmitted::Behind) => {}
            }
            let watch = watch.expect("only a watch leaves a writer behind");
            for guard in &mut self.guards {
                if !guard.catch_up(watch, &mut state)? {
                    return Ok(None);
                }
            }
            if let Some(position) = searches.as_mut().and_then(|it| it.catch_up(watch)) {
                writer.stale_from = Some(position);
                return Ok(None);
            }
        }
        // Other writers are faster than the tests, so give up the statements that need them.
        let first = self.early_searches.first().map(|it| it.position);
        writer.stale_from = first.or(writer.stale_from);
        Ok(None)
    }
}

/// Evaluates the statements of a transaction on its view.
pub(crate) fn in_isolation(
    write: &WriteCommand,
    view: &dyn ReadableState,
    clock: &WriteClock<'_>,
) -> Result<(Command, Outcomes), StorageFault> {
    match evaluate(
        write,
        Source::Isolated(view),
        clock,
        &EvaluationOptions::default(),
    )? {
        Evaluation::Ready(evaluated) => Ok((evaluated.command, evaluated.outcomes)),
        Evaluation::Busy(_) | Evaluation::Held(_) => unreachable!("a transaction takes no latches"),
    }
}

fn evaluate<'a>(
    write: &'a WriteCommand,
    source: Source<'a>,
    clock: &'a WriteClock<'a>,
    options: &'a EvaluationOptions<'a>,
) -> Result<Evaluation, StorageFault> {
    let mut evaluator = Evaluator::new(write, View::new(source, &write.namespace), clock, options);
    // Apply checks the record in any case. Reading it here costs a lookup, and is needed only if a
    // wrong prediction could spoil later statements, or would wait for a lock.
    let is_chained = write.statements.len() > 1 && evaluator.reads_documents();
    let recorded = match &write.session {
        Some(stamp) if is_chained || evaluator.view.was_blocked() => {
            let ids = write.statements.iter().map(|it| it.statement_id);
            RecordedStatements::read(evaluator.view.applied(), stamp, ids.min().unwrap_or(0))?
        }
        _ => RecordedStatements::default(),
    };
    let mut operations = write.statements.iter().map(|it| &it.operation);
    // An ordered write ends at a duplicate key, so no later statement depends on it.
    let is_predictable = |it: &CollectionEntry| {
        it.cap().is_some() || (!write.ordered && UniqueKeys::of(it).is_some())
    };
    let mut outcomes = Outcomes {
        may_predict: is_chained
            && evaluator
                .view
                .collection
                .as_deref()
                .is_some_and(is_predictable)
            && operations.any(|it| !matches!(it, Operation::Delete { .. })),
        ..Outcomes::default()
    };
    if outcomes.may_predict && options.window.predicts {
        evaluator.view.predict(!write.ordered)?;
    }
    let mut statements = Vec::with_capacity(write.statements.len());
    for (position, statement) in write.statements.iter().enumerate() {
        if evaluator.is_full() {
            break;
        }
        let statement_id = statement.statement_id;
        if recorded.contains(statement_id) {
            // Apply uses the ending only if the record has expired meanwhile.
            statements.push(EvaluatedStatement {
                statement_id,
                steps: Vec::new(),
                ending: Ending::Rejected,
            });
            continue;
        }
        let (versions, guards) = (evaluator.view.writes.versions.len(), evaluator.guards.len());
        evaluator.steps.reserve_exact(1);
        let ending = match evaluator.evaluate(position) {
            Ok(ending) => ending,
            Err(Halt::Failed(error)) => {
                outcomes.errors.insert(position, error);
                Ending::Rejected
            }
            Err(Halt::Busy(latch)) if position == 0 => return Ok(Evaluation::Busy(latch)),
            // Propose the earlier statements now, which releases their latches.
            Err(Halt::Busy(_)) => {
                evaluator.view.writes.versions.truncate(versions);
                evaluator.guards.truncate(guards);
                evaluator
                    .early_searches
                    .pop_if(|it| it.position == position);
                break;
            }
            Err(Halt::Fault(fault)) => return Err(fault),
        };
        evaluator.work += 1;
        if let Some(continuation) = evaluator.continuation.take() {
            let continuation = (statement_id, continuation);
            outcomes.continuations.insert(position, continuation);
        }
        statements.push(EvaluatedStatement {
            statement_id,
            steps: std::mem::take(&mut evaluator.steps),
            ending,
        });
        // Apply continues after an unfinished statement only if that fails.
        let expects_failure = std::mem::take(&mut evaluator.view.expects_failure);
        if (ending == Ending::Unfinished && !expects_failure)
            || (ending == Ending::Rejected && write.ordered)
        {
            break;
        }
    }
    outcomes.work = evaluator.work;
    outcomes.has_met_memory_limit = evaluator.has_met_memory_limit;
    outcomes.warning = evaluator.warning;
    outcomes.last_number = evaluator.last_number;
    let collection = evaluator.view.collection.as_deref();
    Ok(Evaluation::Ready(Evaluated {
        command: Command::Results(WriteResults {
            now_ms: write.now_ms,
            namespace: write.namespace.clone(),
            collection_id: write.terms.collection_id,
            definition: collection.map(Digest::of_definition),
            session: write.session.clone(),
            ordered: write.ordered,
            statements,
        }),
        outcomes,
        writes: evaluator.view.writes,
        unrecorded_inserts: evaluator.unrecorded_inserts,
        guards: evaluator.guards,
        early_searches: evaluator.early_searches,
        last_timestamp: clock.last(),
    }))
}

/// Predicts the auto-increment counter after a transaction's `DrawNumbers`, so that inserts
/// evaluated before it is applied continue after the reserved values.
fn predict_draw(view: &mut View<'_>, least: i64, count: u32) -> Result<(), Halt> {
    if let Some(collection) = view.collection.clone()
        && let Some(sequence) = &collection.rules.sequence
    {
        let first = view.next_number(collection.id, sequence)?.max(least);
        view.advance_sequence(sequence.after(first, count)?);
    }
    Ok(())
}
