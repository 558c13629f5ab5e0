//! The index keys of a document that is written, within the limits of the entry's edition.
//!
//! Every index entry repeats the document's `_id` and often a long path or value, so the entries can
//! be hundreds of times larger than the document. Key generation stops soon after a limit is passed.

use bson::RawDocument;
use document::{DocumentError, Edition};

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{CollectionEntry, IndexEntry, IndexKind};
use crate::keyspace;
use crate::limits::{
    INDEX_BYTES_PER_DOCUMENT_MAX, INDEX_ENTRIES_PER_DOCUMENT_MAX, INDEXES_PER_COLLECTION_MAX,
    KEY_BYTES_MAX, STEMMED_WORD_BYTES_MAX,
};

/// Sorted keys, and whether they make the index multikey.
type Keys = (Vec<Vec<u8>>, bool);

/// Generates the keys of one document, index by index, against one limit for all of them.
pub(super) struct NewKeys<'d> {
    document: &'d RawDocument,
    id_bytes: usize,
    bytes: usize,
}

impl<'d> NewKeys<'d> {
    /// For `document`, which is stored at `key`.
    pub(super) fn of(document: &'d RawDocument, key: &[u8]) -> Self {
        NewKeys {
            document,
            id_bytes: keyspace::id_part(key).len(),
            bytes: 0,
        }
    }

    /// The keys that an insert or update gives the document in `index`.
    pub(super) fn for_write(
        &mut self,
        overlay: &Overlay<'_>,
        index: &IndexEntry,
    ) -> Result<Keys, DocumentError> {
        let edition = overlay.edition;
        let limits_bytes = edition >= Edition::Third;
        let limits_count = edition == Edition::First || !matches!(index.kind, IndexKind::Text(_));
        let bytes_max = if limits_bytes {
            INDEX_BYTES_PER_DOCUMENT_MAX.saturating_sub(self.bytes)
        } else if limits_count {
            INDEX_ENTRIES_PER_DOCUMENT_MAX * KEY_BYTES_MAX
        } else {
            usize::MAX
        };
        if limits_bytes
            && let IndexKind::Text(text) = &index.kind
            && index
                .partial
                .as_ref()
                .is_none_or(|partial| partial.holds(self.document))
        {
            text.rules()
                .check_word_lengths(self.document, STEMMED_WORD_BYTES_MAX)?;
        }
        let (keys, multikey) = index.keys_within(self.document, edition, bytes_max)?;
        self.bytes += entry_bytes(&keys, self.id_bytes);
        let limit = if limits_count && keys.len() > INDEX_ENTRIES_PER_DOCUMENT_MAX {
            format!(
                "{INDEX_ENTRIES_PER_DOCUMENT_MAX} keys in index {}",
                index.name
            )
        } else if limits_bytes && self.bytes > INDEX_BYTES_PER_DOCUMENT_MAX {
            format!(
                "{INDEX_BYTES_PER_DOCUMENT_MAX} bytes of index entries; index {} exceeds that",
                index.name
            )
        } else {
            return Ok((keys, multikey));
        };
        overlay.budget.charge_input(INDEX_BYTES_PER_DOCUMENT_MAX);
        Err(DocumentError::bad_value(format!(
            "one document may have at most {limit}"
        )))
    }

    /// The keys that the build of `index` gives the document.
    pub(super) fn for_build(
        mut self,
        overlay: &Overlay<'_>,
        collection: &CollectionEntry,
        index: &IndexEntry,
    ) -> Result<Keys, DocumentError> {
        if overlay.edition < Edition::Third {
            return index.keys_in(self.document, overlay.edition);
        }
        let keys = self.for_write(overlay, index)?;
        // The other indexes are only worth computing if this one takes more than an equal share.
        if self.bytes > INDEX_BYTES_PER_DOCUMENT_MAX / INDEXES_PER_COLLECTION_MAX {
            for other in &collection.indexes {
                if other.id != index.id && !other.is_id() {
                    self.for_write(overlay, other)?;
                }
            }
        }
        Ok(keys)
    }
}

/// The keys that the stored `document` may have in `index`. One that is older than a building index
/// may be impossible to index, and then has none.
pub(super) fn stored(
    overlay: &Overlay<'_>,
    index: &IndexEntry,
    document: &RawDocument,
    id: &[u8],
) -> Result<Vec<Vec<u8>>, Stop> {
    if overlay.edition >= Edition::Third && !index.is_ready() {
        let bytes_max = INDEX_BYTES_PER_DOCUMENT_MAX;
        let (mut keys, _) = index
            .keys_within(document, overlay.edition, bytes_max)
            .unwrap_or_default();
        keys.retain(|key| key.len() <= KEY_BYTES_MAX);
        if entry_bytes(&keys, 0) <= bytes_max {
            return Ok(keys);
        }
        // Only an earlier edition can have indexed it, and then with all of its keys.
        let entry = keyspace::index_entry_key(index.id, index.unique, &keys[0], id);
        if overlay.get(&entry).or_fault()?.is_none() {
            return Ok(Vec::new());
        }
    }
    Ok(index.keys(document).unwrap_or_default().0)
}

fn entry_bytes(keys: &[Vec<u8>], id_bytes: usize) -> usize {
    keys.iter().map(|key| key.len() + id_bytes).sum()
}
