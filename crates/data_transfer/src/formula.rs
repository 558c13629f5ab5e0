//! Escapes text that a spreadsheet would evaluate as a formula when it opens a CSV file. Export
//! prepends an apostrophe and import removes it. Text that already has apostrophes before a formula
//! gets one more, so that the two operations are exact inverses.

/// Returns `text` with a leading apostrophe; `None` if it needs no escaping.
pub(crate) fn escape(text: &str) -> Option<String> {
    is_formula(text.trim_start_matches('\'')).then(|| format!("'{text}"))
}

/// Reverses [`escape`]; `None` if the cell is not an escaped formula.
pub(crate) fn unescape(cell: &str) -> Option<&str> {
    let text = cell.strip_prefix('\'')?;
    is_formula(text.trim_start_matches('\'')).then_some(text)
}

/// Whether a spreadsheet would evaluate `text`. Signed numbers and phone numbers do not count,
/// because they cannot refer to a function or a cell.
fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    let Some(rest) = text.strip_prefix(['+', '-']) else {
        return text.starts_with(['=', '@']);
    };
    let is_phone_number = rest.chars().all(|it| "0123456789 .,-/()".contains(it));
    !is_phone_number && !text.parse::<f64>().is_ok_and(f64::is_finite)
}
