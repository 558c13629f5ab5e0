//! Which commands may use the reserve of a full disk.

use super::{
    Command, DocumentChange, IndexChange, MatchChange, Operation, SearchIndexChange, WriteStep,
};

/// The collection options that limit how much data is kept.
const RETENTION_OPTIONS: [&str; 3] = ["size", "max", "expireAfterSeconds"];

impl Command {
    /// Whether the command can free space, and adds no data.
    pub fn only_removes(&self) -> bool {
        self.only_drops() || self.only_deletes()
    }

    /// Whether it is a removal that writes only a few records, however much it frees.
    pub fn only_drops(&self) -> bool {
        match self {
            Command::DropCollection { .. }
            | Command::DropDatabase { .. }
            | Command::DropIndexes { .. }
            | Command::AbortIndexBuild { .. }
            | Command::RenameCollection {
                drop_target: true, ..
            }
            | Command::PublishCollection {
                replaces: Some(_), ..
            }
            | Command::ChangeSearchIndexes {
                change: SearchIndexChange::Drop { .. },
                ..
            } => true,
            Command::CommitPart { bytes, .. } => bytes.is_empty(),
            Command::ModifyCollection { changes, index, .. } => {
                let copies_entries =
                    |it: &IndexChange| it.prepare_unique == Some(true) || it.unique == Some(false);
                let mut options = changes.iter().flatten();
                options.all(|(name, _)| RETENTION_OPTIONS.contains(&name.as_str()))
                    && !index.as_ref().is_some_and(copies_entries)
            }
            _ => false,
        }
    }

    fn only_deletes(&self) -> bool {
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
            Command::Reclaim { .. }
            | Command::ExpireDocuments { .. }
            | Command::ExpireMeasurements { .. }
            | Command::ExpireSessions { .. } => true,
            _ => false,
        }
    }
}
