//! Measures the work that writes add to the background scans whose steps have a small, fixed size.
//!
//! Such a scan ends at the last key of a collection or an index, so writes can outrun it. Document
//! counts would miss that in a capped collection, in a multikey index, and when updates move index
//! keys. The measurement is local to the member, and has no effect on apply.

use storage_engine::Batch;

use crate::catalog::{Catalog, CollectionEntry};
use crate::command::Command;
use crate::keyspace::{self, PREFIX_BYTES};
use crate::limits::{
    ARRAY_SCAN_BYTES_MAX, ARRAY_SCAN_DOCUMENTS_MAX, BUILD_CHUNK_BYTES_MAX, INDEX_BUILD_CHUNK_MAX,
};

/// An unfinished scan, and its growth since the previous measurement.
#[derive(Debug, PartialEq)]
pub struct ScanGrowth {
    /// The command that advances it.
    pub step: Command,
    /// The steps that it would take to read what was written, even behind the scan's position.
    pub added_steps: usize,
}

/// The scans that were unfinished at the previous measurement.
#[derive(Default)]
pub(crate) struct WatchedScans(Vec<Scan>);

struct Scan {
    step: Command,
    prefix: [u8; PREFIX_BYTES],
    step_keys: usize,
    step_bytes: usize,
    /// Each key counts as at least its share of a step.
    written_bytes: usize,
}

impl WatchedScans {
    /// Counts the writes of one log entry.
    pub(crate) fn record(&mut self, batch: &Batch) {
        for scan in &mut self.0 {
            let share = scan.step_bytes / scan.step_keys;
            for (key, value) in batch {
                if let Some(value) = value
                    && key.starts_with(&scan.prefix)
                {
                    scan.written_bytes += value.len().clamp(share, scan.step_bytes);
                }
            }
        }
    }

    /// Ends a measurement, and begins the next for the scans of `catalog`.
    pub(super) fn measure(&mut self, catalog: &Catalog, feature_level: u32) -> Vec<ScanGrowth> {
        let before = std::mem::take(&mut self.0);
        let builds = catalog.building_indexes();
        let builds = builds.filter_map(|(id, collection)| Scan::of_index(id, collection));
        let arrays = Scan::for_arrays(catalog);
        let arrays = arrays.filter(|scan| scan.step.encode_for(feature_level).is_ok());
        let mut growth = Vec::new();
        for mut scan in builds.chain(arrays) {
            let watched = before.iter().find(|other| other.step == scan.step);
            let written_bytes = watched.map_or(0, |other| other.written_bytes);
            scan.written_bytes = written_bytes % scan.step_bytes;
            growth.push(ScanGrowth {
                step: scan.step.clone(),
                added_steps: written_bytes / scan.step_bytes,
            });
            self.0.push(scan);
        }
        growth
    }
}

impl Scan {
    /// The copy to a shadow, or the build or conversion of entries per series. `None` for other
    /// builds, whose steps vary in size.
    fn of_index(index_id: u32, collection: &CollectionEntry) -> Option<Scan> {
        let mut indexes = collection.indexes.iter();
        let index = indexes.find(|index| index.unfinished_ids().next() == Some(index_id))?;
        let prefix = if index.shadow_id() == Some(index_id) {
            keyspace::index_prefix(index.id)
        } else if index.per_series.is_some() {
            keyspace::documents_prefix(collection.id)
        } else {
            return None;
        };
        let limit = INDEX_BUILD_CHUNK_MAX;
        Some(Scan {
            step: Command::IndexBuildChunk { index_id, limit },
            prefix,
            step_keys: limit as usize,
            step_bytes: BUILD_CHUNK_BYTES_MAX,
            written_bytes: 0,
        })
    }

    fn for_arrays(catalog: &Catalog) -> Option<Scan> {
        let collection_id = catalog.unscanned_collection()?;
        let indexes = catalog.collection_by_id(collection_id)?.indexes.iter();
        let unscanned = indexes.filter_map(|index| index.array_scan_position());
        Some(Scan {
            step: Command::ScanForArrays { collection_id },
            prefix: keyspace::documents_prefix(collection_id),
            step_keys: ARRAY_SCAN_DOCUMENTS_MAX,
            step_bytes: ARRAY_SCAN_BYTES_MAX.checked_div(unscanned.count())?,
            written_bytes: 0,
        })
    }
}
