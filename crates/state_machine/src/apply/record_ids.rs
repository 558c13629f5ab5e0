//! The counter that numbers the documents of a collection in insertion order. Record ids begin at
//! 1 and are never reused.
//!
//! A transaction continues its snapshot's counter in its own view. Those ids are provisional: its
//! commit inserts the documents again, in the same order.

use storage_engine::{Slice, StorageFault};

use super::overlay::Overlay;
use crate::catalog::damaged;
use crate::keyspace;

/// The record id that the next document of the collection gets.
pub(crate) fn next_record_id(
    collection_id: u32,
    read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
) -> Result<u64, StorageFault> {
    let Some(stored) = read(&keyspace::next_record_id_key(collection_id))? else {
        return Ok(1);
    };
    let bytes = stored[..].try_into();
    let bytes = bytes.map_err(|error| damaged("reading the next record id", error))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Like `next_record_id`, within a command, which keeps the counter in memory until [`store`].
pub(super) fn next(overlay: &Overlay<'_>, collection_id: u32) -> Result<u64, StorageFault> {
    match overlay.next_record_id {
        Some((id, next)) if id == collection_id => Ok(next),
        _ => next_record_id(collection_id, |key| overlay.get(key)),
    }
}

/// Advances the counter past `record_id`.
pub(super) fn consume(overlay: &mut Overlay<'_>, collection_id: u32, record_id: u64) {
    if overlay
        .next_record_id
        .is_some_and(|(id, _)| id != collection_id)
    {
        store(overlay);
    }
    overlay.next_record_id = Some((collection_id, record_id + 1));
}

/// Writes the counter that the command has advanced.
pub(super) fn store(overlay: &mut Overlay<'_>) {
    if let Some((collection_id, next)) = overlay.next_record_id.take() {
        let key = keyspace::next_record_id_key(collection_id);
        overlay.put(key, next.to_be_bytes().to_vec());
    }
}
