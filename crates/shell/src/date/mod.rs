//! The parts of `Date` that QuickJS computes differently than V8, the engine of mongosh: parsing,
//! formatting, and the conversion of local time. Each is a shortcut, which declines to use local time
//! after a script has selected another time zone.

mod calendar;
mod format;
mod text;
mod zone;

use shell_shortcuts::{Answer, Call};

use calendar::{TIME_MAX, clock_of, fields_of};
use format::Format;
use zone::LocalZone;
pub(crate) use zone::is_always_utc;

/// The names in `setFullYear` and the other setters, in the order of the calendar fields.
const UNITS: [&str; 7] = [
    "FullYear",
    "Month",
    "Date",
    "Hours",
    "Minutes",
    "Seconds",
    "Milliseconds",
];
const HOURS: usize = 3;

pub(crate) struct Dates {
    zone: LocalZone,
    is_named_utc: bool,
}

impl Dates {
    /// Uses UTC if `in_utc` is set, and otherwise the time zone of the process.
    pub fn new(in_utc: bool, is_named_utc: bool) -> Dates {
        let zone = LocalZone::new(in_utc);
        Dates { zone, is_named_utc }
    }

    pub fn set_zone_replaced(&self, is_replaced: bool) {
        self.zone.is_replaced.set(is_replaced);
    }

    /// `Date`, with or without `new`.
    pub fn construct(&self, call: &Call<'_, '_>) -> Option<Answer> {
        let now = || bson::DateTime::now().timestamp_millis() as f64;
        if !call.is_construction {
            return self.text(Format::of_method("toString"), now());
        }
        let mut arguments = call.arguments();
        Some(Answer::Date(match arguments.next() {
            None => now(),
            Some(_) if arguments.len() > 0 => {
                let mut fields = [0.0, 0.0, 1.0, 0.0, 0.0, 0.0, 0.0];
                assign(&mut fields, call)?;
                if (0.0..100.0).contains(&fields[0]) {
                    fields[0] += 1900.0;
                }
                self.zone.instant(clock_of(fields))?
            }
            Some(value) => match value.number().or_else(|| value.time()) {
                Some(time) => time,
                None => value.read_primitive(|primitive| match primitive.text() {
                    Some(text) => text.read_text(|text| self.time_of(text)),
                    None => primitive.to_number(),
                })?,
            },
        }))
    }

    /// `Date.parse`.
    pub fn parse(&self, call: &Call<'_, '_>) -> Option<Answer> {
        let text = call.arguments().next();
        let time = text.map_or(Some(f64::NAN), |it| it.read_text(|it| self.time_of(it)))?;
        Some(Answer::Number(match time.abs() <= TIME_MAX {
            true => time,
            false => f64::NAN,
        }))
    }

    fn time_of(&self, text: &str) -> Option<f64> {
        let Some(reading) = text::read(text) else {
            return Some(f64::NAN);
        };
        match reading.offset {
            Some(offset) => Some(reading.clock - offset),
            None => self.zone.instant(reading.clock),
        }
    }

    /// The setter of local time with this name, such as `setHours`.
    pub fn setter(name: &str) -> Option<impl Fn(&Dates, &Call<'_, '_>) -> Option<Answer> + use<>> {
        let first = UNITS
            .iter()
            .position(|&it| name.strip_prefix("set") == Some(it))?;
        let end = if first < HOURS { HOURS } else { UNITS.len() };
        Some(move |dates: &Dates, call: &Call<'_, '_>| {
            let before = call.this.time()?;
            let mut fields = match before + dates.zone.offset(before)? {
                // Only `setFullYear` makes an invalid date valid.
                clock if clock.is_nan() && first > 0 => [f64::NAN; 7],
                clock if clock.is_nan() => fields_of(0.0).map(|it| it as f64),
                clock => fields_of(clock).map(|it| it as f64),
            };
            fields[first] = f64::NAN;
            assign(&mut fields[first..end], call)?;
            Some(Answer::SetTime(dates.zone.instant(clock_of(fields))?))
        })
    }

    /// The method with this name, such as `toString`. A locale method takes no arguments.
    pub fn formatter(name: &str) -> impl Fn(&Dates, &Call<'_, '_>) -> Option<Answer> + use<> {
        let (format, has_options) = (Format::of_method(name), name.contains("Locale"));
        move |dates, call| match has_options && call.arguments().len() > 0 {
            true => None,
            false => dates.text(format, call.this.time()?),
        }
    }

    fn text(&self, format: Format, time: f64) -> Option<Answer> {
        let offset = self.zone.offset(time)?;
        Some(Answer::Text(format.text(
            time,
            offset,
            self.is_named_utc && offset == 0.0,
        )))
    }
}

/// Overwrites the first fields with the arguments.
fn assign(fields: &mut [f64], call: &Call<'_, '_>) -> Option<()> {
    for (field, value) in fields.iter_mut().zip(call.arguments()) {
        let number = value.to_number()?;
        // The cast is much faster than `trunc`, which is a library call on x86-64.
        let is_whole = f64::from(number as i32) == number;
        *field = if is_whole { number } else { number.trunc() };
    }
    Some(())
}
