//! Applies changes to search index definitions. They emit no change event, and keep the
//! collection's cached plans (`CollectionEntry::attached`), because no query plan depends on search
//! indexes.

use std::sync::Arc;

use bson::RawDocument;

use super::Stop;
use super::overlay::Overlay;
use crate::catalog::{CollectionEntry, Namespace, SearchIndexEntry};
use crate::command::{NewSearchIndex, SearchIndexChange};
use crate::error::CommandError;
use crate::limits::{
    SEARCH_DEFINITION_BYTES_MAX, SEARCH_INDEX_NAME_BYTES_MAX, SEARCH_INDEXES_PER_COLLECTION_MAX,
};
use crate::reply::CatalogReply;

pub(super) fn change(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    now_ms: i64,
    change: SearchIndexChange,
) -> Result<CatalogReply, Stop> {
    change.check_limits()?;
    let before = overlay.existing(namespace)?;
    before.check_searchable()?;
    let mut collection = CollectionEntry::clone(&before);
    let ids = match change {
        SearchIndexChange::Create(indexes) => indexes
            .into_iter()
            .map(|index| create(overlay, &mut collection, index, now_ms))
            .collect::<Result<_, _>>()?,
        SearchIndexChange::Update { id, definition } => {
            let at = position(&collection, id)?;
            let index = Arc::make_mut(&mut collection.search_indexes[at]);
            index.version = index.version.checked_add(1).ok_or_else(|| {
                let message = "the search index has reached its last version; drop it".to_owned();
                CommandError::IllegalOperation { message }
            })?;
            index.definition = definition;
            index.defined_ms = now_ms;
            vec![id]
        }
        SearchIndexChange::Drop { id } => {
            let at = position(&collection, id)?;
            collection.search_indexes.remove(at);
            vec![id]
        }
    };
    if collection.search_indexes != before.search_indexes {
        overlay.put_collection(collection);
    }
    Ok(CatalogReply::SearchIndexesChanged { ids })
}

/// Copies the search indexes of `replaced` to the collection `namespace`, which has replaced it.
/// The copies get new ids, because they cover different documents.
pub(super) fn inherit(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    replaced: &CollectionEntry,
) -> Result<(), Stop> {
    if replaced.search_indexes.is_empty() {
        return Ok(());
    }
    let mut collection = CollectionEntry::clone(&*overlay.existing(namespace)?);
    collection.check_searchable()?;
    collection.search_indexes = replaced.search_indexes.clone();
    for index in &mut collection.search_indexes {
        Arc::make_mut(index).id = overlay.catalog_mut().take_index_id();
    }
    overlay.put_collection(collection);
    Ok(())
}

impl SearchIndexChange {
    /// Checks the limits that do not depend on the collection's existing search indexes.
    pub fn check_limits(&self) -> Result<(), CommandError> {
        match self {
            SearchIndexChange::Create(indexes) => {
                check_count(indexes.len())?;
                indexes.iter().try_for_each(|index| {
                    check_name(&index.name)?;
                    check_size(&index.definition)
                })
            }
            SearchIndexChange::Update { definition, .. } => check_size(definition),
            SearchIndexChange::Drop { .. } => Ok(()),
        }
    }
}

/// Returns the id of the new index, or of an identical existing index.
fn create(
    overlay: &mut Overlay<'_>,
    collection: &mut CollectionEntry,
    index: NewSearchIndex,
    now_ms: i64,
) -> Result<u32, CommandError> {
    if let Some(existing) = collection.search_index(&index.name) {
        if existing.kind == index.kind && existing.definition == index.definition {
            return Ok(existing.id);
        }
        return Err(CommandError::SearchIndexExists {
            namespace: collection.namespace.clone(),
            name: index.name,
        });
    }
    check_count(collection.search_indexes.len() + 1)?;
    let id = overlay.catalog_mut().take_index_id();
    collection.search_indexes.push(Arc::new(SearchIndexEntry {
        id,
        name: index.name,
        kind: index.kind,
        definition: index.definition,
        version: 0,
        defined_ms: now_ms,
    }));
    Ok(id)
}

fn position(collection: &CollectionEntry, id: u32) -> Result<usize, CommandError> {
    let found = collection.search_indexes.iter().position(|it| it.id == id);
    found.ok_or_else(|| CommandError::IndexNotFound {
        message: format!(
            "the search index no longer exists in {}",
            collection.namespace
        ),
    })
}

fn check_count(count: usize) -> Result<(), CommandError> {
    if count <= SEARCH_INDEXES_PER_COLLECTION_MAX {
        return Ok(());
    }
    let message =
        format!("a collection can have at most {SEARCH_INDEXES_PER_COLLECTION_MAX} search indexes");
    Err(CommandError::CannotCreateIndex { message })
}

fn check_name(name: &str) -> Result<(), CommandError> {
    if (1..=SEARCH_INDEX_NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0') {
        return Ok(());
    }
    let message = format!(
        "a search index name must have 1 to {SEARCH_INDEX_NAME_BYTES_MAX} bytes and no null byte"
    );
    Err(CommandError::CannotCreateIndex { message })
}

fn check_size(definition: &RawDocument) -> Result<(), CommandError> {
    let bytes = definition.as_bytes().len();
    if bytes <= SEARCH_DEFINITION_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the search index definition has {bytes} bytes; the limit is {SEARCH_DEFINITION_BYTES_MAX}"
    );
    Err(CommandError::CannotCreateIndex { message })
}
