//! Reads whole collections and indexes in batches, on threads that the caller provides, and reports
//! the progress.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use storage_engine::{Slice, StorageFault};

use super::EntryScan;

/// A batch ends after this many bytes.
const BATCH_BYTES: usize = 256 << 10;
/// A batch also ends after this many entries, because each can keep a whole block in memory.
const BATCH_ENTRIES: usize = 1_024;
/// Batches above this size are processed by one thread at a time, which bounds the memory for large
/// documents.
const SHARED_BATCH_BYTES_MAX: usize = 2 * BATCH_BYTES;
/// One in this many index entries is also read with a point lookup, which is often enough to test
/// every partition of a Bloom filter.
const LOOKUP_INTERVAL: usize = 256;

/// A function that calls a step repeatedly, on any number of threads, until the step returns false.
/// It returns once all calls have finished.
pub type Repeat<'a> = &'a (dyn Fn(&(dyn Fn() -> bool + Sync)) + Sync);

pub(super) type Batch = [(Slice, Slice)];

/// The threads and the progress reporting that a series of scans shares. The default is serial,
/// reports nothing and looks up every index entry.
pub struct FullScan<'a> {
    repeat: Repeat<'a>,
    report: &'a (dyn Fn(u64, u64) + Sync),
    done_bytes: AtomicU64,
    total_bytes: AtomicU64,
    /// One in this many index entries is also read with a point lookup, because a scan alone would
    /// not detect a corrupt Bloom filter.
    pub(super) lookup_interval: usize,
}

impl<'a> FullScan<'a> {
    /// `report` is called with the bytes read so far and `total_bytes`, which may be an estimate.
    pub fn new(
        repeat: Repeat<'a>,
        total_bytes: u64,
        report: &'a (dyn Fn(u64, u64) + Sync),
    ) -> Self {
        report(0, total_bytes);
        FullScan {
            repeat,
            report,
            done_bytes: AtomicU64::new(0),
            total_bytes: AtomicU64::new(total_bytes),
            lookup_interval: LOOKUP_INTERVAL,
        }
    }

    /// Replaces `estimated_bytes` of the expected total with the actual `bytes`.
    pub(super) fn correct_total(&self, estimated_bytes: u64, bytes: u64) {
        let others = self
            .total_bytes
            .load(Relaxed)
            .saturating_sub(estimated_bytes);
        self.total_bytes
            .store(others.saturating_add(bytes), Relaxed);
    }

    /// Passes each batch to `in_order`, one at a time, and then to `in_parallel`.
    pub(super) fn read(
        &self,
        entries: EntryScan,
        in_order: impl FnMut(&Batch) + Send,
        in_parallel: impl Fn(&Batch) -> Result<(), StorageFault> + Sync,
    ) -> Result<(), StorageFault> {
        let (source, in_order) = (Mutex::new(entries.fuse()), Mutex::new(in_order));
        let fault = Mutex::new(None);
        let step = || {
            let mut source = source.lock();
            let (mut batch, mut bytes) = (Vec::new(), 0);
            let is_full =
                |batch: &Batch, bytes| bytes >= BATCH_BYTES || batch.len() == BATCH_ENTRIES;
            while !is_full(&batch, bytes)
                && let Some((key, value)) = source.next().transpose()?
            {
                bytes += key.len() + value.len();
                batch.push((key, value));
            }
            let done = self.done_bytes.fetch_add(bytes as u64, Relaxed) + bytes as u64;
            (self.report)(done, done.max(self.total_bytes.load(Relaxed)));
            // Lock `in_order` before releasing `source`, so that batches reach it in the order of
            // the scan.
            let mut in_order = in_order.lock();
            let _source = (bytes > SHARED_BATCH_BYTES_MAX).then_some(source);
            in_order(&batch);
            drop(in_order);
            in_parallel(&batch).map(|()| is_full(&batch, bytes))
        };
        (self.repeat)(&|| {
            let is_sound = fault.lock().is_none();
            is_sound
                && step().unwrap_or_else(|error| {
                    fault.lock().get_or_insert(error);
                    false
                })
        });
        fault.into_inner().map_or(Ok(()), Err)
    }
}

impl Default for FullScan<'_> {
    fn default() -> Self {
        FullScan {
            lookup_interval: 1,
            ..Self::new(&|step| while step() {}, 0, &|_, _| {})
        }
    }
}
