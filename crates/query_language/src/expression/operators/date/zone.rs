//! Time zones: UTC, fixed offsets, and named zones from the built-in IANA time zone database.

use std::sync::OnceLock;

use bson::raw::RawBsonRef;
use document::{DocumentError, Edition, display};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, civil};

use super::civil::{Civil, DAY_MS};
use crate::expression::operands::{Operands, fail};

/// A time zone.
#[derive(Debug, Clone)]
pub(crate) enum Zone {
    /// A fixed UTC offset in seconds.
    Fixed(i64),
    /// An IANA time zone. The edition decides which instant an ambiguous local time means.
    Named(TimeZone, Edition),
}

pub(crate) const UTC: Zone = Zone::Fixed(0);

fn database() -> &'static TimeZoneDatabase {
    static DATABASE: OnceLock<TimeZoneDatabase> = OnceLock::new();
    DATABASE.get_or_init(TimeZoneDatabase::bundled)
}

impl Zone {
    /// Parses `Z`, `UTC`, `+hh`, `+hhmm`, `+hh:mm` or an IANA time zone name.
    pub fn parse(text: &str, edition: Edition) -> Result<Zone, DocumentError> {
        if matches!(text, "Z" | "UTC" | "GMT") {
            return Ok(UTC);
        }
        if let Some(seconds) = fixed_offset(text) {
            return Ok(Zone::Fixed(seconds));
        }
        match database().get(text) {
            Ok(zone) => Ok(Zone::Named(zone, edition)),
            Err(_) => fail(
                40485,
                format!("unrecognized time zone identifier: \"{text}\""),
            ),
        }
    }

    /// The zone in an operand: UTC if it is omitted, `None` if it is null.
    pub fn of(operands: &Operands<'_>, index: usize) -> Result<Option<Zone>, DocumentError> {
        if !operands.given(index) {
            return Ok(Some(UTC));
        }
        match operands.value(index) {
            RawBsonRef::String(text) => Zone::parse(text, operands.edition()).map(Some),
            _ if operands.nullish(index) => Ok(None),
            other => fail(
                40517,
                format!(
                    "timezone must evaluate to a string, found {}",
                    display::type_name(other.element_type())
                ),
            ),
        }
    }

    /// The UTC offset in milliseconds at an instant.
    pub fn offset(&self, millis: i64) -> i64 {
        match self {
            Zone::Fixed(seconds) => seconds * 1000,
            Zone::Named(zone, edition) => {
                let millis = within_rules(millis, *edition);
                let (least, greatest) = (Timestamp::MIN, Timestamp::MAX);
                let within = millis.clamp(least.as_millisecond(), greatest.as_millisecond());
                let instant = Timestamp::from_millisecond(within).unwrap_or(greatest);
                i64::from(zone.to_offset(instant).seconds()) * 1000
            }
        }
    }

    /// Converts an instant to local time, both in milliseconds.
    pub fn local(&self, millis: i64, edition: Edition) -> i128 {
        shifted(millis, self.offset(millis), edition)
    }

    /// The local date and time at an instant.
    pub fn civil(&self, millis: i64, edition: Edition) -> Civil {
        Civil::of_wide(self.local(millis, edition))
    }

    /// Converts a local time to an instant. A time that a clock change skips uses the offset from
    /// before the change. A time that occurs twice means its second occurrence, or its first before
    /// `Edition::Fourth`.
    pub fn instant(&self, local: i64) -> i64 {
        let offset = match self {
            Zone::Fixed(seconds) => seconds * 1000,
            Zone::Named(zone, edition) => match jiff_time(within_rules(local, *edition)) {
                None => self.offset(local),
                Some(time) => {
                    let offset = match zone.to_ambiguous_timestamp(time).offset() {
                        AmbiguousOffset::Unambiguous { offset } => offset,
                        AmbiguousOffset::Gap { before, .. } => before,
                        AmbiguousOffset::Fold { after, .. } if *edition >= Edition::Fourth => after,
                        AmbiguousOffset::Fold { before, .. } => before,
                    };
                    i64::from(offset.seconds()) * 1000
                }
            },
        };
        local.saturating_sub(offset)
    }

    /// Converts a local time that was computed from the instant `start` back to an instant. From
    /// `Edition::Fourth` on, a time that occurs twice keeps the UTC offset of `start`.
    fn instant_from(&self, start: i64, local: i64) -> i64 {
        let with_same_offset = local.saturating_sub(self.offset(start));
        match self {
            Zone::Named(_, edition)
                if *edition >= Edition::Fourth
                    && self.local(with_same_offset, *edition) == i128::from(local) =>
            {
                with_same_offset
            }
            _ => self.instant(local),
        }
    }

    /// Like `instant`, or `instant_from` if there is a `start`, but `None` beyond the range of dates.
    /// Frozen editions test the local time against that range, and then saturate.
    pub fn checked_instant(
        &self,
        start: Option<i64>,
        local: i128,
        edition: Edition,
    ) -> Option<i64> {
        const OFFSET_MAX: i64 = 5 * DAY_MS;
        let inner = local.clamp(
            (i64::MIN + OFFSET_MAX).into(),
            (i64::MAX - OFFSET_MAX).into(),
        );
        if edition >= Edition::Fourth && inner != local {
            return i64::try_from(local - i128::from(self.offset(inner as i64))).ok();
        }
        let local = i64::try_from(local).ok()?;
        Some(start.map_or_else(|| self.instant(local), |it| self.instant_from(it, local)))
    }
}

/// Adds a UTC offset. The sum can lie outside the range of dates, where frozen editions saturate.
pub(super) fn shifted(millis: i64, offset: i64, edition: Edition) -> i128 {
    match edition >= Edition::Fourth {
        true => i128::from(millis) + i128::from(offset),
        false => millis.saturating_add(offset).into(),
    }
}

/// Maps a time from the year 9999 on, where `jiff` ends, to an earlier one with the same UTC offset.
/// The calendar and a zone's final rule repeat every 400 years.
fn within_rules(millis: i64, edition: Edition) -> i64 {
    const YEAR_9999: i64 = 253_370_764_800_000;
    const CYCLE: i64 = 146_097 * DAY_MS;
    match edition >= Edition::Fourth && millis >= YEAR_9999 {
        true => YEAR_9999 - CYCLE + (millis - YEAR_9999) % CYCLE,
        false => millis,
    }
}

fn jiff_time(local: i64) -> Option<civil::DateTime> {
    let parts = Civil::of(local);
    civil::DateTime::new(
        i16::try_from(parts.year).ok()?,
        i8::try_from(parts.month).ok()?,
        i8::try_from(parts.day).ok()?,
        i8::try_from(parts.hour).ok()?,
        i8::try_from(parts.minute).ok()?,
        i8::try_from(parts.second).ok()?,
        i32::try_from(parts.millisecond).ok()? * 1_000_000,
    )
    .ok()
}

/// `+hh`, `+hhmm`, `+hh:mm` as seconds.
pub(crate) fn fixed_offset(text: &str) -> Option<i64> {
    let (sign, rest) = match text.split_at_checked(1)? {
        ("+", rest) => (1, rest),
        ("-", rest) => (-1, rest),
        _ => return None,
    };
    let digits: String = match rest.len() {
        5 if rest.as_bytes()[2] == b':' => rest.replacen(':', "", 1),
        _ => rest.to_owned(),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (hours, minutes) = match digits.len() {
        2 => (digits.parse::<i64>().ok()?, 0),
        4 => (digits[..2].parse().ok()?, digits[2..].parse().ok()?),
        _ => return None,
    };
    Some(sign * (hours * 3600 + minutes * 60))
}
