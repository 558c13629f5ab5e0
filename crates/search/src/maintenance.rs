//! Compaction, checkpoints, and the deletion of files.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use platform::panics::{self, Panic};

use crate::backlog::Coverage;
use crate::checkpoint::{self, Position};
use crate::index::{Failure, Index, Phase, Work};
use crate::indexes::SearchIndexes;

/// An index is not compacted for less garbage than this.
const GARBAGE_BYTES_MIN: u64 = 4 << 10;
/// A checkpoint rewrites the whole index, so the minimum interval applies only once
/// `1 / CHECKPOINT_SHARE` of the documents have changed.
const CHECKPOINT_SHARE: usize = 10;
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The checkpoint interval while fewer than `1 / CHECKPOINT_SHARE` of the documents have changed.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(600);

impl SearchIndexes {
    /// Compacts an index and writes its checkpoint, if either is due.
    pub(crate) fn maintain(&self, index: &Index, now: Duration) {
        let work = &mut *index.work.lock();
        index.is_in_maintenance.store(true, Relaxed);
        let maintained = panics::catch(|| {
            self.compact(index, work);
            if is_checkpoint_due(index, work, now) {
                self.checkpoint(index, work, now);
            }
        });
        index.is_in_maintenance.store(false, Relaxed);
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
        let mut registry = self.registry.lock();
        if std::mem::replace(&mut registry.are_files_current, true) {
            return;
        }
        let names: BTreeSet<String> = registry.indexes().map(|it| it.file_name()).collect();
        drop(registry);
        if let Err(error) = self.directory.0.retain(&|name| names.contains(name)) {
            let message = format!("cannot delete the files of dropped search indexes: {error}");
            self.host.warn(message);
        }
    }

    fn compact(&self, index: &Index, work: &Work) {
        // Compaction renumbers the documents, which would invalidate the numbers that a scan holds.
        if !matches!(work.phase, Phase::Following) {
            return;
        }
        let (live, garbage) = (index.live_bytes(), index.garbage_bytes());
        if garbage < GARBAGE_BYTES_MIN.max(live / 10) {
            return;
        }
        // Compaction needs room for a copy of the live data. It is cheaper to wait for more
        // garbage, unless that room is running out.
        let free = self.free_memory_bytes();
        if free < live || (garbage < live / 2 && free > live + live / 2) {
            return;
        }
        // The caller holds the work lock, so no writer can queue behind this read lock and block
        // searches.
        let compacted = index.contents().read().compacted(&|| self.is_closed());
        if let Some(compacted) = compacted {
            index.replace_contents(compacted);
        }
    }

    fn checkpoint(&self, index: &Index, work: &mut Work, now: Duration) {
        (work.saved_at, work.wants_checkpoint) = (Some(now), false);
        let contents = index.contents();
        let contents = contents.read();
        let position = self.position(index);
        let encode = |out: &mut dyn Write| {
            let stop = || self.is_closed();
            let mut out = Stoppable { out, stop };
            checkpoint::write(&mut out, index.identity(), position.as_ref(), &contents)
        };
        let (name, bytes) = (index.file_name(), contents.memory_bytes() as u64);
        match self.directory.0.replace(&name, bytes, &encode) {
            Ok(bytes) => {
                index.gauges.disk_bytes.store(bytes, Relaxed);
                work.unsaved = 0;
            }
            Err(_) if self.is_closed() => {}
            Err(error) => {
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
    let interval = if work.unsaved * CHECKPOINT_SHARE >= documents {
        CHECKPOINT_INTERVAL_MIN
    } else {
        CHECKPOINT_INTERVAL_MAX
    };
    work.unsaved > 0 && (work.wants_checkpoint || elapsed >= interval)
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
