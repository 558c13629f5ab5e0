//! The keys of filter values: a byte for the [`Class`], then `document`'s order-preserving
//! encoding.

use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::BinarySubtype;
use document::key_encoding::{self, Direction};
use document::number::Numeric;

use crate::definition::FilterField;
use crate::path;

/// The number of keys at which the repeated ones of a row are first dropped.
const DEDUP_KEYS_MIN: usize = 4096;

pub type Key = Vec<u8>;

/// The distinct keys of one filter field in one row (a document or child), in ascending order.
pub struct RowKeys(pub Vec<Key>);

/// A class of mutually comparable values. The discriminants are part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Null = 0,
    /// Equal to itself, and neither above nor below any number.
    NaN = 1,
    Number = 2,
    String = 3,
    Uuid = 4,
    ObjectId = 5,
    Boolean = 6,
    Date = 7,
}

impl RowKeys {
    /// `None` if the row lacks the field.
    pub fn read(row: &RawDocument, field: &FilterField) -> Option<RowKeys> {
        let (mut is_present, mut keys) = (false, Vec::new());
        let mut dedup_at = DEDUP_KEYS_MIN;
        path::each_value(row, &field.path.relative, |value| {
            is_present = true;
            keys.extend(key(value, field));
            // A key can be twenty times as large as its array element.
            if keys.len() == dedup_at {
                keys.sort_unstable();
                keys.dedup();
                dedup_at = DEDUP_KEYS_MIN.max(8 * keys.len());
            }
        });
        keys.sort_unstable();
        keys.dedup();
        is_present.then_some(RowKeys(keys))
    }

    pub fn heap_bytes(&self) -> usize {
        self.0.capacity() * size_of::<Key>() + self.0.iter().map(Vec::capacity).sum::<usize>()
    }
}

impl Class {
    /// `None` for a type that filters cannot compare.
    pub fn of(value: RawBsonRef<'_>) -> Option<Class> {
        Some(match value {
            RawBsonRef::Null => Class::Null,
            RawBsonRef::String(_) => Class::String,
            RawBsonRef::Binary(binary) if binary.subtype == BinarySubtype::Uuid => Class::Uuid,
            RawBsonRef::ObjectId(_) => Class::ObjectId,
            RawBsonRef::Boolean(_) => Class::Boolean,
            RawBsonRef::DateTime(_) => Class::Date,
            other if Numeric::of(other)?.as_double().is_nan() => Class::NaN,
            _ => Class::Number,
        })
    }
}

/// The key of a value of `field`; `None` if the value has no class.
pub fn key(value: RawBsonRef<'_>, field: &FilterField) -> Option<Key> {
    let class = Class::of(value)?;
    let mut key = Vec::with_capacity(16 + value.as_str().map_or(0, str::len));
    key.push(class as u8);
    let lowercase = value.as_str().filter(|_| field.is_lowercase);
    let lowercase = lowercase.map(str::to_lowercase);
    let value = lowercase.as_deref().map_or(value, RawBsonRef::String);
    key_encoding::encode(value, Direction::Ascending, &mut key);
    Some(key)
}

/// A bound between the class of `key` and the previous one.
pub fn below_class(key: &[u8]) -> Key {
    vec![key[0]]
}

/// A bound between the class of `key` and the next one.
pub fn above_class(key: &[u8]) -> Key {
    vec![key[0] + 1]
}
