//! Text that a spreadsheet would evaluate when it opens a CSV file. Export puts an apostrophe
//! before it and import removes that again. Text that already has apostrophes before a formula
//! gets one more, so that the two operations are exact inverses.

/// The cell for `text`, if it has to differ from the text.
pub(crate) fn escape(text: &str) -> Option<String> {
    is_formula(text.trim_start_matches('\'')).then(|| format!("'{text}"))
}

/// The text of a cell that [`escape`] produced.
pub(crate) fn unescape(cell: &str) -> Option<&str> {
    let text = cell.strip_prefix('\'')?;
    is_formula(text.trim_start_matches('\'')).then_some(text)
}

/// Signed numbers and phone numbers do not count: they cannot name a function or a cell.
fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    let Some(rest) = text.strip_prefix(['+', '-']) else {
        return text.starts_with(['=', '@']);
    };
    let is_phone_number = rest.chars().all(|it| "0123456789 .,-/()".contains(it));
    !is_phone_number && !text.parse::<f64>().is_ok_and(f64::is_finite)
}
