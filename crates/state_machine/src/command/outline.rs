//! What is known about a statement before it is executed.

use super::Operation;

/// The kind and the size of a statement.
#[derive(Debug, Clone, Copy)]
pub struct Outline {
    /// What the statement does.
    pub kind: StatementKind,
    /// Whether it changes all of its matches.
    pub multi: bool,
    /// The number of documents that its search has found; 0 before the search.
    pub candidates: usize,
}

/// The operation of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementKind {
    /// An insert.
    Insert,
    /// An update.
    Update,
    /// A delete.
    Delete,
}

impl Outline {
    /// The outline of a statement of a planned command.
    pub fn of(operation: &Operation) -> Outline {
        let (kind, multi, candidates) = match operation {
            Operation::Insert { .. } => (StatementKind::Insert, false, 0),
            Operation::Update {
                multi, candidates, ..
            } => (StatementKind::Update, *multi, candidates.len()),
            Operation::Delete {
                multi, candidates, ..
            } => (StatementKind::Delete, *multi, candidates.len()),
        };
        Outline {
            kind,
            multi,
            candidates,
        }
    }
}
