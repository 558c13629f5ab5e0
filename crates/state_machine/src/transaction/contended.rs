//! Ways for a write below feature level 9 to make progress although a transaction has locked a
//! document in its write set.
//!
//! A command enters the log only when all documents in its write set are unlocked. With many
//! concurrent transactions that may never happen for a large command, so it can be split, down to
//! single documents. A write that provably changes nothing need not wait at all.

use bson::RawBson;
use document::Edition;
use document::collation::holds_strings;
use query_language::filter::Filter;
use query_language::resources::outside_operation;
use storage_engine::StorageFault;

use super::{Transaction, WriteSet, write_set};
use crate::command::{Command, Operation, WriteCommand, WriteTerms};
use crate::keyspace;
use crate::limits::KEY_BYTES_MAX;
use crate::reader::Snapshot;
use crate::reply::{Reply, StatementResult};

/// The remainder of a command after [`WriteCommand::split`].
#[derive(Debug, PartialEq)]
pub enum Split {
    /// The later statements.
    Statements(WriteCommand),
    /// The same statement for the later documents. The counts of both results add up.
    Documents(WriteCommand),
    /// No remainder: the statement changes a single document, and only its fallback candidates were
    /// removed. If its first candidate no longer matches, the planner searches again.
    Narrowed,
}

impl WriteCommand {
    /// Shrinks this command's write set, and returns the remainder; `None` if it cannot be split.
    pub fn split(&mut self) -> Option<Split> {
        if self.statements.len() > 1 {
            let later = self.split_off(self.statements.len() / 2);
            return Some(Split::Statements(later));
        }
        let context = self.filter_context();
        let operation = &mut self.statements.first_mut()?.operation;
        let (filter, candidates, multi, upsert) = match operation {
            Operation::Insert { .. } => return None,
            Operation::Update {
                filter,
                candidates,
                multi,
                upsert,
                ..
            } => (filter, candidates, *multi, Some(upsert)),
            Operation::Delete {
                filter,
                candidates,
                multi,
                ..
            } => (filter, candidates, *multi, None),
        };
        let upsert = upsert.filter(|upsert| upsert.is_some());
        if multi && candidates.is_empty() && upsert.is_none() && self.terms.collations.is_empty() {
            let filter = outside_operation(|| Filter::parse_in(filter, &context)).ok()?;
            let ids = filter.exact_ids()?;
            // Strings and long `_id`s cannot become candidates without a search: a collation may
            // equate a string with others, and before the third `Edition` a long candidate is an
            // error.
            let is_long = |id| keyspace::document_key(0, id).len() > KEY_BYTES_MAX;
            if ids.iter().any(|id| holds_strings(*id) || is_long(*id)) {
                return None;
            }
            *candidates = ids.into_iter().map(RawBson::from).collect();
        }
        if candidates.len() < 2 {
            return None;
        }
        if !multi {
            candidates.truncate(1);
            if let Some(claims) = &mut self.terms.claims {
                claims.mark_incomplete();
            }
            return Some(Split::Narrowed);
        }
        // Neither half may upsert, because the other half may match. If neither matches, the
        // planner searches again and then inserts.
        if let Some(upsert) = upsert {
            *upsert = None;
        }
        let later = candidates.split_off(candidates.len() / 2);
        let mut rest = self.clone();
        if let Operation::Update { candidates, .. } | Operation::Delete { candidates, .. } =
            &mut rest.statements[0].operation
        {
            *candidates = later;
        }
        Some(Split::Documents(rest))
    }

    /// Moves the statements from `at` on to a command of their own.
    pub fn split_off(&mut self, at: usize) -> WriteCommand {
        fn tail<T>(per_statement: &mut Vec<T>, at: usize) -> Vec<T> {
            per_statement.split_off(at.min(per_statement.len()))
        }
        let terms = &mut self.terms;
        WriteCommand {
            namespace: self.namespace.clone(),
            session: self.session.clone(),
            ordered: self.ordered,
            now_ms: self.now_ms,
            terms: WriteTerms {
                bypass_validation: terms.bypass_validation,
                variables: terms.variables.clone(),
                constants: tail(&mut terms.constants, at),
                collations: tail(&mut terms.collations, at),
                restricting_indexes: tail(&mut terms.restricting_indexes, at),
                supplied: terms.supplied,
                claims: terms.claims.as_mut().map(|it| it.split_off(at)),
                collection_id: terms.collection_id,
                random_seed: terms.random_seed,
                request_ms: terms.request_ms,
                empty_timestamps: terms.empty_timestamps,
                keeps_id_type: terms.keeps_id_type,
            },
            statements: tail(&mut self.statements, at),
        }
    }
}

/// Proof that a write changes nothing, provided that its inputs stay as they were. Apply is
/// deterministic, so the write then has the same result in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoOp {
    /// The log index at which the write was evaluated.
    pub read_index: u64,
    /// The [`WriteSet`] hashes that the write's result depends on.
    pub inputs: Vec<u64>,
}

impl NoOp {
    /// Evaluates a write of one statement. `None` if it may change anything.
    pub fn prove(
        command: &Command,
        snapshot: Snapshot,
        edition: Edition,
    ) -> Result<Option<NoOp>, StorageFault> {
        let Command::Write(write) = command else {
            return Ok(None);
        };
        let mut inputs = write_set::documents(write);
        // Give up if there is a text index: `$text` depends on it, and write sets do not track
        // changes to indexes.
        let collection = snapshot.collection(&write.namespace);
        let has_text_index = collection.is_some_and(|it| it.text_rules().is_some());
        if write.statements.len() != 1 || has_text_index {
            return Ok(None);
        }
        let read_index = snapshot.as_of();
        let command = Command::Write(WriteCommand {
            session: None,
            ..write.clone()
        });
        let Reply::Write(reply) = Transaction::new(snapshot).execute(command, edition)?.reply
        else {
            return Ok(None);
        };
        // A failure proves nothing: it may depend on other documents, through a unique index.
        let is_no_op = matches!(
            reply.results.first().map(|(_, result)| result),
            Some(
                StatementResult::Updated {
                    modified: 0,
                    upserted: None,
                    ..
                } | StatementResult::Deleted { n: 0, .. }
            )
        );
        inputs.extend([
            WriteSet::collection(&write.namespace),
            WriteSet::CATALOG,
            WriteSet::EXPIRY,
        ]);
        Ok(is_no_op.then_some(NoOp { read_index, inputs }))
    }
}
