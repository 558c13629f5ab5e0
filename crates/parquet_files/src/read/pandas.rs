//! Interprets the `pandas` metadata ("Storing pandas DataFrame objects in Apache Parquet format" in
//! pandas' developer guide): a range index, which has no column, and the types of the columns.

use std::collections::BTreeMap;

use bson::Document;

use super::layout::Field;
use super::marks::{Mark, Marker, TEXT_BYTES_MAX, Unit, excerpt};
use super::python_json::Json;

pub(super) const KEY: &str = "pandas";

/// A named index whose values are `start`, `start + step`, and so on.
pub(super) struct RangeIndex {
    pub name: String,
    start: i64,
    step: i64,
}

impl RangeIndex {
    /// Adds the index to the document of a row, counted from 0.
    pub fn add_to(&self, document: &mut Document, row: u64) {
        // The result lies between the range's bounds, but the product may not fit.
        let value = self.start.wrapping_add(self.step.wrapping_mul(row as i64));
        document.entry(self.name.clone()).or_insert(value.into());
    }
}

/// Returns the range index of a file with `rows` rows. An index that cannot be imported leaves a
/// notice, unless it has no name and only numbers the rows from 0.
pub(super) fn range_index(
    metadata: Json<'_>,
    fields: &[Field],
    rows: u64,
    marker: &mut Marker<'_>,
) -> Option<RangeIndex> {
    // A range is always the only level of its index.
    let range = metadata.get("index_columns").elements().next();
    let range = range.filter(|it| it.get("kind").0 == r#""range""#)?;
    let [start, stop, step] = ["start", "stop", "step"].map(|key| range.get(key).parse::<i64>());
    let (Some(start), Some(stop), Some(step)) = (start, stop, step.filter(|it| *it != 0)) else {
        marker.unreadable(KEY);
        return None;
    };
    let name = match range.get("name") {
        Json("null") if (start, step) == (0, 1) => return None,
        Json("null") => {
            let notice = "the pandas range index is not imported, because it has no name";
            marker.notices.insert(notice.to_owned());
            return None;
        }
        name => name.parse().unwrap_or_else(|| name.0.to_owned()),
    };
    let span = (i128::from(stop) - i128::from(start)) * i128::from(step.signum());
    let length = (span.max(0) as u128).div_ceil(step.unsigned_abs().into());
    let cause = if length != u128::from(rows) {
        // Arrow keeps the metadata when it filters or partitions a table.
        "its length differs from the file's row count"
    } else if fields.iter().any(|field| field.name == name) {
        "a column has the same name"
    } else if name.starts_with('$') || name.contains('\0') {
        "its name is not a valid field name"
    } else if name.len() > TEXT_BYTES_MAX {
        "its name is too long"
    } else if name == "_id" {
        "the ranges of different files would collide; to import it, write the file with \
         to_parquet(index=True)"
    } else {
        return Some(RangeIndex { name, start, step });
    };
    marker.notices.insert(omission(&name, cause));
    None
}

/// The notice for a range index that is not imported.
pub(super) fn omission(name: &str, cause: &str) -> String {
    let name = excerpt(name);
    format!("the pandas range index {name:?} is not imported, because {cause}")
}

/// Passes the marks of the top-level columns to `marker`.
pub(super) fn apply(metadata: Json<'_>, fields: &[Field], marker: &mut Marker<'_>) {
    let mut unmarked: BTreeMap<_, _> = fields.iter().map(|it| (&*it.name, it)).collect();
    for column in metadata.get("columns").elements() {
        let text = |key| column.get(key).parse::<String>();
        let name = text("field_name").or_else(|| text("name"));
        if let Some(field) = name.and_then(|name| unmarked.remove(&*name))
            && let Some(mark) = mark(column)
        {
            marker.mark(&field.node, &field.name, mark);
        }
    }
}

/// Interprets a type such as `timedelta64[ns]` or `datetime64[us, Europe/Berlin]`.
fn mark(column: Json<'_>) -> Option<Mark> {
    let numpy_type: String = column.get("numpy_type").parse()?;
    let (kind, parameters) = numpy_type.strip_suffix(']')?.split_once('[')?;
    let unit = match parameters.split(',').next() {
        Some("s") => Some(Unit::Seconds),
        Some("ms") => Some(Unit::Milliseconds),
        Some("us") => Some(Unit::Microseconds),
        Some("ns") => Some(Unit::Nanoseconds),
        _ => None,
    };
    let zone = column.get("metadata").get("timezone").parse::<String>();
    match kind {
        "timedelta64" => Some(Mark::Duration(unit?)),
        "datetime64" => Some(Mark::Timestamp(unit?, zone.map(excerpt))),
        "period" => Some(Mark::Period(excerpt(parameters))),
        _ => None,
    }
}
