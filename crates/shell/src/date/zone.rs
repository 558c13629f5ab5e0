//! Converts between local time and UTC. Times and offsets are in milliseconds.

use std::cell::{Cell, OnceCell};

use platform::shortcut::local_offset_seconds;

use super::calendar::{DAY, TIME_MAX};

/// A period of 2^29 ms is about six days, which is less than the time between two changes of an offset.
const PERIOD_BITS: u32 = 29;
/// About 280 years of periods.
const SLOTS: usize = 1 << 14;

/// A period, and the offset around it unless that changes.
type Slot = Option<(i32, Option<i32>)>;

/// The time zone of the process.
#[derive(Default)]
pub(super) struct LocalZone {
    pub is_utc: bool,
    /// Whether the script has selected another zone, which makes every conversion return `None`.
    pub is_replaced: Cell<bool>,
    periods: OnceCell<Box<[Cell<Slot>]>>,
}

impl LocalZone {
    pub fn new(is_utc: bool) -> Self {
        LocalZone {
            is_utc,
            ..LocalZone::default()
        }
    }

    /// How far the local clock is ahead of UTC at an instant.
    pub fn offset(&self, instant: f64) -> Option<f64> {
        let offset = || self.steady(instant).unwrap_or_else(|| offset_at(instant));
        (!self.is_replaced.get()).then(offset)
    }

    /// The instant at which the local clock has this reading. A reading that is skipped or repeated
    /// by a change of the offset uses the earlier offset. QuickJS's own conversion is wrong for some
    /// hours around such a change.
    pub fn instant(&self, clock: f64) -> Option<f64> {
        let near_change = || {
            let (before, after) = (offset_at(clock - DAY), offset_at(clock + DAY));
            let fits = |offset| offset_at(clock - offset) == offset;
            if !fits(before) && fits(after) {
                after
            } else {
                before
            }
        };
        (!self.is_replaced.get()).then(|| clock - self.steady(clock).unwrap_or_else(near_change))
    }

    /// The offset, if it is constant for two days on both sides of `time`.
    fn steady(&self, time: f64) -> Option<f64> {
        if self.is_utc || time.is_nan() || time.abs() > TIME_MAX + DAY {
            return Some(0.0);
        }
        let period = (time as i64 >> PERIOD_BITS) as i32;
        let slots = self
            .periods
            .get_or_init(|| vec![Cell::new(None); SLOTS].into());
        let slot = &slots[period as usize % SLOTS];
        let known = slot.get().filter(|it| it.0 == period).unwrap_or_else(|| {
            let start = |period: i32| (i64::from(period) << PERIOD_BITS) as f64;
            let first = offset_at(start(period) - 2.0 * DAY);
            let last = offset_at(start(period + 1) + 2.0 * DAY);
            (period, (first == last).then_some(first as i32))
        });
        slot.set(Some(known));
        known.1.map(f64::from)
    }
}

/// In whole minutes, like the offset that the engine's accessors use.
fn offset_at(instant: f64) -> f64 {
    (local_offset_seconds(instant as i64 / 1000) / 60 * 60_000) as f64
}
