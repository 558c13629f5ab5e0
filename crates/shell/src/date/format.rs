//! Formats a date as V8, the engine of mongosh, does.

use super::calendar::{fields_of, weekday_of};

const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// The format of one method of `Date`.
#[derive(Clone, Copy)]
pub(super) struct Format {
    /// Whether this is the format of `en-US`.
    is_locale: bool,
    has_day: bool,
    has_time: bool,
}

impl Format {
    /// `name` is `toString`, `toLocaleTimeString` or the like.
    pub fn of_method(name: &str) -> Format {
        Format {
            is_locale: name.contains("Locale"),
            has_day: !name.contains("Time"),
            has_time: !name.contains("Date"),
        }
    }

    /// `offset` is that of the time zone, whose name is known only for UTC.
    pub fn text(self, instant: f64, offset: f64, is_utc: bool) -> String {
        if instant.is_nan() {
            return "Invalid Date".to_owned();
        }
        let [year, month, day, hour, minute, second, _] = fields_of(instant + offset);
        let mut text = String::with_capacity(72);
        if self.has_day && self.is_locale {
            push(&mut text, month + 1, 1, "/");
            push(&mut text, day, 1, "/");
            // Years before 1 count backwards, without an era.
            let year = if year > 0 { year } else { 1 - year };
            push(&mut text, year, 1, if self.has_time { ", " } else { "" });
        } else if self.has_day {
            let weekday = WEEKDAYS[weekday_of(instant + offset)];
            text.extend([weekday, " ", MONTHS[month as usize], " "]);
            push(&mut text, day, 2, if year < 0 { " -" } else { " " });
            push(&mut text, year, 4, if self.has_time { " " } else { "" });
        }
        if self.has_time && self.is_locale {
            push(&mut text, (hour + 11) % 12 + 1, 1, ":");
            push(&mut text, minute, 2, ":");
            push(&mut text, second, 2, if hour < 12 { " AM" } else { " PM" });
        } else if self.has_time {
            let minutes = (offset / 60_000.0) as i64;
            push(&mut text, hour, 2, ":");
            push(&mut text, minute, 2, ":");
            push(&mut text, second, 2, " GMT");
            text.push(if minutes < 0 { '-' } else { '+' });
            push(&mut text, minutes / 60 * 100 + minutes % 60, 4, "");
            if is_utc {
                text.push_str(" (Coordinated Universal Time)");
            }
        }
        text
    }
}

/// Appends at least `width` digits of a number, without its sign, and then `suffix`.
fn push(text: &mut String, number: i64, width: u32, suffix: &str) {
    let number = number.unsigned_abs();
    for place in (0..width.max(number.max(1).ilog10() + 1)).rev() {
        text.push(char::from(b'0' + (number / 10_u64.pow(place) % 10) as u8));
    }
    text.push_str(suffix);
}
