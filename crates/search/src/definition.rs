//! A parsed index definition, and the fingerprint of the fields that it reads.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocument;
use document::{DocumentError, raw};
use state_machine::catalog::SearchIndexKind;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// Validates a definition before it is replicated.
pub fn check_definition(
    kind: SearchIndexKind,
    definition: &RawDocument,
) -> Result<(), DocumentError> {
    Definition::parse(kind, definition).map(drop)
}

/// An index of type `search` has a vector part too, if it maps a vector field.
#[derive(Clone)]
pub(crate) struct Definition {
    pub text: Option<Arc<text_search::Definition>>,
    pub vector: Option<Arc<vector_search::Definition>>,
    /// The top-level fields that either part reads; `None` for all.
    fields: Option<Arc<BTreeSet<String>>>,
}

impl Definition {
    pub fn parse(kind: SearchIndexKind, source: &RawDocument) -> Result<Self, DocumentError> {
        let (text, vector) = match kind {
            SearchIndexKind::Search => (
                Some(text_search::Definition::parse(source)?),
                vector_search::Definition::of_mappings(source)?,
            ),
            SearchIndexKind::VectorSearch => {
                (None, Some(vector_search::Definition::parse(source)?))
            }
        };
        let of_text = text.iter().map(|it| it.top_level_fields());
        let of_vector = vector.iter().map(|it| it.top_level_fields());
        let fields: Option<Vec<_>> = of_text.chain(of_vector).collect();
        Ok(Definition {
            text: text.map(Arc::new),
            vector: vector.map(Arc::new),
            fields: fields.map(|sets| Arc::new(sets.into_iter().flatten().collect())),
        })
    }

    /// Hashes the top-level fields that the index reads. A document whose fingerprint is unchanged
    /// need not be indexed again.
    pub fn fingerprint(&self, document: &RawDocument) -> u64 {
        let Some(fields) = &self.fields else {
            return xxh3_64(document.as_bytes());
        };
        let mut hash = Xxh3Default::new();
        for element in raw::elements(document).filter(|it| fields.contains(it.name)) {
            hash.update(element.bytes);
        }
        hash.digest()
    }
}
