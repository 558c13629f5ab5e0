//! Applies the `collMod` options `prepareUnique`, `unique` and `forceNonUnique`.
//!
//! `prepareUnique: true` and `forceNonUnique` start building a *shadow*, a copy of the index's
//! entries in the opposite (unique or non-unique) layout; see `catalog/shadow.rs`. They take effect
//! in the command that completes the shadow: the `collMod` itself for a small index, otherwise an
//! `IndexBuildChunk` for the shadow's id. All progress is stored in the catalog, so a new leader
//! can resume the copy.

use std::ops::Bound;

use super::overlay::Overlay;
use super::{OrFault, Stop, shadow_entries};
use crate::catalog::{CollectionEntry, IndexEntry, Shadow, ShadowState};
use crate::command::IndexChange;
use crate::error::CommandError;
use crate::keyspace::{self, DroppedSpace};
use crate::limits::INDEX_BUILD_CHUNK_MAX;
use crate::reply::IndexBuildProgress;

/// Returns `index` with the uniqueness options of `change` applied. The caller stores it in the
/// catalog.
pub(super) fn change(
    overlay: &mut Overlay<'_>,
    index: IndexEntry,
    change: &IndexChange,
    changes_options: bool,
) -> Result<IndexEntry, Stop> {
    if !index.is_ready() && (change.unique.is_some() || change.prepare_unique.is_some()) {
        let message = format!("index {} is still being built", change.name);
        return Err(CommandError::IndexNotFound { message }.into());
    }
    // Ignore options that change nothing: as in MongoDB, they do not conflict with other options.
    let unique = change.unique.filter(|unique| *unique != index.unique);
    let prepare = change.prepare_unique.filter(|prepare| {
        let is_so = if *prepare {
            index.enforcing_shadow().is_some()
        } else {
            index.shadow.is_none()
        };
        !index.unique && !is_so
    });
    let changes_more = changes_options
        || change.unique.is_some()
        || change.hidden.is_some()
        || change.expire_after_seconds.is_some();
    match (prepare, unique) {
        (Some(_), _) if changes_more => Err(CommandError::InvalidOptions {
            message: "prepareUnique cannot be combined with any other modification.".to_owned(),
        }
        .into()),
        (Some(false), _) => {
            drop_shadow(overlay, &index);
            Ok(index.with_prepare_unique(None))
        }
        (_, Some(false)) if index.is_primary_key() => {
            let message = "the _id index cannot be made non-unique";
            Err(document::DocumentError::location(9037800, message).into())
        }
        (Some(true), _) | (_, Some(false)) => start(overlay, index),
        (_, Some(true)) => make_unique(overlay, index),
        (None, None) => Ok(index),
    }
}

/// Applies one `IndexBuildChunk` to the shadow of `index`.
pub(super) fn chunk(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    index: &IndexEntry,
    limit: u32,
) -> Result<IndexBuildProgress, Stop> {
    let changed = copy(overlay, index.clone(), limit)?;
    let is_done = changed.unfinished_ids().next().is_none();
    if changed.spec != index.spec {
        let options = &collection.options;
        overlay
            .changes
            .modify_index(collection, options, index, &changed);
    }
    if changed.shadow != index.shadow {
        overlay.put_collection(collection.with_index_replacing(index.id, changed));
    }
    Ok(if is_done {
        IndexBuildProgress::Ready
    } else {
        IndexBuildProgress::More
    })
}

/// Marks the shadow of `index`, if it has one, as dropped. `Reclaim` deletes its entries later.
pub(super) fn drop_shadow(overlay: &mut Overlay<'_>, index: &IndexEntry) {
    if let Some(id) = index.shadow_id() {
        overlay.mark_dropped(DroppedSpace::Index(id));
    }
}

fn start(overlay: &mut Overlay<'_>, mut index: IndexEntry) -> Result<IndexEntry, Stop> {
    index.kind.check_shadow()?;
    if index.shadow.is_none() {
        let id = overlay.catalog_mut().take_index_id();
        index.shadow = Some(Shadow::new(id, false));
    }
    copy(overlay, index, INDEX_BUILD_CHUNK_MAX)
}

fn make_unique(overlay: &mut Overlay<'_>, index: IndexEntry) -> Result<IndexEntry, Stop> {
    index.check_unique_conversion()?;
    let shadow = index.enforcing_shadow().expect("the check has found it");
    if shadow_entries::shared_keys(overlay, shadow)? > 0 {
        return Err(CommandError::CannotConvertIndexToUnique.into());
    }
    let shadow_id = shadow.id;
    Ok(swap_layout(overlay, index, shadow_id))
}

fn swap_layout(overlay: &mut Overlay<'_>, index: IndexEntry, shadow_id: u32) -> IndexEntry {
    overlay.mark_dropped(DroppedSpace::Index(index.id));
    index.into_other_layout(shadow_id)
}

/// Copies up to `limit` more entries to the shadow, and returns the updated `index`.
fn copy(overlay: &mut Overlay<'_>, mut index: IndexEntry, limit: u32) -> Result<IndexEntry, Stop> {
    // Wait until the index is ready: its build may write an entry twice, which the shadow would
    // count twice.
    let Some(mut shadow) = index.shadow.clone().filter(|_| index.is_ready()) else {
        return Ok(index);
    };
    let ShadowState::Copying { mut last } = shadow.state.clone() else {
        return Ok(index);
    };
    let prefix = keyspace::index_prefix(index.id);
    let end = keyspace::prefix_end(&prefix);
    let from = Bound::Excluded(last.as_slice().max(&prefix[..]));
    let entries = overlay.range_before(from, end.as_ref().map(Vec::as_slice));
    for (copied, entry) in (0..).zip(entries) {
        if copied == limit {
            shadow.state = ShadowState::Copying { last };
            index.shadow = Some(shadow);
            return Ok(index);
        }
        let (key, value) = entry.or_fault()?;
        let parts = keyspace::index_entry_parts(index.unique, &key, &value);
        let parts = parts.ok_or_else(shadow_entries::corrupt)?;
        shadow_entries::write(overlay, &index, &shadow, parts, true)?;
        last = key.to_vec();
    }
    if index.unique {
        return Ok(swap_layout(overlay, index, shadow.id));
    }
    shadow.state = ShadowState::Complete;
    Ok(index.with_prepare_unique(Some(shadow)))
}
