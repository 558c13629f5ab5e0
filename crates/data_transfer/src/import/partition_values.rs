//! Converts directory names such as `year=2024` to fields. The names carry no types, so a key has a
//! type other than string only if all of its values are that type's canonical text: `007` stays a
//! string.

use std::collections::BTreeSet;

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
    Some((decode(key), (value != NULL).then(|| decode(value))))
}

/// Whether [`split`] decodes a part of `name`.
pub(super) fn has_escapes(name: &str) -> bool {
    name.splitn(2, '=').any(|text| decode(text) != text)
}

impl KeyType {
    /// The narrowest type that fits all of a key's values and keeps them distinct.
    pub fn of(values: &BTreeSet<&str>) -> KeyType {
        use KeyType::{Boolean, Date, Int32, Int64, Null};
        // Only booleans have several spellings, which differ in case.
        let folded: BTreeSet<_> = values.iter().map(|it| it.to_ascii_lowercase()).collect();
        let fits = |it: &KeyType| values.iter().all(|text| it.parse(text).is_some());
        let narrowest = [Null, Int32, Int64, Boolean, Date].into_iter().find(fits);
        let distinct = narrowest.filter(|_| folded.len() == values.len());
        distinct.unwrap_or(KeyType::String)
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

fn decode(text: &str) -> String {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map_or_else(|_| text.to_owned(), String::from)
}

fn canonical<T: std::str::FromStr + ToString>(text: &str) -> Option<T> {
    text.parse().ok().filter(|it: &T| it.to_string() == text)
}
