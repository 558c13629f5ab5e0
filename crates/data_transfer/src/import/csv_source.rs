//! Documents out of a table in text. The first reading finds out what separates the values, checks
//! the names and looks at every value; the second has the types that were decided then.

use std::collections::BTreeSet;
use std::io::BufRead;

use bson::{Bson, Document};

use super::column_types::{self, ColumnType};
use super::csv_records::{Dialect, Quotes, Record, Records};
use super::inference::{ColumnSummary, Notation, infer};
use super::position::Position;
use super::{ImportOptions, ParseGrace, SourceError, Take, delimiter};

/// A column of the table.
#[derive(Clone, Debug)]
struct Column {
    /// Its path in the documents; empty where the header has no name.
    path: Vec<String>,
    kind: ColumnType,
    sight: ColumnSummary,
}

/// How a table is read.
pub(super) struct CsvSource<'a> {
    args: &'a ImportOptions,
    tabs: bool,
    /// Names out of `--fields` or `--field-file`.
    fields: Vec<String>,
    /// As the first reading left them.
    columns: Option<Vec<Column>>,
}

impl<'a> CsvSource<'a> {
    /// `tabs` separate the values unless a delimiter is given.
    pub fn new(args: &'a ImportOptions, tabs: bool) -> Result<CsvSource<'a>, SourceError> {
        let fields = args.field_names().map_err(SourceError::Input)?;
        Ok(CsvSource {
            args,
            tabs,
            fields,
            columns: None,
        })
    }

    fn notation(&self) -> Notation {
        Notation {
            decimal_comma: self.args.decimal_comma,
        }
    }

    /// Reads to the end, handing over each document. Returns what the user should know about the
    /// file.
    pub fn read(
        &mut self,
        input: &mut impl BufRead,
        take: Take<'_>,
    ) -> Result<Vec<String>, SourceError> {
        let first_line_is_head = self.args.headerline || self.fields.is_empty();
        let (dialect, start) = self.dialect(input, !first_line_is_head)?;
        let mut records = Records::new(input, dialect, start);
        let mut record = Record::default();
        let mut names = self.fields.clone();
        if first_line_is_head && next(&mut records, &mut record)? && names.is_empty() {
            names = record.cells().map(|name| name.trim().to_owned()).collect();
        }
        let surveyed = self.columns.is_some();
        let mut columns = match self.columns.take() {
            Some(columns) => columns,
            None => self.named(&names, record.line.max(1))?,
        };
        while next(&mut records, &mut record)? {
            if let Some(document) = self.document(&mut columns, &record, surveyed)? {
                take(document).map_err(|error| match error {
                    SourceError::Input(reason) => {
                        SourceError::Input(format!("line {}: {reason}", record.line))
                    }
                    sending => sending,
                })?;
            }
        }
        let mut warnings = Vec::new();
        for column in columns.iter_mut().filter(|_| !surveyed) {
            if column.kind == ColumnType::Auto {
                warnings.extend(column.sight.warning(&column.path.join(".")));
                if column.sight.is_text() {
                    column.kind = ColumnType::Text;
                }
            }
        }
        self.columns = Some(columns);
        Ok(warnings)
    }

    /// What separates and quotes, and where the table begins: a line `sep=;` above it is for Excel,
    /// and for us.
    fn dialect(
        &self,
        input: &mut impl BufRead,
        without_head: bool,
    ) -> Result<(Dialect, Position), SourceError> {
        let (mut at, mut above) = (Position::START, 0);
        let start = input
            .fill_buf()
            .map_err(|error| SourceError::Input(error.to_string()))?;
        let mut delimiter = self.args.delimiter.map(|given| given as u8);
        if let Some(
            [
                b's' | b'S',
                b'e' | b'E',
                b'p' | b'P',
                b'=',
                said,
                b'\r' | b'\n',
            ],
        ) = start.first_chunk()
            && said.is_ascii()
        {
            delimiter = delimiter.or(Some(*said));
            above = if start.get(5..7) == Some(b"\r\n") {
                7
            } else {
                6
            };
            at.pass_all(&start[..above]);
        }
        let delimiter = match delimiter {
            Some(delimiter) => delimiter,
            None if self.tabs && has_tab(start) => b'\t',
            None => {
                let columns = without_head.then_some(self.fields.len());
                delimiter::find(start, columns, self.notation())?
            }
        };
        input.consume(above);
        let quotes = match delimiter {
            _ if self.args.no_quotes => Quotes::Ordinary,
            b'\t' => Quotes::AtStart,
            _ => Quotes::Strict,
        };
        Ok((Dialect { delimiter, quotes }, at))
    }

    /// Columns with these names, which must not exclude one another.
    fn named(&self, names: &[String], line: u64) -> Result<Vec<Column>, SourceError> {
        let refused = |reason: String| SourceError::Input(format!("line {line}: {reason}"));
        let mut columns = Vec::new();
        for name in names {
            let (name, kind) = match self.args.columns_have_types {
                true => column_types::parse(name).map_err(SourceError::Input)?,
                false if self.args.no_type_inference => (name.clone(), ColumnType::Text),
                false => (name.clone(), ColumnType::Auto),
            };
            let path: Vec<String> = match name.as_str() {
                "" => Vec::new(),
                name => name.split('.').map(str::to_owned).collect(),
            };
            if path
                .iter()
                .any(|part| part.is_empty() || part.contains('\0'))
            {
                return Err(refused(format!(
                    "the name {name:?} of column {} contains an empty path component or a \
                     NUL byte",
                    columns.len() + 1
                )));
            }
            let sight = ColumnSummary::default();
            columns.push(Column { path, kind, sight });
        }
        let mut taken = BTreeSet::new();
        for column in columns.iter().filter(|column| !column.path.is_empty()) {
            if !taken.insert(&*column.path) {
                let name = column.path.join(".");
                return Err(refused(format!(
                    "duplicate column name {name:?}; rename one column, or name all columns \
                     with --fields and --headerline"
                )));
            }
        }
        for path in &taken {
            if let Some(outer) = (1..path.len()).find_map(|length| taken.get(&path[..length])) {
                return Err(refused(format!(
                    "columns {:?} and {:?} conflict: a field cannot be both a value and a \
                     subdocument",
                    outer.join("."),
                    path.join(".")
                )));
            }
        }
        if self.args.use_array_index_fields {
            check_indexes(&taken).map_err(refused)?;
        }
        Ok(columns)
    }

    fn document(
        &self,
        columns: &mut [Column],
        record: &Record,
        surveyed: bool,
    ) -> Result<Option<Document>, SourceError> {
        let line = record.line;
        let notation = self.notation();
        let mut document = Document::new();
        let named = columns.len();
        for (at, text) in record.cells().enumerate() {
            let Some(column) = columns.get_mut(at).filter(|column| !column.path.is_empty()) else {
                // Spreadsheets write delimiters for columns that are empty.
                if text.is_empty() {
                    continue;
                }
                return Err(SourceError::Input(match at < named {
                    true => format!(
                        "line {line}: column {} has a value but no name in the header line",
                        at + 1
                    ),
                    false => format!(
                        "line {line} has {} values for {} fields",
                        record.len(),
                        named
                    ),
                }));
            };
            if text.is_empty() && self.args.ignore_blanks {
                continue;
            }
            let value = match &column.kind {
                ColumnType::Auto => {
                    let (look, value) = infer(text, notation);
                    if !surveyed && !text.is_empty() {
                        column.sight.note(look, text, line);
                    }
                    value
                }
                given => match (given.read(text, notation), self.args.parse_grace) {
                    (Some(value), _) => value,
                    (None, ParseGrace::AutoCast) => infer(text, notation).1,
                    (None, ParseGrace::SkipField) => continue,
                    (None, ParseGrace::SkipRow) => return Ok(None),
                    (None, ParseGrace::Stop) => {
                        return Err(SourceError::Input(format!(
                            "line {line}: column {:?}: {text:?} is not a valid {}; use \
                             --parse-grace to handle such values{}",
                            column.path.join("."),
                            given.name(),
                            if text.is_empty() {
                                ", or --ignore-blanks to omit empty ones"
                            } else {
                                ""
                            }
                        )));
                    }
                },
            };
            set(&mut document, &column.path, value);
        }
        if self.args.use_array_index_fields {
            with_arrays(&mut document);
        }
        Ok(Some(document))
    }
}

/// Whether there is a tab in the first line that is not blank. Some programs call any table `.tsv`.
fn has_tab(start: &[u8]) -> bool {
    let mut lines = start.split(|byte| matches!(byte, b'\n' | b'\r'));
    let first = lines.find(|line| !line.is_empty());
    first.is_some_and(|line| line.contains(&b'\t'))
}

/// The next record that is not blank.
fn next(records: &mut Records<'_, impl BufRead>, record: &mut Record) -> Result<bool, SourceError> {
    while records.read(record)? {
        if !record.is_blank() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn set(document: &mut Document, path: &[String], value: Bson) {
    let (first, rest) = path.split_first().expect("named columns only");
    if rest.is_empty() {
        document.insert(first, value);
        return;
    }
    let inner = document
        .entry(first.clone())
        .or_insert_with(|| Bson::Document(Document::new()));
    if let Bson::Document(inner) = inner {
        set(inner, rest, value);
    }
}

fn is_index(name: &str) -> bool {
    name == "0"
        || (!name.starts_with('0')
            && !name.is_empty()
            && name.bytes().all(|it| it.is_ascii_digit()))
}

/// Names that are positions must begin at 0 and go on without a gap, with no other names beside
/// them.
fn check_indexes(paths: &BTreeSet<&[String]>) -> Result<(), String> {
    let mut siblings = std::collections::BTreeMap::<&[String], BTreeSet<&str>>::new();
    for path in paths {
        for length in 1..path.len() {
            let (outer, name) = (&path[..length], path[length].as_str());
            siblings.entry(outer).or_default().insert(name);
        }
    }
    for (outer, names) in siblings {
        let positions = names.iter().filter(|name| is_index(name)).count();
        let whole = (0..names.len()).all(|at| names.contains(at.to_string().as_str()));
        if positions > 0 && !whole {
            return Err(format!(
                "the indexes of array {:?} must start at 0 and have no gaps; found {}",
                outer.join("."),
                Vec::from_iter(names).join(", ")
            ));
        }
    }
    Ok(())
}

/// Turns inner documents whose names are positions into arrays.
fn with_arrays(document: &mut Document) {
    for (_, value) in document.iter_mut() {
        if let Bson::Document(inner) = value {
            with_arrays(inner);
            if !inner.is_empty() && inner.keys().all(|name| is_index(name)) {
                let mut members = Vec::from_iter(std::mem::take(inner));
                members.sort_by_key(|(name, _)| name.parse::<usize>().ok());
                *value = Bson::Array(members.into_iter().map(|(_, member)| member).collect());
            }
        }
    }
}
