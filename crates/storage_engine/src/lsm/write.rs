//! Writes batches to the active memtable, or beside it as sorted batches.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::sorted_batch::SortedBatch;
use super::view::View;
use super::{LsmEngine, MARKER_KEY, Writer, key_limit, memtable, write_marker};
use crate::SortedEntries;
use crate::engine::{Batch, Version};

/// A sorted batch needs one entry for this many bytes of a full memtable. Reads search each batch, so
/// a memtable must have few.
const MEMTABLE_BYTES_PER_SORTED_ENTRY: u64 = 1 << 10;
const SORTED_BATCHES_MAX: usize = 16;

impl LsmEngine {
    pub(super) fn write_to_memtable(&self, version: Version, batch: &Batch) {
        let entries = batch
            .iter()
            .map(|(key, value)| (&key[..], value.as_deref()));
        let (_writer, view) = self.begin_write(version, entries.clone());
        view.active.insert(version, entries);
    }

    pub(super) fn write_beside_memtable(&self, version: Version, mut entries: SortedEntries) {
        let puts = entries.iter().map(|(key, value)| (key, Some(value)));
        let (_writer, view) = self.begin_write(version, puts.clone());
        let entries_min = self.shared.options.memtable_bytes / MEMTABLE_BYTES_PER_SORTED_ENTRY;
        if (entries.len() as u64) < entries_min.max(1) {
            return view.active.insert(version, puts);
        }
        drop(puts);
        // Keys that the memtable has must go there; see the invariant of `sorted_batch`.
        let next = entries.key(0).and_then(|first| view.active.seek(first));
        if next.is_some_and(|at| Some(view.active.key(at)) <= entries.last_key()) {
            let is_new = |&(key, value): &(&[u8], &[u8])| {
                let old = view.active.get(key, memtable::hash(key), Version::MAX);
                if old.is_some() {
                    view.active.insert(version, [(key, Some(value))]);
                }
                old.is_none()
            };
            let new = entries.iter().filter(is_new).collect();
            entries = new;
        }
        // `rotate` ignores an empty memtable.
        write_marker(&view, version);
        let batch = SortedBatch { version, entries };
        self.shared.views.add_batch(batch);
        if view.active_batches.len() + 1 >= SORTED_BATCHES_MAX {
            self.shared.want_early_flush();
        }
    }

    fn begin_write<'e>(
        &self,
        version: Version,
        entries: impl Iterator<Item = (&'e [u8], Option<&'e [u8]>)> + Clone,
    ) -> (MutexGuard<'_, Writer>, Arc<View>) {
        let mut writer = self.shared.writer.lock();
        writer.advance_to(version);
        // Only `rotate` replaces the active memtable, and it takes the same lock.
        let view = self.shared.views.current();
        for (key, _) in entries.clone() {
            assert!(
                *key > MARKER_KEY[..],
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
        let puts = entries.filter(|(_, value)| value.is_some());
        self.shared.dead_ranges.cut(puts.map(|(key, _)| key));
        (writer, view)
    }
}
