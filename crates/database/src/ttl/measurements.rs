//! Expiry in time series and clustered collections with `expireAfterSeconds`.
//!
//! The leader searches a snapshot with one seek per series, and proposes a command that deletes key
//! ranges (see [`SeriesSearch`]). A pass in which nothing has expired writes nothing.

use std::collections::BTreeMap;

use state_machine::catalog::Property;
use state_machine::{FEATURE_LEVEL_RESULTS, Reply, SeriesSearch};

use super::legacy_measurements;
use crate::proposals::{propose, unexpected};
use crate::{Database, Error, containment};

/// The expiry of one collection during one pass.
pub(super) enum Expiry {
    Ranges {
        collection_id: u32,
        /// The time at which the pass began. The cutoff stays fixed, so the pass ends even if
        /// documents keep expiring.
        now_ms: i64,
        /// The key at which the search resumes; `None` at the end of the collection.
        position: Option<Vec<u8>>,
    },
    Legacy(Box<legacy_measurements::Expiry>),
}

impl Expiry {
    /// Returns an `Expiry` for each collection whose documents expire. It begins at the
    /// collection's position in `unfinished`, if there is one.
    pub fn of_all(
        database: &Database,
        unfinished: &BTreeMap<u32, Vec<u8>>,
    ) -> Result<Vec<Expiry>, Error> {
        let (snapshot, now_ms) = (database.local_snapshot(), database.runtime.wall_ms());
        let has_ranges = database.feature_level() >= FEATURE_LEVEL_RESULTS;
        let with_ttl = snapshot.catalog().collections_with(Property::Ttl);
        let expiring = with_ttl.filter(|collection| {
            collection
                .time_series()
                .is_some_and(|it| it.expire_after_seconds.is_some())
                || (has_ranges && collection.id_expiry_seconds().is_some())
        });
        let all = expiring.map(|collection| match has_ranges {
            true => Ok(Expiry::Ranges {
                collection_id: collection.id,
                now_ms,
                position: Some(unfinished.get(&collection.id).cloned().unwrap_or_default()),
            }),
            false => legacy_measurements::Expiry::new(&snapshot, collection, now_ms)
                .map(|it| Expiry::Legacy(Box::new(it))),
        });
        all.collect()
    }

    /// The collection's id and the key at which a later pass can continue.
    pub fn position(self) -> Option<(u32, Vec<u8>)> {
        match self {
            Expiry::Ranges {
                collection_id,
                position,
                ..
            } => Some((collection_id, position?)),
            Expiry::Legacy(_) => None,
        }
    }

    /// Deletes a batch and returns the number of deleted measurements; `None` when this pass is
    /// over.
    pub async fn step(&mut self, database: &Database) -> Result<Option<u64>, Error> {
        let (collection_id, now_ms, position) = match self {
            Expiry::Legacy(expiry) => return expiry.step(database).await,
            Expiry::Ranges {
                collection_id,
                now_ms,
                position,
            } => (*collection_id, *now_ms, position),
        };
        let (Some(from), reader) = (position.take(), database.node.reader()) else {
            return Ok(None);
        };
        let searching = containment::blocking(database, "a TTL pass", move || {
            reader
                .snapshot()
                .find_expired_measurements(collection_id, &from, now_ms)
        });
        let (deleted, next) = match searching.await?? {
            SeriesSearch::Finished => return Ok(None),
            SeriesSearch::NotBefore(next) => (0, Some(next)),
            SeriesSearch::Found(command) => match propose(database, &command).await? {
                Reply::MeasurementsExpired { deleted, next } => (deleted, next),
                other => return Err(unexpected(&other)),
            },
        };
        *position = next;
        Ok(Some(deleted.into()))
    }
}
