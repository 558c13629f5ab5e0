//! Escapes text that a spreadsheet would evaluate as a formula when it opens a CSV file. Export
//! prepends an apostrophe and import removes it. Text that already has apostrophes before a formula
//! gets one more, so that the two operations are exact inverses.
//!
//! [`Protection::Strict`] also escapes places where files of other programs have apostrophes that
//! import must keep, such as the start of a line inside a cell. It writes [`MARK`] there.

use std::borrow::Cow;

/// An apostrophe and an invisible word joiner. A mark in the text itself is doubled.
const MARK: &str = "'\u{2060}";
/// A spreadsheet that expects another delimiter ignores the quotes, and starts a cell after these.
const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];

/// How much text is escaped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    Off,
    /// Cells that can refer to a function or another cell.
    Formulas,
    /// Every cell or part of one that starts like a formula.
    Strict,
}

/// Returns the escaped text, which is longer than `text` unless it is unchanged.
pub(crate) fn escape(text: &str, protection: Protection) -> String {
    let cell = match protection {
        Protection::Off => return text.to_owned(),
        _ if is_formula(text.trim_start_matches('\'')) => format!("'{text}"),
        _ => text.to_owned(),
    };
    let is_strict = protection == Protection::Strict;
    if !is_strict && !has_mark(&cell) {
        return cell;
    }
    let parts = cell.split_inclusive(SEPARATORS).flat_map(|part| {
        let needs_mark = part.starts_with(MARK) || (is_strict && starts_like_formula(part));
        [if needs_mark { MARK } else { "" }, part]
    });
    parts.collect()
}

/// Reverses [`escape`]. The result is shorter than `cell` unless it is unchanged.
pub(crate) fn unescape(cell: &str) -> Cow<'_, str> {
    if !has_mark(cell) {
        return without_apostrophe(cell).into();
    }
    let parts = cell.split_inclusive(SEPARATORS);
    let parts = parts.map(|part| part.strip_prefix(MARK).unwrap_or(part));
    let unmarked: String = parts.collect();
    without_apostrophe(&unmarked).to_owned().into()
}

fn has_mark(cell: &str) -> bool {
    // The first test is much cheaper, and decides for most cells.
    !cell.is_ascii() && cell.contains(MARK)
}

fn without_apostrophe(cell: &str) -> &str {
    cell.strip_prefix('\'')
        .filter(|text| is_formula(text.trim_start_matches('\'')))
        .unwrap_or(cell)
}

fn starts_like_formula(part: &str) -> bool {
    part.trim_start_matches(|it: char| it.is_whitespace() || it.is_control() || it == '"')
        .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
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
