//! Converts directory names such as `year=2024` to fields. The names carry no types, so a key has a
//! type other than string only if all of its values are that type's canonical text: `007` stays a
//! string.

use bson::{Bson, DateTime};
use jiff::civil::Date;
use percent_encoding::percent_decode_str;

/// The value that stands for null.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Null,
    Int32,
    Int64,
    Boolean,
    Date,
    String,
}

/// Splits a directory name into its key and value, and decodes their `%` escapes.
pub(super) fn split(name: &str) -> Option<(String, Option<String>)> {
    let (key, value) = name.split_once('=').filter(|(key, _)| !key.is_empty())?;
    let decode = |text| {
        let decoded = percent_decode_str(text).decode_utf8();
        decoded.map_or_else(|_| text.to_owned(), String::from)
    };
    Some((decode(key), (value != NULL).then(|| decode(value))))
}

impl KeyType {
    /// The narrowest type for the values of `self` and for `value`.
    pub fn widened(self, value: Option<&str>) -> KeyType {
        use KeyType::{Boolean, Date, Int32, Int64, Null};
        let Some(text) = value else { return self };
        let candidates = match self {
            Null => &[Int32, Int64, Boolean, Date][..],
            Int32 => &[Int32, Int64],
            _ => &[self],
        };
        let fitting = candidates.iter().find(|it| it.parse(text).is_some());
        fitting.copied().unwrap_or(KeyType::String)
    }

    /// Converts a value; `None` if it does not have this type.
    pub fn parse(self, text: &str) -> Option<Bson> {
        match self {
            KeyType::Null => None,
            KeyType::Int32 => canonical(text).map(Bson::Int32),
            KeyType::Int64 => canonical(text).map(Bson::Int64),
            // fastparquet writes `True` and `False`.
            KeyType::Boolean => canonical(&text.to_ascii_lowercase()).map(Bson::Boolean),
            KeyType::Date => {
                let elapsed = canonical::<Date>(text)?.duration_since(Date::constant(1970, 1, 1));
                Some(DateTime::from_millis(elapsed.as_secs() * 1000).into())
            }
            KeyType::String => Some(text.into()),
        }
    }

    /// The type's name in the plural, for notices.
    pub fn name(self) -> &'static str {
        match self {
            KeyType::Null => "nulls",
            KeyType::Int32 | KeyType::Int64 => "integers",
            KeyType::Boolean => "booleans",
            KeyType::Date => "dates",
            KeyType::String => "strings",
        }
    }
}

fn canonical<T: std::str::FromStr + ToString>(text: &str) -> Option<T> {
    text.parse().ok().filter(|it: &T| it.to_string() == text)
}
