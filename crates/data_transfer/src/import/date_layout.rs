//! Date layouts in three syntaxes: Go's, which mongoimport uses (`2006-01-02 15:04`), Microsoft's
//! (`yyyy-MM-dd HH:mm`) and Oracle's (`YYYY-MM-DD HH24:MI`). mongoimport translates the last
//! two to Go's as text, so that Go's words keep their meaning in them.

use bson::DateTime;
use jiff::civil;
use jiff::fmt::temporal::Pieces;

use Part::{Day, DayOfYear, Hour, Hour12, Minute, Month, Second, ShortYear, Year};
use Token::{Fixed, Fraction, Literal, Meridiem, MonthName, Number, Offset, Weekday, ZoneName};

/// A date layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DateLayout {
    /// As mongoimport understands the layout.
    translated: Vec<Token>,
    /// With only the words of the layout's own syntax, and all else as literal text.
    direct: Vec<Token>,
}

/// How closely a date must follow its layout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    /// As in mongoimport, which also takes a missing year as 0, and any zone name as UTC.
    Exact,
    /// Padding, spaces, fractions and case may differ, but the day and the zone must be certain.
    /// A year may have a sign, and an offset may have seconds.
    Loose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Year,
    ShortYear,
    Month,
    Day,
    DayOfYear,
    Hour,
    Hour12,
    Minute,
    Second,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// One or two digits.
    Number(Part),
    /// This many digits.
    Fixed(Part, usize),
    /// The name, cut to this length.
    MonthName(usize),
    Weekday(usize),
    /// The words for before and after noon.
    Meridiem([&'static str; 2]),
    /// The fraction of a second, with its number of digits if it is required.
    Fraction(Option<usize>),
    /// The token's text, which shows whether `Z`, colons, minutes and seconds are expected.
    Offset(&'static str),
    ZoneName,
}

/// The first match wins, so longer words come first.
#[rustfmt::skip]
const GO: &[(&str, Token)] = &[
    ("January", MonthName(9)), ("Jan", MonthName(3)), ("Monday", Weekday(9)), ("Mon", Weekday(3)),
    ("2006", Fixed(Year, 4)), ("06", Fixed(ShortYear, 2)), ("002", Fixed(DayOfYear, 3)),
    ("01", Fixed(Month, 2)), ("02", Fixed(Day, 2)), ("03", Fixed(Hour12, 2)),
    ("04", Fixed(Minute, 2)), ("05", Fixed(Second, 2)), ("15", Number(Hour)), ("1", Number(Month)),
    ("_2", Number(Day)), ("2", Number(Day)), ("3", Number(Hour12)), ("4", Number(Minute)),
    ("5", Number(Second)), ("PM", Meridiem(["AM", "PM"])), ("pm", Meridiem(["am", "pm"])),
    ("MST", ZoneName),
];
const OFFSETS: [&str; 8] = [
    "-07:00:00",
    "Z07:00:00",
    "-07:00",
    "Z07:00",
    "-0700",
    "Z0700",
    "-07",
    "Z07",
];
#[rustfmt::skip]
const MICROSOFT: &[(&str, &str)] = &[
    ("yyyy", "2006"), ("yyy", "2006"), ("yy", "06"), ("MMMM", "January"), ("MMM", "Jan"),
    ("MM", "01"), ("M", "1"), ("dddd", "Monday"), ("ddd", "Mon"), ("dd", "02"), ("d", "2"),
    ("HH", "15"), ("H", "15"), ("hh", "03"), ("h", "3"), ("mm", "04"), ("m", "4"), ("ss", "05"),
    ("s", "5"), (".fff", ".999"), ("tt", "PM"), ("zzz", "-07:00"), ("zz", "-07"),
];
#[rustfmt::skip]
const ORACLE: &[(&str, &str)] = &[
    ("YYYY", "2006"), ("YY", "06"), ("MONTH", "January"), ("MON", "Jan"), ("MM", "01"),
    ("DAY", "Monday"), ("DY", "Mon"), ("DD", "02"), ("HH24", "15"), ("HH12", "03"), ("HH", "03"),
    ("MI", "04"), ("SS", "05"), (".FF", ".999"), ("AM", "PM"), ("TZH:TZM", "-07:00"),
    ("TZH", "-07"), ("TZD", "MST"), ("PM", "PM"), ("am", "PM"), ("pm", "PM"),
];
const MONTHS: &str =
    "January February March April May June July August September October November December";
const WEEKDAYS: &str = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday";

impl DateLayout {
    pub fn go(layout: &str) -> Result<DateLayout, String> {
        DateLayout::new(tokenized(layout), tokenized(layout))
            .ok_or_else(|| invalid(layout, "2006-01-02 15:04:05"))
    }

    pub fn microsoft(layout: &str) -> Result<DateLayout, String> {
        DateLayout::new(translated(layout, MICROSOFT), direct(layout, MICROSOFT))
            .ok_or_else(|| invalid(layout, "yyyy-MM-dd HH:mm:ss"))
    }

    pub fn oracle(layout: &str) -> Result<DateLayout, String> {
        let translated = translated(&layout.to_ascii_uppercase(), ORACLE);
        DateLayout::new(translated, direct(layout, ORACLE))
            .ok_or_else(|| invalid(layout, "YYYY-MM-DD HH24:MI:SS"))
    }

    /// `None` if the layout consists of literal text.
    fn new(translated: Vec<Token>, direct: Vec<Token>) -> Option<DateLayout> {
        let has_part = translated.iter().any(|token| !matches!(token, Literal(_)));
        has_part.then_some(DateLayout { translated, direct })
    }

    /// Parses a date. The zone defaults to UTC, and the time to midnight.
    pub fn read(&self, text: &str, fit: Fit) -> Option<DateTime> {
        let as_translated = || read(&self.translated, text, fit);
        match fit {
            Fit::Exact => as_translated(),
            Fit::Loose => read(&self.direct, text, fit).or_else(as_translated),
        }
    }
}

impl Token {
    /// The part of a date that the token gives in digits.
    fn part(&self) -> Option<Part> {
        match self {
            Number(part) | Fixed(part, _) => Some(*part),
            _ => None,
        }
    }
}

/// Parses an ISO 8601 date, which must have a UTC offset, with or without a colon.
pub(super) fn iso_8601(text: &str) -> Option<DateTime> {
    let parts = Pieces::parse(text).ok()?;
    let local = parts.date().to_datetime(parts.time()?);
    instant(local, parts.to_numeric_offset()?.seconds())
}

/// Converts a local time and its offset to a BSON date. Uses civil time arithmetic, because
/// `jiff`'s timestamps end a day before the year 9999 does, and many data sets use the last second
/// of that year to mean "never".
fn instant(local: civil::DateTime, offset_seconds: i32) -> Option<DateTime> {
    let epoch = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
    // Rounds down also before 1970, so that the digits of the milliseconds stay as written.
    let elapsed = local.duration_since(epoch).as_nanos().div_euclid(1_000_000);
    let milliseconds = i64::try_from(elapsed).ok()? - i64::from(offset_seconds) * 1000;
    Some(DateTime::from_millis(milliseconds))
}

fn invalid(layout: &str, example: &str) -> String {
    format!("invalid date layout {layout:?}; expected a layout such as {example:?}")
}

/// Splits a layout into `words` and other characters. A word comes with its equivalent in Go.
fn pieces<'a>(
    mut layout: &'a str,
    words: &'a [(&'a str, &'a str)],
) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    std::iter::from_fn(move || {
        let found = words.iter().find(|(word, _)| layout.starts_with(word));
        let other = layout.chars().next()?.len_utf8();
        let (piece, rest) = layout.split_at(found.map_or(other, |(word, _)| word.len()));
        layout = rest;
        Some((piece, found.map(|(_, go)| *go)))
    })
}

fn direct(layout: &str, words: &[(&str, &str)]) -> Vec<Token> {
    let tokens = pieces(layout, words)
        .flat_map(|(piece, go)| go.map_or_else(|| piece.chars().map(Literal).collect(), tokenized));
    tokens.collect()
}

fn translated(layout: &str, words: &[(&str, &str)]) -> Vec<Token> {
    let go = pieces(layout, words).map(|(piece, go)| go.unwrap_or(piece));
    let tokens = tokenized(&go.collect::<String>());
    // Literal digits, as in `yyyy-MM-dd 12:00`, must not overwrite the month and the day.
    let mut seen = [false; Second as usize + 1];
    let mut parts = tokens.iter().filter_map(Token::part);
    if parts.any(|part| std::mem::replace(&mut seen[part as usize], true)) {
        return direct(layout, words);
    }
    tokens
}

/// The tokens of a layout in Go's syntax.
fn tokenized(mut layout: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    while let Some(first) = layout.chars().next() {
        let offsets = OFFSETS.iter().map(|word| (*word, Offset(word)));
        let mut words = GO.iter().copied().chain(offsets);
        let word = words.find(|it| layout.starts_with(it.0) && !layout.starts_with("_2006"));
        let (length, token) = fraction_token(layout)
            .or(word.map(|(word, token)| (word.len(), token)))
            .unwrap_or((first.len_utf8(), Literal(first)));
        tokens.push(token);
        layout = &layout[length..];
    }
    tokens
}

/// Recognizes `.000` or `.999`, of any length, and returns that length too.
fn fraction_token(layout: &str) -> Option<(usize, Token)> {
    let digits = leading_digits(layout.strip_prefix(['.', ','])?, usize::MAX);
    let consists_of = |digit| !digits.is_empty() && digits.bytes().all(|it| it == digit);
    let required = consists_of(b'0').then_some(digits.len());
    (required.is_some() || consists_of(b'9')).then_some((1 + digits.len(), Fraction(required)))
}

fn leading_digits(text: &str, limit: usize) -> &str {
    let digits = text.bytes().take(limit).take_while(u8::is_ascii_digit);
    &text[..digits.count()]
}

fn read(tokens: &[Token], text: &str, fit: Fit) -> Option<DateTime> {
    let mut reader = Reader {
        rest: text,
        is_loose: fit == Fit::Loose,
        ..Reader::default()
    };
    for (at, token) in tokens.iter().enumerate() {
        reader.take(*token)?;
        reader.follows_digits = token.part().is_some();
        // Seconds may have a fraction even if the layout shows none.
        let shows_fraction = match tokens.get(at + 1) {
            Some(Literal('.' | ',')) => reader.is_loose,
            next => matches!(next, Some(Fraction(_))),
        };
        if token.part() == Some(Second) && !shows_fraction {
            reader.take(Fraction(None))?;
        }
    }
    reader.finish()
}

/// The length of the zone name that mongoimport finds at the start of `text`. It ignores the zone,
/// even the hours of `GMT+3`.
fn zone_name_length(text: &str) -> Option<usize> {
    let hours_length = |text: &str| {
        let digits = leading_digits(text.strip_prefix(['+', '-'])?, usize::MAX);
        (digits.parse::<u8>().ok()? < 24).then_some(1 + digits.len())
    };
    if let Some(rest) = text.strip_prefix("GMT") {
        return Some(3 + hours_length(rest).unwrap_or(0));
    }
    match text.bytes().take_while(u8::is_ascii_uppercase).count() {
        _ if text.starts_with("UTC") => Some(3),
        _ if matches!(text.get(..4), Some("ChST" | "MeST" | "WITA")) => Some(4),
        0 if text.len() >= 3 => hours_length(text),
        3 => Some(3),
        length @ (4 | 5) => text[..length].ends_with('T').then_some(length),
        _ => None,
    }
}

/// The unread text of a date, and what has been read.
#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    is_loose: bool,
    /// Whether the previous token was a number.
    follows_digits: bool,
    /// By `Part`.
    parts: [Option<i16>; Second as usize + 1],
    is_afternoon: Option<bool>,
    nanoseconds: i32,
    offset_seconds: i32,
}

impl Reader<'_> {
    fn take(&mut self, token: Token) -> Option<()> {
        match token {
            Literal(' ') => {
                let rest = self.rest.trim_start();
                let is_missing = rest.len() == self.rest.len() && !rest.is_empty();
                self.rest = (self.is_loose || !is_missing).then_some(rest)?;
            }
            Literal(character) => self.word(character.encode_utf8(&mut [0; 4]), self.is_loose)?,
            Number(part) => self.part(part, 1, 2)?,
            Fixed(Year, _) if self.is_loose => self.loose_year()?,
            Fixed(part, width) => {
                // Without separators, a missing digit leaves the date open: `2020112`.
                let is_joined = self.follows_digits && !self.rest.starts_with(' ');
                let needs_padding = !self.is_loose || is_joined;
                self.part(part, if needs_padding { width } else { 1 }, width)?;
            }
            MonthName(length) => self.parts[Month as usize] = Some(self.name(MONTHS, length)?),
            Weekday(length) => self.name(WEEKDAYS, length).map(drop)?,
            Meridiem(words) => {
                let is_loose = self.is_loose;
                let found = words
                    .iter()
                    .position(|it| self.word(it, is_loose).is_some());
                self.is_afternoon = Some(found? == 1);
            }
            Fraction(required) => self.fraction(required.filter(|_| !self.is_loose))?,
            Offset(layout) => self.offset(layout)?,
            ZoneName if self.is_loose => {
                self.word("UTC", false)
                    .or_else(|| self.word("GMT", false))?;
            }
            ZoneName => self.rest = &self.rest[zone_name_length(self.rest)?..],
        }
        Some(())
    }

    fn word(&mut self, word: &str, ignores_case: bool) -> Option<()> {
        let (found, rest) = self.rest.split_at_checked(word.len())?;
        let is_equal = found == word || (ignores_case && found.eq_ignore_ascii_case(word));
        is_equal.then(|| self.rest = rest)
    }

    /// Reads one of `names`, and returns its number from 1.
    fn name(&mut self, names: &str, length: usize) -> Option<i16> {
        let mut names = (1..).zip(names.split(' '));
        let found = names.find(|(_, it)| self.word(it.get(..length).unwrap_or(it), true).is_some());
        found.map(|(number, _)| number)
    }

    fn number(&mut self, digits_min: usize, digits_max: usize) -> Option<i16> {
        let digits = leading_digits(self.rest, digits_max);
        self.rest = &self.rest[digits.len()..];
        digits.parse().ok().filter(|_| digits.len() >= digits_min)
    }

    fn part(&mut self, part: Part, digits_min: usize, digits_max: usize) -> Option<()> {
        if self.is_loose || (part, digits_min) == (Day, 1) {
            self.rest = self.rest.trim_start();
        }
        self.parts[part as usize] = Some(self.number(digits_min, digits_max)?);
        Some(())
    }

    /// Without a sign, one or two digits abbreviate a year of an unknown century, and are rejected.
    fn loose_year(&mut self) -> Option<()> {
        let is_joined = self.follows_digits && !self.rest.starts_with(' ');
        self.rest = self.rest.trim_start();
        let sign = self.sign();
        let year = self.number(
            if sign.is_some() {
                1
            } else {
                3 + usize::from(is_joined)
            },
            4,
        )?;
        self.parts[Year as usize] = Some(sign.unwrap_or(1) * year);
        Some(())
    }

    fn sign(&mut self) -> Option<i16> {
        let sign = if self.rest.starts_with('-') { -1 } else { 1 };
        self.rest = self.rest.strip_prefix(['+', '-'])?;
        Some(sign)
    }

    fn fraction(&mut self, required: Option<usize>) -> Option<()> {
        let after = self.rest.strip_prefix(['.', ',']).unwrap_or_default();
        let digits = leading_digits(after, required.unwrap_or(usize::MAX));
        if !digits.is_empty() {
            self.nanoseconds = format!("{digits:0<9.9}").parse().ok()?;
            self.rest = &after[digits.len()..];
        }
        required.is_none_or(|it| it == digits.len()).then_some(())
    }

    fn offset(&mut self, layout: &str) -> Option<()> {
        if (self.is_loose || layout.starts_with('Z')) && self.word("Z", false).is_some() {
            return Some(());
        }
        let sign = i32::from(self.sign()?);
        let mut count = layout.bytes().filter(u8::is_ascii_digit).count() / 2;
        let seconds_at = if layout.contains(':') { 6 } else { 4 };
        let has_seconds = self
            .rest
            .as_bytes()
            .get(..seconds_at + 2)
            .is_some_and(|it| it.iter().all(|byte| matches!(byte, b'0'..=b'9' | b':')));
        if self.is_loose && count == 2 && has_seconds {
            count = 3;
        }
        let hours_max = 24 + i16::from(self.is_loose);
        for (unit, limit) in [(3600, hours_max), (60, 60), (1, 60)]
            .into_iter()
            .take(count)
        {
            if unit < 3600 && layout.contains(':') {
                self.word(":", false)?;
            }
            let number = self.number(2, 2).filter(|number| *number <= limit)?;
            self.offset_seconds += sign * unit * i32::from(number);
        }
        Some(())
    }

    fn finish(self) -> Option<DateTime> {
        let get = |part: Part| self.parts[part as usize];
        let small = |part, default| i8::try_from(get(part).unwrap_or(default)).ok();
        let year = get(Year).or(get(ShortYear).map(|it| it + if it < 69 { 2000 } else { 1900 }));
        let has_day = get(DayOfYear).or(get(Month).and(get(Day))).is_some();
        let is_certain = year.is_some() && has_day;
        if !self.rest.is_empty() || (self.is_loose && !is_certain) || get(Hour12) > Some(12) {
            return None;
        }
        let mut date =
            civil::Date::new(year.unwrap_or(0), small(Month, 1)?, small(Day, 1)?).ok()?;
        if let Some(day) = get(DayOfYear) {
            date = date.with().day_of_year(day).build().ok()?;
        }
        let hour = match (small(Hour, get(Hour12).unwrap_or(0))?, self.is_afternoon) {
            (hour @ ..12, Some(true)) => hour + 12,
            (12, Some(false)) => 0,
            (hour, _) => hour,
        };
        // BSON has no leap seconds.
        let second = small(Second, 0)? - i8::from(self.is_loose && get(Second) == Some(60));
        let time = civil::Time::new(hour, small(Minute, 0)?, second, self.nanoseconds).ok()?;
        instant(date.to_datetime(time), self.offset_seconds)
    }
}
