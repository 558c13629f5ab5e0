//! Describes a `$group` that can accumulate whole columns of time series values instead of single
//! documents. Its key must depend only on fields that are constant in a series and on a period of
//! time, and its accumulators must read plain fields.

use std::collections::BTreeSet;

use crate::accumulators::Column;
use crate::expression::Expression;

const SECOND_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 2000-01-01, the origin of `$dateTrunc`'s bins.
const REFERENCE_MS: i64 = 10_957 * DAY_MS;

/// The fields that a columnar `$group` reads. Documents belong to the same group if they have equal
/// `constants` and fall in the same period.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnDemand {
    /// The top-level fields that must be equal in documents that are accumulated together.
    pub constants: BTreeSet<String>,
    /// The top-level date field that the key depends on, and the length of a period in ms.
    pub period: Option<(String, i64)>,
    /// The top-level fields that accumulators read.
    pub inputs: Vec<String>,
}

/// The documents that follow the last borrowed document and belong to its group, as columns.
pub struct Followers<'a> {
    /// The number of documents.
    pub count: usize,
    /// One column of values for each field in [`ColumnDemand::inputs`].
    pub columns: Vec<Column<'a>>,
}

impl ColumnDemand {
    /// The last millisecond of the period that contains `time_ms`.
    pub fn end_of_period(&self, time_ms: i64) -> i64 {
        self.period.as_ref().map_or(i64::MAX, |(_, length)| {
            let passed =
                (i128::from(time_ms) - i128::from(REFERENCE_MS)).rem_euclid((*length).into());
            time_ms.saturating_add(length - 1 - passed as i64)
        })
    }

    /// Analyzes the `_id` of a `$group`; `None` if it does not allow columnar input.
    pub(super) fn of_key(key: &Expression) -> Option<ColumnDemand> {
        let mut demand = ColumnDemand::default();
        demand.add(key).map(|()| demand)
    }

    fn add(&mut self, part: &Expression) -> Option<()> {
        if part.is_constant() {
            Some(())
        } else if let Some(names) = part.as_path() {
            self.constants.insert(names[0].clone());
            Some(())
        } else if let Some(fields) = part.as_object() {
            fields.iter().try_for_each(|(_, value)| self.add(value))
        } else if let Some(items) = part.as_array() {
            items.iter().try_for_each(|it| self.add(it))
        } else {
            let (name, operands) = part.as_operator()?;
            let (date, options) = operands.split_first()?;
            let (field, length) = (date.as_path()?.join("."), period_ms(name, options)?);
            let (known, common) = self.period.get_or_insert((field.clone(), length));
            *common = greatest_common_divisor(*common, length);
            (*known == field && length > 0).then_some(())
        }
    }
}

/// The length of periods within which the date operator `name` is constant. `options` are its
/// operands after the date. A time zone would move the boundaries of the periods.
fn period_ms(name: &str, options: &[Expression]) -> Option<i64> {
    fn text(option: &Expression) -> Option<&str> {
        option.as_constant()?.as_str()
    }
    let is_fixed = |it: &Expression| it.is_absent() || it.as_constant().is_some();
    options.iter().all(is_fixed).then_some(())?;
    Some(match (name, options) {
        ("$dateTrunc", [unit, bin, zone, _]) if zone.is_absent() => {
            let bin = bin.as_constant().and_then(|it| it.as_i32());
            let bin = bin.map_or(1, i64::from);
            match text(unit)? {
                "millisecond" => return None,
                "second" => bin * SECOND_MS,
                "minute" => bin * MINUTE_MS,
                "hour" => bin * HOUR_MS,
                _ => DAY_MS,
            }
        }
        ("$dateToString", [format, zone, _]) if zone.is_absent() => match text(format)? {
            format if format.contains("%L") || format.contains("%S") => return None,
            format if format.contains("%M") => MINUTE_MS,
            format if format.contains("%H") => HOUR_MS,
            _ => DAY_MS,
        },
        _ if !options.iter().all(Expression::is_absent) => return None,
        ("$year" | "$month" | "$week" | "$dayOfMonth" | "$dayOfWeek" | "$dayOfYear", _) => DAY_MS,
        ("$isoWeekYear" | "$isoWeek" | "$isoDayOfWeek", _) => DAY_MS,
        ("$hour", _) => HOUR_MS,
        ("$minute", _) => MINUTE_MS,
        _ => return None,
    })
}

fn greatest_common_divisor(left: i64, right: i64) -> i64 {
    if right == 0 {
        left
    } else {
        greatest_common_divisor(right, left % right)
    }
}
