//! Cluster time: a BSON timestamp for every log entry and every change, computed from the log
//! alone, so that it is the same on all members and strictly increasing.
//!
//! The clock starts with the first command of the third `Edition` or later that carries a planning
//! time (the leader's wall-clock time). Until then an entry's time is its log index
//! ([`timestamp_of`]), which sorts before all wall-clock times. From then on an entry advances the
//! timestamp's increment by one per change, and by at least one. The increment restarts when a
//! command was planned in a later second; the clock never goes back.
//!
//! An ordinary command moves the clock by at most [`CLOCK_STEP_SECONDS_MAX`], so a leader whose
//! wall clock is far ahead cannot pull the cluster time into the future. A larger step requires a
//! [`crate::Command::SetClock`].
//!
//! From feature level 10 on, an entry's [`crate::Timing`] takes the place of its planning time, and
//! also advances the clock to the timestamps in its documents (see `timestamps`).

use bson::Timestamp;
use storage_engine::{Engine, StorageFault};

use crate::catalog::damaged;
use crate::fields::{DecodeError, Input, Output};
use crate::keyspace::MetaKey;

/// The largest step by which an ordinary command advances the cluster time. A planning time that is
/// further ahead is ignored.
pub const CLOCK_STEP_SECONDS_MAX: u32 = 60;

/// The seconds that count as wall-clock time; smaller values encode log indexes. The range ends
/// below `u32::MAX`, so that an overflowing increment can carry into the seconds.
pub(crate) const WALL_SECONDS: std::ops::Range<u32> = 1_000_000_000..u32::MAX - 1_000_000;
const VERSION: u8 = 1;

/// A log index as a timestamp. `time` is never 0, which drivers read as "none".
pub fn timestamp_of(index: u64) -> Timestamp {
    unpack(index.saturating_add(1 << 32))
}

/// The log index that a timestamp stands for; `None` for a wall-clock time.
pub fn index_of(timestamp: Timestamp) -> Option<u64> {
    let high = u64::from(timestamp.time.saturating_sub(1));
    (!is_wall_time(timestamp)).then_some(high << 32 | u64::from(timestamp.increment))
}

/// Whether a timestamp holds Unix seconds rather than a log position.
pub fn is_wall_time(timestamp: Timestamp) -> bool {
    timestamp.time >= WALL_SECONDS.start
}

/// The cluster time as of one log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    /// The entry's log index.
    pub index: u64,
    /// The entry's time, which is that of its last change if it has any.
    pub time: Timestamp,
    /// An upper bound on the times of all changes up to this entry. Once the clock has started, it
    /// is the time of the newest change, or increment 0 of the clock's first second if nothing has
    /// changed since the start.
    pub last_change: Timestamp,
}

/// The cluster times of one entry's changes, which are consecutive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeTimes {
    /// [`ClockReading::last_change`] before the entry. A change history that begins with this entry
    /// holds every change after this time.
    pub previous: Timestamp,
    first: Timestamp,
    count: u32,
}

/// The planning time of a command, and whether the command may start the clock or advance it by
/// more than the usual maximum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlannedTime {
    pub ms: i64,
    pub may_start: bool,
    pub may_jump: bool,
    /// See [`crate::Timing::last_timestamp`].
    pub last_timestamp: Option<Timestamp>,
}

/// The stored clock: the latest reading that could not be extrapolated from its predecessor; `None`
/// before the clock starts. Extrapolation assumes that each later entry takes one increment, and
/// has a change exactly if the stored entry had any. A steady stream of single-document writes
/// therefore stores only one reading per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clock(Option<ClockReading>);

impl ChangeTimes {
    /// The time of the entry's change at position `place`, counted from 0.
    pub fn at(&self, place: usize) -> Timestamp {
        plus(self.first, place as u64).min(self.last())
    }

    /// The time of the last change, and of the entry.
    pub fn last(&self) -> Timestamp {
        plus(self.first, u64::from(self.count.saturating_sub(1)))
    }

    pub(crate) fn encode(&self, output: &mut Output) {
        output.u64(pack(self.previous));
        output.u64(pack(self.first));
        output.u32(self.count);
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Result<ChangeTimes, DecodeError> {
        Ok(ChangeTimes {
            previous: unpack(input.u64("previous cluster time")?),
            first: unpack(input.u64("cluster time")?),
            count: input.u32("number of changes")?,
        })
    }
}

impl Clock {
    /// The clock as stored at `version`.
    pub(crate) fn load(engine: &dyn Engine, version: u64) -> Result<Clock, StorageFault> {
        let stored = engine.get(&MetaKey::Clock.key(), version)?;
        let reading = stored.map(|bytes| decode(&bytes)).transpose();
        Ok(Clock(reading.map_err(|error| {
            damaged("reading the cluster time", error)
        })?))
    }

    /// Whether [`Clock::at`] is valid for `index`, which must be applied.
    pub(crate) fn covers(&self, index: u64) -> bool {
        self.0.is_none_or(|stored| stored.index <= index)
    }

    pub(crate) fn at(&self, index: u64) -> ClockReading {
        let (time, last_change) = match self.0 {
            None => (timestamp_of(index), timestamp_of(index)),
            Some(stored) => {
                let time = plus(stored.time, index.saturating_sub(stored.index));
                let has_changes = stored.last_change == stored.time;
                (
                    time,
                    if has_changes {
                        time
                    } else {
                        stored.last_change
                    },
                )
            }
        };
        ClockReading {
            index,
            time,
            last_change,
        }
    }

    /// Gives the entry at `index` its time, and stores the clock if necessary. Returns the times of
    /// the entry's `changes`, or `None` while the clock has not started.
    pub(crate) fn tick(
        &mut self,
        engine: &dyn Engine,
        index: u64,
        planned: Option<PlannedTime>,
        changes: u64,
    ) -> Option<ChangeTimes> {
        let before = self.at(index - 1);
        let second = planned.and_then(|planned| self.next_second(before.time, planned));
        let filled = planned.and_then(|planned| planned.last_timestamp);
        let filled = filled.filter(|it| WALL_SECONDS.contains(&it.time));
        let (base, previous) = match self.0 {
            Some(_) => (second.unwrap_or(before.time), before.last_change),
            None => {
                let start = second.or(filled.map(|it| Timestamp { increment: 0, ..it }))?;
                (start, start)
            }
        };
        let times = ChangeTimes {
            previous,
            first: plus(base, 1).max(filled.unwrap_or(base)),
            count: u32::try_from(changes).unwrap_or(u32::MAX),
        };
        let reading = ClockReading {
            index,
            time: times.last(),
            last_change: if changes > 0 { times.last() } else { previous },
        };
        if reading != self.at(index) {
            self.0 = Some(reading);
            engine.write(index, &[(MetaKey::Clock.key(), Some(encode(&reading)))]);
        }
        Some(times)
    }

    /// The first timestamp (increment 0) of the second in which the command was planned; `None` if
    /// the clock may not advance from `now` to that second.
    fn next_second(&self, now: Timestamp, planned: PlannedTime) -> Option<Timestamp> {
        let time = u32::try_from(planned.ms / 1_000).ok()?;
        let step = time.checked_sub(now.time).filter(|step| *step > 0)?;
        let is_allowed = match self.0 {
            Some(_) => planned.may_jump || step <= CLOCK_STEP_SECONDS_MAX,
            None => planned.may_start,
        };
        (is_allowed && WALL_SECONDS.contains(&time)).then_some(Timestamp { time, increment: 0 })
    }
}

fn encode(reading: &ClockReading) -> Vec<u8> {
    let mut output = Output::with_capacity(25);
    output.u8(VERSION);
    output.u64(reading.index);
    output.u64(pack(reading.time));
    output.u64(pack(reading.last_change));
    output.bytes
}

fn decode(bytes: &[u8]) -> Result<ClockReading, DecodeError> {
    let mut input = Input::of_version(bytes, VERSION)?;
    let reading = ClockReading {
        index: input.u64("log index")?,
        time: unpack(input.u64("cluster time")?),
        last_change: unpack(input.u64("time of the last change")?),
    };
    input.finish()?;
    Ok(reading)
}

pub(crate) fn plus(time: Timestamp, increments: u64) -> Timestamp {
    unpack(pack(time).saturating_add(increments))
}

pub(crate) fn pack(time: Timestamp) -> u64 {
    u64::from(time.time) << 32 | u64::from(time.increment)
}

pub(crate) fn unpack(packed: u64) -> Timestamp {
    Timestamp {
        time: (packed >> 32) as u32,
        increment: packed as u32,
    }
}
