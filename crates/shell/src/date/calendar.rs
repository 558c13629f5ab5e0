//! Converts between calendar fields and clock readings, which are in milliseconds since 1970.

pub(super) const DAY: f64 = 86_400_000.0;
/// No `Date` is further from 1970.
pub(super) const TIME_MAX: f64 = 1e8 * DAY;
/// The days from 1 March of the year 0 to 1970. Counting from March puts a leap day at a year's end.
const EPOCH_DAYS: i64 = 719_468;
/// The days of 400 years.
const ERA_DAYS: i64 = 146_097;

/// The reading for a year, a month (from 0), a day, an hour, a minute, a second and a millisecond.
/// Each is a whole number that may exceed its usual range, or NaN.
pub(super) fn clock_of([year, month, day, hour, minute, second, millisecond]: [f64; 7]) -> f64 {
    // These are V8's limits.
    if !(year.abs() <= 1e6 && month.abs() <= 1e7) {
        return f64::NAN;
    }
    let months = year * 12.0 + month - 2.0;
    let (year, month) = (
        (months as i64).div_euclid(12),
        (months as i64).rem_euclid(12),
    );
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let days = year * 365 + leap_days + (153 * month + 2) / 5 - EPOCH_DAYS;
    let time = hour * 3_600_000.0 + minute * 60_000.0 + second * 1000.0 + millisecond;
    (days as f64 + day - 1.0) * DAY + time
}

/// The inverse of [`clock_of`], for the reading of a valid `Date`.
pub(super) fn fields_of(clock: f64) -> [i64; 7] {
    let (clock, length) = (clock as i64, DAY as i64);
    let (days, time) = (
        clock.div_euclid(length) + EPOCH_DAYS,
        clock.rem_euclid(length),
    );
    let (era, day) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (day - day / 1460 + day / 36_524 - day / (ERA_DAYS - 1)) / 365;
    let day = day - (year * 365 + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    [
        era * 400 + year + (month + 2) / 12,
        (month + 2) % 12,
        day - (153 * month + 2) / 5 + 1,
        time / 3_600_000,
        time / 60_000 % 60,
        time / 1000 % 60,
        time % 1000,
    ]
}

/// The day of the week, from 0 for Sunday.
pub(super) fn weekday_of(clock: f64) -> usize {
    ((clock as i64).div_euclid(DAY as i64) + 4).rem_euclid(7) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_readings_correspond() {
        assert_eq!(fields_of(951_827_696_789.0), [2000, 1, 29, 12, 34, 56, 789]);
        assert_eq!(fields_of(-1.0), [1969, 11, 31, 23, 59, 59, 999]);
        assert_eq!(fields_of(-TIME_MAX), [-271_821, 3, 20, 0, 0, 0, 0]);
        for day in (-800_000..200_000).chain([100_000_000]) {
            let clock = f64::from(day) * DAY - 1.0;
            assert_eq!(clock_of(fields_of(clock).map(|it| it as f64)), clock);
        }
    }
}
