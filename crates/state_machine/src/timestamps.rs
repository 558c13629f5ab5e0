//! The clock of the BSON timestamps that the leader fills in: for `Timestamp(0, 0)`, and for
//! `$currentDate`. Apply never uses it.
//!
//! A timestamp is greater than this member's previous one and than the applied cluster time. It is
//! also greater than those that other leaders have committed, if the proposer does two things with
//! the write's [`LastTimestamp`]:
//!
//! - It logs the value in the entry's [`crate::Timing`], which advances the cluster time to it. So
//!   the clock has no state of its own to keep across restarts, snapshots and restores.
//! - It proposes the entry only for the given term. All entries of earlier terms were then applied
//!   before the first timestamp was taken.
//!
//! A leader below feature level 10 logs no `Timing`, so its successor knows only the second of its
//! last timestamp. The successor therefore starts at an increment that grows with the term.

use std::cell::Cell;

use bson::spec::ElementType;
use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf, Timestamp};
use document::raw::{DocumentWriter, Element, elements};
use query_language::update::TimestampSource;

use crate::cluster_time::{CLOCK_STEP_SECONDS_MAX, WALL_SECONDS, is_wall_time, plus};
use crate::command::{EmptyTimestamps, Operation, WriteCommand};
use crate::reader::{Reader, Shared};

const EMPTY: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

/// How many timestamps of one second a leader can use before it reaches those of the next term.
const INCREMENTS_PER_TERM: u64 = 1 << 20;
/// Increments start below this, because some drivers read them as signed.
const FIRST_INCREMENT_MAX: u64 = 1 << 30;

/// The last timestamp that was filled in for one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastTimestamp {
    /// The timestamp.
    pub value: Timestamp,
    /// The applied term when the write took its first timestamp.
    pub term: u64,
}

/// The source of one write's timestamps.
pub struct WriteClock<'a> {
    shared: &'a Shared,
    now_ms: i64,
    last: Cell<Option<LastTimestamp>>,
}

impl Reader {
    /// The source of the timestamps of a write at the time `now_ms`.
    #[inline]
    pub fn write_clock(&self, now_ms: i64) -> WriteClock<'_> {
        WriteClock::new(&self.shared, now_ms)
    }

    /// A copy of `write` with its empty timestamps filled in; `None` if it has none. For statements
    /// that are logged unevaluated, below feature level 9.
    pub fn fill_timestamps(&self, write: &WriteCommand) -> Option<WriteCommand> {
        self.write_clock(write.now_ms).fill_statements(write)
    }
}

impl<'a> WriteClock<'a> {
    pub(crate) fn new(shared: &'a Shared, now_ms: i64) -> Self {
        let last = Cell::new(None);
        WriteClock {
            shared,
            now_ms,
            last,
        }
    }

    /// The last timestamp that was taken, if any.
    #[inline]
    pub fn last(&self) -> Option<LastTimestamp> {
        self.last.get()
    }

    /// Replaces every empty top-level timestamp, except in `_id`; `None` if there is none.
    pub fn fill(&self, document: &RawDocument) -> Option<RawDocumentBuf> {
        let is_empty = |it: &Element<'_>| {
            it.kind() == ElementType::Timestamp
                && it.value() == RawBsonRef::Timestamp(EMPTY)
                && it.name != "_id"
        };
        elements(document).find(is_empty)?;
        let mut filled = DocumentWriter::with_capacity(document.as_bytes().len());
        for element in elements(document) {
            if is_empty(&element) {
                filled.append(element.name, RawBsonRef::Timestamp(self.next_timestamp()));
            } else {
                filled.copy(&element);
            }
        }
        Some(filled.finish())
    }

    /// See [`Reader::fill_timestamps`].
    pub(crate) fn fill_statements(&self, write: &WriteCommand) -> Option<WriteCommand> {
        if write.terms.empty_timestamps == EmptyTimestamps::Keep {
            return None;
        }
        let mut copy = None;
        for (position, statement) in write.statements.iter().enumerate() {
            // Modifiers need no exception: their top-level values are documents.
            let (Operation::Insert { document }
            | Operation::Update {
                update: RawBson::Document(document),
                ..
            }) = &statement.operation
            else {
                continue;
            };
            let Some(filled) = self.fill(document) else {
                continue;
            };
            match &mut copy.get_or_insert_with(|| write.clone()).statements[position].operation {
                Operation::Insert { document } => *document = filled,
                Operation::Update { update, .. } => *update = filled.into(),
                Operation::Delete { .. } => unreachable!("a delete has no document"),
            }
        }
        copy
    }
}

impl TimestampSource for WriteClock<'_> {
    fn next_timestamp(&self) -> Timestamp {
        let mut previous = self.shared.last_timestamp.lock();
        let (cluster_time, term) = {
            let applied = self.shared.published.read();
            (applied.clock.at(applied.index).time, applied.term)
        };
        // The cluster time follows this clock, so a wall clock that is far ahead must be ignored
        // here too. The same holds for a value from such a clock that a lost term has left behind.
        let is_near = |time: u32| {
            !is_wall_time(cluster_time)
                || time.saturating_sub(cluster_time.time) <= CLOCK_STEP_SECONDS_MAX
        };
        let wall = u32::try_from(self.now_ms / 1_000).ok();
        let wall = wall.filter(|time| WALL_SECONDS.contains(time) && is_near(*time));
        let wall = Timestamp {
            time: wall.unwrap_or(WALL_SECONDS.start),
            increment: 0,
        };
        let own = previous.filter(|(value, taken_in)| *taken_in == term || is_near(value.time));
        let own = own.map_or(EMPTY, |(value, _)| value);
        let mut floor = own.max(cluster_time).max(wall);
        if previous.is_none_or(|(_, taken_in)| taken_in != term) {
            floor.increment = floor.increment.max(first_increment(term));
        }
        let value = plus(floor, 1);
        *previous = Some((value, term));
        let term = self.last().map_or(term, |last| last.term);
        self.last.set(Some(LastTimestamp { value, term }));
        value
    }
}

impl std::fmt::Debug for WriteClock<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_tuple("WriteClock")
            .field(&self.last())
            .finish()
    }
}

fn first_increment(term: u64) -> u32 {
    (term.saturating_sub(1).wrapping_mul(INCREMENTS_PER_TERM) % FIRST_INCREMENT_MAX) as u32
}
