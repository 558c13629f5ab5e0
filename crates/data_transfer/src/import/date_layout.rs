//! Date layouts in three syntaxes: Go's, which mongoimport uses (`2006-01-02 15:04`), Microsoft's
//! (`yyyy-MM-dd HH:mm`) and Oracle's (`YYYY-MM-DD HH24:MI`).

use bson::DateTime;
use jiff::civil;
use jiff::fmt::strtime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// A date layout, translated to a `strptime` format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DateLayout(String);

/// Layout tokens and their `strptime` directives. The first match wins, so longer tokens come
/// first.
type Words = &'static [(&'static str, &'static str)];

const GO: Words = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("2006", "%Y"),
    ("-07:00", "%:z"),
    ("Z07:00", "%:z"),
    ("-0700", "%z"),
    ("Z0700", "%z"),
    (".000000", "%.f"),
    (".000", "%.f"),
    (".999", "%.f"),
    ("01", "%m"),
    ("02", "%d"),
    ("_2", "%e"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("PM", "%p"),
    ("pm", "%p"),
    ("1", "%m"),
    ("2", "%d"),
    ("3", "%I"),
    ("4", "%M"),
    ("5", "%S"),
];
const MICROSOFT: Words = &[
    ("yyyy", "%Y"),
    ("yy", "%y"),
    ("MMMM", "%B"),
    ("MMM", "%b"),
    ("MM", "%m"),
    ("M", "%m"),
    ("dddd", "%A"),
    ("ddd", "%a"),
    ("dd", "%d"),
    ("d", "%d"),
    ("HH", "%H"),
    ("H", "%H"),
    ("hh", "%I"),
    ("h", "%I"),
    ("mm", "%M"),
    ("m", "%M"),
    ("ss", "%S"),
    ("s", "%S"),
    (".fff", "%.f"),
    ("tt", "%p"),
    ("zzz", "%:z"),
];
const ORACLE: Words = &[
    ("YYYY", "%Y"),
    ("YY", "%y"),
    ("MONTH", "%B"),
    ("MON", "%b"),
    ("MM", "%m"),
    ("MI", "%M"),
    ("DAY", "%A"),
    ("DD", "%d"),
    ("DY", "%a"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("SS", "%S"),
    (".FF", "%.f"),
    ("AM", "%p"),
    ("PM", "%p"),
    ("TZH:TZM", "%:z"),
];

impl DateLayout {
    pub fn go(layout: &str) -> Result<DateLayout, String> {
        translated(layout, GO, "2006-01-02 15:04:05")
    }

    pub fn microsoft(layout: &str) -> Result<DateLayout, String> {
        translated(layout, MICROSOFT, "yyyy-MM-dd HH:mm:ss")
    }

    pub fn oracle(layout: &str) -> Result<DateLayout, String> {
        translated(layout, ORACLE, "YYYY-MM-DD HH24:MI:SS")
    }

    /// Parses a date. The zone defaults to UTC, and the time to midnight.
    pub fn read(&self, text: &str) -> Option<DateTime> {
        let parts = strtime::parse(&self.0, text).ok()?;
        let offset = parts.offset().unwrap_or(Offset::UTC);
        instant(parts.to_datetime().ok()?, offset)
    }
}

/// Parses an ISO 8601 date, which must have a UTC offset, with or without a colon.
pub(super) fn iso_8601(text: &str) -> Option<DateTime> {
    let parts = Pieces::parse(text).ok()?;
    let local = parts.date().to_datetime(parts.time()?);
    instant(local, parts.to_numeric_offset()?)
}

/// Converts a local time and its offset to a BSON date. Uses civil time arithmetic, because
/// `jiff`'s timestamps end a day before the year 9999 does, and many data sets use the last second
/// of that year to mean "never".
fn instant(local: civil::DateTime, offset: Offset) -> Option<DateTime> {
    let epoch = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
    let elapsed = local.duration_since(epoch).as_millis();
    let milliseconds = i64::try_from(elapsed).ok()? - i64::from(offset.seconds()) * 1000;
    Some(DateTime::from_millis(milliseconds))
}

fn translated(layout: &str, words: Words, example: &str) -> Result<DateLayout, String> {
    let (mut format, mut rest, mut found) = (String::new(), layout, false);
    while let Some(first) = rest.chars().next() {
        if let Some((word, directive)) = words.iter().find(|(word, _)| rest.starts_with(word)) {
            format.push_str(directive);
            rest = &rest[word.len()..];
            found = true;
        } else {
            if first == '%' {
                format.push('%');
            }
            format.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    match found {
        true => Ok(DateLayout(format)),
        false => Err(format!(
            "invalid date layout {layout:?}; expected a layout such as {example:?}"
        )),
    }
}
