//! `$dateAdd $dateSubtract $dateDiff $dateTrunc`. Units of a day or longer follow the local
//! calendar; shorter units measure elapsed time.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, Edition};

use super::civil::{DAY_MS, days, days_in_month, iso_weekday};
use super::instant::instant_of;
use super::zone::{UTC, Zone, shifted};
use crate::expression::operands::{Operands, date, fail, null};
use crate::expression::operators::named::{NamedParameters, Wording};
use crate::expression::value::Computation;

/// A unit of date arithmetic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeUnit {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    /// A fixed number of milliseconds.
    Fixed(i64),
}

impl TimeUnit {
    pub fn parse(name: &str) -> Option<TimeUnit> {
        Some(match name {
            "year" => TimeUnit::Year,
            "quarter" => TimeUnit::Quarter,
            "month" => TimeUnit::Month,
            "week" => TimeUnit::Week,
            "day" => TimeUnit::Day,
            "hour" => TimeUnit::Fixed(3_600_000),
            "minute" => TimeUnit::Fixed(60_000),
            "second" => TimeUnit::Fixed(1000),
            "millisecond" => TimeUnit::Fixed(1),
            _ => return None,
        })
    }

    /// Parses the unit from a BSON value.
    pub fn of(value: RawBsonRef<'_>) -> Result<TimeUnit, DocumentError> {
        let RawBsonRef::String(name) = value else {
            return fail(5_439_013, "the time unit must be a string");
        };
        TimeUnit::parse(name).ok_or_else(|| {
            DocumentError::failed_to_parse(format!("unknown time unit value: {name}"))
        })
    }

    /// The length in milliseconds of a fixed-length unit.
    pub fn millis(self) -> Option<i64> {
        match self {
            TimeUnit::Fixed(millis) => Some(millis),
            unit => unit.days().map(|days| days * DAY_MS),
        }
    }

    /// Whether `amount` units are longer than the whole range of dates.
    fn exceeds_all_dates(self, amount: i64) -> bool {
        const AVERAGE_MONTH_MS: i64 = 2_629_746_000;
        let millis = self
            .months()
            .map(|months| months * AVERAGE_MONTH_MS)
            .or(self.millis());
        millis.is_some_and(|millis| {
            amount
                .unsigned_abs()
                .checked_mul(millis.unsigned_abs())
                .is_none()
        })
    }

    fn months(self) -> Option<i64> {
        match self {
            TimeUnit::Year => Some(12),
            TimeUnit::Quarter => Some(3),
            TimeUnit::Month => Some(1),
            _ => None,
        }
    }

    fn days(self) -> Option<i64> {
        match self {
            TimeUnit::Week => Some(7),
            TimeUnit::Day => Some(1),
            _ => None,
        }
    }
}

/// The instant `amount` units later; `None` beyond the range of dates.
pub(crate) fn later(
    instant: i64,
    unit: TimeUnit,
    amount: i64,
    zone: &Zone,
    edition: Edition,
) -> Option<i64> {
    if let TimeUnit::Fixed(millis) = unit {
        return instant.checked_add(amount.checked_mul(millis)?);
    }
    let moved = match (unit.months(), unit.days()) {
        (Some(months), _) => {
            let mut civil = zone.civil(instant, edition);
            let moved = (civil.month - 1).checked_add(amount.checked_mul(months)?)?;
            if moved.abs() > 12 * 300_000_000 {
                return None;
            }
            civil.year += moved.div_euclid(12);
            civil.month = moved.rem_euclid(12) + 1;
            civil.day = civil.day.min(days_in_month(civil.year, civil.month));
            civil.wide_millis()
        }
        (None, days) => {
            let step = DAY_MS * days.unwrap_or(1);
            zone.local(instant, edition) + i128::from(amount.checked_mul(step)?)
        }
    };
    zone.checked_instant(Some(instant), moved, edition)
}

/// `later` in UTC.
pub(crate) fn later_in_utc(instant: i64, unit: TimeUnit, amount: i64) -> Option<i64> {
    later(instant, unit, amount, &UTC, Edition::CURRENT)
}

pub(crate) const ADD: NamedParameters = NamedParameters {
    not_object: 5_166_400,
    unknown: 5_166_401,
    wording: Wording::Supports,
    parameters: &[
        ("startDate", Some(5_166_402)),
        ("unit", Some(5_166_402)),
        ("amount", Some(5_166_402)),
        ("timezone", None),
    ],
};

pub(crate) fn add(operands: &Operands<'_>) -> Computation {
    moved(operands, 1)
}

pub(crate) fn subtract(operands: &Operands<'_>) -> Computation {
    moved(operands, -1)
}

fn moved(operands: &Operands<'_>, sign: i64) -> Computation {
    let name = operands.name;
    let Some(zone) = Zone::of(operands, 3)? else {
        return null();
    };
    if operands.nullish(0) || operands.nullish(1) || operands.nullish(2) {
        return null();
    }
    let unit = TimeUnit::of(operands.value(1))?;
    let Some(start) = instant_of(operands.value(0), operands.edition()) else {
        return fail(
            5_166_403,
            format!("{name} requires startDate to be convertible to a date"),
        );
    };
    let amount = operands.number(2).and_then(|number| number.as_whole());
    let Some(amount) = amount else {
        return fail(
            5_166_405,
            format!("{name} expects integer amount of time units"),
        );
    };
    let signed = amount.checked_mul(sign);
    match signed.and_then(|amount| later(start, unit, amount, &zone, operands.edition())) {
        Some(millis) => date(millis),
        None if unit.exceeds_all_dates(amount) => fail(
            5_976_500,
            format!("invalid {name} 'amount' parameter value: {amount}"),
        ),
        None => fail(5_166_406, format!("{name} overflowed")),
    }
}

/// The option `startOfWeek` as days since Monday; Sunday if it is omitted, `None` if it is null.
fn start_of_week(operands: &Operands<'_>, index: usize) -> Result<Option<i64>, DocumentError> {
    if !operands.given(index) {
        return Ok(Some(6));
    }
    if operands.nullish(index) {
        return Ok(None);
    }
    let Some(name) = operands.text(index) else {
        return fail(
            5_439_015,
            format!("{} requires 'startOfWeek' to be a string", operands.name),
        );
    };
    const DAYS: [&str; 7] = [
        "monday",
        "tuesday",
        "wednesday",
        "thursday",
        "friday",
        "saturday",
        "sunday",
    ];
    let lower = name.to_ascii_lowercase();
    let found = DAYS
        .iter()
        .position(|day| *day == lower || day[..3] == *lower);
    match found {
        Some(day) => Ok(Some(day as i64)),
        None => fail(
            5_439_016,
            format!("{}: unknown day of week value: {name}", operands.name),
        ),
    }
}

pub(crate) const DIFF: NamedParameters = NamedParameters {
    not_object: 5_166_301,
    unknown: 5_166_302,
    wording: Wording::Supports,
    parameters: &[
        ("startDate", Some(5_166_303)),
        ("endDate", Some(5_166_304)),
        ("unit", Some(5_166_305)),
        ("timezone", None),
        ("startOfWeek", None),
    ],
};

/// How many boundaries of the unit lie between two dates.
pub(crate) fn difference(operands: &Operands<'_>) -> Computation {
    let Some(zone) = Zone::of(operands, 3)? else {
        return null();
    };
    if (0..3).any(|index| operands.nullish(index)) {
        return null();
    }
    let instant =
        |index: usize, name: &str| match instant_of(operands.value(index), operands.edition()) {
            Some(millis) => Ok(millis),
            None => fail(
                5_166_307,
                format!(
                    "$dateDiff requires '{name}' to be a date, but got {}",
                    operands.type_name(index)
                ),
            ),
        };
    let unit = TimeUnit::of(operands.value(2))?;
    let (start, end) = (instant(0, "startDate")?, instant(1, "endDate")?);
    let first_day = match unit {
        TimeUnit::Week => match start_of_week(operands, 4)? {
            Some(day) => day,
            None => return null(),
        },
        _ => 0,
    };
    let count = |instant: i64| match unit {
        TimeUnit::Fixed(millis) => {
            // A zone with a fractional-hour offset has shifted hour boundaries.
            let shift = zone.offset(instant).rem_euclid(millis);
            shifted(instant, shift, operands.edition()).div_euclid(millis.into()) as i64
        }
        _ => {
            let civil = zone.civil(instant, operands.edition());
            let months = civil.year * 12 + civil.month - 1;
            match (unit.months(), unit) {
                (Some(length), _) => months.div_euclid(length),
                // Day 0, 1970-01-01, is a Thursday: 3 days after Monday.
                (None, TimeUnit::Week) => (civil.day_number() + 3 - first_day).div_euclid(7),
                _ => civil.day_number(),
            }
        }
    };
    match count(end).overflowing_sub(count(start)) {
        (_, true) if !operands.is_legacy() => fail(5_166_308, "dateDiff overflowed"),
        (difference, _) => Ok(Some(RawBson::Int64(difference))),
    }
}

pub(crate) const TRUNC: NamedParameters = NamedParameters {
    not_object: 5_439_007,
    unknown: 5_439_008,
    wording: Wording::Supports,
    parameters: &[
        ("date", Some(5_439_009)),
        ("unit", Some(5_439_010)),
        ("binSize", None),
        ("timezone", None),
        ("startOfWeek", None),
    ],
};

pub(crate) fn truncate(operands: &Operands<'_>) -> Computation {
    let Some(zone) = Zone::of(operands, 3)? else {
        return null();
    };
    // MongoDB's optimizer folds a constant null `startOfWeek` to a null result, whatever the unit.
    let is_week_start_null = operands.is_constant(4)
        && operands.nullish(4)
        && !operands.is_constant(0)
        && !operands.is_legacy();
    if operands.nullish(0) || operands.nullish(1) || is_week_start_null {
        return null();
    }
    let unit = TimeUnit::of(operands.value(1))?;
    let Some(instant) = instant_of(operands.value(0), operands.edition()) else {
        return fail(
            5_439_012,
            format!(
                "$dateTrunc requires 'date' to be a date, but got {}",
                operands.type_name(0)
            ),
        );
    };
    let bin = match operands.given(2) {
        false => 1,
        true if operands.nullish(2) => return null(),
        true => match operands.number(2).and_then(|number| number.as_whole()) {
            None => {
                return fail(
                    5_439_017,
                    format!(
                        "$dateTrunc requires 'binSize' to be a 64-bit integer, but got value '{}' of type {}",
                        operands.shown(2),
                        operands.type_name(2)
                    ),
                );
            }
            Some(bin @ 1..=100_000_000_000) => bin,
            Some(bin @ 1..) if unit.months().is_none() && !operands.is_legacy() => bin,
            Some(1..) => return fail(5_439_006, "dateTrunc unsupported binSize value"),
            Some(_) => {
                return fail(
                    5_439_018,
                    "$dateTrunc requires 'binSize' to be greater than 0",
                );
            }
        },
    };
    let first_day = match unit {
        TimeUnit::Week => match start_of_week(operands, 4)? {
            Some(day) => day,
            None => return null(),
        },
        _ => 0,
    };
    match truncated(instant, unit, bin, first_day, &zone, operands.edition()) {
        Some(millis) if operands.is_legacy() || instant >= i64::MIN / 2 || millis < 0 => {
            date(millis)
        }
        _ => fail(5_439_002, "$dateTrunc overflowed"),
    }
}

/// The start of the bin that holds `instant`; bins are counted from the year 2000.
fn truncated(
    instant: i64,
    unit: TimeUnit,
    bin: i64,
    first_day: i64,
    zone: &Zone,
    edition: Edition,
) -> Option<i64> {
    let origin_day = days(2000, 1, 1);
    // A bin start below the earliest date wraps around to a positive value, which the caller
    // detects.
    let floor = |value: i64, size: i64| value.wrapping_sub(value.rem_euclid(size));
    if let TimeUnit::Fixed(millis) = unit {
        let origin = zone.instant(origin_day * DAY_MS);
        return origin.checked_add(floor(
            instant.checked_sub(origin)?,
            bin.checked_mul(millis)?,
        ));
    }
    let civil = zone.civil(instant, edition);
    let day = match (unit.months(), unit.days()) {
        (Some(length), _) => {
            let months = (civil.year - 2000) * 12 + civil.month - 1;
            days(2000, 1 + floor(months, bin.checked_mul(length)?), 1)
        }
        (None, length) => {
            let origin = match unit {
                TimeUnit::Week => {
                    origin_day + (first_day - (iso_weekday(origin_day) - 1)).rem_euclid(7)
                }
                _ => origin_day,
            };
            let size = bin.checked_mul(length.unwrap_or(1))?;
            origin + floor(civil.day_number() - origin, size)
        }
    };
    zone.checked_instant(None, i128::from(day) * i128::from(DAY_MS), edition)
}
