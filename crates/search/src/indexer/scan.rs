//! Compares an index with its collection: first removes the documents that no longer exist, and then
//! indexes those that differ.

use std::ops::Bound;
use std::sync::atomic::Ordering::Relaxed;

use query::QueryError;
use state_machine::keyspace;

use super::{Outcome, Step};
use crate::documents::{Key, key_of};
use crate::index::{Contents, Phase, Scan};

impl Step<'_> {
    pub(super) fn start_scan(&self) -> Phase {
        let is_empty = self.index.gauges.documents.load(Relaxed) == 0;
        Phase::Scanning(Scan {
            since: self.start_backlog(),
            unchecked: (!is_empty).then(|| (self.index.contents(), 0)),
            remaining: None,
            is_only_writer: is_empty,
        })
    }

    /// Runs one step of a scan. Returns `None` once the scan is complete.
    pub(super) fn scan(&self, scan: &mut Scan) -> Result<Option<Outcome>, QueryError> {
        if self.documents.state.as_of() < scan.since {
            return Ok(Some(Outcome::Idle));
        }
        // A backlog that overflows would restart the scan.
        let safe_bytes = self
            .indexes
            .registry
            .lock()
            .safe_backlog_bytes(self.indexes.backlog_bytes_max());
        if self.index.backlog.lock().pending_bytes() > safe_bytes / 2 {
            scan.is_only_writer = false;
            let outcome = self.index_backlog()?;
            if !matches!(outcome, Outcome::Indexed(_) | Outcome::Idle) {
                return Ok(Some(outcome));
            }
        }
        if let Some((contents, next)) = &mut scan.unchecked {
            let keys = keys_from(contents, *next, self.documents_per_step().min(4096));
            // Keys that could not be read may be in another segment by now, so start again.
            if contents.segments().is_some_and(|it| it.fault().is_some()) {
                (*contents, *next) = (self.index.contents(), 0);
                return Ok(Some(Outcome::Indexed(0)));
            } else if !keys.is_empty() {
                return self.remove_deleted(keys, next).map(Some);
            }
        }
        scan.unchecked = None;
        self.index_next_range(scan)
    }

    fn remove_deleted(&self, keys: Vec<(u64, Key)>, next: &mut u64) -> Result<Outcome, QueryError> {
        let mut reached = *next;
        let mut deleted = keys.into_iter().filter_map(|(place, key)| {
            reached = place + 1;
            let document = self.documents.get(&key);
            document
                .map(|it| it.is_none().then_some((key, None)))
                .transpose()
        });
        let outcome = self.put(&mut deleted, false)?;
        if let Outcome::Indexed(_) = outcome {
            *next = reached;
        }
        Ok(outcome)
    }

    fn index_next_range(&self, scan: &mut Scan) -> Result<Option<Outcome>, QueryError> {
        let unscanned = &self.index.gauges.unscanned;
        let remaining = match &mut scan.remaining {
            Some((Bound::Excluded(at), Bound::Included(last))) if at == last => return Ok(None),
            Some(remaining) => remaining,
            None => {
                let Some((last, _)) = self.documents.scan().next_back().transpose()? else {
                    return Ok(None);
                };
                unscanned.store(self.documents.count(), Relaxed);
                let (first, _) = keyspace::documents_range(self.index.collection_id);
                (scan.remaining).insert((first, Bound::Included(last.to_vec())))
            }
        };
        let (mut last_key, mut count) = (None, 0);
        let entries = self.documents.scan_range(remaining);
        let mut versions = entries.take(self.documents_per_step()).map(|entry| {
            let (storage_key, document) = entry?;
            (last_key, count) = (Some(storage_key), count + 1);
            Ok((key_of(&document)?, Some(document)))
        });
        let outcome = self.put(&mut versions, scan.is_only_writer)?;
        drop(versions);
        Ok(last_key.map(|last_key| {
            if let Outcome::Indexed(_) = outcome {
                remaining.0 = Bound::Excluded(last_key.to_vec());
                unscanned.store(unscanned.load(Relaxed).saturating_sub(count), Relaxed);
            }
            outcome
        }))
    }
}

/// Up to `count` keys with their places, from the place `first` on. A place is a part and a number.
fn keys_from(contents: &Contents, first: u64, count: usize) -> Vec<(u64, Key)> {
    let segments = match contents {
        Contents::Segments(segments) => segments,
        Contents::Graph(graph) => {
            let graph = graph.read();
            let keys = (first as u32..graph.end())
                .filter_map(|it| Some((it.into(), graph.key(it)?.into())));
            return keys.take(count).collect();
        }
    };
    let parts = segments
        .parts()
        .iter()
        .zip(0_u64..)
        .skip((first >> 32) as usize);
    let keys = parts.flat_map(|(part, at)| {
        let mut keys = part.segment().keys();
        let numbers = first.saturating_sub(at << 32) as u32..part.segment().rows();
        (numbers.filter(|it| !part.is_removed(*it))).filter_map(move |it| {
            Some((at << 32 | u64::from(it), keys.values_of(it).next()?.into()))
        })
    });
    keys.take(count).collect()
}
