//! A result as CSV (RFC 4180) for a spreadsheet, with a column for each field of any document.
//!
//! Text that a spreadsheet could evaluate gets a leading apostrophe, in the header too.

use std::collections::HashMap;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw;

use crate::error::Error;
use crate::literal;

const COLUMNS_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 4 << 10;
/// Sparse documents can have far more cells than bytes.
const CELLS_MAX: usize = 64 << 20;

pub(crate) fn format(documents: &[RawDocumentBuf]) -> Result<String, Error> {
    let mut columns = Columns::default();
    let mut rows = Vec::new();
    for document in documents {
        let mut cells = Vec::new();
        columns.fill(document, "", &mut cells)?;
        if columns.header.len() * documents.len() > CELLS_MAX {
            return Err(unsuitable("too many cells"));
        }
        let line: Vec<_> = cells.into_iter().map(Option::unwrap_or_default).collect();
        rows.push((line.join(","), line.len().max(1)));
    }
    let mut out = columns.header.join(",") + "\r\n";
    for (line, width) in rows {
        out.push_str(&line);
        out.extend((width..columns.header.len()).map(|_| ','));
        out.push_str("\r\n");
    }
    Ok(out)
}

#[derive(Default)]
struct Columns {
    positions: HashMap<String, usize>,
    header: Vec<String>,
}

impl Columns {
    fn fill(
        &mut self,
        document: &RawDocument,
        prefix: &str,
        cells: &mut Vec<Option<String>>,
    ) -> Result<(), Error> {
        for element in raw::elements(document) {
            let path = format!("{prefix}{}", element.name);
            if path.len() > NAME_BYTES_MAX || self.header.len() > COLUMNS_MAX {
                return Err(unsuitable("too many or too long field names"));
            }
            if let Some(nested) = element.value().as_document().filter(|it| !it.is_empty()) {
                self.fill(nested, &format!("{path}."), cells)?;
                continue;
            }
            let position = *self.positions.entry(path).or_insert_with_key(|path| {
                self.header.push(text_cell(path));
                self.header.len() - 1
            });
            cells.resize(self.header.len(), None);
            if cells[position].replace(cell(element.value())).is_some() {
                return Err(unsuitable(&format!(
                    "two values for the column {}",
                    self.header[position]
                )));
            }
        }
        Ok(())
    }
}

fn unsuitable(reason: &str) -> Error {
    Error::Invalid(format!(
        "cannot export as CSV: {reason}; project fewer fields, or export as JSON"
    ))
}

fn cell(value: RawBsonRef<'_>) -> String {
    match value {
        RawBsonRef::Null => String::new(),
        RawBsonRef::String(text) => text_cell(text),
        RawBsonRef::Int32(_) | RawBsonRef::Boolean(_) => literal::line(value),
        RawBsonRef::Double(number) if number.is_finite() => literal::line(value),
        RawBsonRef::Int64(number) => number.to_string(),
        RawBsonRef::Decimal128(number) => number.to_string(),
        RawBsonRef::ObjectId(id) => text_cell(&id.to_hex()),
        RawBsonRef::DateTime(date) => date
            .try_to_rfc3339_string()
            .unwrap_or_else(|_| literal::line(value)),
        _ => text_cell(&literal::line(value)),
    }
}

fn text_cell(text: &str) -> String {
    let mut cell = String::from('"');
    // A spreadsheet that expects another delimiter ignores the quotes, and starts a cell at each part.
    for part in text.split_inclusive([';', '\t', '\r', '\n']) {
        let start =
            part.trim_start_matches(|it: char| it.is_whitespace() || it.is_control() || it == '"');
        if start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) {
            cell.push('\'');
        }
        cell.push_str(&part.replace('"', "\"\""));
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn every_field_has_a_column() {
        let documents = [
            rawdoc! {},
            rawdoc! { "a": -1 },
            rawdoc! { "b": { "c": "x,\"y\"\n" }, "a": [1, 2] },
        ];
        let expected = "\"a\",\"b.c\"\r\n,\r\n-1,\r\n\"[ 1, 2 ]\",\"x,\"\"y\"\"\n\"\r\n";
        assert_eq!(format(&documents).expect("fits"), expected);
        assert!(format(&[rawdoc! { "a.b": 1, "a": { "b": 2 } }]).is_err());
    }

    #[test]
    fn formulas_stay_text() {
        assert_eq!(text_cell("\t=1;=2\r =3"), "\"\t'=1;'=2\r' =3\"");
        for text in ["=1+1", "+A1", "-A1", "@SUM(A1)", " =1", "＝1"] {
            let csv = format(&[rawdoc! { "=name": text }]).expect("fits");
            assert_eq!(csv, format!("\"'=name\"\r\n\"'{text}\"\r\n"));
        }
    }
}
