//! Formats documents byte for byte as MongoDB's mongoexport does, when the program runs under that
//! name. Scripts parse these files, so even the spelling of numbers matters.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bson::raw::{RawBsonRef as Value, RawDocument};

use super::options::{ExportOptions, Format, JsonFormat};

/// The first instant of the year 10000, from which relaxed JSON writes a date as a number.
const RELAXED_DATE_END_MS: i64 = 253_402_300_800_000;
/// The same limit for CSV, at the end of the year 3000.
const LEGACY_DATE_END_MS: i64 = 32_535_215_999_000;
const DAY_MS: i64 = 86_400_000;
/// The calendar repeats after 400 years.
const CYCLE_DAYS: i64 = 146_097;

/// Writes the documents of one export.
pub(super) struct Writer<'a> {
    args: &'a ExportOptions,
    columns: Vec<String>,
    has_begun: bool,
}

impl<'a> Writer<'a> {
    pub fn new(args: &'a ExportOptions, fields: &[String]) -> Self {
        let column = |field: &String| field.strip_suffix(".$").unwrap_or(field).to_owned();
        Writer {
            args,
            columns: fields.iter().map(column).collect(),
            has_begun: false,
        }
    }

    pub fn begin(&self, out: &mut impl Write) -> io::Result<()> {
        match self.args.format {
            Format::Json if self.args.json_array => out.write_all(b"["),
            Format::Csv if !self.args.no_header_line => write_row(&self.columns, out),
            _ => Ok(()),
        }
    }

    /// Fails with `InvalidData` if the document is not valid BSON.
    pub fn write(&mut self, document: &RawDocument, out: &mut impl Write) -> io::Result<()> {
        let (args, document) = (self.args, Value::Document(document));
        if args.format == Format::Csv {
            let cells = self.columns.iter().map(|path| cell(at(document, path)?));
            return write_row(&cells.collect::<io::Result<Vec<_>>>()?, out);
        }
        if std::mem::replace(&mut self.has_begun, true) {
            out.write_all(if args.json_array { b"," } else { b"" })?;
            out.write_all(if args.pretty { b"\n" } else { b"" })?;
        }
        let syntax = match args.json_format {
            JsonFormat::Canonical => Syntax::Canonical,
            JsonFormat::Relaxed => Syntax::Relaxed,
        };
        let mut json = Vec::new();
        syntax.write(document, &mut json, 0)?;
        if args.pretty {
            return write_indented(&json, out);
        }
        json.extend((!args.json_array).then_some(b'\n'));
        out.write_all(&json)
    }

    pub fn end(&self, out: &mut impl Write) -> io::Result<()> {
        if self.args.format == Format::Json {
            out.write_all(if self.args.json_array { b"]\n" } else { b"" })?;
            out.write_all(if self.args.pretty { b"\n" } else { b"" })?;
        }
        Ok(())
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

fn write_row(cells: &[String], out: &mut impl Write) -> io::Result<()> {
    for (number, cell) in cells.iter().enumerate() {
        out.write_all(if number > 0 { b"," } else { b"" })?;
        // `\.` ends the input of PostgreSQL's COPY.
        let is_special = cell.starts_with(char::is_whitespace) || cell == r"\.";
        if is_special || cell.contains([',', '"', '\r', '\n']) {
            write!(out, "\"{}\"", cell.replace('"', "\"\""))?;
        } else {
            out.write_all(cell.as_bytes())?;
        }
    }
    out.write_all(b"\n")
}

/// The value at a dotted path of field names and array indexes; null if there is none.
fn at<'a>(mut value: Value<'a>, path: &str) -> io::Result<Value<'a>> {
    for name in path.split('.') {
        let inner = match (value, name.parse()) {
            (Value::Document(document), _) => document.get(name),
            (Value::Array(array), Ok(index)) => array.get(index),
            _ => Ok(None),
        };
        value = inner.map_err(invalid)?.unwrap_or(Value::Null);
    }
    Ok(value)
}

fn cell(value: Value<'_>) -> io::Result<String> {
    Ok(match value {
        Value::Null => String::new(),
        Value::String(text) | Value::Symbol(text) | Value::JavaScriptCode(text) => text.to_owned(),
        Value::JavaScriptCodeWithScope(code) => code.code.to_owned(),
        Value::Int64(number) => number.to_string(),
        Value::Decimal128(number) => number.to_string(),
        Value::Double(f64::INFINITY) => "+Inf".to_owned(),
        Value::Double(f64::NEG_INFINITY) => "-Inf".to_owned(),
        Value::Double(number) => shortest(number, 'e'),
        Value::ObjectId(id) => format!("ObjectId({id})"),
        Value::Binary(binary) => hex::encode_upper(binary.bytes),
        Value::RegularExpression(it) => format!("/{}/{}", it.pattern, it.options),
        Value::DateTime(time) => match time.timestamp_millis() {
            ms @ ..LEGACY_DATE_END_MS => format!("{}Z", calendar_text(ms)),
            ms => format!(r#"{{ "$date": {{ "$numberLong" : "{ms}" }}}}"#),
        },
        Value::Timestamp(it) => {
            let (time, increment) = (it.time, it.increment);
            format!(r#"{{ "$timestamp": {{ "t": {time}, "i": {increment} }} }}"#)
        }
        Value::Undefined => r#"{ "$undefined": true }"#.to_owned(),
        Value::MinKey => "$MinKey".to_owned(),
        Value::MaxKey => "$MaxKey".to_owned(),
        _ => {
            let mut json = Vec::new();
            Syntax::Legacy.write(value, &mut json, 0)?;
            String::from_utf8(json).map_err(invalid)?
        }
    })
}

/// The versions of Extended JSON. CSV has the legacy one for documents and arrays.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Canonical,
    Relaxed,
    Legacy,
}

impl Syntax {
    fn write(self, value: Value<'_>, out: &mut Vec<u8>, depth: usize) -> io::Result<()> {
        if depth > 2 * document::validate::NESTING_MAX {
            return Err(invalid("it is nested too deeply"));
        }
        match value {
            Value::Document(document) => {
                out.push(b'{');
                for (number, field) in document.iter().enumerate() {
                    let (name, value) = field.map_err(invalid)?;
                    out.extend((number > 0).then_some(b','));
                    self.string(name.as_str(), out)?;
                    out.push(b':');
                    self.write(value, out, depth + 1)?;
                }
                out.write_all(b"}")
            }
            Value::Array(array) => {
                out.push(b'[');
                for (number, member) in array.into_iter().enumerate() {
                    out.extend((number > 0).then_some(b','));
                    self.write(member.map_err(invalid)?, out, depth + 1)?;
                }
                out.write_all(b"]")
            }
            Value::JavaScriptCodeWithScope(code) => {
                self.between(r#"{"$code":"#, code.code, r#","$scope":"#, out)?;
                self.write(Value::Document(code.scope), out, depth + 1)?;
                out.write_all(b"}")
            }
            _ => self.scalar(value, out),
        }
    }

    fn scalar(self, value: Value<'_>, out: &mut Vec<u8>) -> io::Result<()> {
        use Syntax::{Canonical, Legacy, Relaxed};
        match (value, self) {
            (Value::String(text), _) => self.string(text, out),
            (Value::Null, _) => out.write_all(b"null"),
            (Value::Boolean(truth), _) => write!(out, "{truth}"),
            (Value::Int32(number), Canonical) => write!(out, r#"{{"$numberInt":"{number}"}}"#),
            (Value::Int32(number), _) => write!(out, "{number}"),
            (Value::Int64(number), Relaxed) => write!(out, "{number}"),
            (Value::Int64(number), _) => write!(out, r#"{{"$numberLong":"{number}"}}"#),
            (Value::Double(number), _) => self.double(number, out),
            (Value::Decimal128(number), _) => write!(out, r#"{{"$numberDecimal":"{number}"}}"#),
            (Value::ObjectId(id), _) => write!(out, r#"{{"$oid":"{id}"}}"#),
            (Value::DateTime(time), _) => match (time.timestamp_millis(), self) {
                (ms @ 0..RELAXED_DATE_END_MS, Relaxed) => {
                    let text = calendar_text(ms);
                    let text = text.trim_end_matches('0').trim_end_matches('.');
                    write!(out, r#"{{"$date":"{text}Z"}}"#)
                }
                (ms @ ..LEGACY_DATE_END_MS, Legacy) => {
                    write!(out, r#"{{"$date":"{}Z"}}"#, calendar_text(ms))
                }
                (ms, _) => write!(out, r#"{{"$date":{{"$numberLong":"{ms}"}}}}"#),
            },
            (Value::Binary(binary), _) => {
                let (text, kind) = (
                    BASE64_STANDARD.encode(binary.bytes),
                    u8::from(binary.subtype),
                );
                match self {
                    Legacy => write!(out, r#"{{"$binary":"{text}","$type":"{kind:02x}"}}"#),
                    _ => write!(
                        out,
                        r#"{{"$binary":{{"base64":"{text}","subType":"{kind:02x}"}}}}"#
                    ),
                }
            }
            (Value::RegularExpression(it), Legacy) => {
                self.between(r#"{"$regex":"#, it.pattern.as_str(), ",", out)?;
                self.between(r#""$options":"#, it.options.as_str(), "}", out)
            }
            (Value::RegularExpression(it), _) => {
                let start = r#"{"$regularExpression":{"pattern":"#;
                self.between(start, it.pattern.as_str(), ",", out)?;
                self.between(r#""options":"#, it.options.as_str(), "}}", out)
            }
            (Value::JavaScriptCode(code), _) => self.between(r#"{"$code":"#, code, "}", out),
            (Value::Symbol(text), _) => self.between(r#"{"$symbol":"#, text, "}", out),
            // The library's text is the same for the remaining types, which hold no other values.
            _ => {
                let value = bson::Bson::try_from(value).map_err(invalid)?;
                write!(out, "{}", value.into_canonical_extjson())
            }
        }
    }

    fn double(self, number: f64, out: &mut Vec<u8>) -> io::Result<()> {
        let is_legacy = self == Syntax::Legacy;
        let mut text = match number {
            f64::INFINITY if is_legacy => "+Infinity".to_owned(),
            f64::INFINITY => "Infinity".to_owned(),
            f64::NEG_INFINITY => "-Infinity".to_owned(),
            _ => shortest(number, if is_legacy { 'e' } else { 'E' }),
        };
        if number.is_finite() && !text.contains(['.', 'e', 'E']) {
            text.push_str(".0");
        }
        if is_legacy || (self == Syntax::Relaxed && number.is_finite()) {
            return out.write_all(text.as_bytes());
        }
        write!(out, r#"{{"$numberDouble":"{text}"}}"#)
    }

    fn between(self, before: &str, text: &str, after: &str, out: &mut Vec<u8>) -> io::Result<()> {
        out.extend(before.bytes());
        self.string(text, out)?;
        out.write_all(after.as_bytes())
    }

    fn string(self, text: &str, out: &mut Vec<u8>) -> io::Result<()> {
        let is_legacy = self == Syntax::Legacy;
        let is_special = |it: char| {
            matches!(it, ..' ' | '"' | '\\' | '\u{2028}' | '\u{2029}')
                || (is_legacy && matches!(it, '<' | '>' | '&'))
        };
        out.push(b'"');
        let mut written = 0;
        for (at, special) in text.char_indices().filter(|it| is_special(it.1)) {
            out.extend_from_slice(&text.as_bytes()[written..at]);
            written = at + special.len_utf8();
            match special {
                '"' | '\\' | '\n' | '\r' => write!(out, "{}", special.escape_default())?,
                '\t' if !is_legacy => out.extend(br"\t"),
                '\u{8}' if !is_legacy => out.extend(br"\b"),
                '\u{c}' if !is_legacy => out.extend(br"\f"),
                _ => write!(out, "\\u{:04x}", u32::from(special))?,
            }
        }
        out.extend_from_slice(&text.as_bytes()[written..]);
        out.write_all(b"\"")
    }
}

/// The fewest digits that identify a double. Below 0.0001 and from a million, they have an exponent
/// with a sign and at least two digits.
fn shortest(number: f64, exponent_letter: char) -> String {
    if number == 0.0 || !number.is_finite() || (1e-4..1e6).contains(&number.abs()) {
        return number.to_string();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the format has an exponent");
    format!("{digits}{exponent_letter}{exponent:+03}")
}

/// A date of any year in UTC, with milliseconds and without a zone.
fn calendar_text(ms: i64) -> String {
    let cycle_ms = CYCLE_DAYS * DAY_MS;
    let since_1970 = jiff::SignedDuration::from_millis(ms.rem_euclid(cycle_ms));
    let time = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0) + since_1970;
    let year = i64::from(time.year()) + 400 * ms.div_euclid(cycle_ms);
    let sign = if year < 0 { "-" } else { "" };
    let (month, day, clock) = (time.month(), time.day(), time.time());
    format!("{sign}{:04}-{month:02}-{day:02}T{clock:.3}", year.abs())
}

/// Writes compact JSON with one member on each line, indented with tabs.
fn write_indented(json: &[u8], out: &mut impl Write) -> io::Result<()> {
    let (mut depth, mut in_string, mut is_escaped, mut written) = (0, false, false, 0);
    for (at, byte) in json.iter().enumerate() {
        // The place after which the line is broken.
        let end = match byte {
            _ if in_string => {
                in_string = is_escaped || *byte != b'"';
                is_escaped = !is_escaped && *byte == b'\\';
                continue;
            }
            b'"' => {
                in_string = true;
                continue;
            }
            b'{' | b'[' if !matches!(json[at + 1], b'}' | b']') => {
                depth += 1;
                at + 1
            }
            b'}' | b']' if !matches!(json[at - 1], b'{' | b'[') => {
                depth -= 1;
                at
            }
            b',' | b':' => at + 1,
            _ => continue,
        };
        out.write_all(&json[std::mem::replace(&mut written, end)..end])?;
        match byte {
            b':' => out.write_all(b" ")?,
            _ => write!(out, "\n{:\t<depth$}", "")?,
        }
    }
    out.write_all(&json[written..])
}
