//! Evaluates statements on the leader, into the results that the log carries.
//!
//! ```text
//! let mut writer = pending.writer();
//! match planner.evaluate(&mut writer, &reader, options, &mut environment)? {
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
mod early_searches;
mod entry;
mod evictions;
mod key_ranges;
mod numbers;
mod outcomes;
mod own_writes;
mod request;
mod rules;
mod statement;
mod transaction_view;
mod unique_keys;
mod view;
mod window;

use std::sync::Arc;

use state_machine::command::WriteStep;
use state_machine::{Command, CommandError, LastTimestamp, Namespace, Reader, StorageFault};

use crate::locks::{CollectionWrites, InFlight, LatchKey, NotSubmitted, Watch, Writer};
use claim::Guard;
use early_searches::{EarlySearch, SearchGuard};
use view::{LatestState, Source};

pub use entry::Evaluator;
pub use outcomes::Outcomes;
pub use request::{Chain, ParsedChange, Targets, WriteHeader};
pub use transaction_view::evaluate_in_transaction;
pub use window::Window;

/// The maximum number of times that a claim (a sorted write; see `claim`) or an early search is
/// checked against newly proposed writes before it is evaluated again.
const CATCH_UPS_MAX: usize = 8;

/// The optional inputs of [`Writer::evaluate`].
#[derive(Clone, Copy, Default)]
pub struct EvaluationOptions<'a> {
    /// A watch that was started before the first search. Without one, a claim (a sorted
    /// write) is stale, and so is an early search of an ordered write.
    pub watch: Option<&'a Watch>,
    /// The wall clock for `$currentDate` and generated update times, which is read after the
    /// document is latched. By default, they get the header's time.
    pub wall_ms: Option<&'a dyn Fn() -> i64>,
    /// The limit on the statements and candidates to evaluate.
    pub window: Window,
    /// The entry ends once it has this [size](Outcomes::size).
    pub size_max: Option<usize>,
    /// The entry ends early if it grows while the pending writes and all evaluations together hold
    /// more bytes than this.
    pub bytes_max: Option<usize>,
    /// Whether the write holds or delays a pause of other writers, and so must keep its entry short.
    pub is_privileged: bool,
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

impl Writer {
    /// Evaluates the statements that `add` gives to the evaluator.
    pub fn evaluate<E: From<StorageFault>>(
        &mut self,
        header: WriteHeader,
        reader: &Reader,
        options: EvaluationOptions<'_>,
        add: impl FnOnce(&mut Evaluator<'_>) -> Result<(), E>,
    ) -> Result<Evaluation, E> {
        let source = match self.begin_view(Some(&header.namespace), reader, options) {
            Ok(source) => source,
            Err(place) => return Ok(Evaluation::Held(place)),
        };
        let clock = reader.write_clock(header.now_ms);
        let mut evaluator = Evaluator::new(header, source, clock, options)?;
        add(&mut evaluator)?;
        Ok(evaluator.finish())
    }

    fn begin_view<'a>(
        &'a mut self,
        written: Option<&Namespace>,
        reader: &'a Reader,
        options: EvaluationOptions<'a>,
    ) -> Result<Source<'a>, LatchKey> {
        self.begin(written)?;
        Ok(Source::Leader {
            writer: self,
            state: LatestState::new(reader),
            watch: options.watch,
        })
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

    /// Set if timestamps were filled in. The entry must then carry it in a [`state_machine::Timing`], and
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
        if let Command::Results(results) = self.command {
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
        let mut searches = SearchGuard::new(&self.early_searches);
        for _ in 0..CATCH_UPS_MAX {
            let considered = self.guards.iter().map(|guard| guard.considered);
            let considered = considered
                .chain(searches.iter().map(|it| it.considered))
                .min();
            match writer.submit(&writes, &mut keys, watch.zip(considered), &mut enqueue) {
                Ok(()) => return Ok(Some(self.outcomes)),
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
