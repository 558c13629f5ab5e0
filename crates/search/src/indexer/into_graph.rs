//! Indexes documents in a graph, under short write locks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{RwLock, RwLockWriteGuard};
use query::QueryError;

use super::{Outcome, Step, Versions};
use crate::documents::parsed;
use crate::graph::Graph;
use crate::index::{LOCK_POLL, WAIT_MAX};

/// A step ends after this many bytes of documents.
const STEP_BYTES: usize = 1 << 20;
/// How long a step waits for the write lock, per pending document. New searches queue behind the
/// waiting step, so the wait is proportional to the backlog, whose evaluation costs each search a
/// similar time anyway.
const WAIT_PER_PENDING_DOCUMENT: Duration = Duration::from_micros(200);

impl Step<'_> {
    pub(super) fn put_into_graph(
        &self,
        graph: &RwLock<Graph>,
        versions: Versions<'_>,
    ) -> Result<Outcome, QueryError> {
        let (index, indexes) = (self.index, self.indexes);
        let (locked, mut changed, mut bytes) = (graph.read(), Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some((key, document)) = versions.next().transpose()?
        {
            bytes += document.as_ref().map_or(0, |it| it.len());
            let fingerprint = document.as_ref().map(parsed).transpose()?;
            let fingerprint = fingerprint.map(|it| index.definition.fingerprint(it));
            if locked.find(&key).map(|it| it.1) != fingerprint {
                changed.push((key, document.zip(fingerprint)));
            }
        }
        drop(locked);
        let mut rest = &changed[..];
        let fits = &mut |index_bytes: usize, analysis_bytes: usize| {
            index_bytes as u64 <= indexes.memory_bytes_max
                && analysis_bytes <= indexes.document_bytes_max
        };
        while !rest.is_empty() {
            // One document takes about 0.3 ms. A lock that was hard to get is used for more.
            let (locked, count) = match graph.try_write() {
                Some(locked) => (Ok(locked), 1),
                None => (self.wait_for(graph), indexes.sizes.vectors_per_lock()),
            };
            let mut graph = match locked {
                Ok(_) if (self.stop)() => return Ok(Outcome::HeldUp(Duration::ZERO)),
                Ok(graph) => graph,
                Err(waited) => return Ok(Outcome::HeldUp(waited)),
            };
            for (key, version) in rest.split_off(..count.min(rest.len())).unwrap_or_default() {
                let Some((document, fingerprint)) = version else {
                    graph.remove(key);
                    continue;
                };
                match graph.vectors.prepare_within(parsed(document)?, fits) {
                    Some(prepared) if !graph.is_full() => graph.put(key, *fingerprint, prepared),
                    _ => return Ok(Outcome::GraphIsFull),
                }
                index.gauges.documents_indexed.fetch_add(1, Relaxed);
            }
            index.measure_graph(&graph);
            // The next batch must not overtake the waiting searches.
            RwLockWriteGuard::unlock_fair(graph);
            indexes.yield_to_writes(self.documents.state.as_of());
        }
        Ok(Outcome::Indexed(changed.len()))
    }

    /// Fails with the time that it has waited.
    fn wait_for<'g>(
        &self,
        graph: &'g RwLock<Graph>,
    ) -> Result<RwLockWriteGuard<'g, Graph>, Duration> {
        let pending = self.index.backlog.lock().pending().len();
        let wait = WAIT_MAX.min(WAIT_PER_PENDING_DOCUMENT * pending.try_into().unwrap_or(u32::MAX));
        graph.try_write_for(LOCK_POLL + wait).ok_or(wait)
    }
}
