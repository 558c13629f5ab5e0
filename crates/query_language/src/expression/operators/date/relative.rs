//! Relative terms in a date string: "+1 day", "3 weeks ago", "next Monday", "last day of".
//!
//! The terms are relative to the date in the same string, never to the current time. Whatever their
//! order in the string, the weekday applies first, then months, days and time, and business days
//! last. All arithmetic is in wall-clock time, and a day beyond the end of a month carries over.

use super::civil::{Civil, DAY_MS, days, iso_weekday};
use super::free_form::{WEEKDAYS, look_up, meridiem};

/// The maximum number of digits that MongoDB accepts for the count in a relative term.
const COUNT_DIGITS_MAX: usize = 13;
/// The maximum shift in years, months or days. It exceeds the range of dates in each of those
/// units, but is small enough not to overflow the calendar arithmetic.
const SHIFT_MAX: i64 = 1 << 40;
const BLANKS: [char; 2] = [' ', '\t'];

#[rustfmt::skip]
const UNITS: &[(&str, Unit)] = &[
    ("usec", Unit::Micros(1)), ("microsecond", Unit::Micros(1)), ("µs", Unit::Micros(1)),
    ("µsec", Unit::Micros(1)), ("ms", Unit::Micros(1000)), ("msec", Unit::Micros(1000)),
    ("millisecond", Unit::Micros(1000)), ("sec", Unit::Seconds(1)),
    ("second", Unit::Seconds(1)), ("min", Unit::Seconds(60)),
    ("minute", Unit::Seconds(60)), ("hour", Unit::Seconds(3600)),
    ("day", Unit::Days(1)), ("week", Unit::Days(7)), ("fortnight", Unit::Days(14)),
    ("forthnight", Unit::Days(14)), ("month", Unit::Months), ("year", Unit::Years),
    ("weekday", Unit::BusinessDays),
];

#[rustfmt::skip]
const ORDINALS: &[(&str, i64)] = &[
    ("first", 1), ("second", 2), ("third", 3), ("fourth", 4), ("fifth", 5), ("sixth", 6),
    ("seventh", 7), ("eight", 8), ("eighth", 8), ("ninth", 9), ("tenth", 10), ("eleventh", 11),
    ("twelfth", 12),
];

const DIRECTIONS: &[(&str, i64)] = &[("last", -1), ("previous", -1), ("this", 0), ("next", 1)];

const KEYWORDS: &[(&str, Term)] = &[
    ("ago", Term::Ago),
    ("now", Term::Counted(0, Unit::Days(1))),
    ("yesterday", Term::Day(-1)),
    ("today", Term::Day(0)),
    ("midnight", Term::Day(0)),
    ("noon", Term::Time(12, 0)),
    ("tomorrow", Term::Day(1)),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Micros(i64),
    Seconds(i64),
    Days(i64),
    Months,
    Years,
    BusinessDays,
    /// A day of the week, from 0 (Sunday) to 6.
    Weekday(i64),
}

/// One relative term.
#[derive(Debug, Clone, Copy)]
pub(super) enum Term {
    /// A number and a unit, such as "+3 days".
    Counted(i64, Unit),
    /// A direction or an ordinal, and a unit, such as "next month" or "third Friday".
    Named(i64, Unit),
    /// A weekday alone, such as "Friday", from 0 (Sunday) to 6.
    Weekday(i64),
    /// "last week", "this week" or "next week", as an offset in weeks.
    Week(i64),
    /// "yesterday", "today" or "tomorrow".
    Day(i64),
    /// "noon" or "back of 7pm", as the hour and the minute. It may replace an earlier time.
    Time(i64, i64),
    /// "first day of" or "last day of".
    EndOfMonth(End),
    /// "second Friday of", as the count and the weekday.
    WeekdayOfMonth(i64, i64),
    /// "ago", which negates the terms before it.
    Ago,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    First,
    Last,
}

/// Where the search for a weekday begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Search {
    #[default]
    Today,
    Tomorrow,
    StartOfWeek,
}

/// The combined effect of all relative terms in a date string.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Relative {
    years: i64,
    months: i64,
    days: i64,
    seconds: i128,
    micros: i128,
    business_days: Option<i64>,
    /// The weekday to move to, from 0 (Sunday) to 6. "ago" negates it, and makes Sunday -7.
    weekday: Option<i64>,
    search: Search,
    /// For terms like "second Friday of": whether weekdays are counted from the start or the end of
    /// the month.
    weekday_from: Option<End>,
    day_of_month: Option<End>,
}

impl Term {
    /// The term at the start of `text`, and the text after it.
    pub fn scan(text: &str) -> Option<(Term, &str)> {
        if !text.starts_with(|c: char| c.is_ascii_alphabetic()) {
            return Term::scan_counted(text);
        }
        let (first, rest) = word(text);
        let single = look_up(KEYWORDS, first).or_else(|| weekday(first).map(Term::Weekday));
        if let Some(term) = single {
            return Some((term, rest));
        }
        if first.eq_ignore_ascii_case("back") || first.eq_ignore_ascii_case("front") {
            // Only a lower-case "b" means "back": MongoDB reads "Back" as "front".
            return Term::scan_quarter(first.starts_with('b'), rest);
        }
        let direction = look_up(DIRECTIONS, first);
        let count = direction.or_else(|| look_up(ORDINALS, first))?;
        let (second, rest) = word(rest);
        let (third, after_of) = word(rest);
        let has_of = third.eq_ignore_ascii_case("of");
        let end = look_up(&[("first", End::First), ("last", End::Last)], first);
        Some(match (unit(second)?, end) {
            (Unit::Days(1), Some(end)) if has_of => (Term::EndOfMonth(end), after_of),
            (Unit::Weekday(day), _) if has_of && count != 0 => {
                (Term::WeekdayOfMonth(count, day), after_of)
            }
            _ if second.eq_ignore_ascii_case("week") => (Term::Week(direction?), rest),
            (unit, _) => (Term::Named(count, unit), rest),
        })
    }

    /// Whether the term discards a time that precedes it.
    pub fn resets_time(self) -> bool {
        match self {
            Term::Counted(..) | Term::Week(_) | Term::Ago => false,
            Term::Named(_, unit) => matches!(unit, Unit::Weekday(_) | Unit::BusinessDays),
            Term::Time(..)
            | Term::Weekday(_)
            | Term::Day(_)
            | Term::EndOfMonth(_)
            | Term::WeekdayOfMonth(..) => true,
        }
    }

    /// Parses the rest of "back of 7pm" (a quarter past) or "front of 7pm" (a quarter to), after
    /// the first word.
    fn scan_quarter(is_past: bool, text: &str) -> Option<(Term, &str)> {
        let (of, text) = text.split_at_checked(4)?;
        let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        if !of.eq_ignore_ascii_case(" of ") || digits.len() > 2 {
            return None;
        }
        let named = digits.parse().ok().filter(|hour: &i64| *hour <= 24)?;
        let (hour, minute) = if is_past {
            (named, 15)
        } else {
            (named - 1, 45)
        };
        // MongoDB applies "am" and "pm" to the resulting hour: "front of 12pm" is 23:45.
        let (hour, rest) = match meridiem(rest) {
            Some((added, rest)) if hour == 12 => (added, rest),
            Some((added, rest)) => (hour + added, rest),
            None => (hour, rest),
        };
        (hour >= 0).then_some((Term::Time(hour, minute), rest))
    }

    fn scan_counted(text: &str) -> Option<(Term, &str)> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let text = text.strip_prefix(['+', '-']).unwrap_or(text);
        let text = text.trim_start_matches(BLANKS);
        let digits = text.bytes().take(COUNT_DIGITS_MAX);
        let (digits, rest) = text.split_at(digits.take_while(u8::is_ascii_digit).count());
        let count: i64 = digits.parse().ok()?;
        let (name, rest) = word(rest);
        Some((Term::Counted(sign * count, unit(name)?), rest))
    }
}

impl Relative {
    /// Adds the next term of a date string; `None` if a total shift then exceeds `SHIFT_MAX`.
    pub fn add(&mut self, term: Term) -> Option<()> {
        match term {
            Term::Counted(count, unit) => self.add_units(count, unit, Search::Today),
            Term::Named(0, unit) => self.add_units(0, unit, Search::Today),
            Term::Named(count, unit) => self.add_units(count, unit, Search::Tomorrow),
            Term::Weekday(day) => {
                self.weekday = Some(day);
                if self.search != Search::StartOfWeek {
                    self.search = Search::Today;
                }
            }
            Term::Week(count) => {
                self.days += 7 * count;
                self.weekday.get_or_insert(1);
                self.search = Search::StartOfWeek;
            }
            Term::Day(0) | Term::Time(..) => {}
            Term::Day(count) => self.days = count,
            Term::EndOfMonth(end) => self.day_of_month = Some(end),
            Term::WeekdayOfMonth(count, day) => {
                self.weekday_from = Some(if count < 0 { End::Last } else { End::First });
                self.business_days = None;
                let search = if count < 0 {
                    Search::Tomorrow
                } else {
                    Search::Today
                };
                self.add_units(count, Unit::Weekday(day), search);
            }
            Term::Ago => {
                // MongoDB does not negate fractions of a second.
                (self.years, self.months) = (-self.years, -self.months);
                (self.days, self.seconds) = (-self.days, -self.seconds);
                self.business_days = self.business_days.map(|count| -count);
                self.weekday = self.weekday.map(|day| if day == 0 { -7 } else { -day });
            }
        }
        let shifts = [
            self.years,
            self.months,
            self.days,
            self.business_days.unwrap_or(0),
        ];
        shifts.iter().all(|it| it.abs() <= SHIFT_MAX).then_some(())
    }

    /// Adds the value of "@seconds". A non-zero fraction replaces the fractional seconds of earlier
    /// terms.
    pub fn add_millis(&mut self, millis: i64) {
        self.seconds += i128::from(millis / 1000);
        if millis % 1000 != 0 {
            self.micros = i128::from(millis % 1000) * 1000;
        }
    }

    /// Replaces the shift in days that earlier terms have accumulated.
    pub fn set_days(&mut self, days: i64) {
        self.days = days;
    }

    /// The local time to which the terms move `local`; `None` beyond the range of dates.
    pub fn apply(&self, local: i64) -> Option<i64> {
        let millis = i128::from(self.day_number(Civil::of(local))) * i128::from(DAY_MS)
            + i128::from(local.rem_euclid(DAY_MS))
            + self.seconds * 1000
            + self.micros.div_euclid(1000);
        let mut moved = i64::try_from(millis).ok()?;
        if let Some(count) = self.business_days {
            let shift = business_shift(iso_weekday(moved.div_euclid(DAY_MS)), count);
            moved = moved.checked_add(shift.checked_mul(DAY_MS)?)?;
        }
        Some(moved)
    }

    fn add_units(&mut self, count: i64, unit: Unit, search: Search) {
        match unit {
            Unit::Micros(size) => self.micros += i128::from(count) * i128::from(size),
            Unit::Seconds(size) => self.seconds += i128::from(count) * i128::from(size),
            Unit::Days(size) => self.days += count * size,
            Unit::Months => self.months += count,
            Unit::Years => self.years += count,
            Unit::BusinessDays => (self.business_days, self.weekday_from) = (Some(count), None),
            Unit::Weekday(day) => {
                // The weekday search finds the first occurrence, so add a week for each further
                // one.
                self.days += 7 * if count > 0 { count - 1 } else { count };
                (self.weekday, self.search) = (Some(day), search);
            }
        }
    }

    fn day_number(&self, start: Civil) -> i64 {
        let (mut day, months) = match self.weekday_from {
            None => (start.day_number(), self.months),
            Some(End::First) => (days(start.year, start.month + self.months, 1), 0),
            Some(End::Last) => (days(start.year, start.month + self.months + 1, 1), 0),
        };
        if let Some(weekday) = self.weekday {
            day = self.moved(day, 0, 0);
            let today = iso_weekday(day);
            let ahead = weekday - today % 7;
            day += match self.search {
                Search::StartOfWeek if weekday == 0 => 7 - today,
                Search::StartOfWeek => weekday - today,
                // A weekday that "ago" has negated means that day of the previous week, where weeks
                // begin on Sunday.
                _ if weekday < 0 => -weekday - today % 7 - 7,
                // "next Friday" on a Friday skips today. "last Friday" does not, because its
                // negative `self.days` already goes back a week.
                Search::Tomorrow if ahead == 0 && self.days >= 0 => 7,
                _ if ahead < 0 => ahead + 7,
                _ => ahead,
            };
        }
        self.moved(day, months + 12 * self.years, self.days)
    }

    /// Adds `months` and `more_days` to a day number. "first day of" and "last day of" override
    /// `more_days`.
    fn moved(&self, day: i64, months: i64, more_days: i64) -> i64 {
        let date = Civil::on_day(day, 0);
        let month = date.month + months;
        match self.day_of_month {
            None => days(date.year, month, date.day + more_days),
            Some(End::First) => days(date.year, month, 1),
            Some(End::Last) => days(date.year, month + 1, 0),
        }
    }
}

/// The days from `weekday` to the business day that is `count` business days away.
fn business_shift(weekday: i64, count: i64) -> i64 {
    // A weekend counts as the Friday before it when moving forward, and as the next Monday otherwise.
    let start = (weekday - 1).min(if count > 0 { 4 } else { 5 });
    let end = start + count;
    end.div_euclid(5) * 7 + end.rem_euclid(5) - (weekday - 1)
}

/// The letters after optional blanks, and the text after them.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches(BLANKS);
    let end = text.find(|c: char| !c.is_ascii_alphabetic() && c != 'µ');
    text.split_at(end.unwrap_or(text.len()))
}

fn unit(word: &str) -> Option<Unit> {
    let singular = word.strip_suffix(['s', 'S']).unwrap_or(word);
    look_up(UNITS, word)
        .or_else(|| look_up(UNITS, singular))
        .or_else(|| weekday(word).map(Unit::Weekday))
}

/// Parses a weekday's full name, its plural or its first three letters, as 0 (Sunday) to 6.
fn weekday(word: &str) -> Option<i64> {
    let singular = word.strip_suffix(['s', 'S']).unwrap_or(word);
    let is_named =
        |name: &&str| name.eq_ignore_ascii_case(singular) || name[..3].eq_ignore_ascii_case(word);
    Some((WEEKDAYS.iter().position(is_named)? as i64 + 1) % 7)
}
