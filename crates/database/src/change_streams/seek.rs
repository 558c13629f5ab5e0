//! Finds a cluster time in the change history, by binary search over log indexes.
//!
//! Records that were written before cluster times became wall-clock times have their log index as
//! their cluster time. A change stream can still find them by wall-clock time, through their
//! planning times (the leader's clock when it planned the write).

use bson::Timestamp;
use node::{HistoryPart, HistoryPosition, HistorySize};
use state_machine::{ChangeDecoder, ChangeTimes, ChangedEntry};

use super::chunk::{CHUNK_BYTES, ReadError, history_lost, undecodable};
use super::reader::await_backfill;
use crate::cluster_time::{self, index_of, is_wall_time, timestamp_of};
use crate::{Database, Error, OperationContext, read_point};

/// The number of bytes to read of a record in order to decode its header.
const HEADER_BYTES: usize = 256;

/// Where a cluster time falls in this member's history.
#[derive(Debug, Clone, Copy)]
pub struct Location {
    /// All retained changes at or after the searched time follow this log index.
    pub after: u64,
    /// An upper bound on the times of all changes up to `after`, retained or not; see
    /// [`state_machine::ClockReading::last_change`].
    pub previous: Timestamp,
    /// The history that was searched starts after this log index.
    pub since: u64,
}

/// The fields of a record that the search needs.
struct RecordHead {
    index: u64,
    times: Option<ChangeTimes>,
}

/// Finds `time` in the currently retained history, without waiting for a backfill.
pub async fn locate(context: &OperationContext<'_>, time: Timestamp) -> Result<Location, Error> {
    let database = context.database;
    let quota = database.changes.quotas.of(context.caller.client_id());
    loop {
        // The history and the applied state are not published atomically, and either may be ahead,
        // so wait for each to catch up with the other.
        let since = database.node.change_history().since;
        read_point::wait_applied(database, since).await?;
        let clock = database.node.reader().clock();
        read_point::wait_applied(database, clock.index).await?;
        let mut location = Location {
            after: clock.index,
            previous: clock.last_change,
            since,
        };
        if time > clock.last_change {
            return Ok(location);
        }
        let _admitted = quota.lagging_threads.acquire().await?;
        let _turn = quota.turns.acquire().await?;
        let search = || first_from(database, time, since, clock.index);
        match database.runtime.blocking(true, search) {
            Ok(Some(RecordHead { index, times })) => {
                location.after = index - 1;
                location.previous = times.map_or(timestamp_of(index - 1), |it| it.previous);
                return Ok(location);
            }
            Ok(None) => return Ok(location),
            // The history was trimmed during the search.
            Err(ReadError::Lost) => {}
            Err(ReadError::Failed(failure)) => return Err(failure),
        }
    }
}

/// Like [`locate`], but first waits until the history covers `time` or no backfill is pending.
pub async fn locate_backfilled(
    context: &OperationContext<'_>,
    time: Timestamp,
) -> Result<Location, Error> {
    loop {
        let location = locate(context, time).await?;
        let is_covered = match index_of(time) {
            Some(index) => index > location.since,
            None => location.precedes(time),
        };
        let has_grown = |history: &HistorySize| history.since < location.since;
        if is_covered || !has_grown(&await_backfill(context.database, has_grown).await?) {
            return Ok(location);
        }
    }
}

/// Finds the start of a stream that begins at the wall-clock `time`. Returns the log index after
/// which to read, and whether that start is exact, that is, whether cluster times alone decide
/// which events are delivered. Fails with `ChangeStreamHistoryLost` if events are missing.
pub(super) async fn start_at(
    context: &OperationContext<'_>,
    time: Timestamp,
) -> Result<(u64, bool), Error> {
    let database = context.database;
    let location = if is_wall_time(cluster_time::now(database)) {
        locate_backfilled(context, time).await?
    } else {
        locate(context, time).await?
    };
    if location.precedes(time) {
        return Ok((location.after, true));
    }
    if is_wall_time(location.previous) && location.previous.increment > 0 {
        return Err(history_lost(&format!(
            "the resume point is at {time}, but the change history starts after {}",
            location.previous
        )));
    }
    let after = by_planning_time(context, i64::from(time.time) * 1_000).await?;
    let is_exact = after >= location.after && cluster_time::is_supported(database);
    Ok((after.min(location.after), is_exact))
}

impl Location {
    /// Whether all changes up to this location are known to be earlier than the wall-clock `time`.
    fn precedes(&self, time: Timestamp) -> bool {
        is_wall_time(self.previous) && self.previous < time
    }
}

/// Finds the first record with a log index in `low + 1..=high` that has a change at `time` or
/// later.
fn first_from(
    database: &Database,
    time: Timestamp,
    mut low: u64,
    mut high: u64,
) -> Result<Option<RecordHead>, ReadError> {
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        match next_record(database, middle, high)? {
            Some(head) if head.times.map_or(timestamp_of(head.index), |it| it.last()) < time => {
                low = head.index;
            }
            head => (high, found) = (middle, head.or(found)),
        }
    }
    Ok(found)
}

/// Returns the first record with a log index in `after + 1..=last`.
fn next_record(
    database: &Database,
    mut after: u64,
    last: u64,
) -> Result<Option<RecordHead>, ReadError> {
    while after < last {
        let at = HistoryPosition::after(after);
        let part = database.node.change_part(at, HEADER_BYTES);
        let (index, bytes) = match part? {
            HistoryPart::Fragment { bytes, .. } => (after + 1, bytes),
            HistoryPart::Records(batch) => match batch.records.into_iter().next() {
                Some(record) => record,
                None if batch.until <= after => break,
                None => {
                    after = batch.until;
                    continue;
                }
            },
        };
        let decoder = ChangeDecoder::new(&mut &bytes[..]);
        let decoder = decoder.map_err(|error| undecodable(index, &error))?;
        let times = decoder.entry(Vec::new()).times;
        return Ok((index <= last).then_some(RecordHead { index, times }));
    }
    Ok(None)
}

/// Returns the log index just before the first change that was planned at or after `time_ms`,
/// according to the leaders' wall clocks.
async fn by_planning_time(context: &OperationContext<'_>, time_ms: i64) -> Result<u64, Error> {
    let database = context.database;
    // An empty history counts as complete since the last write. If the time of that write is
    // unknown, a sole member counts it as complete for the last second. Other members get no such
    // margin, because a snapshot that they received may contain writes of that second.
    let is_alone = database.node.status().membership.members.len() == 1;
    let margin_ms = if is_alone { 1_000 } else { 0 };
    let start_ms = |history: &HistorySize| match history.since_ms {
        0 => database
            .node
            .written_ms()
            .unwrap_or(database.runtime.wall_ms() - margin_ms),
        known => known,
    };
    let covers = |history: &HistorySize| history.since == 0 || start_ms(history) < time_ms;
    let lost = || {
        history_lost(&format!(
            "the resume point is at {}, but the change history starts at {}",
            bson::DateTime::from_millis(time_ms),
            bson::DateTime::from_millis(start_ms(&database.node.change_history()))
        ))
    };
    await_backfill(database, covers).await?;
    let quota = database.changes.quotas.of(context.caller.client_id());
    let _admitted = quota.lagging_threads.acquire().await?;
    let _turn = quota.turns.acquire_blocking()?;
    let mut index = database.node.changes_before(time_ms);
    // Checked after the lookup, in case the history was trimmed in between.
    if !covers(&database.node.change_history()) {
        return Err(lost());
    }
    let is_later = |record: &[u8]| ChangedEntry::time_ms(record).is_some_and(|it| it >= time_ms);
    database.runtime.blocking(true, || {
        loop {
            let part = database
                .node
                .change_part(HistoryPosition::after(index), CHUNK_BYTES);
            let part = part.map_err(|error| match ReadError::from(error) {
                ReadError::Lost => lost(),
                ReadError::Failed(failure) => failure,
            });
            index = match part? {
                HistoryPart::Fragment { bytes, .. } if is_later(&bytes) => return Ok(index),
                HistoryPart::Fragment { .. } => index + 1,
                HistoryPart::Records(batch) => {
                    match batch.records.iter().find(|(_, it)| is_later(it)) {
                        Some((first, _)) => return Ok(first - 1),
                        None if batch.until <= index => return Ok(index),
                        None => batch.until,
                    }
                }
            };
        }
    })
}
