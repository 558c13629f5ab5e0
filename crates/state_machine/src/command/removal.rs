//! Which commands may use the reserve of a full disk.

use super::{Command, DocumentChange, MatchChange, Operation, WriteStep};

impl Command {
    /// Whether the command can only remove data.
    pub fn only_removes(&self) -> bool {
        match self {
            Command::Write(write) => {
                (write.statements.iter()).all(|it| matches!(it.operation, Operation::Delete { .. }))
            }
            Command::Results(results) => {
                let mut steps = results.statements.iter().flat_map(|it| &it.steps);
                steps.all(|step| match step {
                    WriteStep::Match { change, .. } => matches!(change, MatchChange::Delete),
                    WriteStep::Skip { .. } | WriteStep::Equivalent { .. } => true,
                    WriteStep::Insert(_) | WriteStep::Sequence { .. } => false,
                })
            }
            Command::CommitTransaction(commit) => {
                let mut changes = commit
                    .collections
                    .iter()
                    .flat_map(|it| &it.documents)
                    .peekable();
                changes.peek().is_some()
                    && changes.all(|it| matches!(it, DocumentChange::Delete(_)))
            }
            Command::DropCollection { .. }
            | Command::DropDatabase { .. }
            | Command::DropIndexes { .. }
            | Command::AbortIndexBuild { .. }
            | Command::Reclaim { .. }
            | Command::ExpireDocuments { .. }
            | Command::ExpireMeasurements { .. }
            | Command::ExpireSessions { .. } => true,
            _ => false,
        }
    }
}
