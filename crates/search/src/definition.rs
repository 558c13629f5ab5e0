//! A parsed index definition, and the fields that it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawDocument;
use document::{DocumentError, raw};
use search_segments::Builder;
use state_machine::catalog::SearchIndexKind;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// The options of a text index that do not affect what it stores.
const QUERY_OPTIONS: [&str; 4] = [
    "numPartitions",
    "searchAnalyzer",
    "storedSource",
    "synonyms",
];

/// Validates a definition before it is replicated.
pub fn check_definition(
    kind: SearchIndexKind,
    definition: &RawDocument,
) -> Result<(), DocumentError> {
    Definition::parse(kind, definition).map(drop)
}

#[derive(Clone)]
pub(crate) struct Definition {
    pub mapping: Mapping,
    /// The top-level fields that it reads; `None` for all.
    fields: Option<Arc<BTreeSet<String>>>,
}

#[derive(Clone)]
pub(crate) enum Mapping {
    Text(Arc<text_search::Definition>),
    Vector(Arc<vector_search::Definition>),
}

impl Definition {
    /// A definition of type `search` that maps a vector field gives two indexes, the text index first.
    pub fn parse(kind: SearchIndexKind, source: &RawDocument) -> Result<Vec<Self>, DocumentError> {
        let (text, vector) = match kind {
            SearchIndexKind::Search => (
                Some(text_search::Definition::parse(source)?),
                vector_search::Definition::of_mappings(source)?,
            ),
            SearchIndexKind::VectorSearch => {
                (None, Some(vector_search::Definition::parse(source)?))
            }
        };
        let text = text.map(|it| (it.top_level_fields(), Mapping::Text(Arc::new(it))));
        let vector = vector.map(|it| (it.top_level_fields(), Mapping::Vector(Arc::new(it))));
        let definitions = text.into_iter().chain(vector).map(|(fields, mapping)| {
            let fields = fields.map(Arc::new);
            Definition { mapping, fields }
        });
        Ok(definitions.collect())
    }

    pub fn kind(&self) -> SearchIndexKind {
        match self.mapping {
            Mapping::Text(_) => SearchIndexKind::Search,
            Mapping::Vector(_) => SearchIndexKind::VectorSearch,
        }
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

    /// The size of those fields.
    pub fn read_bytes(&self, document: &RawDocument) -> usize {
        self.fields
            .as_ref()
            .map_or(document.as_bytes().len(), |fields| {
                let read = raw::elements(document).filter(|it| fields.contains(it.name));
                read.map(|it| it.bytes.len()).sum()
            })
    }

    /// Adds a document. Returns false, and leaves the builder unusable, if it needs more than `bytes_max`.
    #[must_use]
    pub fn add(
        &self,
        builder: &mut Builder,
        key: &[u8],
        document: &RawDocument,
        bytes_max: usize,
    ) -> bool {
        match &self.mapping {
            Mapping::Text(text) => {
                if !text.add_fields(builder, document, bytes_max) {
                    return false;
                }
            }
            Mapping::Vector(vector) => vector.add_fields(builder, document),
        }
        builder.end_document(key, self.fingerprint(document));
        true
    }
}

/// The top-level fields that two definitions of a text index map differently.
pub(crate) struct Remapped(Vec<String>);

impl Remapped {
    /// `None` if they differ in an option that can affect any field.
    pub fn between(old: &RawDocument, new: &RawDocument) -> Option<Remapped> {
        let mappings = [old, new].map(|it| it.get_document("mappings").ok());
        let fields = mappings.map(|it| it?.get_document("fields").ok());
        let is_harmless = |name: &&str| *name == "mappings" || QUERY_OPTIONS.contains(name);
        (differing([Some(old), Some(new)]).iter().all(is_harmless)
            && differing(mappings).iter().all(|name| *name == "fields"))
        .then(|| Remapped(differing(fields).into_iter().map(str::to_owned).collect()))
    }

    /// See [`text_search::Source::reads`].
    pub fn affects(&self, read: &str) -> bool {
        self.0.iter().any(|name| {
            let rest = read.strip_prefix(name);
            name.starts_with(read) || rest.is_some_and(|it| it.starts_with(['\0', '.']))
        })
    }
}

fn differing(documents: [Option<&RawDocument>; 2]) -> Vec<&str> {
    let mut by_name = BTreeMap::<&str, [Vec<&[u8]>; 2]>::new();
    for (at, document) in documents.into_iter().enumerate() {
        for element in document.into_iter().flat_map(raw::elements) {
            by_name.entry(element.name).or_default()[at].push(element.bytes);
        }
    }
    by_name.retain(|_, [old, new]| old != new);
    by_name.into_keys().collect()
}
