//! Maintains the `CappedWindow` of a capped collection: its size and the position of its oldest
//! document.

use std::ops::Bound;

use storage_engine::Slice;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{CappedWindow, CollectionEntry, damaged};
use crate::keyspace;

/// Updates the window for an inserted or replaced document.
pub(super) fn count_write(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    documents: i64,
    bytes: i64,
) -> Result<(), Stop> {
    if collection.cap().is_some() && (documents, bytes) != (0, 0) {
        let mut window = read(overlay, collection)?;
        window.documents = window.documents.saturating_add_signed(documents);
        window.bytes = window.bytes.saturating_add_signed(bytes);
        store(overlay, collection, window);
    }
    Ok(())
}

/// Updates the window for the removal of the document at `key`, and advances the head if that needs
/// no scan.
pub(super) fn count_removal(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    key: &[u8],
    bytes: usize,
) -> Result<(), Stop> {
    if collection.cap().is_none() {
        return Ok(());
    }
    let mut window = read(overlay, collection)?;
    window.documents = window.documents.saturating_sub(1);
    window.bytes = window.bytes.saturating_sub(bytes as u64);
    if window.documents == 0 {
        window.head = overlay.next_record_id(collection.id).or_fault()?;
    } else if keyspace::record_id(key) == Some(window.head) {
        window.head += 1;
    }
    store(overlay, collection, window);
    Ok(())
}

/// Returns the oldest document. It is normally at the head; if a client has deleted that document,
/// the head is moved past the gap, so that the gap's tombstones are scanned only once.
pub(super) fn oldest(
    overlay: &mut Overlay<'_>,
    collection: &CollectionEntry,
    mut window: CappedWindow,
) -> Result<(Vec<u8>, Slice), Stop> {
    let head = keyspace::record_key(collection.id, window.head);
    if let Some(stored) = overlay.get(&head).or_fault()? {
        return Ok((head, stored));
    }
    let end = keyspace::prefix_end(&keyspace::documents_prefix(collection.id));
    let first = overlay.first_in(Bound::Excluded(&head), end.as_ref().map(Vec::as_slice));
    let missing = || {
        let detail = "a capped collection has fewer documents than it has counted";
        Stop::Fault(damaged("evicting a document", detail))
    };
    let (key, stored) = first.or_fault()?.ok_or_else(missing)?;
    window.head = keyspace::record_id(&key).ok_or_else(missing)?;
    store(overlay, collection, window);
    Ok((key, stored))
}

pub(super) fn read(
    overlay: &Overlay<'_>,
    collection: &CollectionEntry,
) -> Result<CappedWindow, Stop> {
    CappedWindow::read(collection.id, |key| overlay.get(key)).or_fault()
}

fn store(overlay: &mut Overlay<'_>, collection: &CollectionEntry, window: CappedWindow) {
    overlay.put(keyspace::capped_window_key(collection.id), window.encode());
}
