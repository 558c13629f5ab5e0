//! Converts between local time and UTC. Times and offsets are in milliseconds.

use std::cell::{Cell, OnceCell};

use shell_shortcuts::local_offset_seconds;

use super::calendar::{DAY, TIME_MAX, clock_of};

/// About 37 hours. With [`MARGIN`] on both sides, that is less than the four days between the two
/// closest changes of an offset.
const PERIOD_BITS: u32 = 27;
/// More than any offset.
const MARGIN: f64 = DAY * 2.0 / 3.0;
/// About 70 years of periods.
const SLOTS: usize = 1 << 14;

/// Whether the time zone of the process is named UTC, judging by some samples. The zones of places
/// that use UTC today had their own mean time in 1800, or no population.
pub(crate) fn is_always_utc() -> bool {
    let months = [1800.0, 1975.0, 2025.0].map(|year| [(year, 0.0), (year, 6.0)]);
    months.as_flattened().iter().all(|&(year, month)| {
        let instant = clock_of([year, month, 1.0, 0.0, 0.0, 0.0, 0.0]);
        local_offset_seconds(instant as i64 / 1000) == 0
    })
}

/// The offsets in and around one period, in seconds.
#[derive(Clone, Copy)]
struct Period {
    number: i32,
    before: i32,
    after: i32,
    /// The first second with the offset `after`, from the start of the period.
    change: i32,
}

/// The time zone of the process.
#[derive(Default)]
pub(super) struct LocalZone {
    /// Whether this is UTC instead.
    is_utc: bool,
    /// Whether the script has selected another zone, which makes every conversion return `None`.
    pub is_replaced: Cell<bool>,
    periods: OnceCell<Box<[Cell<Option<Period>>]>>,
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
        self.choose(instant, |change, _, _| instant >= change)
    }

    /// The instant at which the local clock has this reading. A reading that is skipped or repeated
    /// by a change of the offset uses the earlier offset. QuickJS's own conversion is wrong for some
    /// hours around such a change.
    pub fn instant(&self, clock: f64) -> Option<f64> {
        let is_after = |change, before: f64, after| clock >= change + before.max(after);
        Some(clock - self.choose(clock, is_after)?)
    }

    /// One of the offsets near `time`. `is_after` receives the instant of a change, and the offsets
    /// before and after it.
    fn choose(&self, time: f64, is_after: impl Fn(f64, f64, f64) -> bool) -> Option<f64> {
        if self.is_replaced.get() {
            return None;
        }
        if self.is_utc || time.is_nan() || time.abs() > TIME_MAX + DAY {
            return Some(0.0);
        }
        let number = (time as i64 >> PERIOD_BITS) as i32;
        let slots = self
            .periods
            .get_or_init(|| vec![Cell::new(None); SLOTS].into());
        let slot = |number: i32| &slots[number as usize % SLOTS];
        let known = |number| slot(number).get().filter(|it| it.number == number);
        let period = known(number).unwrap_or_else(|| {
            // A neighbour without a change covers one end of this period, margin included.
            let steady = |number| known(number).filter(|it| it.before == it.after);
            let [before, after] = [number - 1, number + 1].map(|it| Some(steady(it)?.before));
            let period = Period::read(number, before, after);
            slot(number).set(Some(period));
            period
        });
        let change = Period::start(number) + i64::from(period.change);
        let [change, before, after] =
            [change, period.before.into(), period.after.into()].map(|it| it as f64 * 1000.0);
        Some(if is_after(change, before, after) {
            after
        } else {
            before
        })
    }
}

impl Period {
    fn start(number: i32) -> i64 {
        (i64::from(number) << PERIOD_BITS) / 1000
    }

    /// Asks the C library for the offsets that are not given.
    fn read(number: i32, before: Option<i32>, after: Option<i32>) -> Period {
        // In whole minutes, like the offset that the engine's accessors use.
        let offset_at = |second| (local_offset_seconds(second) / 60 * 60) as i32;
        let (start, margin) = (Period::start(number), MARGIN as i64 / 1000);
        let (mut low, mut high) = (start - margin, Period::start(number + 1) + margin);
        let before = before.unwrap_or_else(|| offset_at(low));
        let after = after.unwrap_or_else(|| offset_at(high));
        while before != after && high - low > 1 {
            let middle = low.midpoint(high);
            *(if offset_at(middle) == before {
                &mut low
            } else {
                &mut high
            }) = middle;
        }
        let change = (high - start) as i32;
        Period {
            number,
            before,
            after,
            change,
        }
    }
}
