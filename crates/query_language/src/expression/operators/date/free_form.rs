//! Parses date strings without a format, in the notations that MongoDB accepts.
//!
//! A string is a sequence of a date, a time, a year, a weekday and a time zone, in any order. At
//! each position the longest pattern wins. From `Edition::Fourth` on, the relative terms of
//! [`super::relative`] can appear between these components.

use document::Edition;

use super::civil::{Civil, days, iso_days};
use super::fields::DateFields;
use super::format::MONTHS;
use super::relative::Term;
use super::zone::Zone;
use crate::interruption;

// Bit flags for the components that a pattern sets. Each component may appear at most once.
const YEAR: u8 = 1;
const DAY: u8 = 2;
const TIME: u8 = 4;
const ZONE: u8 = 8;
const WEEKDAY: u8 = 16;

/// The [`interruption`] steps for trying every pattern at one position.
const STEPS_PER_TERM: usize = 32;

/// The accepted patterns, grouped by the components that they set. [`Scanner::step`] defines the
/// symbols. Among equally long matches, the first pattern wins.
const PATTERNS: [(u8, &[&str]); 7] = [
    (
        YEAR | DAY,
        &[
            "y-m-d", "E-M-D", "Y/m/d", "YMD", "Y-m", "m/d/y", "d.m.Y", "d-m-Y", "d_b_y", "b_d_y",
            "Y-b-D", "b_Y", "Y_b", "G-WV-u", "G-WV", "GWVu", "GWV",
        ],
    ),
    (YEAR | DAY | TIME, &["YMDHIS", "Y:M:D H:I:S", "d/b/Y:H:I:S"]),
    (DAY, &["b_d", "d_b"]),
    (
        TIME,
        &[
            "th;i;s.f", "th;i;s", "th;i", "tHIS.f", "tHIS", "tHI", "Th", "h;I;Sp", "h;Ip", "hp",
            "n",
        ],
    ),
    (YEAR, &["Y"]),
    (WEEKDAY, &["w"]),
    (ZONE, &["z", "(z)"]),
];

pub(super) const WEEKDAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

/// Common abbreviations with MongoDB's offsets in minutes. They ignore daylight saving time, so "CET"
/// is +01:00 in summer too.
#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, i64)] = &[
    ("Z", 0), ("UTC", 0), ("GMT", 0), ("WET", 0), ("WEST", 60), ("BST", 60), ("CET", 60),
    ("CEST", 120), ("MET", 60), ("MEST", 120), ("EET", 120), ("EEST", 180), ("MSK", 180),
    ("IST", 120), ("IDT", 180), ("WAT", 60), ("CAT", 120), ("SAST", 120), ("EAT", 180),
    ("PKT", 300), ("WIB", 420), ("HKT", 480), ("JST", 540), ("AWST", 480), ("ACST", 570),
    ("ACDT", 630), ("AEST", 600), ("AEDT", 660), ("NZST", 720), ("NZDT", 780), ("NST", -210),
    ("AST", -240), ("ADT", -180), ("EST", -300), ("EDT", -240), ("CST", -360), ("CDT", -300),
    ("MST", -420), ("MDT", -360), ("PST", -480), ("PDT", -420), ("AKST", -540), ("AKDT", -480),
    ("HST", -600),
];

/// Abbreviations accepted from `Edition::Fourth` on, with the offsets in seconds that MongoDB 8.0
/// returns for them. Most are historical: "KST" is +08:30.
#[rustfmt::skip]
const RARE_ABBREVIATIONS: &[(&str, i64)] = &[
    ("ADDT", -7200), ("AHDT", -32400), ("AHST", -36000), ("AMT", -13840), ("APT", -10800),
    ("AWDT", 32400), ("AWT", -10800), ("BDST", 7200), ("BDT", -36000), ("BMT", -14309),
    ("CAST", 34200), ("CDDT", -14400), ("CEMT", 10800), ("CHST", 36000), ("CMT", -15408),
    ("CPT", -18000), ("CWT", -18000), ("DMT", -1521), ("EDDT", -10800), ("EMT", -26248),
    ("EPT", -14400), ("EWT", -14400), ("FFMT", -14660), ("FMT", -4056), ("GDT", 39600),
    ("GST", 36000), ("HDT", -34200), ("HKST", 32400), ("HMT", -19776), ("HPT", -34200),
    ("HWT", -34200), ("IDDT", 14400), ("IMT", 25025), ("JDT", 36000), ("JMT", 8440), ("KDT", 36000),
    ("KMT", 5736), ("KST", 30600), ("LST", 9394), ("MDDT", -18000), ("MDST", 16279), ("MMT", 9017),
    ("MPT", -21600), ("MSD", 14400), ("MWT", -21600), ("NDDT", -5400), ("NDT", -9052),
    ("NPT", -9000), ("NWT", -9000), ("NZMT", 41400), ("PDDT", -21600), ("PKST", 21600),
    ("PLMT", 25590), ("PMT", -13236), ("PPMT", -17340), ("PPT", -25200), ("PWT", -25200),
    ("QMT", -18840), ("RMT", 5794), ("SDMT", -16800), ("SJMT", -20173), ("SMT", -13884),
    ("SST", -39600), ("TBMT", 10751), ("TMT", 12344), ("UCT", 0), ("WAST", 7200), ("WEMT", 7200),
    ("WIT", 32400), ("WITA", 28800), ("WMT", 5040), ("YDDT", -25200), ("YDT", -28800),
    ("YPT", -28800), ("YST", -32400), ("YWT", -28800),
];

/// The parts of the date in `text`; `None` if it has an unknown notation, or after an interruption.
pub(super) fn parse(text: &str, edition: Edition) -> Option<DateFields> {
    const SEPARATORS: [char; 8] = [' ', '\u{a0}', '\t', '\n', '\r', '\0', ',', '.'];
    let mut rest = text.trim_matches(|c: char| c.is_ascii() && c.is_whitespace());
    if edition < Edition::Fourth && rest.starts_with('@') {
        return unix_time(rest, edition);
    }
    let (mut fields, mut seen) = (DateFields::default(), 0);
    loop {
        rest = rest.trim_start_matches(SEPARATORS);
        if rest.is_empty() {
            return Some(fields);
        }
        interruption::count(STEPS_PER_TERM).ok()?;
        if edition >= Edition::Fourth
            && seen & ZONE == 0
            && let Some((millis, after)) = unix_millis(rest, edition)
        {
            // As in MongoDB, `@seconds` replaces any earlier date and time with the epoch plus an
            // offset. A later date in the text then replaces the epoch, but the offset remains.
            fields.set_new_year(1970);
            fields.reset_time();
            fields.zone = Some(Zone::Fixed(0));
            fields.relative.get_or_insert_default().add_millis(millis);
            seen = (seen & WEEKDAY) | ZONE;
            rest = after;
            continue;
        }
        let open = PATTERNS.iter().filter(|(sets, _)| sets & seen == 0);
        let matches = open.flat_map(|(sets, patterns)| {
            let scan =
                |pattern: &&str| Some((*sets, Scanner::scan(pattern, rest, &fields, edition)?));
            patterns.iter().filter_map(scan)
        });
        let absolute = matches.min_by_key(|(_, scanner)| scanner.rest.len());
        let rest_bytes = absolute
            .as_ref()
            .map_or(rest.len(), |(_, it)| it.rest.len());
        if edition >= Edition::Fourth
            && let Some((term, after)) = Term::scan(rest)
            && after.len() <= rest_bytes
        {
            if term.resets_time() {
                fields.reset_time();
                seen &= !TIME;
            }
            if let Term::Time(hour, minute) = term {
                (fields.hour, fields.minute) = (hour, minute);
                seen |= TIME;
            }
            fields.relative.get_or_insert_default().add(term)?;
            rest = after;
            continue;
        }
        let (sets, longest) = absolute?;
        (rest, fields) = (longest.rest, longest.fields);
        seen |= sets;
        if edition >= Edition::Fourth {
            make_week_date_relative(&mut fields);
        }
    }
}

/// Converts an ISO week date to 1 January plus a relative number of days. MongoDB does the same, so
/// other relative terms can negate or replace those days.
fn make_week_date_relative(fields: &mut DateFields) {
    if let (Some(year), Some(week)) = (fields.iso_year.take(), fields.iso_week.take()) {
        let day = iso_days(year, week, fields.iso_weekday.take().unwrap_or(1));
        fields.set_new_year(year);
        let relative = fields.relative.get_or_insert_default();
        relative.set_days(day - days(year, 1, 1));
    }
}

/// The zone at the start of `text`, and the text after it.
pub(super) fn zone(text: &str, edition: Edition) -> Option<(Zone, &str)> {
    let scanner = Scanner::scan("z", text, &DateFields::default(), edition)?;
    Some((scanner.fields.zone?, scanner.rest))
}

/// Parses `@seconds` since the epoch, with an optional fraction. Returns the milliseconds and the
/// remaining text.
fn unix_millis(text: &str, edition: Edition) -> Option<(i64, &str)> {
    let mut scanner = Scanner {
        rest: text.strip_prefix('@')?,
        fields: DateFields::default(),
        edition,
    };
    let sign = if scanner.skip('-').is_some() { -1 } else { 1 };
    let seconds = scanner.number(1, 15, i64::MAX)?;
    let millis = if scanner.skip('.').is_some() {
        scanner.fraction()?
    } else {
        0
    };
    let is_cut = scanner.rest.starts_with(|c: char| c.is_ascii_digit());
    (!is_cut).then_some((sign * (seconds * 1000 + millis), scanner.rest))
}

/// Parses `@seconds` for `Edition::Third`, in which it must be the entire text.
fn unix_time(text: &str, edition: Edition) -> Option<DateFields> {
    let (millis, rest) = unix_millis(text, edition)?;
    let civil = Civil::of(millis);
    rest.is_empty().then(|| DateFields {
        year: Some(civil.year),
        month: Some(civil.month),
        day: Some(civil.day),
        hour: civil.hour,
        minute: civil.minute,
        second: civil.second,
        millisecond: civil.millisecond,
        zone: Some(Zone::Fixed(0)),
        ..DateFields::default()
    })
}

struct Scanner<'t> {
    rest: &'t str,
    fields: DateFields,
    edition: Edition,
}

impl<'t> Scanner<'t> {
    /// Matches `pattern` at the start of `text`. A match cannot end inside a number.
    fn scan(
        pattern: &str,
        text: &'t str,
        fields: &DateFields,
        edition: Edition,
    ) -> Option<Scanner<'t>> {
        let mut scanner = Scanner {
            rest: text,
            fields: fields.clone(),
            edition,
        };
        pattern
            .chars()
            .try_for_each(|symbol| scanner.step(symbol))?;
        let is_digit = |c: char| c.is_ascii_digit();
        let matched = &text[..text.len() - scanner.rest.len()];
        if matched.ends_with(is_digit) && scanner.rest.starts_with(is_digit) {
            return None;
        }
        if scanner.fields.month.is_some() {
            scanner.fields.day.get_or_insert(1);
        }
        Some(scanner)
    }

    /// Matches one symbol. Upper-case fields have a fixed width, except for the extended year `E`.
    /// A character that is not a symbol matches itself.
    fn step(&mut self, symbol: char) -> Option<()> {
        match symbol {
            'Y' => self.fields.year = Some(self.number(4, 4, 9999)?),
            'y' => self.fields.year = Some(self.short_year()?),
            'E' => self.fields.year = Some(self.sign()? * self.number(4, 8, i64::MAX)?),
            'M' | 'm' => self.fields.month = Some(self.two_digits(symbol, 12)?),
            'b' => self.fields.month = Some(self.name(&MONTHS)?),
            'D' | 'd' => {
                self.fields.day = Some(self.two_digits(symbol, 31)?);
                if let Some(("st" | "nd" | "rd" | "th", rest)) = self.rest.split_at_checked(2) {
                    self.rest = rest;
                }
            }
            'G' => self.fields.iso_year = Some(self.number(4, 4, 9999)?),
            'V' => self.fields.iso_week = Some(self.number(2, 2, 53)?),
            'u' => self.fields.iso_weekday = Some(self.number(1, 1, 7)?),
            'w' => {
                self.fields.weekday = Some(self.name(&WEEKDAYS)?);
                // MongoDB discards a time that precedes the weekday.
                self.fields.reset_time();
            }
            'H' | 'h' => self.fields.hour = self.two_digits(symbol, 24)?,
            'I' | 'i' => self.fields.minute = self.two_digits(symbol, 59)?,
            'S' | 's' => self.fields.second = self.two_digits(symbol, 60)?,
            'f' => self.fields.millisecond = self.fraction()?,
            'p' => self.meridiem()?,
            'n' => self.fields.hour = 12 * (self.name(&["midnight", "noon"])? - 1),
            'z' => self.fields.zone = Some(Zone::Fixed(self.offset_seconds()?)),
            'T' => self.rest = self.rest.strip_prefix(['T', 't'])?,
            't' => self.rest = self.rest.strip_prefix(['T', 't']).unwrap_or(self.rest),
            ';' => self.rest = self.rest.strip_prefix([':', '.'])?,
            '_' => self.rest = self.rest.trim_start_matches([' ', '\t', '.', ',', '-']),
            literal => self.skip(literal)?,
        }
        Some(())
    }

    fn skip(&mut self, expected: char) -> Option<()> {
        self.rest = self.rest.strip_prefix(expected)?;
        Some(())
    }

    /// Takes up to `most` ASCII characters that satisfy `accepts`.
    fn take(&mut self, most: usize, accepts: fn(&u8) -> bool) -> &'t str {
        let length = self.rest.bytes().take(most).take_while(accepts).count();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn number(&mut self, least: usize, most: usize, greatest: i64) -> Option<i64> {
        let digits = self.take(most, u8::is_ascii_digit);
        digits
            .parse()
            .ok()
            .filter(|number| digits.len() >= least && *number <= greatest)
    }

    /// Reads exactly two digits for an upper-case symbol. For a lower-case symbol, reads one or two
    /// digits that are not followed by another digit.
    fn two_digits(&mut self, symbol: char, greatest: i64) -> Option<i64> {
        if symbol.is_ascii_uppercase() {
            return self.number(2, 2, greatest);
        }
        let number = self.number(1, 2, greatest)?;
        (!self.rest.starts_with(|c: char| c.is_ascii_digit())).then_some(number)
    }

    fn sign(&mut self) -> Option<i64> {
        self.skip('+')
            .map(|()| 1)
            .or_else(|| self.skip('-').map(|()| -1))
    }

    /// Reads a year of one to four digits. A value below 100 means a year from 1970 to 2069, unless
    /// it is written with four digits. Digits followed by `:` are an hour, and do not match.
    fn short_year(&mut self) -> Option<i64> {
        let digits = self.take(4, u8::is_ascii_digit);
        let year = digits
            .parse()
            .ok()
            .filter(|_| !self.rest.starts_with(':'))?;
        Some(match year {
            _ if digits.len() == 4 => year,
            0..70 => year + 2000,
            70..100 => year + 1900,
            _ => year,
        })
    }

    /// The digits after a point, truncated to milliseconds.
    fn fraction(&mut self) -> Option<i64> {
        let digits = self.take(usize::MAX, u8::is_ascii_digit);
        format!("{digits:0<3.3}")
            .parse()
            .ok()
            .filter(|_| !digits.is_empty())
    }

    /// Reads a name or its usual abbreviation, and returns its 1-based position in `names`.
    fn name(&mut self, names: &[&str]) -> Option<i64> {
        let word = self.take(usize::MAX, u8::is_ascii_alphabetic);
        let is_abbreviation = word.len() == 3
            || ["sept", "tues", "thur", "thurs"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(word));
        let found = names.iter().position(|name| {
            let name = if is_abbreviation {
                name.get(..word.len())
            } else {
                Some(*name)
            };
            name.is_some_and(|name| name.eq_ignore_ascii_case(word))
        });
        Some(found? as i64 + 1)
    }

    /// Applies "am" or "pm" to the hour.
    fn meridiem(&mut self) -> Option<()> {
        let (added, rest) = meridiem(self.rest)?;
        self.rest = rest;
        let hour = &mut self.fields.hour;
        (1..=12).contains(hour).then(|| *hour = *hour % 12 + added)
    }

    /// Reads a time zone as an offset in seconds: an abbreviation, a military letter, or
    /// `[GMT]±h[h][[:]mm[:ss]]`.
    fn offset_seconds(&mut self) -> Option<i64> {
        let word = self.take(usize::MAX, u8::is_ascii_alphabetic);
        let has_offset = word.is_empty() || word == "GMT" && self.rest.starts_with(['+', '-']);
        if !has_offset {
            return look_up(ABBREVIATIONS, word)
                .map(|minutes| minutes * 60)
                .or_else(|| {
                    look_up(RARE_ABBREVIATIONS, word).filter(|_| self.edition >= Edition::Fourth)
                })
                .or_else(|| military_hours(word).map(|it| it * 3600));
        }
        let sign = self.sign()?;
        let digits = self.take(4, u8::is_ascii_digit);
        let number: i64 = digits.parse().ok()?;
        let mut parts = if digits.len() > 2 {
            [number / 100, number % 100, 0]
        } else {
            [number, 0, 0]
        };
        for part in &mut parts[1..] {
            if digits.len() <= 2 && self.skip(':').is_some() {
                *part = self.number(1, 2, 59)?;
            }
        }
        let [hours, minutes, seconds] = parts;
        (hours <= 24 && minutes <= 59).then_some(sign * (hours * 3600 + minutes * 60 + seconds))
    }
}

/// Parses "am", "pm", "a.m." or "p.m." at the start of `text`. Returns the hours to add (0 or 12)
/// and the remaining text.
pub(super) fn meridiem(text: &str) -> Option<(i64, &str)> {
    let text = text.trim_start_matches([' ', '\t']);
    let is_part = |byte: &u8| byte.is_ascii_alphabetic() || *byte == b'.';
    let (word, rest) = text.split_at(text.bytes().take(5).take_while(is_part).count());
    match word.to_ascii_lowercase().trim_end_matches('.') {
        "am" | "a.m" => Some((0, rest)),
        "pm" | "p.m" => Some((12, rest)),
        _ => None,
    }
}

/// The value of `word` in `table`, ignoring case.
pub(super) fn look_up<T: Copy>(table: &[(&str, T)], word: &str) -> Option<T> {
    let found = table
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(word));
    found.map(|(_, value)| *value)
}

fn military_hours(word: &str) -> Option<i64> {
    let [letter] = word.as_bytes() else {
        return None;
    };
    let hours =
        |letters: &str| Some(letters.find(char::from(letter.to_ascii_uppercase()))? as i64 + 1);
    hours("ABCDEFGHIKLM").or_else(|| Some(-hours("NOPQRSTUVWXY")?))
}
