//! The per-statement outcome of a client's write, in the form that the reply needs.

use bson::{Bson, RawDocumentBuf};
use state_machine::CommandError;

/// The outcome of one statement.
#[derive(Debug, Clone, PartialEq)]
pub enum StatementOutcome {
    /// The document was inserted.
    Inserted,
    /// An update ran.
    Updated {
        /// The number of documents that the filter matched; 0 after an upsert.
        matched: u64,
        /// Documents that changed.
        modified: u64,
        /// The `_id` of the upserted document, if any.
        upserted: Option<Bson>,
    },
    /// A delete ran.
    Deleted {
        /// Documents removed.
        count: u64,
    },
    /// The statement failed without effect, except for earlier chunks of a multi-document
    /// statement.
    Failed(CommandError),
}

/// The outcome of a whole write command.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteOutcome {
    /// The outcome of each statement, in order. Shorter than the request if an ordered write
    /// stopped at a failure.
    pub statements: Vec<StatementOutcome>,
    /// The projected pre-image or post-image that `findAndModify` returns.
    pub value: Option<RawDocumentBuf>,
}

impl WriteOutcome {
    /// The reply's `n`: documents inserted, matched (or upserted), or deleted.
    pub fn n(&self) -> u64 {
        self.statements
            .iter()
            .map(|statement| match statement {
                StatementOutcome::Inserted => 1,
                StatementOutcome::Updated {
                    upserted: Some(_), ..
                } => 1,
                StatementOutcome::Updated { matched, .. } => *matched,
                StatementOutcome::Deleted { count } => *count,
                StatementOutcome::Failed(_) => 0,
            })
            .sum()
    }

    /// The reply's `nModified`.
    pub fn modified(&self) -> u64 {
        self.statements
            .iter()
            .map(|statement| match statement {
                StatementOutcome::Updated { modified, .. } => *modified,
                _ => 0,
            })
            .sum()
    }

    /// The reply's `upserted`: statement index and `_id`.
    pub fn upserted(&self) -> impl Iterator<Item = (usize, &Bson)> {
        self.statements
            .iter()
            .enumerate()
            .filter_map(|(index, statement)| match statement {
                StatementOutcome::Updated {
                    upserted: Some(id), ..
                } => Some((index, id)),
                _ => None,
            })
    }

    /// The reply's `writeErrors`: statement index and error.
    pub fn errors(&self) -> impl Iterator<Item = (usize, &CommandError)> {
        self.statements
            .iter()
            .enumerate()
            .filter_map(|(index, statement)| match statement {
                StatementOutcome::Failed(error) => Some((index, error)),
                _ => None,
            })
    }
}
