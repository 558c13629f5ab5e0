//! Reads input as MongoDB's mongoimport does, when the program runs under that name.
//!
//! Nothing is guessed here: the delimiter is that of `--type`, and each value has its own type,
//! whatever the rest of its column looks like. A table that these rules reject is read again by
//! those of `cstore import`, with a notice. Where MongoDB's tool loses data without a word, as with
//! a last TSV line that has no line ending, the data is imported.

mod escapes;
mod numbers;
mod rows;

use std::collections::BTreeSet;
use std::io::BufRead;

use bson::{Bson, Document};

use super::column_names::{self, set, with_arrays};
use super::column_types::{self, ColumnType};
use super::{ImportOptions, ParseGrace, SourceError, Take};
pub(super) use escapes::Repaired;
pub(super) use numbers::{double, number_or_text};
use rows::Rows;

/// Passes each row of a CSV or TSV file to `take`, and returns warnings for the user.
pub(super) fn read_table(
    args: &ImportOptions,
    input: &mut impl BufRead,
    take: Take<'_>,
) -> Result<Vec<String>, SourceError> {
    let mut rows = Rows::new(input, args.format == Some(super::Format::Tsv));
    let names = match args.headerline {
        true => rows.read()?.unwrap_or_default(),
        false => args.untrimmed_field_names().map_err(SourceError::Input)?,
    };
    let mut table = Table::new(args, names).map_err(SourceError::Input)?;
    while let Some(cells) = rows.read()? {
        let located = |reason| SourceError::Input(format!("line {}: {reason}", rows.first_line));
        let document = table.document(cells, rows.first_line).map_err(located)?;
        match document.map(&mut *take) {
            Some(Err(SourceError::Input(reason))) => return Err(located(reason)),
            taken => taken.unwrap_or(Ok(()))?,
        }
    }
    Ok(table.warnings())
}

struct Table<'a> {
    args: &'a ImportOptions,
    columns: Vec<(Vec<String>, ColumnType)>,
    /// The top-level fields of the columns.
    fields: BTreeSet<String>,
    /// The first line that has more values than there are columns.
    long_line: Option<u64>,
    /// The first line with an omitted array element before another one.
    gap_line: Option<u64>,
    /// The first line at which `--parseGrace` skips something, and how often it does.
    skipped: Option<(u64, u64)>,
}

impl<'a> Table<'a> {
    fn new(args: &'a ImportOptions, names: Vec<String>) -> Result<Table<'a>, String> {
        let typed = names.into_iter().map(|given| {
            if !args.columns_have_types {
                return Ok((given, ColumnType::Auto));
            }
            let (name, kind) = column_types::parse(&given)?;
            match name == given {
                true => Err(format!("column {name:?} has no type, such as .auto()")),
                false => Ok((name, kind)),
            }
        });
        let (names, kinds): (Vec<String>, Vec<ColumnType>) = typed.collect::<Result<_, _>>()?;
        if names.iter().filter(|name| name.is_empty()).count() > 1 {
            return Err("several columns have no name".to_owned());
        }
        let mut paths = column_names::paths(&names, args.use_array_index_fields)?;
        if let Some(unnamed) = paths.iter_mut().find(|path| path.is_empty()) {
            unnamed.push(String::new());
        }
        Ok(Table {
            args,
            fields: paths.iter().map(|path| path[0].clone()).collect(),
            columns: paths.into_iter().zip(kinds).collect(),
            long_line: None,
            gap_line: None,
            skipped: None,
        })
    }

    /// The document of one row; `None` if the row is skipped.
    fn document(&mut self, cells: Vec<String>, line: u64) -> Result<Option<Document>, String> {
        let mut document = Document::new();
        for (at, text) in cells.into_iter().enumerate() {
            if text.is_empty() && self.args.ignore_blanks {
                continue;
            }
            let Some((path, kind)) = self.columns.get(at) else {
                let name = format!("field{at}");
                if self.fields.contains(&name) {
                    return Err(format!("a surplus value would overwrite column {name:?}"));
                }
                self.long_line.get_or_insert(line);
                document.insert(name, number_or_text(text));
                continue;
            };
            let value = match kind {
                ColumnType::Auto => number_or_text(text),
                ColumnType::Text => Bson::String(text),
                _ => match (kind.read_exactly(&text), self.args.parse_grace) {
                    (Some(value), _) => value,
                    (None, ParseGrace::AutoCast) => number_or_text(text),
                    (None, ParseGrace::Stop) => return Err(kind.mismatch(path, &text)),
                    (None, grace) => {
                        self.skipped.get_or_insert((line, 0)).1 += 1;
                        if grace == ParseGrace::SkipRow {
                            return Ok(None);
                        }
                        continue;
                    }
                },
            };
            set(&mut document, path, value);
        }
        if self.args.use_array_index_fields && with_arrays(&mut document) {
            self.gap_line.get_or_insert(line);
        }
        Ok(Some(document))
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.skipped.map(|it| self.args.parse_grace.notice(it)));
        warnings.extend(self.long_line.map(|line| {
            let first = self.columns.len();
            format!(
                "line {line} has more values than columns; they are stored from field{first} on"
            )
        }));
        warnings.extend(self.gap_line.map(|line| {
            format!("line {line} omits an array element, so the later ones move forward")
        }));
        if let [(path, _)] = &self.columns[..]
            && path.iter().any(|name| name.contains([',', ';', '\t', '|']))
        {
            warnings.push(format!(
                "the only column is named {:?}; to split it, pass --delimiter or use cstore import",
                path.join(".")
            ));
        }
        warnings
    }
}
