//! Holds back updates of several documents before level 0 of the engine is full.
//!
//! The write throttle counts the bytes of commands, but an update's command is small whatever the
//! size of its documents. Such writes could add runs until flushes stall, and the node would then
//! reject all writes, even in the middle of an `updateMany`.

use std::time::Duration;

use state_machine::{Command, Operation};

use super::ended_before;
use crate::{Database, Error, OperationContext};

/// Flushes stall at 250 runs. The margin is for the entries in flight, and for other writes.
const RUNS_MAX: u64 = 200;
/// After this long, the node decides: compaction may have stopped because the disk is full.
const TIMEOUT: Duration = Duration::from_secs(30);
const PERIOD: Duration = Duration::from_millis(50);

pub(super) async fn await_compaction(
    database: &Database,
    command: &Command,
    context: Option<&OperationContext<'_>>,
) -> Result<(), Error> {
    let is_behind = || database.node.reader().runs_waiting() >= RUNS_MAX;
    if !updates_several(command) || !is_behind() {
        return Ok(());
    }
    let _queued = database.queue.writer();
    let give_up = database.runtime.now() + TIMEOUT;
    while is_behind() && database.runtime.now() < give_up {
        database.runtime.sleep(PERIOD).await;
        context.and_then(ended_before).map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn updates_several(command: &Command) -> bool {
    let Command::Write(write) = command else {
        return false;
    };
    let is_bulk = write.statements.len() > 1;
    let mut operations = write.statements.iter().map(|it| &it.operation);
    operations.any(|it| matches!(it, Operation::Update { multi, .. } if *multi || is_bulk))
}
