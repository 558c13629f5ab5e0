//! Turns apply's reply to an entry of results into the reply to the planner's statements.

use std::collections::BTreeMap;

use bson::RawBson;

use crate::apply::ValidationWarning;
use crate::catalog::time_series::Candidate;
use crate::error::CommandError;
use crate::reply::{Reply, StatementProgress, StatementResult, WriteReply};

/// What the leader knows of an entry's statements besides their steps.
#[derive(Default)]
pub struct Outcomes {
    /// By position: the errors that hold if apply confirms the steps that led to them.
    pub(super) errors: BTreeMap<usize, CommandError>,
    /// By position, with the statement's id.
    pub(super) continuations: BTreeMap<usize, (i32, Continuation)>,
    pub(super) warning: Option<ValidationWarning>,
}

/// How a statement on many documents continues after any of its steps.
#[derive(Default)]
pub(super) struct Continuation {
    /// Its candidates.
    pub names: Vec<RawBson>,
    /// For each candidate that was evaluated, the number of steps up to its end.
    pub ends: Vec<usize>,
    /// The positions of the measurements that have been deleted or moved since the search.
    pub vanished: Vec<usize>,
    pub is_delete: bool,
    pub is_upsert: bool,
}

impl Outcomes {
    /// The documents that failed a validator in `warn` mode.
    pub fn take_warning(&mut self) -> Option<ValidationWarning> {
        self.warning.take()
    }

    /// `None` if no statement made progress, so that the command must be evaluated again.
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
    /// `None` if the statement has changed nothing and must start again.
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
