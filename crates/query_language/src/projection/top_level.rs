//! Narrows a document to the top-level fields that its consumer reads.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::raw;

/// The maximum number of names. With more, searching for them costs more than copying the whole
/// document.
const NAMES_MAX: usize = 16;
/// `raw::append_first_fields` tracks the names that it has found in a 64-bit mask.
const _: () = assert!(NAMES_MAX <= u64::BITS as usize);

/// The names of some top-level fields.
#[derive(Debug, Clone)]
pub struct TopLevelFields {
    names: Vec<String>,
}

impl TopLevelFields {
    /// `None` if there are too many names for narrowing to be worthwhile.
    pub fn new(names: &BTreeSet<String>) -> Option<TopLevelFields> {
        (names.len() <= NAMES_MAX).then(|| TopLevelFields {
            names: names.iter().cloned().collect(),
        })
    }

    /// A document with only these fields, in document order. The scan stops after the last of them.
    /// Of duplicate fields it keeps the first, the only one that is ever read. A corrupt document
    /// is copied unchanged.
    pub fn of(&self, document: &RawDocument) -> RawDocumentBuf {
        raw::first_fields(document, &self.names).unwrap_or_else(|| document.to_owned())
    }

    /// Appends the bytes of [`TopLevelFields::of`] to `out`.
    pub fn append(&self, document: &RawDocument, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        if raw::append_first_fields(document, &self.names, out).is_none() {
            out.truncate(start);
            out.extend_from_slice(document.as_bytes());
            return;
        }
        out.push(0);
        let length = i32::try_from(out.len() - start).expect("no longer than the document");
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_document;

    proptest! {
        #[test]
        fn only_the_named_fields_are_kept(
            document in any_document(), names in prop::collection::btree_set("[a-d]", 0..4),
        ) {
            let narrow = TopLevelFields::new(&names).expect("few").of(&document);
            let mut expected: Vec<_> = raw::elements(&document)
                .filter(|element| names.contains(element.name))
                .map(|element| (element.name, element.bytes))
                .collect();
            let mut seen = BTreeSet::new();
            expected.retain(|(name, _)| seen.insert(*name));
            let found: Vec<_> = raw::elements(&narrow)
                .map(|element| (element.name, element.bytes))
                .collect();
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn a_corrupt_document_causes_no_panic(
            document in any_document(), at in any::<prop::sample::Index>(), byte in any::<u8>(),
            names in prop::collection::btree_set("[a-d]", 0..4),
        ) {
            let mut bytes = document.as_bytes().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Ok(damaged) = RawDocument::from_bytes(&bytes) {
                TopLevelFields::new(&names).expect("few").of(damaged);
            }
        }
    }

    #[test]
    fn too_many_names_disable_narrowing() {
        let names = |count: usize| (0..count).map(|number| number.to_string()).collect();
        assert!(TopLevelFields::new(&names(NAMES_MAX)).is_some());
        assert!(TopLevelFields::new(&names(NAMES_MAX + 1)).is_none());
    }
}
