//! Finds out what separates the values of a file from its first lines. Spreadsheets write
//! semicolons wherever the comma is the decimal sign.

use super::SourceError;
use super::csv_records::{Dialect, Quotes, Record, Records};
use super::inference::Notation;
use super::position::Position;

const USUAL: &[u8] = b",;\t";
/// Looked for where none of the usual ones occurs.
const RARE: &[u8] = b"|";
const RECORDS_LOOKED_AT: usize = 20;

/// The delimiter that cuts the first line, and the following ones alike. `start` is the start of
/// the text, `columns` how many there must be, if that is known. Errors when several characters
/// would do.
pub(super) fn find(
    start: &[u8],
    columns: Option<usize>,
    notation: Notation,
) -> Result<u8, SourceError> {
    for candidates in [USUAL, RARE] {
        let candidates = candidates
            .iter()
            .filter(|it| **it != b',' || !notation.decimal_comma);
        let counts = candidates.map(|delimiter| (*delimiter, counts(start, *delimiter)));
        let present: Vec<(u8, Vec<usize>)> = counts
            .filter(|(_, counts)| counts.first().is_some_and(|count| *count > 1))
            .collect();
        if let [(only, _)] = present.as_slice() {
            return Ok(*only);
        }
        let even = present.iter().filter(|(_, counts)| {
            let wanted = columns.unwrap_or(counts[0]);
            counts.iter().all(|count| *count == wanted)
        });
        let even: Vec<u8> = even.map(|(delimiter, _)| *delimiter).collect();
        match (even.as_slice(), present.as_slice()) {
            ([only], _) => return Ok(*only),
            (_, []) => {}
            _ => {
                let named: Vec<String> = present
                    .iter()
                    .map(|(it, _)| format!("{:?}", char::from(*it)))
                    .collect();
                return Err(SourceError::Input(format!(
                    "ambiguous delimiter: line 1 can be split at {}; specify one, for \
                     example --delimiter ';'",
                    named.join(" or at ")
                )));
            }
        }
    }
    refuse_title(start)?;
    Ok(b',')
}

/// A first line of one value above lines that can all be cut alike is a title, and not the names.
fn refuse_title(start: &[u8]) -> Result<(), SourceError> {
    for delimiter in USUAL {
        if let [1, second, rest @ ..] = counts(start, *delimiter).as_slice()
            && *second > 1
            && rest.iter().all(|count| count == second)
        {
            return Err(SourceError::Input(format!(
                "line 1 has one value but the next lines have {second}, separated by {:?}; \
                 remove any lines above the header, or name the fields with --fields",
                char::from(*delimiter)
            )));
        }
    }
    Ok(())
}

/// Cells of the first records, cut at `delimiter`; blank ones left out, and one that may go on
/// behind `start`.
fn counts(start: &[u8], delimiter: u8) -> Vec<usize> {
    let quotes = Quotes::AtStart;
    let mut input = start;
    let mut records = Records::new(&mut input, Dialect { delimiter, quotes }, Position::START);
    let mut record = Record::default();
    let mut counts = Vec::new();
    while counts.len() < RECORDS_LOOKED_AT && records.read(&mut record).unwrap_or(false) {
        if !record.is_blank() {
            counts.push(record.len());
        }
    }
    if counts.len() > 1 && counts.len() < RECORDS_LOOKED_AT && !start.ends_with(b"\n") {
        counts.pop();
    }
    counts
}
