//! The leader's maintenance of the cluster time, which [`state_machine`] computes from the log.
//!
//! Writes advance the clock in small steps. After a long time without writes the leader sets it
//! with a `SetClock` command, but only if a majority of the voters' clocks agree with its own.
//! Times that clients gossip are ignored.

mod clock_check;

use std::time::Duration;

use bson::Timestamp;
use node::{NodeId, Part};
use state_machine::{CLOCK_STEP_SECONDS_MAX, Command, Edition, Timing};

use crate::Database;
use crate::runtime::{BoxFuture, ask};
use clock_check::{Outcome, at_least};

pub(crate) use clock_check::ClockCheck;
pub use state_machine::{index_of, is_wall_time, timestamp_of};

/// The kind of peer request that asks for a member's wall clock.
pub const WALL_CLOCK: u8 = 4;

/// Before a catalog change, the leader writes its current time to the log if the latest time there
/// is at least this old.
const TIME_AGE_MAX_MS: i64 = 1_000;
/// The leader sets the cluster time once it lags the wall clock by this much, which is slightly
/// less than the largest step by which an ordinary write can advance it.
const LAG_MS_MAX: i64 = (CLOCK_STEP_SECONDS_MAX as i64 - 10) * 1_000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The reply to a [`WALL_CLOCK`] request.
pub fn answer(wall_ms: i64) -> Vec<u8> {
    wall_ms.to_le_bytes().to_vec()
}

/// The time of the last applied entry.
pub fn now(database: &Database) -> Timestamp {
    database.node.reader().clock().time
}

/// The cluster time of the applied entry at `index`, or the current cluster time if the entry's is
/// no longer known.
pub fn at_or_after(database: &Database, index: u64) -> Timestamp {
    // A storage fault can be ignored here, because the engine itself reports it to the node.
    let time = database.node.reader().time_at(index).ok().flatten();
    time.unwrap_or_else(|| now(database))
}

/// Whether the state at the applied log index `index` includes all writes up to `time`. If `time`
/// is a wall-clock time, `index` is ignored and the newest applied state is checked.
pub(crate) fn is_reached(database: &Database, time: Timestamp, index: u64) -> bool {
    index_of(time).map_or_else(|| time <= now(database), |wanted| wanted <= index)
}

/// Whether every member supports wall-clock cluster times, and can decode the change records and
/// resume tokens that contain them.
pub(crate) fn is_supported(database: &Database) -> bool {
    Command::edition_for(database.feature_level()) >= Edition::Third
}

/// On a leader, switches the cluster time from log indexes to the wall clock if no write has done
/// so yet. Otherwise a consumer that connects to a new cluster would record a position in 1970.
pub async fn ensure_started(database: &Database) {
    if !is_wall_time(now(database))
        && is_supported(database)
        && database.topology.view().is_primary()
        && database.fsync_lock.count() == 0
    {
        mark(database).await;
    }
}

/// Proposes a no-op entry with the current time (a time mark) if the latest time in the log is
/// stale. Call before a command that carries no time of its own.
pub(crate) async fn mark(database: &Database) {
    let now_ms = database.runtime.wall_ms();
    let is_recent = |ms: i64| now_ms.saturating_sub(ms) < TIME_AGE_MAX_MS;
    let is_behind = is_supported(database) && i64::from(now(database).time) < now_ms / 1_000;
    if is_behind || !database.node.written_ms().is_some_and(is_recent) {
        propose(database, &Command::time_mark(now_ms)).await;
    }
}

/// The [`Timing`] for an evaluated command, unless it would only repeat the planning time.
/// Call after all waiting.
pub(crate) fn timing(
    database: &Database,
    command: &Command,
    last_timestamp: Option<Timestamp>,
) -> Option<Timing> {
    let appended_ms = database.runtime.wall_ms();
    let is_just_planned = matches!(command, Command::Results(it) if it.now_ms == appended_ms);
    (last_timestamp.is_some() || !is_just_planned).then_some(Timing {
        appended_ms,
        last_timestamp,
    })
}

/// Adds a [`Timing`] to an encoded command that needs no evaluation. Call after all waiting.
pub(crate) fn timed(database: &Database, encoded: Vec<u8>) -> Vec<u8> {
    // Statements were encoded before the feature level rose, and the node edits their bytes.
    if Command::has_statements(&encoded) {
        return encoded;
    }
    let timing = Timing {
        appended_ms: database.runtime.wall_ms(),
        last_timestamp: None,
    };
    timing.wrap(encoded, database.feature_level())
}

/// [`catch_up`] for a write that may fill in timestamps before it has passed `fsyncLock`.
pub(crate) async fn catch_up_unless_locked(database: &Database) {
    if is_far_behind(database)
        && let Some(_admitted) = database.fsync_lock.try_admit()
    {
        catch_up(database).await;
    }
}

/// Sets the cluster time if it lags the wall clock by more than a write can advance it. Call before
/// a write.
pub(crate) async fn catch_up(database: &Database) {
    let is_behind = || is_far_behind(database);
    if !is_behind() || !database.topology.view().is_primary() {
        return;
    }
    let mut history = database.clock_check.lock().await;
    if !is_behind() {
        return;
    }
    let now_ms = database.runtime.wall_ms();
    let check = history.check(&database.runtime, || is_confirmed(database, now_ms));
    match Box::pin(check).await {
        Outcome::Confirmed => return propose(database, &Command::SetClock { now_ms }).await,
        Outcome::Postponed => return,
        Outcome::Failed => {}
    }
    database.notices.warn(
        Part::Replication,
        format!(
            "this member's clock ({}) is ahead of a majority of the voters, or they did not answer; \
             the cluster time stays at {}. Check NTP",
            bson::DateTime::from_millis(now_ms),
            bson::DateTime::from_millis(i64::from(now(database).time) * 1_000)
        ),
    );
}

fn is_far_behind(database: &Database) -> bool {
    let time = now(database);
    is_wall_time(time) && database.runtime.wall_ms() - i64::from(time.time) * 1_000 > LAG_MS_MAX
}

/// Whether a majority of the voters have clocks that are not far behind `now_ms`.
fn is_confirmed(database: &Database, now_ms: i64) -> BoxFuture<bool> {
    let (node, status) = (&database.node, database.node.status());
    let voters = &status.membership.voters;
    let ask_clock = |id: &NodeId| {
        let peer = status.member(*id).unwrap_or_default().addresses.peer;
        let runtime = &database.runtime;
        runtime.ask_peer(node, &peer, WALL_CLOCK, Vec::new(), ANSWER_TIMEOUT)
    };
    let others = voters.iter().filter(|id| **id != status.id);
    let needed = voters.len() / 2 + 1 - usize::from(voters.contains(&status.id));
    let agrees = move |reply: Option<Vec<u8>>| {
        let wall_ms = reply.and_then(|bytes| bytes.try_into().ok());
        wall_ms.is_some_and(|ms| now_ms.saturating_sub(i64::from_le_bytes(ms)) <= LAG_MS_MAX)
    };
    Box::pin(at_least(needed, others.map(ask_clock).collect(), agrees))
}

/// Proposes `command` and ignores the outcome: the operation that follows would hit the same error,
/// and reports it.
async fn propose(database: &Database, command: &Command) {
    // Skipped if older members do not support the command.
    if let Ok(encoded) = command.encode_for(database.feature_level()) {
        ask(|done| database.node.propose(encoded, done)).await;
    }
}
