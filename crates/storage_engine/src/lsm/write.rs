//! Writes batches to the active memtable, or beside it as sorted batches.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::sorted_batch::SortedBatch;
use super::view::View;
use super::{LsmEngine, MARKER_KEY, Writer, key_limit, memtable, write_marker};
use crate::engine::{Batch, Version};

/// A sorted batch needs one entry for this many bytes of a full memtable. Reads search each batch, so
/// a memtable must have few.
const MEMTABLE_BYTES_PER_SORTED_ENTRY: u64 = 1 << 10;
const SORTED_BATCHES_MAX: usize = 16;

impl LsmEngine {
    pub(super) fn write_to_memtable(&self, version: Version, batch: &Batch) {
        let (_writer, view) = self.begin_write(version, batch);
        let entries = batch
            .iter()
            .map(|(key, value)| (&key[..], value.as_deref()));
        view.active.insert(version, entries);
    }

    pub(super) fn write_beside_memtable(&self, version: Version, batch: &Batch) {
        if (batch.len() as u64)
            < self.shared.options.memtable_bytes / MEMTABLE_BYTES_PER_SORTED_ENTRY
        {
            return self.write_to_memtable(version, batch);
        }
        let (_writer, view) = self.begin_write(version, batch);
        let is_new = |key| {
            view.active
                .get(key, memtable::hash(key), Version::MAX)
                .is_none()
        };
        let mut sorted = Vec::with_capacity(batch.len());
        for (key, value) in batch {
            match value.as_deref() {
                Some(value) if is_new(key) => sorted.push((&key[..], value)),
                value => view.active.insert(version, [(&key[..], value)]),
            }
        }
        // `rotate` ignores an empty memtable.
        write_marker(&view, version);
        self.shared
            .views
            .add_batch(SortedBatch::new(version, &sorted));
        if view.active_batches.len() + 1 >= SORTED_BATCHES_MAX {
            self.shared.want_early_flush();
        }
    }

    fn begin_write(&self, version: Version, batch: &Batch) -> (MutexGuard<'_, Writer>, Arc<View>) {
        let mut writer = self.shared.writer.lock();
        writer.advance_to(version);
        // Only `rotate` replaces the active memtable, and it takes the same lock.
        let view = self.shared.views.current();
        for (key, _) in batch {
            assert!(
                key[..] > MARKER_KEY[..],
                "a key is not empty and not the engine's own"
            );
            assert!(
                key_limit::can_be_stored(key),
                "a key of {} bytes is longer than any may be",
                key.len()
            );
        }
        // Remove the keys from the cached tombstone ranges before inserting them. Otherwise a scan
        // could skip a key that already has a value in the memtable.
        let puts = batch.iter().filter(|(_, value)| value.is_some());
        self.shared.dead_ranges.cut(puts.map(|(key, _)| &key[..]));
        (writer, view)
    }
}
