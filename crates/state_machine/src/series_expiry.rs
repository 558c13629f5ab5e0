//! TTL expiry by key range. In a time series collection, the expired measurements are one key range
//! at the start of each series. A clustered collection with a TTL has a single range: the `_id`
//! values that are dates from 1970 up to the cutoff.
//!
//! The leader finds the first expired key, and a [`Command::ExpireMeasurements`] deletes the ranges
//! from there on. The log therefore holds one key per entry instead of one per measurement.

use std::ops::Bound;

use bson::{DateTime, RawBsonRef};
use storage_engine::{Slice, StorageFault};

use crate::catalog::time_series::MeasurementKey;
use crate::catalog::{CollectionEntry, damaged};
use crate::{Command, EntryScan, Snapshot, keyspace};

/// The work limit of one log entry, in steps. A measurement costs one step, and a seek
/// `STEPS_PER_SEEK`. Both constants are part of the log format.
pub(crate) const ENTRY_STEPS: u32 = 2_048;
const STEPS_PER_SEEK: u32 = 4;
/// The work limit of one search on the leader. It can be larger, because a search delays no write.
const SEARCH_STEPS: u32 = 32 * ENTRY_STEPS;

/// A bounded walk over the expired measurements of a collection, in key order.
pub(crate) struct ExpiredMeasurements {
    /// The time up to which measurements have expired. `None` for a clustered collection, in which
    /// every document before `end` has expired.
    cutoff_ms: Option<i64>,
    /// The key at which the walk continues; `None` at the end of the collection.
    position: Option<Vec<u8>>,
    end: Bound<Vec<u8>>,
    entries: Option<EntryScan>,
    steps_left: u32,
}

impl ExpiredMeasurements {
    /// Starts a walk at `from`, a key without its collection prefix. `None` unless the collection
    /// is a time series or clustered collection with a TTL.
    pub fn new(collection: &CollectionEntry, from: &[u8], now_ms: i64, steps: u32) -> Option<Self> {
        let cutoff = |seconds: i64| now_ms.saturating_sub(seconds.saturating_mul(1_000));
        let from = keyspace::document_key_from_id_part(collection.id, from);
        let (cutoff_ms, position, end) = match collection.time_series() {
            Some(series) => (
                Some(cutoff(series.expire_after_seconds?)),
                Some(from),
                keyspace::prefix_end(&keyspace::documents_prefix(collection.id)),
            ),
            None => {
                let [first, last] = [0, cutoff(collection.id_expiry_seconds()?)].map(|ms| {
                    let date = RawBsonRef::DateTime(DateTime::from_millis(ms));
                    keyspace::document_key(collection.id, date)
                });
                let position = Some(from.max(first)).filter(|it| *it <= last);
                (None, position, keyspace::prefix_end(&last))
            }
        };
        Some(ExpiredMeasurements {
            cutoff_ms,
            position,
            end,
            entries: None,
            steps_left: steps,
        })
    }

    /// The next key and measurement, unless the walk has ended or used up its steps.
    pub fn next(
        &mut self,
        range: impl Fn(Bound<&[u8]>, Bound<&[u8]>) -> EntryScan,
    ) -> Result<Option<(Slice, Slice)>, StorageFault> {
        while let Some(position) = self.position.as_mut().filter(|_| self.steps_left > 0) {
            let entries = self.entries.get_or_insert_with(|| {
                self.steps_left = self.steps_left.saturating_sub(STEPS_PER_SEEK);
                range(
                    Bound::Included(position),
                    self.end.as_ref().map(Vec::as_slice),
                )
            });
            let Some((key, value)) = entries.next().transpose()? else {
                self.position = None;
                break;
            };
            let parts = self.cutoff_ms.map(|cutoff_ms| {
                let parts = MeasurementKey::parse(keyspace::id_part(&key));
                let parts =
                    parts.ok_or_else(|| damaged("expiring measurements", "an invalid key"))?;
                Ok::<_, StorageFault>((parts.time_ms > cutoff_ms).then_some(parts))
            });
            let Some(parts) = parts.transpose()?.flatten() else {
                self.steps_left = self.steps_left.saturating_sub(1);
                (*key).clone_into(position);
                position.push(0);
                return Ok(Some((key, value)));
            };
            self.entries = None;
            self.position =
                match keyspace::prefix_end(&key[..keyspace::PREFIX_BYTES + parts.series.len()]) {
                    Bound::Excluded(next) if next.starts_with(&key[..keyspace::PREFIX_BYTES]) => {
                        Some(next)
                    }
                    _ => None,
                };
        }
        Ok(None)
    }

    /// The `from` argument with which the next walk continues; `None` if nothing is left.
    pub fn rest(self) -> Option<Vec<u8>> {
        self.position.map(|key| keyspace::id_part(&key).to_vec())
    }
}

/// The result of [`Snapshot::find_expired_measurements`].
#[derive(Debug)]
pub enum SeriesSearch {
    /// A command that deletes expired measurements, starting at the first one found.
    Found(Box<Command>),
    /// Nothing has expired before this position; the search continues there.
    NotBefore(Vec<u8>),
    /// Nothing is left to expire.
    Finished,
}

impl Snapshot {
    /// Searches a bounded part of a collection for expired measurements, starting at the position
    /// `from` (empty for the first call). The resulting command needs feature level 9.
    ///
    /// # Errors
    /// Fails on a local storage fault.
    pub fn find_expired_measurements(
        &self,
        collection_id: u32,
        from: &[u8],
        now_ms: i64,
    ) -> Result<SeriesSearch, StorageFault> {
        let collection = self.catalog().collection_by_id(collection_id);
        let Some(mut walk) =
            collection.and_then(|it| ExpiredMeasurements::new(it, from, now_ms, SEARCH_STEPS))
        else {
            return Ok(SeriesSearch::Finished);
        };
        Ok(match walk.next(|from, to| self.range(from, to))? {
            Some((key, _)) => SeriesSearch::Found(Box::new(Command::ExpireMeasurements {
                collection_id,
                now_ms,
                from: keyspace::id_part(&key).to_vec(),
            })),
            None => walk
                .rest()
                .map_or(SeriesSearch::Finished, SeriesSearch::NotBefore),
        })
    }
}
