//! The compaction of graphs, checkpoints, and the deletion of files.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::MutexGuard;
use platform::panics::{self, Panic};

use crate::backlog::Coverage;
use crate::checkpoint::{Checkpoint, Position};
use crate::files::EXTENSION;
use crate::index::{Contents, Failure, Index, Phase, Work};
use crate::indexes::SearchIndexes;

/// An index is not compacted for less garbage than this.
const GARBAGE_BYTES_MIN: u64 = 4 << 10;
/// A checkpoint rewrites all of an index that is in memory, so the minimum interval applies only once
/// `1 / CHECKPOINT_SHARE` of the documents have changed, or the list of files has.
const CHECKPOINT_SHARE: usize = 10;
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The checkpoint interval while fewer than `1 / CHECKPOINT_SHARE` of the documents have changed.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(600);

impl SearchIndexes {
    /// Compacts an index and writes its checkpoint, if either is due.
    pub(crate) fn maintain(&self, index: &Index, now: Duration) {
        let work = &mut index.work.lock();
        let maintained = panics::catch(|| {
            self.compact(index, work);
            if is_checkpoint_due(index, work, now) {
                self.checkpoint(index, work, now);
            }
        });
        if let Err(panic) = maintained {
            self.fail_after_panic(index, work, &panic);
        }
    }

    pub(crate) fn fail_after_panic(&self, index: &Index, work: &mut Work, panic: &Panic) {
        index.discard(work, Some(Failure::Panic));
        let index = self.describe(index);
        let message = format!("{index} failed after {panic}. This is a bug: please report it");
        self.host.warn(message);
    }

    pub(crate) fn delete_unused_files(&self) {
        self.store.cache.evict_closed_files();
        self.report_deletion(self.store.delete_unused_files());
        let mut registry = self.registry.lock();
        if std::mem::replace(&mut registry.are_files_current, true) {
            return;
        }
        drop(registry);
        // The registry is read after the directory, as a search can build a new index meanwhile.
        let names = LazyCell::new(|| {
            BTreeSet::from_iter(self.registry.lock().indexes().map(|it| it.file_name()))
        });
        let is_wanted = |name: &str| {
            name.split_inclusive(EXTENSION)
                .next()
                .is_some_and(|it| names.contains(it))
        };
        self.report_deletion(self.store.retain_files(&is_wanted));
    }

    /// Deletes what an earlier process has written for an index after its checkpoint, whose own files
    /// are in use by now.
    pub(crate) fn delete_unsaved_files(&self, index: &Index) {
        let prefix = format!("{}.", index.file_name());
        let is_wanted = |name: &str| !name.starts_with(&prefix) || self.is_closed();
        self.report_deletion(self.store.retain_files(&is_wanted));
    }

    fn report_deletion(&self, result: io::Result<()>) {
        if let Err(error) = result {
            self.host.warn(format!(
                "cannot delete unused files of search indexes: {error}"
            ));
        }
    }

    fn compact(&self, index: &Index, work: &Work) {
        // Compaction renumbers the documents, which would invalidate the numbers that a scan holds.
        let (Phase::Following, Contents::Graph(graph)) = (&work.phase, index.contents()) else {
            return;
        };
        let (live, garbage) = (index.live_bytes(), index.garbage_bytes());
        if garbage < GARBAGE_BYTES_MIN.max(live / 10) {
            return;
        }
        // Compaction needs room for a copy of the live data. It is cheaper to wait for more
        // garbage, unless that room is running out.
        let free = self.room_for_graphs().max(0) as u64;
        if free < live || (garbage < live / 2 && free > live + live / 2) {
            return;
        }
        // The caller holds the work lock, so no writer can queue behind this read lock and block
        // searches.
        self.divide_memory(live);
        let compacted = graph.read().compacted(&|| self.is_closed());
        if let Some(compacted) = compacted {
            index.replace_contents(compacted.into());
        }
    }

    fn checkpoint(&self, index: &Index, work: &mut MutexGuard<'_, Work>, now: Duration) {
        // A removal may have missed its document, and a restart would forget the fault.
        if index
            .contents()
            .segments()
            .is_some_and(|it| it.fault().is_some())
        {
            return;
        }
        (work.saved_at, work.wants_checkpoint) = (Some(now), false);
        let checkpoint = Checkpoint {
            position: self.position(index),
            graph_ratio: work.graph_ratio,
            contents: index.contents(),
        };
        let mut encode = |out: &mut dyn Write| {
            let stop = || self.is_closed();
            checkpoint.write(index, &mut Stoppable { out, stop })
        };
        let (name, unsaved) = (index.file_name(), work.unsaved);
        // Searches may add segments meanwhile. Only this thread changes a graph.
        match MutexGuard::unlocked(work, || {
            self.store
                .files
                .replace(&name, index.memory_bytes(), &mut encode)
        }) {
            Ok(bytes) => {
                index.gauges.checkpoint_bytes.store(bytes, Relaxed);
                work.saved_files = checkpoint.contents.files().cloned().collect();
                work.unsaved = work.unsaved.saturating_sub(unsaved);
            }
            Err(_) if self.is_closed() => {}
            Err(error) => {
                // The space of merged segments matters more than a quick start.
                work.saved_files.clear();
                // Back off, so that a full disk does not cause a retry and a warning every few
                // seconds.
                work.saved_at = Some(now + CHECKPOINT_INTERVAL_MAX);
                self.host.warn(format!(
                    "{}: cannot write {name} ({error}); searches are not affected, but the next \
                     start will index more documents",
                    self.describe(index)
                ));
            }
        }
    }

    fn position(&self, index: &Index) -> Option<Position> {
        let registry = self.registry.lock();
        let backlog = index.backlog.lock();
        (backlog.coverage() == Coverage::Exact).then(|| Position {
            log_index: registry.until(),
            pending: backlog.pending().cloned().collect(),
        })
    }
}

fn is_checkpoint_due(index: &Index, work: &mut Work, now: Duration) -> bool {
    let elapsed = now.saturating_sub(*work.saved_at.get_or_insert(now));
    let documents = index.gauges.documents.load(Relaxed) as usize;
    let saved = work.saved_files.iter().map(Arc::as_ptr);
    let has_other_files = !index.contents().files().map(Arc::as_ptr).eq(saved);
    let interval = if has_other_files || work.unsaved * CHECKPOINT_SHARE >= documents {
        CHECKPOINT_INTERVAL_MIN
    } else {
        CHECKPOINT_INTERVAL_MAX
    };
    (work.unsaved > 0 || has_other_files) && (work.wants_checkpoint || elapsed >= interval)
}

/// A writer that fails once `stop` returns true, to abort a long checkpoint at shutdown.
struct Stoppable<'a, F> {
    out: &'a mut dyn Write,
    stop: F,
}

impl<F: Fn() -> bool> Write for Stoppable<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.stop)() {
            return Err(io::Error::other("the member is shutting down"));
        }
        self.out.write(&bytes[..bytes.len().min(1 << 20)])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
