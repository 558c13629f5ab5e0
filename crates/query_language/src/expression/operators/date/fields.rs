//! The parts of a date that a parser has found in a text.

use super::relative::Relative;
use super::zone::Zone;

/// The parts of a date as written. Their ranges are checked when they are converted to an instant.
#[derive(Debug, Clone, Default)]
pub(super) struct DateFields {
    pub year: Option<i64>,
    pub month: Option<i64>,
    pub day: Option<i64>,
    pub day_of_year: Option<i64>,
    pub iso_year: Option<i64>,
    pub iso_week: Option<i64>,
    pub iso_weekday: Option<i64>,
    /// A weekday given by name, from 1 (Monday) to 7. The date moves forward to that weekday.
    pub weekday: Option<i64>,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
    pub millisecond: i64,
    pub zone: Option<Zone>,
    pub relative: Option<Relative>,
}

impl DateFields {
    /// Sets the date to 1 January of `year`.
    pub fn set_new_year(&mut self, year: i64) {
        (self.year, self.month, self.day) = (Some(year), Some(1), Some(1));
    }

    pub fn reset_time(&mut self) {
        (self.hour, self.minute, self.second, self.millisecond) = (0, 0, 0, 0);
    }
}
