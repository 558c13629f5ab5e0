//! Catalog commands (DDL). Each is applied atomically or rejected as a whole.

use std::ops::Bound;
use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::{Edition, display, raw};

use super::level_checks;
use super::overlay::Overlay;
use super::{Stop, search_indexes, series_entries, uniqueness};
use crate::catalog::time_series::SeriesIndex;
use crate::catalog::{
    Cap, CollectionEntry, DefaultLayout, IndexEntry, IndexKind, IndexRequest, IndexState, Layout,
    Namespace, Rules, Shadow, StoredTypes, new_collection, option_versions, parse_index_spec,
    validate_namespace_in, validate_renamed,
};
use crate::command::{IndexChange, IndexSelection};
use crate::error::CommandError;
use crate::feature_level::{FEATURE_LEVEL_ARRAY_TYPES, FEATURE_LEVEL_MOVES};
use crate::keyspace::{self, DroppedSpace};
use crate::limits::INDEXES_PER_COLLECTION_MAX;
use crate::namespace::INTERNAL_DATABASES;
use crate::reply::{CatalogReply, IndexBefore};

/// The collection, created if it is missing.
pub(super) fn ensure_collection(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
) -> Result<Arc<CollectionEntry>, Stop> {
    match overlay.collection(namespace) {
        Some(collection) => Ok(collection),
        // The users and roles collections have reserved names, so they bypass name validation.
        // Older releases rejected those names, so first-edition entries must too.
        None if namespace.is_about_access() && overlay.edition != Edition::First => {
            put_new(overlay, namespace.clone(), RawDocumentBuf::new())
        }
        None => create(overlay, namespace.clone(), RawDocumentBuf::new()),
    }
}

fn create(
    overlay: &mut Overlay<'_>,
    namespace: Namespace,
    options: RawDocumentBuf,
) -> Result<Arc<CollectionEntry>, Stop> {
    validate_namespace_in(&namespace, overlay.edition)?;
    level_checks::new_collection(overlay, &namespace, &options)?;
    put_new(overlay, namespace, options)
}

fn put_new(
    overlay: &mut Overlay<'_>,
    namespace: Namespace,
    options: RawDocumentBuf,
) -> Result<Arc<CollectionEntry>, Stop> {
    let position = overlay.position;
    let id = overlay.catalog_mut().take_collection_id();
    let mut collection = new_collection(id, namespace, options, position);
    if collection.time_series().is_some() {
        collection.check_time_series(&collection.options)?;
        collection = collection.into_time_series();
    } else if overlay.edition >= Edition::Third && !collection.is_view() {
        let has_record_ids = gets_record_ids(overlay, &collection)?;
        let is_collated = collection.collation.is_some();
        if has_record_ids || is_collated {
            collection = collection.with_id_entries(overlay.catalog_mut().take_index_id());
        }
        if has_record_ids {
            let id_map = if is_collated {
                overlay.catalog_mut().take_index_id()
            } else {
                collection.indexes[0].id
            };
            collection.layout = Layout::RecordId { id_map };
            if !is_collated && overlay.format_level >= FEATURE_LEVEL_ARRAY_TYPES {
                Arc::make_mut(&mut collection.indexes[0]).types = StoredTypes::ValuesAndArrays;
            }
        }
    }
    let collection = overlay.put_collection(collection);
    overlay.changes.create(&collection);
    Ok(collection)
}

/// Whether a new collection uses record ids, and so keeps insertion order. Users, roles and
/// settings are clustered instead, so that they are listed by name.
fn gets_record_ids(overlay: &Overlay<'_>, collection: &CollectionEntry) -> Result<bool, Stop> {
    if Cap::of_options(&collection.options).is_some() {
        return Ok(true);
    }
    let namespace = &collection.namespace;
    if namespace.is_about_access()
        || namespace.is_about_settings()
        || collection.options.get_document("clusteredIndex").is_ok()
    {
        return Ok(false);
    }
    let default = DefaultLayout::read(overlay.catalog(), |key| overlay.get(key));
    Ok(default.map_err(Stop::Fault)? == DefaultLayout::InsertionOrder)
}

pub(super) fn create_collection(
    overlay: &mut Overlay<'_>,
    namespace: Namespace,
    options: RawDocumentBuf,
) -> Result<CatalogReply, Stop> {
    check_options(overlay, &options)?;
    if overlay.edition >= Edition::Third {
        Cap::check_options(&options)?;
    }
    if let Some(existing) = overlay.collection(&namespace) {
        // As in MongoDB, creating an identical collection is not an error.
        return if existing.options == options {
            Ok(CatalogReply::Created)
        } else {
            Err(CommandError::NamespaceExists { namespace }.into())
        };
    }
    if let Some(view) = &Rules::of(&options).view {
        overlay.catalog().check_view(&namespace, view)?;
    }
    create(overlay, namespace, options)?;
    Ok(CatalogReply::Created)
}

/// Rejects unknown options. Editions before the third stored and ignored them.
fn check_options(overlay: &Overlay<'_>, options: &RawDocument) -> Result<(), CommandError> {
    if overlay.edition < Edition::Third {
        return Ok(());
    }
    option_versions(options).try_for_each(|known| known.map(drop))
}

/// Like [`Overlay::existing`], but rejects views.
fn existing_collection(
    overlay: &Overlay<'_>,
    namespace: &Namespace,
) -> Result<Arc<CollectionEntry>, CommandError> {
    let collection = overlay.existing(namespace)?;
    match collection.is_view() {
        true => Err(CommandError::NotOnView {
            namespace: namespace.clone(),
        }),
        false => Ok(collection),
    }
}

pub(super) fn modify_collection(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    changes: &RawDocument,
    index: Option<IndexChange>,
) -> Result<CatalogReply, Stop> {
    check_options(overlay, changes)?;
    let mut collection = overlay.existing(namespace)?;
    let before = collection.options.clone();
    if !changes.is_empty() {
        let options = merged(&collection.options, changes)?;
        if overlay.edition >= Edition::Third {
            Cap::check_change(&collection, changes, &options)?;
        }
        collection.check_time_series(&options)?;
        let view = Rules::of(&options).view;
        if view.is_some() != collection.is_view() {
            return Err(CommandError::InvalidOptions {
                message: format!("{namespace} cannot be converted between a collection and a view"),
            }
            .into());
        }
        if let Some(view) = &view {
            overlay.catalog().check_view(namespace, view)?;
        }
        let counted = collection.rules.sequence.is_some();
        collection = overlay.put_collection(collection.with_options(options));
        if counted && collection.rules.sequence.is_none() {
            overlay.delete(keyspace::sequence_key(collection.id));
        }
    }
    if let Some(change) = index {
        return change_index(overlay, &collection, &before, &change, !changes.is_empty());
    }
    overlay.changes.modify(&collection, &before);
    Ok(CatalogReply::Modified {
        index_before: None,
        building: None,
    })
}

/// Merges `changes` into `options`; a null value removes the option.
fn merged(
    options: &RawDocument,
    changes: &RawDocument,
) -> Result<RawDocumentBuf, document::DocumentError> {
    let mut merged = RawDocumentBuf::new();
    for element in options {
        let (name, value) = element?;
        match changes.get(name)? {
            None => merged.append(name, value),
            Some(RawBsonRef::Null) => {}
            Some(changed) => merged.append(name, changed),
        }
    }
    for element in changes {
        let (name, value) = element?;
        if value != RawBsonRef::Null && options.get(name)?.is_none() {
            merged.append(name, value);
        }
    }
    Ok(merged)
}

/// Applies the index change of a `collMod`, after its collection options have been applied.
fn change_index(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    options_before: &RawDocument,
    change: &IndexChange,
    changes_options: bool,
) -> Result<CatalogReply, Stop> {
    let index = collection
        .index(&change.name)
        .ok_or_else(|| CommandError::IndexNotFound {
            message: format!(
                "cannot find index {} for ns {}",
                change.name, collection.namespace
            ),
        })?;
    if collection.time_series().is_some()
        && (change.unique.is_some() || change.prepare_unique.is_some())
    {
        let message = "Unique indexes are not supported on time-series collections".to_owned();
        return Err(CommandError::InvalidOptions { message }.into());
    }
    let before = IndexBefore {
        hidden: index.hidden,
        unique: index.unique,
        prepare_unique: index.prepares_unique(),
        expire_after_seconds: index.expire_after_seconds,
    };
    let mut changed =
        uniqueness::change(overlay, IndexEntry::clone(index), change, changes_options)?;
    if let Some(hidden) = change.hidden {
        if index.is_primary_key() {
            return Err(document::DocumentError::bad_value("can't hide _id index").into());
        }
        changed = changed.with_hidden(hidden)?;
    }
    if let Some(seconds) = change.expire_after_seconds {
        let refused = if index.is_primary_key() {
            Some("the _id field does not support TTL indexes")
        } else if collection.time_series().is_some() && index.expire_after_seconds.is_none() {
            Some("use the collection option expireAfterSeconds for a time-series collection")
        } else if index.fields.len() != 1 {
            Some("TTL indexes are single-field indexes, compound indexes do not support TTL")
        } else {
            None
        };
        let refused = match index.kind.is_ordered() {
            true => refused.map(str::to_owned),
            false => Some(index.kind.cannot_expire()),
        };
        if let Some(message) = refused {
            return Err(CommandError::InvalidOptions { message }.into());
        }
        changed = changed.expiring_after(seconds);
    }
    let needs_shadow = change.prepare_unique == Some(true) && !index.unique
        || change.unique == Some(false) && index.unique;
    let building = changed.unfinished_ids().next().filter(|_| needs_shadow);
    // A uniqueness change that must first build a shadow (`catalog/shadow.rs`) emits its change
    // event later, when it takes effect.
    if building.is_none() || changes_options || changed.spec != index.spec {
        overlay
            .changes
            .modify_index(collection, options_before, index, &changed);
    }
    if changed.spec != index.spec || changed.shadow != index.shadow {
        overlay.put_collection(collection.with_index_replacing(index.id, changed));
    }
    Ok(CatalogReply::Modified {
        index_before: Some(before),
        building,
    })
}

pub(super) fn drop_collection(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
) -> Result<CatalogReply, Stop> {
    let collection = overlay.existing(namespace)?;
    overlay.drop_collection(&collection);
    overlay.changes.drop_collection(&collection);
    Ok(CatalogReply::Dropped {
        indexes: collection.reported_index_count(),
    })
}

pub(super) fn drop_database(overlay: &mut Overlay<'_>, database: &str) -> CatalogReply {
    let collections: Vec<_> = overlay
        .catalog()
        .collections_of(database)
        .cloned()
        .collect();
    for collection in &collections {
        overlay.drop_collection(collection);
        overlay.changes.drop_collection(collection);
    }
    if !collections.is_empty() {
        overlay.changes.drop_database(database);
    }
    CatalogReply::DatabaseDropped {
        collections: collections.len() as u32,
    }
}

pub(super) fn rename_collection(
    overlay: &mut Overlay<'_>,
    from: &Namespace,
    to: Namespace,
    drop_target: bool,
) -> Result<CatalogReply, Stop> {
    let collection = existing_collection(overlay, from)?;
    validate_namespace_in(&to, overlay.edition)?;
    validate_renamed(from)?;
    validate_renamed(&to)?;
    if *from == to {
        return Err(CommandError::IllegalOperation {
            message: "Can't rename a collection to itself".to_owned(),
        }
        .into());
    }
    if from.database != to.database {
        check_move(overlay, &collection, &to)?;
    }
    let target = overlay.collection(&to);
    if let Some(target) = &target {
        if !drop_target || target.is_view() {
            return Err(CommandError::NamespaceExists { namespace: to }.into());
        }
        overlay.drop_collection(target);
    }
    overlay.changes.rename(&collection, &to, target.as_deref());
    overlay.put_collection(CollectionEntry {
        namespace: to,
        ..CollectionEntry::clone(&collection)
    });
    Ok(CatalogReply::Renamed)
}

/// Checks a rename into another database. No stored key has a database's name, so only the catalog
/// changes, but the definition must remain valid there.
fn check_move(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
    to: &Namespace,
) -> Result<(), CommandError> {
    // Earlier releases logged such a rename and rejected it here, so its replay must fail too.
    if overlay.format_level < FEATURE_LEVEL_MOVES {
        let what = "renaming a collection into another database".to_owned();
        return Err(CommandError::NotSupported { what });
    }
    if collection.namespace.database == "local" || to.database == "local" {
        let message = "cannot rename a collection into or out of the database 'local'".to_owned();
        return Err(CommandError::IllegalOperation { message });
    }
    let option = |name| collection.options.get_document(name);
    let has_rules = option("validator").is_ok_and(|it| !it.is_empty())
        || option("changeStreamPreAndPostImages")
            .is_ok_and(|it| it.get_bool("enabled").unwrap_or(false));
    if has_rules && INTERNAL_DATABASES.contains(&to.database.as_str()) {
        let message = format!(
            "validators and change stream images are not allowed in the internal database '{}'",
            to.database
        );
        return Err(CommandError::InvalidOptions { message });
    }
    // A synonym source is named relative to the database. After the rename, searches would reveal
    // another collection, which the index's author may not be allowed to read.
    for index in &collection.search_indexes {
        let mut lists = raw::elements(&index.definition).filter(|it| it.name == "synonyms");
        if lists.any(|it| it.value().as_array().is_some_and(|list| !list.is_empty())) {
            let message = format!(
                "the search index '{}' reads synonyms from the database '{}'; remove them from \
                 its definition before the rename",
                index.name, collection.namespace.database
            );
            return Err(CommandError::IllegalOperation { message });
        }
    }
    Ok(())
}

/// Renames a collection. It inherits the search indexes of the collection that it replaces.
pub(super) fn publish_collection(
    overlay: &mut Overlay<'_>,
    from: &Namespace,
    to: &Namespace,
    drop_target: bool,
) -> Result<CatalogReply, Stop> {
    let replaced = overlay.collection(to);
    let reply = rename_collection(overlay, from, to.clone(), drop_target)?;
    if let Some(replaced) = replaced {
        search_indexes::inherit(overlay, to, &replaced)?;
    }
    Ok(reply)
}

pub(super) fn create_indexes(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    specs: &[RawDocumentBuf],
) -> Result<CatalogReply, Stop> {
    let requests = specs
        .iter()
        .map(|spec| parse_index_spec(spec, overlay.edition))
        .collect::<Result<Vec<_>, CommandError>>()?;
    level_checks::new_indexes(overlay, &requests)?;
    let created_collection = overlay.collection(namespace).is_none();
    let mut collection = ensure_collection(overlay, namespace)?;
    if collection.is_view() {
        return Err(CommandError::NotOnView {
            namespace: namespace.clone(),
        }
        .into());
    }
    let indexes_before = collection.reported_index_count();
    let empty = created_collection || is_empty(overlay, &collection)?;
    let (mut building, mut started, mut ready) = (Vec::new(), Vec::new(), Vec::new());
    for request in requests {
        if let Some(series) = collection.time_series() {
            series.check_index(&request, collection.collation.as_ref())?;
        }
        let request = request.of_collection(&collection)?;
        let id = match request.existing(&collection)? {
            Some(id) => id,
            None => {
                let (changed, id) = add_index(overlay, &collection, request, empty)?;
                collection = changed;
                let added = collection.index_by_id(id).filter(|_| empty);
                ready.extend(added.map(|index| index.spec.clone()));
                started.extend((!empty).then_some(id));
                id
            }
        };
        if let Some(index) = collection.index_by_id(id) {
            // Report an unfinished shadow (`catalog/shadow.rs`) only if the index has
            // `prepareUnique`; any other shadow is being built by a `collMod`.
            let is_asked_for = |unfinished: &u32| *unfinished == id || index.prepares_unique();
            building.extend(index.unfinished_ids().filter(is_asked_for));
        }
    }
    if !ready.is_empty() {
        overlay.changes.create_indexes(&collection, &ready);
    }
    Ok(CatalogReply::IndexesCreated {
        created_collection,
        indexes_before,
        indexes_after: collection.reported_index_count(),
        building,
        started,
    })
}

fn add_index(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    request: IndexRequest,
    empty: bool,
) -> Result<(Arc<CollectionEntry>, u32), Stop> {
    if collection.indexes.len() >= INDEXES_PER_COLLECTION_MAX {
        return Err(CommandError::CannotCreateIndex {
            message: format!(
                "add index fails, too many indexes for {} key:{}",
                collection.namespace,
                display::document(&request.key)
            ),
        }
        .into());
    }
    let id = overlay.catalog_mut().take_index_id();
    let state = if empty {
        IndexState::Ready
    } else {
        IndexState::Building {
            scanned: None,
            complete: false,
        }
    };
    let is_per_series = request.per_series == Some(true);
    let mut index = request.into_entry(id, state);
    if index.kind.is_ordered() {
        index.types = StoredTypes::at_level(overlay.format_level);
    }
    index.records_ambiguous_names =
        overlay.new_indexes_have_types() && matches!(index.kind, IndexKind::Wildcard(_));
    if is_per_series {
        let take_id = || overlay.catalog_mut().take_index_id();
        index.per_series = collection
            .time_series()
            .and_then(|series| SeriesIndex::of(series, &index, take_id));
        if index.per_series.is_none() {
            let message = "'perSeries' needs an ascending or descending index on meta fields of a time series, \
                           optionally followed by the time field, that is neither sparse nor partial".to_owned();
            return Err(CommandError::CannotCreateIndex { message }.into());
        }
    }
    if index.prepares_unique() {
        index.shadow = Some(Shadow::new(overlay.catalog_mut().take_index_id(), empty));
    }
    Ok((overlay.put_collection(collection.with_index(index)), id))
}

fn is_empty(overlay: &Overlay<'_>, collection: &CollectionEntry) -> Result<bool, Stop> {
    let prefix = keyspace::documents_prefix(collection.id);
    let end = keyspace::prefix_end(&prefix);
    let mut documents =
        overlay.range_before(Bound::Included(&prefix), end.as_ref().map(Vec::as_slice));
    match documents.next() {
        Some(Ok(_)) => Ok(false),
        Some(Err(fault)) => Err(Stop::Fault(fault)),
        None => Ok(true),
    }
}

pub(super) fn drop_indexes(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    selection: &IndexSelection,
) -> Result<CatalogReply, Stop> {
    let mut collection = existing_collection(overlay, namespace)?;
    let indexes_before = collection.reported_index_count();
    let mut gone = Vec::new();
    for id in selected(&collection, selection)? {
        // An index of an unfinished build has had no `createIndexes` event, so it gets no
        // `dropIndexes` event either.
        let index = collection.index_by_id(id).filter(|it| it.build.is_none());
        gone.extend(index.map(|index| index.spec.clone()));
        collection = drop_index(overlay, &collection, id);
    }
    if !gone.is_empty() {
        overlay.changes.drop_indexes(&collection, &gone);
    }
    Ok(CatalogReply::IndexesDropped { indexes_before })
}

/// Removes an index and the other indexes of its build from the catalog. `Reclaim` deletes their
/// entries later.
pub(super) fn drop_index(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index_id: u32,
) -> Arc<CollectionEntry> {
    let mut remaining = collection.clone();
    let named = collection.index_by_id(index_id).into_iter();
    for index in named.flat_map(|index| collection.build_members(index)) {
        overlay.mark_dropped(DroppedSpace::Index(index.id));
        uniqueness::drop_shadow(overlay, index);
        series_entries::drop_all(overlay, index);
        remaining = remaining.without_index(index.id);
    }
    overlay.put_collection(remaining)
}

fn selected(
    collection: &CollectionEntry,
    selection: &IndexSelection,
) -> Result<Vec<u32>, CommandError> {
    let droppable = |index: &crate::catalog::IndexEntry| {
        if index.is_primary_key() {
            Err(CommandError::InvalidOptions {
                message: "cannot drop _id index".to_owned(),
            })
        } else {
            Ok(index.id)
        }
    };
    match selection {
        IndexSelection::All => Ok(collection
            .indexes
            .iter()
            .filter(|index| !index.is_primary_key())
            .map(|index| index.id)
            .collect()),
        IndexSelection::Names(names) => {
            let mut ids = Vec::new();
            for name in names {
                let index = collection
                    .index(name)
                    .ok_or_else(|| CommandError::IndexNotFound {
                        message: format!("index not found with name [{name}]"),
                    })?;
                let id = droppable(index)?;
                if !ids.contains(&id) {
                    ids.push(id);
                }
            }
            Ok(ids)
        }
        IndexSelection::Key(key) => {
            let index = collection
                .indexes
                .iter()
                .find(|index| index.key == *key)
                .ok_or_else(|| CommandError::IndexNotFound {
                    message: format!("can't find index with key: {}", display::document(key)),
                })?;
            Ok(vec![droppable(index)?])
        }
    }
}
