//! The state that all change streams and oplog cursors of a member share.
//!
//! The cache is the only long-lived owner of decoded history. It holds [`CACHE_BYTES_MAX`] plus the
//! newest chunk, however many readers there are and however far apart their positions are.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use node::HistoryPosition;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::chunk::{Chunk, ChunkStart, ReadError};
use super::subscriptions::Subscriptions;
use crate::cursors::Quotas;
use crate::{Database, Runtime};

const CACHE_BYTES_MAX: usize = 16 << 20;
/// The number of chunks that lagging readers may load in parallel. Up-to-date readers have a
/// separate limit of the same size.
const LOADS_MAX: usize = 2;

/// The pause that each open stream adds to `ChangeFeed::rest`. All streams together then make at
/// most one scan that finds no event in each such interval.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(50);
/// Shorter pauses are skipped, because they are below the timer resolution.
const REST_MIN: Duration = Duration::from_millis(1);
const REST_MAX: Duration = Duration::from_millis(100);

/// The change history cache, subscriptions and quotas of one member.
pub struct ChangeFeed {
    /// The namespaces that are watched.
    pub subscriptions: Subscriptions,
    /// The limits of each client.
    pub quotas: Quotas,
    /// Counts the iterations of the backfill task. Readers that wait for missing history retry
    /// after each iteration.
    pub(super) backfill_rounds: watch::Sender<u64>,
    cache: Mutex<Cache>,
    /// Striped locks for loading chunks: one set for up-to-date readers and one for lagging
    /// readers. Readers at the same position take the same lock, so only the first of them loads
    /// the chunk.
    loading: [[Mutex<()>; LOADS_MAX]; 2],
}

#[derive(Default)]
struct Cache {
    chunks: BTreeMap<HistoryPosition, Arc<Chunk>>,
    /// The keys of `chunks` in insertion order, for FIFO eviction.
    order: VecDeque<HistoryPosition>,
    bytes: usize,
}

impl ChangeFeed {
    pub(crate) fn new(runtime: &Runtime) -> Self {
        ChangeFeed {
            subscriptions: Subscriptions::default(),
            quotas: Quotas::new(runtime),
            backfill_rounds: watch::Sender::new(0),
            cache: Mutex::default(),
            loading: Default::default(),
        }
    }

    /// Records that the entry at `index` has been applied.
    pub fn applied(&self, index: u64) {
        self.subscriptions.applied(index);
    }

    /// The number of open streams.
    pub fn streams(&self) -> usize {
        self.subscriptions.count()
    }

    /// How long a stream pauses after it was woken for changes that it filters out, so that many
    /// such streams do not take the CPU from writers. Zero while few streams are open.
    pub fn rest(&self) -> Duration {
        let rest = PAUSE_PER_STREAM * u32::try_from(self.streams()).unwrap_or(u32::MAX);
        if rest < REST_MIN {
            Duration::ZERO
        } else {
            rest.min(REST_MAX)
        }
    }

    /// Returns a chunk that covers `start`, from the cache if possible; `None` at the end of the
    /// history.
    pub(super) fn chunk(
        &self,
        database: &Database,
        start: &ChunkStart,
        is_lagging: bool,
    ) -> Result<Option<Arc<Chunk>>, ReadError> {
        let cached = || self.cache.lock().get(start.at);
        if let Some(chunk) = cached() {
            return Ok(Some(chunk));
        }
        let _loading =
            self.loading[usize::from(is_lagging)][start.at.after as usize % LOADS_MAX].lock();
        if let Some(chunk) = cached() {
            return Ok(Some(chunk));
        }
        let chunk = Chunk::read(database, start)?.map(Arc::new);
        if let Some(chunk) = &chunk {
            let evicted = self.cache.lock().insert(start.at, chunk);
            // Free the evicted chunks outside the cache's lock.
            drop(evicted);
        }
        Ok(chunk)
    }

    pub(super) fn clear_cache(&self) {
        *self.cache.lock() = Cache::default();
    }
}

impl Cache {
    fn get(&self, at: HistoryPosition) -> Option<Arc<Chunk>> {
        let (_, chunk) = self.chunks.range(..=at).next_back()?;
        chunk.covers(at).then(|| chunk.clone())
    }

    /// Adds a chunk to the cache, and returns the chunks that were evicted to make room.
    fn insert(&mut self, at: HistoryPosition, chunk: &Arc<Chunk>) -> Vec<Arc<Chunk>> {
        let mut evicted = Vec::new();
        if self.chunks.contains_key(&at) {
            return evicted;
        }
        while self.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = self
                .order
                .pop_front()
                .and_then(|at| self.chunks.remove(&at))
        {
            self.bytes -= oldest.bytes;
            evicted.push(oldest);
        }
        self.bytes += chunk.bytes;
        self.order.push_back(at);
        self.chunks.insert(at, chunk.clone());
        evicted
    }
}
