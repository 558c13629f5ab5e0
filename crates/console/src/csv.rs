//! A result as CSV (RFC 4180) for a spreadsheet, with a column for each field of any document.

use std::collections::HashMap;
use std::iter;

use bson::{Bson, RawDocument, RawDocumentBuf};
use data_transfer::export::CsvWriter;
use document::raw;

use crate::error::Error;

const COLUMNS_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 4 << 10;
/// Sparse documents can have far more cells than bytes.
const CELLS_MAX: usize = 64 << 20;

pub(crate) fn format(documents: &[RawDocumentBuf]) -> Result<String, Error> {
    let csv = CsvWriter::for_spreadsheets();
    let mut columns = Columns::default();
    let mut rows = Vec::new();
    for document in documents {
        let mut cells = Vec::new();
        columns.fill(&csv, document, "", &mut cells)?;
        if columns.header.len() * documents.len() > CELLS_MAX {
            return Err(unsuitable("too many cells"));
        }
        let line: Vec<_> = cells.into_iter().map(Option::unwrap_or_default).collect();
        rows.push((line.join(","), line.len().max(1)));
    }
    let mut out = csv.line(columns.header.iter().cloned());
    for (start, width) in rows {
        let padding = (width..columns.header.len()).map(|_| String::new());
        out.push_str(&csv.line(iter::once(start).chain(padding)));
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
        csv: &CsvWriter,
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
                self.fill(csv, nested, &format!("{path}."), cells)?;
                continue;
            }
            let position = *self.positions.entry(path).or_insert_with_key(|path| {
                self.header.push(csv.text_cell(path));
                self.header.len() - 1
            });
            cells.resize(self.header.len(), None);
            let cell = csv.cell(&Bson::try_from(element.value())?);
            if cells[position].replace(cell).is_some() {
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
        let expected = "\"a\",\"b.c\"\r\n\"\",\r\n-1,\r\n\"[1,2]\",\"x,\"\"y\"\"\n\"\r\n";
        assert_eq!(format(&documents).expect("fits"), expected);
        assert!(format(&[rawdoc! { "a.b": 1, "a": { "b": 2 } }]).is_err());
    }

    #[test]
    fn formulas_stay_text() {
        // The word joiner after some apostrophes is invisible.
        let shown = |document| format(&[document]).expect("fits").replace('\u{2060}', "");
        let csv = shown(rawdoc! { "a": "x\t=1;=2\r =3", "b": [";=4"], "c": f64::NEG_INFINITY });
        let row = "\"x\t'=1;'=2\r' =3\",\"[\"\";'=4\"\"]\",\"'-inf\"";
        assert_eq!(csv.lines().nth(1), Some(row));
        for text in ["=1+1", "+A1", "-A1", "@SUM(A1)", " =1", "＝1", "+1-555"] {
            let csv = shown(rawdoc! { "=name": text });
            assert_eq!(csv, format!("\"'=name\"\r\n\"'{text}\"\r\n"));
        }
    }
}
