//! Finds the types that only the `ARROW:schema` metadata records. Its value is an Arrow IPC message
//! in base64 (Arrow's Message.fbs and Schema.fbs), written by pyarrow, Polars and arrow-rs.
//!
//! The walk follows the Parquet schema and does bounded work at each node, so cyclic or shared
//! offsets in the message cost nothing. A field whose position or name differs is ignored.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::flatbuffer::Table;
use super::layout::{Field, Kind, Node};
use super::marks::{Mark, Marker, Unit, excerpt};

pub(super) const KEY: &str = "ARROW:schema";

/// The number of entries of a field's metadata that are searched.
const ENTRIES_MAX: usize = 32;

// Field numbers of the tables `Message`, `Schema` and `Field`.
const MESSAGE_HEADER: usize = 2;
const SCHEMA_FIELDS: usize = 1;
const NAME: usize = 0;
const TYPE_CODE: usize = 2;
const TYPE: usize = 3;
const CHILDREN: usize = 5;
const METADATA: usize = 6;

// Members of the union `Type`.
const INT: u8 = 2;
const DATE: u8 = 8;
const TIME: u8 = 9;
const TIMESTAMP: u8 = 10;
const MAP: u8 = 17;
const DURATION: u8 = 18;

/// Passes the marks of `fields` to `marker`. Returns `None` if the message is malformed.
pub(super) fn apply(encoded: &str, fields: &[Field], marker: &mut Marker<'_>) -> Option<()> {
    let bytes = STANDARD.decode(encoded).ok()?;
    // The message follows its length and, since Arrow 0.15, a continuation marker.
    let message = bytes.strip_prefix(&[0xff; 4]).unwrap_or(&bytes).get(4..)?;
    let schema = Table::root(message)?.table(MESSAGE_HEADER)?;
    for (index, field) in fields.iter().enumerate() {
        let arrow = schema.element(SCHEMA_FIELDS, index);
        match arrow.filter(|arrow| has_name(*arrow, field)) {
            Some(arrow) => visit(&field.node, arrow, &field.name, false, marker),
            None => marker.unreadable(KEY),
        }
    }
    Some(())
}

/// `is_entry` is set for the entries of a map, whose fields are named differently by each writer.
fn visit(node: &Node, arrow: Table<'_>, path: &str, is_entry: bool, marker: &mut Marker<'_>) {
    for mark in [type_mark(arrow), extension_mark(arrow)]
        .into_iter()
        .flatten()
    {
        marker.mark(node, path, mark);
    }
    let child = |index| arrow.element(CHILDREN, index);
    match &node.kind {
        Kind::Leaf => {}
        Kind::Struct(fields) => {
            for (index, field) in fields.iter().enumerate() {
                if let Some(arrow) = child(index).filter(|it| is_entry || has_name(*it, field)) {
                    let path = format!("{path}.{}", field.name);
                    visit(&field.node, arrow, &path, false, marker);
                }
            }
        }
        Kind::List { element, .. } => {
            if let Some(child) = child(0) {
                let is_map = arrow.scalar(TYPE_CODE) == Some([MAP]);
                visit(element, child, path, is_map, marker);
            }
        }
        Kind::Map { value, .. } => {
            if let Some(child) = child(0).and_then(|entry| entry.element(CHILDREN, 1)) {
                visit(value, child, path, false, marker);
            }
        }
    }
}

fn has_name(arrow: Table<'_>, field: &Field) -> bool {
    arrow.string(NAME).unwrap_or_default() == field.name.as_bytes()
}

fn type_mark(arrow: Table<'_>) -> Option<Mark> {
    use Unit::{Microseconds, Milliseconds, Nanoseconds, Seconds};
    let ([code], parameters) = (arrow.scalar(TYPE_CODE)?, arrow.table(TYPE)?);
    let unit_code = |default| parameters.scalar(0).map_or(default, u16::from_le_bytes);
    let unit = |default| {
        let units = [Seconds, Milliseconds, Microseconds, Nanoseconds];
        units.get(usize::from(unit_code(default))).copied()
    };
    match code {
        INT if parameters.scalar(0) == Some(128_i32.to_le_bytes()) => Some(Mark::Int128 {
            is_signed: parameters.scalar(1) == Some([1]),
        }),
        // A `date64` counts milliseconds.
        DATE if unit_code(1) == 1 => Some(Mark::Timestamp(Milliseconds, None)),
        TIME => Some(Mark::Time(unit(1)?)),
        TIMESTAMP => Some(Mark::Timestamp(unit(0)?, parameters.string(1).map(excerpt))),
        DURATION => Some(Mark::Duration(unit(1)?)),
        _ => None,
    }
}

fn extension_mark(arrow: Table<'_>) -> Option<Mark> {
    let value = |key: &[u8]| {
        let mut entries = (0..ENTRIES_MAX).map_while(|index| arrow.element(METADATA, index));
        let entry = entries.find(|entry| entry.string(0) == Some(key))?;
        entry.string(1).map(excerpt)
    };
    let name = value(b"ARROW:extension:name")?;
    let parameters = value(b"ARROW:extension:metadata").unwrap_or_default();
    if name == "pandas.period"
        && let Ok(json) = serde_json::from_str::<serde_json::Value>(&parameters)
        && let Some(frequency) = json["freq"].as_str()
    {
        return Some(Mark::Period(frequency.to_owned()));
    }
    Some(Mark::Extension { name, parameters })
}
