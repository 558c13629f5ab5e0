//! The types that an index entry stores beside its key, so that queries can restore numbers, null
//! and missing fields without the document.
//!
//! Only indexes that were created from feature level 10 on have types, and they have them in every
//! entry, whichever command format wrote it. The usual types take no space, so most entries are
//! the same as in an older index.

use bson::RawDocument;
use document::key_encoding::ValueType;

use super::{Catalog, IndexEntry};
use crate::keyspace::IndexEntryParts;

impl IndexEntry {
    /// The [`ValueType`] of each field in `document`, one byte each, without the trailing usual
    /// ones. All entries of a document have the same types. Empty if the index stores none.
    pub fn entry_types(&self, document: &RawDocument) -> Vec<u8> {
        let mut types = Vec::new();
        if !self.has_types {
            return types;
        }
        for (position, (path, _)) in self.fields.iter().enumerate() {
            let value_type = ValueType::at(document, path);
            if value_type != ValueType::Usual {
                types.resize(position, ValueType::Usual.to_byte());
                types.push(value_type.to_byte());
            }
        }
        types
    }

    /// The type of the field at `position` in one of this index's entries; `None` if the index
    /// stores no types. Meaningless for a field that [may hold arrays](Self::may_hold_arrays).
    #[inline]
    pub fn type_in(&self, entry: &IndexEntryParts<'_>, position: usize) -> Option<ValueType> {
        let stored = entry.types.get(position).copied();
        let value_type = stored.map_or(ValueType::Usual, ValueType::from_byte);
        self.has_types.then_some(value_type)
    }
}

impl Catalog {
    /// Whether any index needs `FEATURE_LEVEL_ENTRY_TYPES`.
    pub fn has_entry_types(&self) -> bool {
        let mut indexes = self.collections().flat_map(|it| &it.indexes);
        indexes.any(|index| index.has_types || index.records_ambiguous_names)
    }
}
