//! Holds back the answer of a query that ran during its ReadIndex round; see
//! [`database::early_read`].

use database::Database;
use database::early_read::{self, Confirmation};
use parking_lot::Mutex;
use state_machine::Snapshot;

use super::commands::Command;
use super::invocation::{Answer, Invocation};
use crate::failure::Failure;

/// The early read of one command.
#[derive(Default)]
pub(crate) struct EarlyRead(Mutex<State>);

#[derive(Default)]
enum State {
    /// Nothing would wait for the confirmation.
    #[default]
    Forbidden,
    Allowed,
    Begun(Confirmation),
}

impl EarlyRead {
    /// A snapshot that [`run`] confirms afterwards. The command must be free to run twice.
    pub(super) fn snapshot(invocation: &Invocation<'_>) -> Option<Snapshot> {
        let mut state = invocation.early_read.0.lock();
        if !matches!(*state, State::Allowed) {
            return None;
        }
        let (snapshot, confirmation) = early_read::begin(&invocation.context)?;
        *state = State::Begun(confirmation);
        Some(snapshot)
    }
}

/// Runs a command, and runs it again if it has read early and leadership was not confirmed.
pub(super) async fn run(
    command: &'static Command,
    invocation: &Invocation<'_>,
) -> Result<Answer, Failure> {
    *invocation.early_read.0.lock() = State::Allowed;
    let outcome = command.start(invocation).await;
    let State::Begun(confirmation) = std::mem::take(&mut *invocation.early_read.0.lock()) else {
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

/// Closes a cursor whose id the client does not get, also when the time limit ends the wait.
struct UnsentCursor<'a> {
    database: &'a Database,
    id: Option<i64>,
}

impl Drop for UnsentCursor<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.database.cursors.close(id);
        }
    }
}
