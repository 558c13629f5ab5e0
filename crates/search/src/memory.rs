//! Divides the memory limit. Graphs, backlogs, small segments, synonyms and the pages of cursors take
//! what they need; analysis gets a share of the rest, and the cache what then remains.
//!
//! One-bit codes make a search read more documents, so `quantization: "binary"` takes effect only once
//! the indexes no longer all fit in memory. When the graphs do not fit, one is rebuilt without its garbage if that suffices. Otherwise the
//! largest switches to one-bit codes, and failing that to segments.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::index::{Contents, Index, WAIT_MAX, Work};
use crate::indexes::SearchIndexes;

/// If the live data leaves less than `1 / SPARE_SHARE` of the memory free, a graph would be rebuilt
/// continually. Analysis and the cache always get that much.
const SPARE_SHARE: u64 = 20;
/// Graphs leave the cache up to this fraction of the limit, if there are files to fill it.
const CACHE_SHARE: u64 = 4;
const ANALYSIS_SHARE: u64 = 3;
/// More would make a step, and so the life of its snapshot, long.
const ANALYSIS_BYTES_MAX: u64 = 96 << 20;
/// The cache follows the growth of pages in this many steps.
const PAGE_STEPS: u64 = 64;
const PAGE_STEP_BYTES_MIN: u64 = 256 << 10;

/// The memory of builders, which is released on drop.
pub(crate) struct Analysis<'a> {
    indexes: &'a SearchIndexes,
    bytes: u64,
}

impl Analysis<'_> {
    /// Returns false once all builders together should be finished. Each may hold a little
    /// regardless, so that a build does not reduce the segments of others to single documents.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes as u64;
        let others = self.indexes.analysis_bytes.fetch_add(bytes as u64, Relaxed);
        let limit = self.indexes.analysis_bytes_max.load(Relaxed);
        others + (bytes as u64) < limit || self.bytes < limit / 32
    }
}

impl Drop for Analysis<'_> {
    fn drop(&mut self) {
        self.indexes.analysis_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// The memory of a cursor's hits, which the cache leaves free until this is dropped.
pub(crate) struct Page {
    indexes: Arc<SearchIndexes>,
    bytes: u64,
}

impl Page {
    pub fn new(indexes: Arc<SearchIndexes>) -> Page {
        Page { indexes, bytes: 0 }
    }

    pub fn resize(&mut self, bytes: usize) {
        let change = (bytes as u64).wrapping_sub(std::mem::replace(&mut self.bytes, bytes as u64));
        let before = self.indexes.page_bytes.fetch_add(change, Relaxed);
        // Most searches are too small to be worth the locks.
        let step = PAGE_STEP_BYTES_MIN.max(self.indexes.memory_bytes_max / PAGE_STEPS);
        if before.wrapping_add(change) / step > before / step {
            self.indexes.divide_memory(0);
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // The indexer's next step returns the memory to the cache.
        self.resize(0);
    }
}

impl SearchIndexes {
    pub(crate) fn analysis(&self) -> Analysis<'_> {
        Analysis {
            indexes: self,
            bytes: 0,
        }
    }

    /// The memory for analysis and the cache.
    pub(crate) fn free_memory_bytes(&self) -> u64 {
        let used = self
            .registry
            .lock()
            .indexes()
            .map(|it| it.memory_bytes())
            .sum();
        self.memory_bytes_max.saturating_sub(used)
    }

    /// The memory for more segments when they cannot be written to files.
    pub(crate) fn spare_memory_bytes(&self) -> u64 {
        (self.free_memory_bytes()).saturating_sub(self.memory_bytes_max / CACHE_SHARE)
    }

    /// Sets the limits of analysis and the cache, leaving `reserved_bytes` free.
    pub(crate) fn divide_memory(&self, reserved_bytes: u64) {
        let held = self.page_bytes.load(Relaxed) + self.synonyms.memory_bytes();
        let free = self
            .free_memory_bytes()
            .saturating_sub(reserved_bytes + held);
        let free = free.max(self.memory_bytes_max / SPARE_SHARE);
        let analysis = ANALYSIS_BYTES_MAX.min(free / ANALYSIS_SHARE);
        self.analysis_bytes_max.store(analysis, Relaxed);
        self.store.cache.set_capacity(free - analysis);
    }

    /// The memory by which graphs may still grow; negative if they are too large.
    pub(crate) fn room_for_graphs(&self) -> i64 {
        let registry = self.registry.lock();
        let files: u64 = registry
            .indexes()
            .map(|it| it.gauges.segment_file_bytes.load(Relaxed))
            .sum();
        // Backlogs do not count, so that a burst of writes degrades no graph for good.
        let used: u64 = registry
            .indexes()
            .map(|it| it.gauges.contents_bytes.load(Relaxed))
            .sum();
        let limit = self.memory_bytes_max.min(i64::MAX as u64);
        limit as i64 - (used + files.min(limit / CACHE_SHARE)) as i64
    }

    /// Reduces one graph if they do not fit. The caller must hold no lock.
    pub(crate) fn enforce_memory_limit(&self) {
        let room = self.room_for_graphs();
        if let Some(index) = self.due_for_binary_codes() {
            self.reduce(&index, false);
        } else if room < 0 {
            let indexes = Vec::from_iter(self.registry.lock().indexes().cloned());
            let garbage: u64 = indexes.iter().map(|it| it.garbage_bytes()).sum();
            if garbage > room.unsigned_abs() + self.memory_bytes_max / SPARE_SHARE {
                indexes
                    .iter()
                    .max_by_key(|it| it.garbage_bytes())
                    .inspect(|it| self.rebuild(it));
            } else {
                let graphs = indexes
                    .iter()
                    .filter(|it| it.contents().segments().is_none());
                let largest = graphs.max_by_key(|it| it.live_bytes());
                largest
                    .filter(|it| it.live_bytes() > 0)
                    .inspect(|it| self.reduce(it, true));
            }
        }
        self.divide_memory(0);
    }

    /// The largest graph that requests one-bit codes, if the live data of all indexes does not fit.
    fn due_for_binary_codes(&self) -> Option<Arc<Index>> {
        let indexes = Vec::from_iter(self.registry.lock().indexes().cloned());
        let bytes = |it: &Arc<Index>| {
            let all =
                it.gauges.contents_bytes.load(Relaxed) + it.gauges.segment_file_bytes.load(Relaxed);
            all.saturating_sub(it.garbage_bytes())
        };
        let limit = self.memory_bytes_max - self.memory_bytes_max / SPARE_SHARE;
        (indexes.iter().map(bytes).sum::<u64>() > limit).then_some(())?;
        let requests = |it: &Arc<Index>| match it.contents() {
            Contents::Graph(graph) => graph.read().vectors.requests_shrinking(),
            Contents::Segments(_) => false,
        };
        indexes.into_iter().filter(requests).max_by_key(bytes)
    }

    fn rebuild(&self, index: &Index) {
        index.discard(&mut index.work.lock(), None);
        self.host.warn(format!(
            "{} is being built again, because there is no room to compact it; raise --search-memory",
            self.describe(index)
        ));
    }

    fn reduce(&self, index: &Index, may_move_to_disk: bool) {
        let (work, contents) = (&mut *index.work.lock(), index.contents());
        let Contents::Graph(graph) = &contents else {
            return;
        };
        let Some(mut graph) = graph.try_write_for(WAIT_MAX) else {
            return;
        };
        index.is_shrinking.store(true, Relaxed);
        let shrunk = platform::panics::catch(|| graph.shrink(&|| self.is_closed()));
        index.is_shrinking.store(false, Relaxed);
        if let Err(panic) = &shrunk {
            self.fail_after_panic(index, work, panic);
        } else if let Ok(true) = shrunk {
            index.measure_graph(&graph);
            work.unsaved += graph.live();
            self.host.warn(format!(
                "{} now uses binary quantization, to fit in --search-memory",
                self.describe(index)
            ));
        } else if may_move_to_disk && !self.is_closed() {
            let unscanned = index.gauges.unscanned.load(Relaxed) as f64;
            let growth = 1.0 + unscanned / graph.live().max(1) as f64;
            self.give_up_graph(index, work, (index.memory_bytes() as f64 * growth) as u64);
        }
    }

    /// Starts to build segments for a vector index whose graph would take `graph_bytes`.
    pub(crate) fn give_up_graph(&self, index: &Index, work: &mut Work, graph_bytes: u64) {
        let state = self.host.snapshot();
        let collection = state.catalog().collection_by_id(index.collection_id);
        let counts = collection.and_then(|it| state.counts(&it.namespace));
        index.discard(work, None);
        index.replace_contents(Contents::Segments(Arc::default()));
        work.graph_ratio =
            Some(graph_bytes as f64 / counts.unwrap_or_default().bytes.max(1) as f64);
        self.host.warn(format!(
            "{} is moving to disk, where searches are slower; its graph needs {} MiB of --search-memory",
            self.describe(index),
            graph_bytes.div_ceil(1 << 20)
        ));
    }

    /// Whether a new graph would fit with a margin, and still would once the cache has its share.
    pub(crate) fn has_room_for_graph(&self, bytes: f64) -> bool {
        // The size of an index that is being built is unknown.
        let is_settled = |it: &Arc<Index>| it.is_exact() || it.failure.lock().is_some();
        bytes * 1.25 < self.room_for_graphs() as f64
            && self.registry.lock().indexes().all(is_settled)
    }
}
