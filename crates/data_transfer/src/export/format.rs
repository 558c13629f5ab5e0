//! Formats documents as JSON, CSV or TSV.

use std::io::{self, Write};

use bson::{Bson, DateTime, Document, JavaScriptCodeWithScope};
use serde_json::{Value, json};

use super::options::{ExportOptions, Format, JsonFormat};
use crate::formula;

/// Writes documents in one output format.
pub(super) enum Writer {
    Json {
        canonical: bool,
        array: bool,
        pretty: bool,
        begun: bool,
    },
    Table {
        columns: Vec<String>,
        delimiter: char,
        with_names: bool,
        formulas: Formulas,
    },
}

/// Escapes the cells that a spreadsheet would evaluate as formulas, and counts them.
pub(super) struct Formulas {
    raw: bool,
    escaped: u64,
}

impl Formulas {
    fn cell(&mut self, text: &str) -> String {
        let escaped = formula::escape(text).filter(|_| !self.raw);
        self.escaped += u64::from(escaped.is_some());
        escaped.unwrap_or_else(|| text.to_owned())
    }
}

impl Writer {
    pub fn new(args: &ExportOptions, fields: Vec<String>) -> Writer {
        match args.format {
            Format::Json => Writer::Json {
                canonical: args.json_format == JsonFormat::Canonical,
                array: args.json_array,
                pretty: args.pretty,
                begun: false,
            },
            Format::Csv | Format::Tsv => Writer::Table {
                columns: fields,
                delimiter: args.delimiter.unwrap_or(match args.format {
                    Format::Tsv => '\t',
                    _ => ',',
                }),
                with_names: !args.no_header_line,
                formulas: Formulas {
                    raw: args.raw_formulas,
                    escaped: 0,
                },
            },
            Format::Parquet => unreachable!("Parquet is not a text format"),
        }
    }

    /// Writes the opening bracket or the header line, if there is one.
    pub fn begin(&mut self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Writer::Json { array: true, .. } => out.write_all(b"["),
            Writer::Table {
                columns,
                delimiter,
                with_names: true,
                formulas,
            } => line(
                columns.iter().map(|name| formulas.cell(name)),
                *delimiter,
                out,
            ),
            _ => Ok(()),
        }
    }

    pub fn write(&mut self, document: Document, out: &mut impl Write) -> io::Result<()> {
        match self {
            Writer::Json {
                canonical,
                array,
                pretty,
                begun,
            } => {
                if *array && std::mem::replace(begun, true) {
                    out.write_all(b",\n")?;
                }
                let document = Bson::Document(document);
                let value = match canonical {
                    true => document.into_canonical_extjson(),
                    false => relaxed(document),
                };
                match pretty {
                    true => serde_json::to_writer_pretty(&mut *out, &value)?,
                    false => serde_json::to_writer(&mut *out, &value)?,
                }
                match array {
                    true => Ok(()),
                    false => out.write_all(b"\n"),
                }
            }
            Writer::Table {
                columns,
                delimiter,
                formulas,
                ..
            } => {
                let document = Bson::Document(document);
                let cells = columns.iter().map(|path| {
                    at(&document, path).map_or_else(String::new, |it| cell(it, formulas))
                });
                line(cells, *delimiter, out)
            }
        }
    }

    /// The number of cells that were escaped with a leading apostrophe.
    pub fn escaped_formulas(&self) -> u64 {
        match self {
            Writer::Table { formulas, .. } => formulas.escaped,
            Writer::Json { .. } => 0,
        }
    }

    /// Writes the closing bracket, if there is one.
    pub fn end(&self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Writer::Json { array: true, .. } => out.write_all(b"]\n"),
            _ => Ok(()),
        }
    }
}

/// The value at a dotted path of field names and array indexes.
fn at<'a>(value: &'a Bson, path: &str) -> Option<&'a Bson> {
    let (first, rest) = match path.split_once('.') {
        Some((first, rest)) => (first, Some(rest)),
        None => (path, None),
    };
    let inner = match value {
        Bson::Document(document) => document.get(first)?,
        Bson::Array(members) => members.get(first.parse::<usize>().ok()?)?,
        _ => return None,
    };
    match rest {
        Some(rest) => at(inner, rest),
        None => Some(inner),
    }
}

/// Converts a value to relaxed Extended JSON. The `bson` crate's own conversion would clamp dates
/// after the year 9999.
fn relaxed(value: Bson) -> Value {
    match value {
        Bson::Document(document) => {
            let fields = document.into_iter();
            Value::Object(fields.map(|(name, value)| (name, relaxed(value))).collect())
        }
        Bson::Array(members) => members.into_iter().map(relaxed).collect(),
        Bson::JavaScriptCodeWithScope(JavaScriptCodeWithScope { code, scope }) => {
            json!({ "$code": code, "$scope": relaxed(Bson::Document(scope)) })
        }
        Bson::DateTime(time) if calendar_text(time).is_none() => value.into_canonical_extjson(),
        other => other.into_relaxed_extjson(),
    }
}

/// Formats a date as RFC 3339; `None` outside the years 0 to 9999, which that format covers.
fn calendar_text(time: DateTime) -> Option<String> {
    const KNOWN: std::ops::RangeInclusive<i64> = -62_167_219_200_000..=253_402_300_799_999;
    let known = KNOWN.contains(&time.timestamp_millis());
    known.then(|| time.try_to_rfc3339_string().ok()).flatten()
}

/// Formats a cell: strings and common scalars as plain text, and other values as Extended JSON.
fn cell(value: &Bson, formulas: &mut Formulas) -> String {
    match value {
        Bson::String(text) | Bson::Symbol(text) => formulas.cell(text),
        // The `Debug` format of a finite double always has a point or an exponent, so the value is
        // not imported as an integer.
        Bson::Double(number) => format!("{number:?}"),
        Bson::Int32(number) => number.to_string(),
        Bson::Int64(number) => number.to_string(),
        Bson::Decimal128(number) => number.to_string(),
        Bson::Boolean(truth) => truth.to_string(),
        Bson::ObjectId(id) => id.to_hex(),
        Bson::Null | Bson::Undefined => String::new(),
        Bson::DateTime(time) => {
            calendar_text(*time).unwrap_or_else(|| time.timestamp_millis().to_string())
        }
        other => relaxed(other.clone()).to_string(),
    }
}

fn line(
    cells: impl Iterator<Item = String>,
    delimiter: char,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut text = String::new();
    for (number, cell) in cells.enumerate() {
        if number > 0 {
            text.push(delimiter);
        }
        let special =
            |character: char| character == delimiter || matches!(character, '"' | '\n' | '\r');
        // Unquoted leading whitespace would be dropped on import.
        if cell.starts_with([' ', '\t']) || cell.contains(special) {
            text.push('"');
            text.push_str(&cell.replace('"', "\"\""));
            text.push('"');
        } else {
            text.push_str(&cell);
        }
    }
    // Import skips lines whose cells are all empty and unquoted, so quote the first cell.
    if text.chars().all(|character| character == delimiter) {
        text.insert_str(0, "\"\"");
    }
    text.push('\n');
    out.write_all(text.as_bytes())
}
