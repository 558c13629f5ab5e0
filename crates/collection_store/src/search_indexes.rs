//! Managing the indexes of `$search`, `$searchMeta` and `$vectorSearch`.

use bson::Document;
use database::read_point;
use database::search_definitions::{self, DEFAULT_NAME, Selector};
use state_machine::{NewSearchIndex, SearchIndexKind};

use crate::encoding::argument;
use crate::error::Translate;
use crate::{Collection, Result};

/// The definition of a search index, for [`Collection::create_search_index`].
#[derive(Debug, Clone)]
#[must_use]
pub struct SearchIndex {
    name: String,
    kind: SearchIndexKind,
    definition: Document,
}

impl SearchIndex {
    /// A full-text index, such as `doc! { "mappings": { "dynamic": true } }`.
    pub fn text(definition: Document) -> Self {
        SearchIndex {
            name: DEFAULT_NAME.to_owned(),
            kind: SearchIndexKind::Search,
            definition,
        }
    }

    /// A vector index, such as `doc! { "fields": [{ "type": "vector", "path": "embedding",
    /// "numDimensions": 384, "similarity": "cosine" }] }`.
    pub fn vector(definition: Document) -> Self {
        SearchIndex {
            kind: SearchIndexKind::VectorSearch,
            ..SearchIndex::text(definition)
        }
    }

    /// Sets the index's name, which is otherwise `default`.
    pub fn name(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }
}

impl<T> Collection<T> {
    /// Creates a search index unless an identical one exists, and returns its name. The collection
    /// must exist. The index is built in the background; [`Collection::search_indexes`] shows its
    /// status. Not valid in a transaction.
    pub fn create_search_index(&self, index: SearchIndex) -> Result<String> {
        let indexes = vec![NewSearchIndex {
            name: index.name.clone(),
            kind: index.kind,
            definition: argument(index.definition)?,
        }];
        self.run(async |context| {
            let created = search_definitions::create(context, &self.namespace, indexes);
            created.await.translate()
        })?;
        Ok(index.name)
    }

    /// Replaces the definition of a search index, which is then built again. Not valid in a
    /// transaction.
    pub fn update_search_index(&self, name: &str, definition: Document) -> Result<()> {
        let (selector, definition) = (Selector::Name(name), argument(definition)?);
        self.run(async |context| {
            let updated =
                search_definitions::update(context, &self.namespace, selector, &definition);
            updated.await.translate()
        })
    }

    /// Drops the named search index. Not valid in a transaction.
    pub fn drop_search_index(&self, name: &str) -> Result<()> {
        self.run(async |context| {
            let dropped =
                search_definitions::remove(context, &self.namespace, Selector::Name(name));
            dropped.await.translate()
        })
    }

    /// The search indexes as `$listSearchIndexes` describes them, each with its `name`, `type`,
    /// `status` and `latestDefinition`.
    pub fn search_indexes(&self) -> Result<Vec<Document>> {
        self.run(async |context| {
            let view = read_point::view(context).await.translate()?;
            let rows =
                search_definitions::list(context.database, view.catalog(), &self.namespace, None)
                    .await;
            let rows = rows.translate()?.into_iter();
            rows.map(|row| Ok(row.try_into()?)).collect()
        })
    }
}
