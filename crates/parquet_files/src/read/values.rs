//! Converts the values of one column to BSON. Any conversion that loses precision or changes the
//! kind of a value records a notice for the user.

use bson::oid::ObjectId;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Decimal128, Document, RawDocument, doc};
use document::validate::{self, NESTING_MAX};
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::schema::types::Type;

use super::period::Frequency;
use crate::hints::BsonType;
use crate::{Error, decimal, extended_json};

const TRUNCATED: &str = "timestamps are truncated to milliseconds";
const DAY_MS: i64 = 86_400_000;
const JULIAN_DAY_OF_1970: i64 = 2_440_588;
/// Limits on a DECIMAL's scale and size, because conversion takes quadratic time. They are well
/// above Arrow's widest decimal, which has 76 digits in 32 bytes.
const DECIMAL_DIGITS_MAX: i32 = 300;
const DECIMAL_BYTES_MAX: usize = 128;

/// A value as the file stores it.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    Boolean(bool),
    Int32(i32),
    Int64(i64),
    /// A legacy timestamp: nanoseconds within the day (low word, high word), then the Julian day.
    Int96(&'a [u32]),
    Double(f64),
    Bytes(&'a [u8]),
}

/// The logical type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// No annotation applies, so the physical type determines the BSON type.
    Plain,
    Unsigned,
    Float16,
    Decimal {
        scale: u32,
    },
    Date,
    /// A time of day, with the number of fractional digits of its seconds (3, 6 or 9).
    Time(u32),
    /// An instant, with the number of fractional digits of its seconds (0, 3, 6 or 9).
    Timestamp(u32),
    Interval,
    Text,
    ObjectId,
    Json,
    Bson,
    Binary {
        subtype: u8,
    },
    // Only marks select the remaining types.
    /// An integer that is true unless it is 0.
    Boolean,
    Int128 {
        is_signed: bool,
    },
    Period(Frequency),
    ObjectIdBytes,
    Decimal128,
}

/// The converter of one column.
pub(super) struct Conversion {
    pub path: String,
    pub meaning: Meaning,
    /// A description of the lossy conversion, if one has occurred.
    pub notice: Option<&'static str>,
}

impl Meaning {
    /// Determines the logical type of a primitive schema element. `Err` names an unsupported type.
    pub fn of(column: &Type, hint: Option<BsonType>) -> Result<Meaning, String> {
        let is_bytes = column.get_physical_type() == Physical::BYTE_ARRAY;
        Ok(match (Meaning::annotated(column)?, hint) {
            (Meaning::Text, Some(BsonType::ObjectId)) => Meaning::ObjectId,
            (Meaning::Text, Some(BsonType::Json | BsonType::OtherFields)) => Meaning::Json,
            (Meaning::Plain, Some(BsonType::Binary(subtype))) if is_bytes => {
                Meaning::Binary { subtype }
            }
            (meaning, _) => meaning,
        })
    }

    fn annotated(column: &Type) -> Result<Meaning, String> {
        use ConvertedType as Converted;
        let digits = |unit: &TimeUnit| match unit {
            TimeUnit::MILLIS => 3,
            TimeUnit::MICROS => 6,
            TimeUnit::NANOS => 9,
        };
        let info = column.get_basic_info();
        // The `parquet` crate derives the legacy converted type from the logical type where it can,
        // so matching on the converted type covers both.
        Ok(match (info.logical_type_ref(), info.converted_type()) {
            (Some(LogicalType::Time(time)), _) => Meaning::Time(digits(&time.unit)),
            (Some(LogicalType::Timestamp(time)), _) => Meaning::Timestamp(digits(&time.unit)),
            (Some(LogicalType::Float16), _) => Meaning::Float16,
            (Some(LogicalType::Uuid), _) => Meaning::Binary {
                subtype: BinarySubtype::Uuid.into(),
            },
            (_, Converted::UTF8 | Converted::ENUM) => Meaning::Text,
            (_, Converted::JSON) => Meaning::Json,
            (_, Converted::BSON) => Meaning::Bson,
            (_, Converted::DATE) => Meaning::Date,
            (_, Converted::TIME_MILLIS) => Meaning::Time(3),
            (_, Converted::TIME_MICROS) => Meaning::Time(6),
            (_, Converted::TIMESTAMP_MILLIS) => Meaning::Timestamp(3),
            (_, Converted::TIMESTAMP_MICROS) => Meaning::Timestamp(6),
            (_, Converted::INTERVAL) => Meaning::Interval,
            (_, Converted::UINT_32 | Converted::UINT_64) => Meaning::Unsigned,
            (_, Converted::DECIMAL) => match column.get_scale() {
                scale @ 0..=DECIMAL_DIGITS_MAX => Meaning::Decimal {
                    scale: scale.unsigned_abs(),
                },
                scale => return Err(format!("a DECIMAL with scale {scale}")),
            },
            (None | Some(LogicalType::Integer(_) | LogicalType::Unknown), _) => Meaning::Plain,
            (Some(LogicalType::_Unknown { .. }), _) => Meaning::Plain,
            (Some(LogicalType::Geometry(_)), _) => return Err("the type GEOMETRY".to_owned()),
            (Some(LogicalType::Geography(_)), _) => return Err("the type GEOGRAPHY".to_owned()),
            (Some(other), _) => return Err(format!("the type {other:?}")),
        })
    }
}

impl Conversion {
    pub fn new(path: String, meaning: Meaning) -> Conversion {
        Conversion {
            path,
            meaning,
            notice: None,
        }
    }

    pub fn convert(&mut self, stored: Stored<'_>) -> Result<Bson, Error> {
        let value = match (self.meaning, stored) {
            (_, Stored::Boolean(it)) => Ok(Bson::Boolean(it)),
            (_, Stored::Double(it)) => Ok(Bson::Double(it)),
            (_, Stored::Int96(words)) => Ok(self.of_int96(words)),
            (Meaning::Plain, Stored::Int32(it)) => Ok(Bson::Int32(it)),
            (Meaning::Unsigned, Stored::Int32(it)) => Ok(Bson::Int64((it as u32).into())),
            (Meaning::Date, Stored::Int32(days)) => Ok(date(i64::from(days) * DAY_MS)),
            (_, Stored::Int32(it)) => self.of_integer(it.into()),
            (_, Stored::Int64(it)) => self.of_integer(it),
            (_, Stored::Bytes(bytes)) => self.of_bytes(bytes),
        };
        value.map_err(|cause| Error::Value(format!("column {:?}: {cause}", self.path)))
    }

    fn of_int96(&mut self, words: &[u32]) -> Bson {
        let nanoseconds = (i64::from(words[1]) << 32) | i64::from(words[0]);
        let days = i64::from(words[2] as i32) - JULIAN_DAY_OF_1970;
        // Spark's microsecond count overflows when it adds the Julian offset to a distant date.
        // Wrapping arithmetic reverses that overflow.
        let day_start = days.wrapping_mul(DAY_MS * 1000);
        let microseconds = day_start.wrapping_add(nanoseconds.div_euclid(1000));
        if nanoseconds % 1000 != 0 {
            self.notice = Some(TRUNCATED);
        }
        date(self.milliseconds(microseconds, 6))
    }

    fn of_integer(&mut self, integer: i64) -> Result<Bson, String> {
        Ok(match self.meaning {
            Meaning::Unsigned if integer < 0 => decimal::from_unsigned(integer as u64).into(),
            Meaning::Decimal { .. } => self.of_bytes(&integer.to_be_bytes())?,
            Meaning::Timestamp(0) => {
                self.of_instant(Some(i128::from(integer) * 1_000_000_000), integer)
            }
            Meaning::Period(frequency) => self.of_instant(frequency.start(integer), integer),
            Meaning::Boolean => Bson::Boolean(integer != 0),
            Meaning::Timestamp(digits) => date(self.milliseconds(integer, digits)),
            Meaning::Time(digits) => Bson::String(time_of_day(integer, digits)?),
            _ => Bson::Int64(integer),
        })
    }

    fn of_bytes(&mut self, bytes: &[u8]) -> Result<Bson, String> {
        let text = || str::from_utf8(bytes).map_err(|_| "the text is not valid UTF-8");
        let binary = |subtype: u8| Binary {
            subtype: subtype.into(),
            bytes: bytes.to_vec(),
        };
        Ok(match (self.meaning, bytes) {
            (Meaning::Text, _) => text()?.into(),
            (Meaning::ObjectId, _) => {
                let text = text()?;
                ObjectId::parse_str(text).map_or_else(|_| text.into(), Bson::ObjectId)
            }
            (Meaning::Json, _) => {
                let text = text()?;
                if self.notice.is_none() && extended_json::has_integer_beyond_64_bits(text) {
                    self.notice =
                        Some("integers beyond 64 bits become doubles with about 16 digits");
                }
                extended_json::parse(text)
                    .map_err(|error| format!("cannot convert its JSON: {error}"))?
            }
            (Meaning::Bson, _) => embedded(bytes)?.into(),
            (Meaning::Decimal { .. }, _) if bytes.len() > DECIMAL_BYTES_MAX => {
                return Err(format!("a decimal exceeds {DECIMAL_BYTES_MAX} bytes"));
            }
            (Meaning::Decimal { scale }, _) => self.of_decimal(bytes, scale),
            (Meaning::Int128 { is_signed }, _) => self.of_int128(fixed(bytes)?, is_signed),
            (Meaning::ObjectIdBytes, _) => ObjectId::from_bytes(fixed(bytes)?).into(),
            (Meaning::Decimal128, _) => Decimal128::from_bytes(fixed(bytes)?).into(),
            (Meaning::Float16, [low, high]) => float16(u16::from_le_bytes([*low, *high])).into(),
            (Meaning::Interval, _) if bytes.len() == 12 => {
                let (parts, _) = bytes.as_chunks::<4>();
                let part = |index: usize| i64::from(u32::from_le_bytes(parts[index]));
                doc! { "months": part(0), "days": part(1), "milliseconds": part(2) }.into()
            }
            (Meaning::Binary { subtype }, _) => binary(subtype).into(),
            _ => binary(0).into(),
        })
    }

    fn of_decimal(&mut self, big_endian: &[u8], scale: u32) -> Bson {
        match decimal::from_unscaled(big_endian, scale) {
            Ok(number) => number.into(),
            Err(exact) => {
                self.notice = Some("decimals with over 34 significant digits become strings");
                exact.into()
            }
        }
    }

    fn of_int128(&mut self, little_endian: [u8; 16], is_signed: bool) -> Bson {
        let integer = i128::from_le_bytes(little_endian);
        match i64::try_from(integer) {
            Ok(small) if is_signed || small >= 0 => Bson::Int64(small),
            _ if is_signed => self.of_decimal(&integer.to_be_bytes(), 0),
            // A leading zero byte keeps the highest bit from being read as a sign.
            _ => self.of_decimal(&[&[0][..], &integer.to_be_bytes()].concat(), 0),
        }
    }

    /// Converts nanoseconds since 1970 to a date, or keeps the `stored` number if no date fits.
    fn of_instant(&mut self, nanoseconds: Option<i128>, stored: i64) -> Bson {
        let milliseconds = nanoseconds.and_then(|it| it.div_euclid(1_000_000).try_into().ok());
        let Some(milliseconds) = milliseconds else {
            self.notice = Some("values that are out of range for a date remain integers");
            return Bson::Int64(stored);
        };
        if nanoseconds.is_some_and(|it| it % 1_000_000 != 0) {
            self.notice = Some(TRUNCATED);
        }
        date(milliseconds)
    }

    /// Converts a time in units of 10^-`digits` seconds to milliseconds, rounding down.
    fn milliseconds(&mut self, time: i64, digits: u32) -> i64 {
        let per_millisecond = 10_i64.pow(digits - 3);
        if time % per_millisecond != 0 {
            self.notice = Some(TRUNCATED);
        }
        time.div_euclid(per_millisecond)
    }
}

fn date(milliseconds: i64) -> Bson {
    Bson::DateTime(DateTime::from_millis(milliseconds))
}

fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    let wrong = |_| format!("a value has {} bytes instead of {N}", bytes.len());
    bytes.try_into().map_err(wrong)
}

fn time_of_day(time: i64, digits: u32) -> Result<String, String> {
    let per_second = 10_i64.pow(digits);
    if !(0..=86_400 * per_second).contains(&time) {
        return Err(format!("{time} is not a time of day"));
    }
    let (seconds, fraction, width) = (time / per_second, time % per_second, digits as usize);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    Ok(format!(
        "{hour:02}:{minute:02}:{second:02}.{fraction:0width$}"
    ))
}

fn embedded(bytes: &[u8]) -> Result<Document, String> {
    let invalid = |error: &dyn std::error::Error| format!("invalid BSON: {error}");
    let raw = RawDocument::from_bytes(bytes).map_err(|error| invalid(&error))?;
    // Check the nesting depth first, because the conversion to `Document` is recursive.
    validate::well_formed(raw, NESTING_MAX).map_err(|error| invalid(&error))?;
    Document::try_from(raw).map_err(|error| invalid(&error))
}

/// Decodes an IEEE 754 half-precision number (binary16).
fn float16(bits: u16) -> f64 {
    let (exponent, fraction) = (i32::from((bits >> 10) & 0x1f), bits & 0x3ff);
    let magnitude = match exponent {
        0 => f64::from(fraction) * 2_f64.powi(-24),
        31 if fraction == 0 => f64::INFINITY,
        31 => return f64::NAN,
        _ => f64::from(fraction | 0x400) * 2_f64.powi(exponent - 25),
    };
    if bits >> 15 == 1 {
        -magnitude
    } else {
        magnitude
    }
}
