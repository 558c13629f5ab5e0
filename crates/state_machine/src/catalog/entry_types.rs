//! The types that an index entry stores beside its key, so that queries can restore numbers, null
//! and missing fields without the document.
//!
//! Only indexes that were created from feature level 10 on have types, and `_id_` only from level
//! 11 on. They have them in every entry, whichever command format wrote it. The usual types take no
//! space, so most entries are the same as in an older index.

use bson::RawDocument;
use document::key_encoding::ValueType;

use super::{Catalog, IndexEntry};
use crate::feature_level::{FEATURE_LEVEL_ARRAY_TYPES, FEATURE_LEVEL_ENTRY_TYPES};
use crate::keyspace::IndexEntryParts;

/// The types that the entries of an index store. It is fixed when the index is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredTypes {
    /// No types.
    None,
    /// The type of each field that has no array on its path.
    Values,
    /// In addition, a field with arrays is [`ValueType::Opaque`] if any of its values is a symbol.
    /// Numbers in arrays stay ambiguous, because a change of type rewrites all entries of the
    /// document, and must therefore be rare.
    ValuesAndArrays,
}

impl StoredTypes {
    /// The types of an ordered index that a command of this feature level creates.
    pub(crate) fn at_level(feature_level: u32) -> StoredTypes {
        match feature_level {
            FEATURE_LEVEL_ARRAY_TYPES.. => StoredTypes::ValuesAndArrays,
            FEATURE_LEVEL_ENTRY_TYPES.. => StoredTypes::Values,
            _ => StoredTypes::None,
        }
    }
}

impl IndexEntry {
    /// Whether the entries store any types.
    #[inline]
    pub fn has_types(&self) -> bool {
        self.types != StoredTypes::None
    }

    /// The [`ValueType`] of each field in `document`, one byte each, without the trailing usual
    /// ones. All entries of a document have the same types. Empty if the index stores none.
    pub fn entry_types(&self, document: &RawDocument) -> Vec<u8> {
        let mut types = Vec::new();
        if !self.has_types() {
            return types;
        }
        for (position, (path, _)) in self.fields.iter().enumerate() {
            let value_type = match self.types {
                StoredTypes::ValuesAndArrays => ValueType::at_any_depth(document, path),
                _ => ValueType::at(document, path),
            };
            if value_type != ValueType::Usual {
                types.resize(position, ValueType::Usual.to_byte());
                types.push(value_type.to_byte());
            }
        }
        types
    }

    /// The type of the field at `position` in one of this index's entries; `None` if the index
    /// stores no types. For a field that [may hold arrays](Self::may_hold_arrays), see
    /// [`StoredTypes`].
    #[inline]
    pub fn type_in(&self, entry: &IndexEntryParts<'_>, position: usize) -> Option<ValueType> {
        let stored = entry.types.get(position).copied();
        let value_type = stored.map_or(ValueType::Usual, ValueType::from_byte);
        self.has_types().then_some(value_type)
    }
}

impl Catalog {
    /// The feature level that the entries of the indexes need; `None` if they store no types.
    pub fn level_of_entry_types(&self) -> Option<u32> {
        let indexes = self.collections().flat_map(|it| &it.indexes);
        let levels = indexes.filter_map(|index| match index.types {
            StoredTypes::ValuesAndArrays => Some(FEATURE_LEVEL_ARRAY_TYPES),
            StoredTypes::None if !index.records_ambiguous_names => None,
            _ => Some(FEATURE_LEVEL_ENTRY_TYPES),
        });
        levels.max()
    }
}
