//! A shortcut of key generation for index builds: a document that has every indexed field, and no
//! array on the way, gets its key and its types from one lookup of each field, without an allocation.

use bson::{RawBsonRef, RawDocument};
use document::collation::collated;
use document::key_encoding::{self, ValueType};
use document::path::{field, split_first};

use crate::catalog::{IndexEntry, IndexKind};
use crate::keyspace;

/// The only one of [`IndexEntry::keys`], and [`IndexEntry::entry_types`].
#[derive(Default)]
pub(super) struct SingleKey {
    pub(super) key: Vec<u8>,
    pub(super) types: Vec<u8>,
}

impl SingleKey {
    /// Replaces the contents; `None` if the shortcut does not apply, or the key is long.
    pub(super) fn generate(&mut self, index: &IndexEntry, document: &RawDocument) -> Option<()> {
        let is_plain = matches!(index.kind, IndexKind::Ordered) && index.partial.is_none();
        // In a sparse or multikey index, most attempts would be wasted.
        if !is_plain || index.sparse || index.multikey {
            return None;
        }
        self.key.clear();
        self.types.clear();
        for (position, (path, direction)) in index.fields.iter().enumerate() {
            let value = only_value(document, path.as_str())?;
            let ordered = collated(index.collation.as_ref(), value);
            key_encoding::encode(ordered.as_ref(), *direction, &mut self.key);
            if keyspace::is_long(&self.key) {
                return None;
            }
            let value_type = ValueType::of(value);
            if index.has_types() && value_type != ValueType::Usual {
                self.types.resize(position, ValueType::Usual.to_byte());
                self.types.push(value_type.to_byte());
            }
        }
        Some(())
    }
}

fn only_value<'d>(mut document: &'d RawDocument, mut path: &str) -> Option<RawBsonRef<'d>> {
    loop {
        let (name, rest) = split_first(path);
        match (field(document, name)?, rest) {
            (RawBsonRef::Document(inner), Some(rest)) => (document, path) = (inner, rest),
            (RawBsonRef::Array(_), _) | (_, Some(_)) => return None,
            (value, None) => return Some(value),
        }
    }
}
