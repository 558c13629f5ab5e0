//! Formats dates as strings.

use document::{DocumentError, Edition};

use super::civil::Civil;
use super::zone::{Zone, shifted};
use crate::expression::operands::fail;

pub(crate) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The default format; the UTC variant ends in `Z`.
pub(crate) const ISO_UTC: &str = "%Y-%m-%dT%H:%M:%S.%LZ";
pub(crate) const ISO_LOCAL: &str = "%Y-%m-%dT%H:%M:%S.%L";

/// Formats an instant in a zone.
pub(crate) fn format(
    pattern: &str,
    instant: i64,
    zone: &Zone,
    edition: Edition,
) -> Result<String, DocumentError> {
    let offset = zone.offset(instant);
    let civil = Civil::of_wide(shifted(instant, offset, edition));
    let mut text = String::with_capacity(32);
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            text.push(character);
            continue;
        }
        let specifier = characters.next();
        text.push_str(&match specifier {
            Some('d') => format!("{:02}", civil.day),
            Some('G') => year(civil.iso_week(edition).0)?,
            Some('H') => format!("{:02}", civil.hour),
            Some('j') => format!("{:03}", civil.day_of_year()),
            Some('L') => format!("{:03}", civil.millisecond),
            Some('m') => format!("{:02}", civil.month),
            Some('M') => format!("{:02}", civil.minute),
            Some('S') => format!("{:02}", civil.second),
            Some('u') => civil.iso_weekday().to_string(),
            Some('U') => format!("{:02}", civil.week()),
            Some('V') => format!("{:02}", civil.iso_week(edition).1),
            Some('w') => (civil.iso_weekday() % 7 + 1).to_string(),
            Some('Y') => year(civil.year)?,
            Some('z') => {
                let minutes = offset.abs() / 60_000;
                let sign = if offset < 0 { '-' } else { '+' };
                format!("{sign}{:02}{:02}", minutes / 60, minutes % 60)
            }
            Some('Z') => (offset / 60_000).to_string(),
            Some('b') => MONTHS[civil.month as usize - 1][..3].to_owned(),
            Some('B') => MONTHS[civil.month as usize - 1].to_owned(),
            Some('%') => "%".to_owned(),
            Some(unknown) => {
                return fail(
                    18536,
                    format!("Invalid format character '%{unknown}' in format string"),
                );
            }
            None => return fail(18535, "Unmatched '%' at end of format string"),
        });
    }
    Ok(text)
}

fn year(year: i64) -> Result<String, DocumentError> {
    match year {
        0..=9999 => Ok(format!("{year:04}")),
        _ => fail(
            18537,
            format!("$dateToString is only defined on year 0-9999, tried to use year {year}"),
        ),
    }
}

/// A timestamp as MongoDB coerces it to a string: `Jan  1 00:00:05:1`, without the year.
pub(crate) fn timestamp(timestamp: bson::Timestamp) -> String {
    let Civil {
        month,
        day,
        hour,
        minute,
        second,
        ..
    } = Civil::of(i64::from(timestamp.time) * 1000);
    let month = &MONTHS[month as usize - 1][..3];
    format!(
        "{month} {day:2} {hour:02}:{minute:02}:{second:02}:{}",
        timestamp.increment
    )
}

/// Formats an instant like `2020-01-31T12:00:00.000Z`, allowing years of any length.
pub(crate) fn iso(instant: i64) -> String {
    let civil = Civil::of(instant);
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
        civil.year,
        civil.month,
        civil.day,
        civil.hour,
        civil.minute,
        civil.second,
        civil.millisecond
    )
}
