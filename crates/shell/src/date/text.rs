//! Parses a date as V8, the engine of mongosh, does.
//!
//! ECMAScript specifies only one ISO 8601 format ("Date Time String Format"), and QuickJS reads many
//! other texts as different dates. The rules for those were checked against Node.js.

use std::ops::RangeInclusive;

use super::calendar::clock_of;

const MONTHS: [&[u8; 3]; 12] = [
    b"jan", b"feb", b"mar", b"apr", b"may", b"jun", b"jul", b"aug", b"sep", b"oct", b"nov", b"dec",
];
/// The exclusive limits of hours, minutes, seconds and milliseconds.
const TIME_LIMITS: [i64; 4] = [24, 60, 60, 1000];
/// Further digits of a number are ignored.
const DIGITS_MAX: usize = 9;

/// A parsed date, in milliseconds.
pub(super) struct Reading {
    /// The clock reading as if it were in UTC.
    pub clock: f64,
    /// The offset of the text's time zone, if it has one.
    pub offset: Option<f64>,
}

/// Returns `None` for an invalid date.
pub(super) fn read(text: &str) -> Option<Reading> {
    let mut input = Input(text.find('\0').map_or(text, |end| &text[..end]));
    let mut fields = Fields::default();
    let ends_with_number = fields.read_iso_day(&mut input);
    let mut time = input;
    if ends_with_number && input.0.is_empty() {
        (fields.is_iso, fields.zone) = (true, Some(Zone::UTC));
    } else if ends_with_number && time.skip_word("t") {
        fields.is_iso = true;
        fields.read_iso_time(time)?;
    } else {
        fields.read_free_form(input)?;
    }
    fields.reading()
}

/// The part of the text that has not been read.
#[derive(Clone, Copy)]
struct Input<'t>(&'t str);

impl<'t> Input<'t> {
    fn take(&mut self, bytes: usize) -> &'t str {
        let taken;
        (taken, self.0) = self.0.split_at(bytes);
        taken
    }

    fn skip(&mut self, sign: char) -> bool {
        let rest = self.0.strip_prefix(sign);
        rest.map(|rest| self.0 = rest).is_some()
    }

    fn sign(&mut self) -> Option<i64> {
        match self.skip('+') {
            true => Some(1),
            false => self.skip('-').then_some(-1),
        }
    }

    fn digits(&mut self) -> &'t str {
        self.take(self.0.bytes().take_while(u8::is_ascii_digit).count())
    }

    /// Reads a number only if it has exactly `width` digits and is in `range`.
    fn number(&mut self, width: usize, range: RangeInclusive<i64>) -> Option<i64> {
        let mut rest = *self;
        let digits = rest.digits();
        let value = (digits.len() == width).then(|| number_of(digits))?;
        range.contains(&value).then(|| *self = rest)?;
        Some(value)
    }

    /// Every character after `@` is a letter, unless it is a space.
    fn word(&mut self) -> &'t str {
        let end = self.0.find(|it| it <= '@' || is_space(it));
        self.take(end.unwrap_or(self.0.len()))
    }

    fn skip_word(&mut self, word: &str) -> bool {
        let mut rest = *self;
        let is_next = rest.word().eq_ignore_ascii_case(word);
        is_next.then(|| *self = rest).is_some()
    }

    /// Skips the rest of a comment, whose opening parenthesis has been read.
    fn skip_comment(&mut self) {
        let mut depth = 1;
        let end = self.0.find(|it| {
            depth += i64::from(it == '(') - i64::from(it == ')');
            depth == 0
        });
        self.take(end.map_or(self.0.len(), |end| end + 1));
    }

    fn starts_with_digit(self) -> bool {
        self.0.as_bytes().first().is_some_and(u8::is_ascii_digit)
    }

    fn can_follow_time(mut self) -> bool {
        let first = self.0.chars().next();
        first.is_none_or(is_space) || self.sign().is_some() || self.skip_word("z")
    }
}

/// White space as ECMAScript defines it, without the line and paragraph separators.
fn is_space(character: char) -> bool {
    match character {
        '\u{85}' | '\u{2028}' | '\u{2029}' => false,
        _ => character == '\u{feff}' || character.is_whitespace(),
    }
}

fn number_of(digits: &str) -> i64 {
    let significant = digits.bytes().skip_while(|&it| it == b'0').take(DIGITS_MAX);
    significant.fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'))
}

fn milliseconds_of(fraction: &str) -> i64 {
    number_of(fraction) * 1000 / 10_i64.pow(fraction.len().min(DIGITS_MAX) as u32)
}

#[derive(Clone, Copy, PartialEq)]
struct Zone {
    sign: i64,
    hours: i64,
    /// `None` until the minutes of `+01:00` are read.
    minutes: Option<i64>,
}

impl Zone {
    const UTC: Zone = Zone::new(1, 0, Some(0));

    const fn new(sign: i64, hours: i64, minutes: Option<i64>) -> Zone {
        Zone {
            sign,
            hours,
            minutes,
        }
    }

    fn named(word: &str) -> Option<Zone> {
        let hours_behind = match &lowercase_prefix(word) {
            _ if word.len() > 3 => return None,
            b"z\0\0" | b"ut\0" | b"utc" | b"gmt" => 0,
            b"edt" => 4,
            b"est" | b"cdt" => 5,
            b"cst" | b"mdt" => 6,
            b"mst" | b"pdt" => 7,
            b"pst" => 8,
            _ => return None,
        };
        Some(Zone::new(-1, hours_behind, Some(0)))
    }

    /// Reads an offset such as `1`, `0100`, or the hours of `01:00`.
    fn read(sign: i64, input: &mut Input<'_>) -> Option<Zone> {
        let digits = input.digits();
        let value = number_of(digits);
        match digits.len() {
            _ if input.0.starts_with(':') => Some(Zone::new(sign, value, None)),
            1 | 2 => Some(Zone::new(sign, value, Some(0))),
            3 | 4 => Some(Zone::new(sign, value / 100, Some(value % 100))),
            _ => None,
        }
    }

    fn read_iso(sign: i64, input: &mut Input<'_>) -> Option<Zone> {
        let (hours, minutes) = match input.number(4, 0..=2359) {
            Some(both) => (both / 100, both % 100),
            None => match (input.number(2, 0..=23)?, input.skip(':')) {
                (hours, true) => (hours, input.number(2, 0..=59)?),
                // V8 rejects this form of ISO 8601, but earlier releases read it correctly.
                (hours, false) => (hours, 0),
            },
        };
        (minutes < 60).then_some(Zone::new(sign, hours, Some(minutes)))
    }
}

fn lowercase_prefix(word: &str) -> [u8; 3] {
    std::array::from_fn(|at| word.as_bytes().get(at).map_or(0, u8::to_ascii_lowercase))
}

/// Up to `N` numbers, in the order in which they were read.
struct Parts<const N: usize> {
    values: [i64; N],
    count: usize,
}

impl<const N: usize> Default for Parts<N> {
    fn default() -> Self {
        let (values, count) = ([0; N], 0);
        Parts { values, count }
    }
}

impl<const N: usize> Parts<N> {
    fn push(&mut self, value: i64) -> Option<()> {
        *self.values.get_mut(self.count)? = value;
        self.count += 1;
        Some(())
    }
}

#[derive(Default)]
struct Fields {
    day: Parts<3>,
    time: Parts<4>,
    named_month: Option<i64>,
    is_afternoon: Option<bool>,
    zone: Option<Zone>,
    is_iso: bool,
}

impl Fields {
    /// Reads as much of `YYYY-MM-DD` as the text has. Returns whether that ends with a number.
    fn read_iso_day(&mut self, input: &mut Input<'_>) -> bool {
        let mut rest = *input;
        let year = match rest.sign() {
            None => rest.number(4, 0..=9999),
            Some(1) => rest.number(6, 0..=999_999),
            Some(_) => rest.number(6, 1..=999_999).map(|year| -year),
        };
        let Some(year) = year else { return false };
        *input = rest;
        self.day.push(year);
        for last in [12, 31] {
            if !input.skip('-') {
                break;
            }
            match input.number(2, 1..=last) {
                Some(value) => self.day.push(value),
                None => return false,
            };
        }
        true
    }

    fn read_iso_time(&mut self, mut input: Input<'_>) -> Option<()> {
        let hour = input.number(2, 0..=24)?;
        self.time.push(hour)?;
        input.skip(':').then_some(())?;
        self.time.push(input.number(2, 0..=59)?)?;
        if input.skip(':') {
            self.time.push(input.number(2, 0..=59)?)?;
            if input.skip('.') {
                let fraction = input.digits();
                if fraction.is_empty() || (hour == 24 && number_of(fraction) > 0) {
                    return None;
                }
                self.time.push(milliseconds_of(fraction))?;
            }
        }
        self.zone = match input.sign() {
            Some(sign) => Some(Zone::read_iso(sign, &mut input)?),
            None => input.skip_word("z").then_some(Zone::UTC),
        };
        input.0.is_empty().then_some(())
    }

    fn read_free_form(&mut self, mut input: Input<'_>) -> Option<()> {
        // Unknown words and signs are ignored only before the first number.
        let mut has_number = self.day.count > 0;
        while let Some(first) = input.0.chars().next() {
            if first.is_ascii_digit() {
                has_number = true;
                self.read_number(&mut input)?;
            } else if let Some(sign) = input.sign() {
                let is_utc = |zone: Zone| zone.hours == 0 && zone.minutes == Some(0);
                if self.time.count > 0 || self.zone.is_some_and(is_utc) {
                    self.zone = Some(Zone::read(sign, &mut input)?);
                } else if has_number {
                    return None;
                }
            } else if first > '@' && !is_space(first) {
                self.read_word(&mut input, has_number)?;
            } else {
                match input.take(first.len_utf8()) {
                    "(" => input.skip_comment(),
                    ")" if has_number => return None,
                    _ => {}
                }
            }
        }
        Some(())
    }

    fn read_word(&mut self, input: &mut Input<'_>, has_number: bool) -> Option<()> {
        let word = input.word();
        let prefix = lowercase_prefix(word);
        if self.time.count > 0 && matches!(&prefix, b"am\0" | b"pm\0") {
            self.is_afternoon = Some(prefix[0] == b'p');
        } else if let Some(index) = MONTHS.iter().position(|it| **it == prefix) {
            self.named_month = Some(index as i64 + 1);
            input.skip('-');
        } else if has_number {
            self.zone = Some(Zone::named(word)?);
        } else if input.starts_with_digit() {
            return None;
        }
        Some(())
    }

    /// Assigns a number to the time, the zone or the day, depending on what surrounds it.
    fn read_number(&mut self, input: &mut Input<'_>) -> Option<()> {
        let value = number_of(input.digits());
        let time = &mut self.time;
        let limit = TIME_LIMITS.get(time.count);
        let continues_time = time.count > 0 && limit.is_some_and(|&limit| value < limit);
        if input.skip(':') {
            if input.skip(':') {
                (time.count == 0).then_some(())?;
                return time.push(value).and(time.push(0));
            }
            input.skip('.');
            time.push(value)
        } else if input.skip('.') && continues_time {
            input.starts_with_digit().then_some(())?;
            time.push(value);
            time.push(milliseconds_of(input.digits()));
            time.count = TIME_LIMITS.len();
            Some(())
        } else if let Some(zone) = &mut self.zone
            && zone.minutes.is_none()
            && value < 60
        {
            zone.minutes = Some(value);
            Some(())
        } else if continues_time {
            time.push(value);
            time.count = TIME_LIMITS.len();
            input.can_follow_time().then_some(())
        } else {
            input.skip('-');
            self.day.push(value)
        }
    }

    /// The year, the month and the day.
    fn date(&self) -> [i64; 3] {
        let Parts { mut values, count } = self.day;
        values[count..].fill(1);
        let [first, second, third] = values;
        let starts_with_year = !(1..=31).contains(&first);
        let [year, month, day] = match (self.named_month, starts_with_year) {
            _ if self.is_iso => return values,
            (Some(month), true) => [first, month, second],
            (Some(month), false) => [second, month, first],
            (None, true) => values,
            (None, false) => [third, first, second],
        };
        match year {
            0..50 => [year + 2000, month, day],
            50..100 => [year + 1900, month, day],
            _ => [year, month, day],
        }
    }

    fn reading(&self) -> Option<Reading> {
        let [year, month, day] = self.date();
        let mut time = self.time.values;
        if let Some(is_afternoon) = self.is_afternoon {
            (time[0] <= 12).then_some(())?;
            time[0] = time[0] % 12 + if is_afternoon { 12 } else { 0 };
        }
        let is_day = self.day.count > 0 && (1..=12).contains(&month) && (1..=31).contains(&day);
        let is_time = time.iter().zip(&TIME_LIMITS).all(|(it, limit)| it < limit);
        let [hour, minute, second, millisecond] = time;
        let fields = [year, month - 1, day, hour, minute, second, millisecond];
        let minutes = |zone: Zone| zone.sign * (zone.hours * 60 + zone.minutes.unwrap_or(0));
        let is_zone = self
            .zone
            .is_none_or(|zone| minutes(zone).abs() * 60 <= i32::MAX.into());
        (is_day && is_zone && (is_time || time == [24, 0, 0, 0])).then(|| Reading {
            clock: clock_of(fields.map(|it| it as f64)),
            offset: self.zone.map(|zone| minutes(zone) as f64 * 60_000.0),
        })
    }
}
