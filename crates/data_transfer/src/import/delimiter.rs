//! Detects the delimiter of a file from its first lines. Spreadsheets write semicolons where the
//! comma is the decimal separator.

use super::SourceError;
use super::csv_records::{Dialect, Quotes, Record, Records};
use super::inference::Notation;
use super::position::Position;

const USUAL: &[u8] = b",;\t";
/// Delimiters that are tried only if none of the usual ones splits the first line.
const RARE: &[u8] = b"|";
const RECORDS_FOR_DELIMITER: usize = 20;
/// The number of records that title detection examines; enough to get past a long preamble.
const RECORDS_FOR_TITLES: usize = 200;
/// A sample (`start`) longer than this may end in the middle of a record. A shorter one is assumed
/// to reach the end of the file, because the first buffer holds at least 16 Ki characters. That
/// assumption can fail if `--skip-lines` has consumed most of the buffer.
const CUT_BYTES_MIN: usize = 8 << 10;

/// Returns the candidate delimiter that splits the first line, or a comma if none does. If several
/// do, exactly one of them must give each of the first records the same number of cells, or the
/// call fails. `start` is the beginning of the text, and `columns` the required number of cells, if
/// known.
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
    Ok(b',')
}

/// Rejects a file whose first line is a title rather than the header of the table below it.
///
/// The file is accepted if `chosen` splits most of the later lines into the expected number of
/// cells, and that number is above one. It is `columns` if the user named the fields, and otherwise
/// the first line's cell count. Failing that, the first line is a title if a candidate delimiter
/// splits the later lines into a table whose width differs from the first line's at that delimiter.
/// `at` is the position of `start` in the file.
pub(super) fn reject_title(
    start: &[u8],
    chosen: u8,
    at: Position,
    columns: Option<usize>,
) -> Result<(), SourceError> {
    let as_chosen = shapes(start, chosen, RECORDS_FOR_TITLES);
    let Some(width) = columns.or(as_chosen.first().map(|first| first.cells)) else {
        return Ok(());
    };
    if width > 1 && majority(&as_chosen[as_chosen.len().min(1)..]) == Some(width) {
        return Ok(());
    }
    // Rows may have fewer cells than the header, so a mismatch at `chosen` indicates a title only
    // if the header has a single cell.
    let others = USUAL
        .iter()
        .chain(RARE)
        .filter(|it| **it != chosen || width == 1);
    for delimiter in others {
        let lines = shapes(start, *delimiter, RECORDS_FOR_TITLES);
        let Some((first, rest)) = lines.split_first() else {
            continue;
        };
        let table = rest
            .iter()
            .position(|line| line.cells > 1)
            .map(|top| &rest[top..]);
        // In a short file, title lines can be the majority. In that case, look for a table of at
        // least two lines with equal cell counts.
        let cells = majority(rest).filter(|cells| *cells > 1).or_else(|| {
            let table = table.filter(|table| table.len() > 1)?;
            let cells = table[0].cells;
            table
                .iter()
                .all(|line| line.cells == cells)
                .then_some(cells)
        });
        let Some(header) = rest.iter().find(|line| Some(line.cells) == cells) else {
            continue;
        };
        if header.cells != first.cells {
            let above = at.line - 1 + header.line - 1;
            return Err(SourceError::Input(format!(
                "line {} looks like a title: a table of {} values separated by {:?} starts in \
                 line {}; use --skip-lines {above}, or --delimiter to read the file as it is",
                at.line - 1 + first.line,
                header.cells,
                char::from(*delimiter),
                above + 1
            )));
        }
    }
    Ok(())
}

/// The line number and cell count of one record, when split at a candidate delimiter.
struct Shape {
    line: u64,
    cells: usize,
}

/// The number of cells that more than half of the records have.
fn majority(records: &[Shape]) -> Option<usize> {
    let mut counts: Vec<usize> = records.iter().map(|record| record.cells).collect();
    counts.sort_unstable();
    let median = *counts.get(counts.len() / 2)?;
    (2 * counts.iter().filter(|it| **it == median).count() > counts.len()).then_some(median)
}

fn counts(start: &[u8], delimiter: u8) -> Vec<usize> {
    let records = shapes(start, delimiter, RECORDS_FOR_DELIMITER);
    records.iter().map(|record| record.cells).collect()
}

/// The shapes of up to `limit` records. Skips blank records, and a last record that may be cut off
/// at the end of `start`.
fn shapes(start: &[u8], delimiter: u8, limit: usize) -> Vec<Shape> {
    let quotes = Quotes::AtStart;
    let mut input = start;
    let mut records = Records::new(&mut input, Dialect { delimiter, quotes }, Position::START);
    let mut record = Record::default();
    let mut shapes = Vec::new();
    while shapes.len() < limit && records.read(&mut record).unwrap_or(false) {
        if !record.is_blank() {
            let (line, cells) = (record.line, record.len());
            shapes.push(Shape { line, cells });
        }
    }
    let is_cut = start.len() > CUT_BYTES_MIN && !start.ends_with(b"\n");
    if is_cut && shapes.len() > 1 && shapes.len() < limit {
        shapes.pop();
    }
    shapes
}
