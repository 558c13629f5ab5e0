//! The start of a pandas period. A file stores a period as its ordinal, which counts units of its
//! frequency from 1970. A multiple, as in `2M`, changes only the period's length.

use jiff::civil::Date;

const DAY_MS: i64 = 86_400_000;
const MONTHS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// The unit that ordinals count. Ordinal 0 starts `offset` months or days after 1970-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frequency {
    Months { length: i64, offset: i64 },
    Days { length: i64, offset: i64 },
    BusinessDays,
    Nanoseconds(i64),
}

impl Frequency {
    /// Parses a name such as `M`, `15min` or `Q-MAR`, or its spelling before pandas 2.2.
    pub fn parse(name: &str) -> Option<Frequency> {
        let name = name.trim_start_matches(|it: char| it.is_ascii_digit());
        // The suffix is the last month of the fiscal year, or the last day of the week.
        let (unit, suffix) = name.split_once('-').unwrap_or((name, ""));
        let position = |names: &[&str]| Some(names.iter().position(|it| *it == suffix)? as i64);
        let months = |length, offset| Frequency::Months { length, offset };
        let days = |length, offset| Frequency::Days { length, offset };
        Some(match unit {
            "Y" | "A" => months(12, position(&MONTHS)? - 11),
            "Q" => months(3, position(&MONTHS)? - 11),
            "M" => months(1, 0),
            "W" => days(7, position(&WEEKDAYS)? - 10),
            "D" => days(1, 0),
            "B" => Frequency::BusinessDays,
            "h" | "H" => Frequency::Nanoseconds(3_600_000_000_000),
            "min" | "T" => Frequency::Nanoseconds(60_000_000_000),
            "s" | "S" => Frequency::Nanoseconds(1_000_000_000),
            "ms" | "L" => Frequency::Nanoseconds(1_000_000),
            "us" | "U" => Frequency::Nanoseconds(1_000),
            "ns" | "N" => Frequency::Nanoseconds(1),
            _ => return None,
        })
    }

    /// The start of a period in nanoseconds since 1970; `None` if it is out of range.
    pub fn start(self, ordinal: i64) -> Option<i128> {
        let days = match self {
            Frequency::Nanoseconds(length) => {
                return Some(i128::from(ordinal) * i128::from(length));
            }
            Frequency::Days { length, offset } => {
                ordinal.checked_mul(length)?.checked_add(offset)?
            }
            Frequency::BusinessDays => {
                // 1970-01-01 was three days after a Monday.
                let count = ordinal.checked_add(3)?;
                let monday = count.div_euclid(5).checked_mul(7)?;
                monday.checked_add(count.rem_euclid(5) - 3)?
            }
            Frequency::Months { length, offset } => {
                let months = ordinal.checked_mul(length)?.checked_add(offset)?;
                let year = i16::try_from(1970 + months.div_euclid(12)).ok()?;
                let first = Date::new(year, months.rem_euclid(12) as i8 + 1, 1).ok()?;
                return Some(first.duration_since(Date::constant(1970, 1, 1)).as_nanos());
            }
        };
        Some(i128::from(days.checked_mul(DAY_MS)?) * 1_000_000)
    }
}
