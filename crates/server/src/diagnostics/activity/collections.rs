//! Per-collection operation rates: the increase of the [`Latencies`] totals over the last five to
//! ten seconds.

use std::collections::BTreeMap;
use std::time::Instant;

use cold_sort::ColdSort;
use server_messages::activity::CollectionRates;

use crate::diagnostics::latencies::{Latencies, Totals};

/// Maximum number of collections reported.
const COLLECTIONS_MAX: usize = 20;

type ByNamespace = BTreeMap<String, Totals>;

/// The two most recent samples of the per-collection totals, each with the time it was taken.
#[derive(Debug, Default)]
pub(super) struct Collections {
    older: Option<(Instant, ByNamespace)>,
    newer: Option<(Instant, ByNamespace)>,
}

impl Collections {
    /// Samples the totals. Must be called every five seconds.
    pub(super) fn note(&mut self, latencies: &Latencies) {
        self.older = self.newer.take();
        self.newer = Some((Instant::now(), latencies.by_collection()));
    }

    /// The busiest collections, in descending order of time spent.
    pub(super) fn rates(&self, latencies: &Latencies) -> Vec<CollectionRates> {
        let Some((since, before)) = self.older.as_ref().or(self.newer.as_ref()) else {
            return Vec::new();
        };
        let seconds = since.elapsed().as_secs_f64().max(1.0);
        let now = latencies.by_collection().into_iter();
        let mut rates: Vec<_> = now
            .map(|(namespace, now)| {
                // The totals of a collection restart at zero if it was dropped meanwhile.
                let before = before.get(&namespace).copied().unwrap_or_default();
                let rise = |of: fn(&Totals) -> u64| {
                    of(&now).checked_sub(of(&before)).unwrap_or(of(&now)) as f64 / seconds
                };
                CollectionRates {
                    reads: rise(|it| it.reads),
                    writes: rise(|it| it.writes),
                    read_ms: rise(|it| it.read_micros) / 1_000.0,
                    write_ms: rise(|it| it.write_micros) / 1_000.0,
                    namespace,
                }
            })
            .filter(|rates| rates.reads + rates.writes > 0.0)
            .collect();
        busiest(&mut rates);
        rates
    }
}

/// Sorts by time spent, in descending order, and keeps the first `COLLECTIONS_MAX`.
pub(super) fn busiest(rates: &mut Vec<CollectionRates>) {
    let time = |rates: &CollectionRates| rates.read_ms + rates.write_ms;
    rates.cold_sort_by(|a, b| time(b).total_cmp(&time(a)));
    rates.truncate(COLLECTIONS_MAX);
}
