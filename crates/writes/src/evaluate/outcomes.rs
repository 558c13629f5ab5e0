//! Converts apply's reply to a `Command::Results` into the reply to the planner's original
//! statements.

use std::collections::BTreeMap;

use bson::RawBson;
use state_machine::catalog::time_series::Candidate;
use state_machine::{
    CommandError, Reply, StatementProgress, StatementResult, ValidationWarning, WriteReply,
};

use super::Window;

/// The parts of an evaluation that the leader keeps out of the log entry and needs for the reply.
#[derive(Default)]
pub struct Outcomes {
    /// The errors of failed statements, by statement position. An error is reported only if apply
    /// confirms the reads that led to it.
    pub(super) errors: BTreeMap<usize, CommandError>,
    /// The statement id and continuation of each `multi` statement, by statement position.
    pub(super) continuations: BTreeMap<usize, (i32, Continuation)>,
    /// The work that was evaluated, in the units of a [`Window`].
    pub(super) work: usize,
    pub(super) size: usize,
    pub(super) has_met_memory_limit: bool,
    pub(super) image_bytes: usize,
    /// Whether a statement may depend on an earlier one's duplicate key or eviction.
    pub(super) may_predict: bool,
    pub(super) warning: Option<ValidationWarning>,
    /// The last auto-increment value that was assigned.
    pub(crate) last_number: Option<i64>,
}

/// The data needed to resume a `multi` statement if apply stops after any of its steps.
#[derive(Default)]
pub(super) struct Continuation {
    /// The statement's candidates, in the planner's form.
    pub names: Vec<RawBson>,
    /// For each evaluated candidate, the number of steps up to and including its own.
    pub ends: Vec<usize>,
    /// The positions in `names` of time series measurements that have been deleted or moved since
    /// the search.
    pub vanished: Vec<usize>,
    pub is_delete: bool,
    pub is_upsert: bool,
}

impl Outcomes {
    /// A measure of how long the entry occupies the log and apply: the number of its statements and
    /// candidates or, if that is more, of the 8 KiB units that it reads, writes and replicates.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The documents that failed a validator in `warn` mode.
    pub fn take_warning(&mut self) -> Option<ValidationWarning> {
        self.warning.take()
    }

    /// Whether the entry has ended early because of [`super::EvaluationOptions::bytes_max`].
    pub fn has_met_memory_limit(&self) -> bool {
        self.has_met_memory_limit
    }

    /// The size of the stored document that apply will return for a `findAndModify`, or 0.
    pub fn image_bytes(&self) -> usize {
        self.image_bytes
    }

    /// The window for the request's next evaluation, given apply's reply to this one.
    pub fn next_window(&self, window: Window, reply: &Reply) -> Window {
        let Reply::Results(reply) = reply else {
            return window;
        };
        let (finished, steps) = (reply.results.len(), reply.partial.map_or(0, |it| it.steps));
        let begun = self.continuations.range(..=finished);
        let candidates = begun.map(|(position, (_, it))| match *position < finished {
            true => it.ends.len(),
            false => it.ends.partition_point(|end| *end <= steps),
        });
        window.after(
            self.work,
            finished + candidates.sum::<usize>(),
            self.may_predict,
        )
    }

    /// The window for the request's next evaluation, if this one does not reach the log.
    pub fn window_after_rejection(&self, window: Window) -> Window {
        window.after_rejection(self.work)
    }

    /// Builds the planner's reply from apply's. `None` if no statement made progress, so that the
    /// command must be evaluated again.
    pub fn resolve(mut self, reply: Reply) -> Option<Reply> {
        let Reply::Results(reply) = reply else {
            return Some(reply);
        };
        let mut results = reply.results;
        for (position, error) in self.errors {
            if let Some((_, result @ StatementResult::Stale)) = results.get_mut(position) {
                *result = StatementResult::Failed(error);
            }
        }
        let unfinished = self.continuations.remove(&results.len());
        for (position, (_, continuation)) in self.continuations {
            if let Some((_, result)) = results.get_mut(position)
                && !continuation.vanished.is_empty()
                && !matches!(result, StatementResult::Failed(_))
            {
                *result = StatementResult::Suspended {
                    done: Box::new(result.clone()),
                    remaining: continuation.remaining(continuation.names.len()),
                };
            }
        }
        if let (Some(progress), Some((id, continuation))) = (reply.partial, unfinished) {
            results.extend(continuation.suspend(progress).map(|result| (id, result)));
        }
        let is_empty_command = reply.is_complete && reply.partial.is_none();
        (!results.is_empty() || is_empty_command).then_some(Reply::Write(WriteReply { results }))
    }
}

impl Continuation {
    /// The `Suspended` result of a statement that apply stopped at `progress`; `None` if the
    /// statement has changed nothing and must start again.
    fn suspend(&self, progress: StatementProgress) -> Option<StatementResult> {
        let done = self.ends.partition_point(|end| *end <= progress.steps);
        if progress.matched == 0 && (done == 0 || self.is_upsert) {
            return None;
        }
        assert!(
            done < self.names.len(),
            "a statement stops before one of its candidates"
        );
        let counts = if self.is_delete {
            StatementResult::Deleted {
                n: progress.changed,
                image: None,
            }
        } else {
            StatementResult::Updated {
                matched: progress.matched,
                modified: progress.changed,
                upserted: None,
                image: None,
            }
        };
        Some(StatementResult::Suspended {
            done: Box::new(counts),
            remaining: self.remaining(done),
        })
    }

    /// The candidates that remain once the first `done` are finished.
    fn remaining(&self, done: usize) -> Vec<RawBson> {
        let vanished = self.vanished.iter().filter(|place| **place < done);
        let vanished = vanished.filter_map(|place| {
            match Candidate::parse(self.names[*place].as_raw_bson_ref()) {
                Candidate::At(key) => Some(Candidate::Vanished(key.record_id).encode()),
                _ => None,
            }
        });
        vanished.chain(self.names[done..].iter().cloned()).collect()
    }
}
