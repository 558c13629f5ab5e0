//! Holds back the reply of a query that read early, that is, before its ReadIndex round had
//! confirmed this member's leadership.

use database::Database;

use super::commands::Command;
use super::invocation::{Answer, Invocation};
use crate::failure::Failure;

/// Runs a command, and runs it again if it has read early and leadership was not confirmed.
pub(super) async fn run(
    command: &'static Command,
    invocation: &Invocation<'_>,
) -> Result<Answer, Failure> {
    invocation.early_read.allow();
    let outcome = command.start(invocation).await;
    let Some(confirmation) = invocation.early_read.finish() else {
        return outcome;
    };
    let database = &invocation.server.database;
    let mut cursor = UnsentCursor {
        database,
        id: outcome
            .as_ref()
            .ok()
            .and_then(|answer| answer.opened_cursor),
    };
    if confirmation.holds(database).await {
        cursor.id = None;
        return outcome;
    }
    drop((cursor, outcome));
    command.start(invocation).await
}

/// Closes a cursor whose id is never sent to the client, including on a timeout during the wait.
struct UnsentCursor<'a> {
    database: &'a Database,
    id: Option<i64>,
}

impl Drop for UnsentCursor<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.database.cursors().close(id);
        }
    }
}
