//! Describes a `$group` that can accumulate whole columns of time series values instead of single
//! documents. Its key must depend only on fields that are constant in a series and on a period of
//! time, and its accumulators must read plain fields.

use std::collections::BTreeSet;

use bson::RawBsonRef;
use document::path::split_first;
use document::raw;

use crate::accumulators::Column;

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

    /// Analyzes the unparsed `_id` of a `$group`; `None` if it does not allow columnar input. The
    /// recursion is bounded because the expression parser has already checked the nesting.
    pub(super) fn of_key(key: RawBsonRef<'_>) -> Option<ColumnDemand> {
        let mut demand = ColumnDemand::default();
        demand.add(key).map(|()| demand)
    }

    fn add(&mut self, expression: RawBsonRef<'_>) -> Option<()> {
        if let Some(path) = expression.as_str().and_then(|it| it.strip_prefix('$')) {
            self.constants.insert(split_first(path).0.to_owned());
            return (!path.starts_with('$')).then_some(());
        }
        for element in raw::as_container(expression)
            .into_iter()
            .flat_map(raw::elements)
        {
            match element.name {
                "$literal" => {}
                name if name.starts_with('$') => self.add_date_operator(name, element.value())?,
                _ => self.add(element.value())?,
            }
        }
        Some(())
    }

    fn add_date_operator(&mut self, name: &str, operand: RawBsonRef<'_>) -> Option<()> {
        let option = |name| raw::field(operand.as_document()?, name);
        let is_literal = |it: RawBsonRef<'_>| {
            raw::as_container(it).is_none() && !it.as_str().is_some_and(|it| it.starts_with('$'))
        };
        // Reject non-literal options, and `timezone`, which would move the period boundaries.
        let mut options = operand.as_document().into_iter().flat_map(raw::elements);
        if !options.all(|it| it.name == "date" || it.name != "timezone" && is_literal(it.value())) {
            return None;
        }
        let length = match name {
            "$year" | "$month" | "$week" | "$dayOfMonth" | "$dayOfWeek" | "$dayOfYear" => DAY_MS,
            "$isoWeekYear" | "$isoWeek" | "$isoDayOfWeek" => DAY_MS,
            "$hour" => HOUR_MS,
            "$minute" => MINUTE_MS,
            "$dateTrunc" => {
                let bin = option("binSize")
                    .and_then(|it| it.as_i32())
                    .map_or(1, i64::from);
                match option("unit")?.as_str()? {
                    "millisecond" => return None,
                    "second" => bin * SECOND_MS,
                    "minute" => bin * MINUTE_MS,
                    "hour" => bin * HOUR_MS,
                    _ => DAY_MS,
                }
            }
            "$dateToString" => match option("format")?.as_str()? {
                format if format.contains("%L") || format.contains("%S") => return None,
                format if format.contains("%M") => MINUTE_MS,
                format if format.contains("%H") => HOUR_MS,
                _ => DAY_MS,
            },
            _ => return None,
        };
        let field = option("date")
            .unwrap_or(operand)
            .as_str()?
            .strip_prefix('$')?;
        let (known, common) = self.period.get_or_insert((field.to_owned(), length));
        *common = greatest_common_divisor(*common, length);
        (known == field && length > 0).then_some(())
    }
}

fn greatest_common_divisor(left: i64, right: i64) -> i64 {
    if right == 0 {
        left
    } else {
        greatest_common_divisor(right, left % right)
    }
}
