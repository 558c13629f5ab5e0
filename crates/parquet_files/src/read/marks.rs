//! Applies marks: the types that Arrow and pandas record in a file's metadata because Parquet has
//! no annotation for them.
//!
//! A mark selects the exact BSON type if there is one, and otherwise leaves a notice that says what
//! is stored. It never makes a value fail to convert. Programs can keep metadata when they rewrite
//! a file, so a mark changes only a column that has the physical type which the mark implies.

use std::collections::BTreeSet;

use bson::spec::BinarySubtype;
use parquet::basic::Type as Physical;
use parquet::schema::types::SchemaDescriptor;

use super::layout::{Kind, Node};
use super::period::Frequency;
use super::values::{Conversion, Meaning};

/// The most bytes of one text in the metadata that reach a notice or a field name.
pub(super) const TEXT_BYTES_MAX: usize = 200;

pub(super) enum Mark {
    Duration(Unit),
    /// A time of day.
    Time(Unit),
    /// A timestamp, with its time zone if it has one.
    Timestamp(Unit, Option<String>),
    /// A little-endian integer, as Polars writes it.
    Int128 {
        is_signed: bool,
    },
    /// A pandas period with this frequency.
    Period(String),
    /// An Arrow extension type.
    Extension {
        name: String,
        parameters: String,
    },
}

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

/// The state that marks change.
pub(super) struct Marker<'a> {
    pub schema: &'a SchemaDescriptor,
    pub conversions: &'a mut [Conversion],
    pub notices: &'a mut BTreeSet<String>,
}

/// The storage of a schema node, as far as marks depend on it.
#[derive(Clone, Copy)]
enum Storage {
    Int32,
    Int64,
    /// Bytes of this fixed length.
    Fixed(i32),
    /// A column with a logical type, or with another physical type.
    Column(Meaning),
    Group,
}

/// The new meaning of a column, and a notice.
type Outcome = (Option<Meaning>, Option<String>);

impl Marker<'_> {
    pub fn mark(&mut self, node: &Node, path: &str, mark: Mark) {
        let (meaning, notice) = interpret(mark, self.storage(node));
        if let Some(meaning) = meaning {
            self.conversions[node.columns.start].meaning = meaning;
        }
        let notice = notice.map(|notice| format!("column {:?}: {notice}", excerpt(path)));
        self.notices.extend(notice);
    }

    /// Reports that the metadata under `key` is of no use for some or all columns.
    pub fn unreadable(&mut self, key: &str) {
        self.notices.insert(format!(
            "the metadata {key:?} is malformed or does not match the columns; types and indexes \
             that only it records may be lost"
        ));
    }

    fn storage(&self, node: &Node) -> Storage {
        let index = node.columns.start;
        let column = self.schema.columns().get(index);
        let (Kind::Leaf, Some(column)) = (&node.kind, column) else {
            return Storage::Group;
        };
        match (self.conversions[index].meaning, column.physical_type()) {
            (Meaning::Plain, Physical::INT32) => Storage::Int32,
            (Meaning::Plain, Physical::INT64) => Storage::Int64,
            (Meaning::Plain, Physical::FIXED_LEN_BYTE_ARRAY) => {
                Storage::Fixed(column.type_length())
            }
            (meaning, _) => Storage::Column(meaning),
        }
    }
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Unit::Seconds => "seconds",
            Unit::Milliseconds => "milliseconds",
            Unit::Microseconds => "microseconds",
            Unit::Nanoseconds => "nanoseconds",
        }
    }

    /// The number of fractional digits of a second.
    fn digits(self) -> u32 {
        3 * self as u32
    }
}

/// The start of a string, in a form that is safe to print on one line.
pub(super) fn excerpt(text: impl AsRef<[u8]>) -> String {
    let bytes = text.as_ref();
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]);
    let ellipsis = if bytes.len() > TEXT_BYTES_MAX {
        "..."
    } else {
        ""
    };
    start.replace(char::is_control, " ") + ellipsis
}

fn interpret(mark: Mark, storage: Storage) -> Outcome {
    let counted = |what, unit: Unit| Some(format!("{what} become numbers of {}", unit.name()));
    match (mark, storage) {
        (Mark::Duration(unit), Storage::Int64) => (None, counted("durations", unit)),
        // fastparquet annotates every duration as a time of day in microseconds, but some versions
        // do not convert seconds.
        (Mark::Duration(Unit::Seconds), Storage::Column(Meaning::Time(6))) => {
            let notice = "durations become numbers, which may count seconds although the file \
                          declares microseconds";
            (Some(Meaning::Plain), Some(notice.to_owned()))
        }
        (Mark::Duration(_), Storage::Column(Meaning::Time(6))) => (
            Some(Meaning::Plain),
            counted("durations", Unit::Microseconds),
        ),
        // arrow-rs annotates neither times and timestamps in seconds nor `date64`.
        (Mark::Time(unit), Storage::Int32) => (None, counted("times of day", unit)),
        (Mark::Timestamp(unit, zone), _) => {
            let is_plain = matches!(storage, Storage::Int64);
            let is_utc = |zone: &String| matches!(&**zone, "" | "UTC" | "Etc/UTC" | "+00:00");
            let zone = zone.filter(|zone| !is_utc(zone));
            (
                is_plain.then_some(Meaning::Timestamp(unit.digits())),
                zone.map(|zone| format!("dates are in UTC; the time zone {zone:?} is not stored")),
            )
        }
        (Mark::Int128 { is_signed }, Storage::Fixed(16)) => {
            (Some(Meaning::Int128 { is_signed }), None)
        }
        (Mark::Period(name), Storage::Int64) => {
            let meaning = Frequency::parse(&name).map(Meaning::Period);
            let stored = meaning.map_or("pandas ordinals", |_| "the dates at which they start");
            let notice = format!("periods of frequency {name:?} become {stored}");
            (meaning, Some(notice))
        }
        (Mark::Extension { name, parameters }, _) => extension(&name, &parameters, storage),
        _ => (None, None),
    }
}

fn extension(name: &str, parameters: &str, storage: Storage) -> Outcome {
    let subtype = BinarySubtype::Uuid.into();
    let meaning = match (name, storage) {
        ("arrow.uuid", Storage::Column(Meaning::Binary { .. }))
        | ("arrow.json", Storage::Column(Meaning::Json)) => return (None, None),
        ("arrow.uuid", Storage::Fixed(16)) => Meaning::Binary { subtype },
        ("arrow.bool8", Storage::Int32) => Meaning::Boolean,
        ("pymongoarrow.objectid", Storage::Fixed(12)) => Meaning::ObjectIdBytes,
        ("pymongoarrow.decimal128", Storage::Fixed(16)) => Meaning::Decimal128,
        _ => {
            let stored = match name {
                "pandas.interval" => "{left, right}",
                "arrow.fixed_shape_tensor" => "flat arrays",
                _ => "their underlying Parquet type",
            };
            let mut notice = format!("values of the extension type {name:?} become {stored}");
            if !parameters.is_empty() {
                notice += &format!("; its parameters are not stored: {parameters}");
            }
            return (None, Some(notice));
        }
    };
    (Some(meaning), None)
}
