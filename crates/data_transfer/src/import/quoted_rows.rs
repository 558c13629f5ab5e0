//! Keeps literal quotes in TSV from merging rows unnoticed.
//!
//! Spreadsheets and `cstore export` quote a value that has line breaks, but most other programs write
//! quotes as text. A quote at the start of one value and another at the end of a later one then look
//! like a single value.

use super::SourceError;
use super::csv_records::Record;

/// Rejects a record of several lines if each line would be a row of the same shape: as many values,
/// with numbers in the same columns. Otherwise returns a notice.
pub(super) fn check(record: &Record) -> Result<String, SourceError> {
    let has_break = Vec::from_iter(record.cells().map(|cell| cell.contains(['\n', '\r'])));
    let shape = |line: &str| {
        let cells = line.split('\t').enumerate();
        Vec::from_iter(cells.map(|(column, cell)| {
            has_break.get(column) != Some(&true) && cell.parse::<f64>().is_ok()
        }))
    };
    let text = Vec::from_iter(record.cells()).join("\t");
    let mut shapes = text
        .split(['\n', '\r'])
        .filter(|line| !line.is_empty())
        .map(shape)
        .peekable();
    let first = shapes.next().unwrap_or_default();
    let are_rows = first.len() > 1
        && first.len() == record.len()
        && shapes.peek().is_some()
        && shapes.all(|shape| shape == first);
    let line = record.line;
    if are_rows {
        return Err(SourceError::Input(format!(
            "line {line}: a quoted value spans lines that look like rows; use --no-quotes if the \
             quotes are text, or --type csv --delimiter tab if it is one value"
        )));
    }
    Ok(format!(
        "line {line}: a quoted value spans several lines; use --no-quotes if they are separate rows"
    ))
}
