//! Hashes the next slice of the stored data. The hash enters the running checksum, so a difference
//! at rest is detected like a write that differs.
//!
//! Only data that clients can read is hashed: the definitions and contents of collections and ready
//! indexes. Counters and the applied position are stored at different times on each member, and a
//! difference in dropped data harms no client. The hash and the limits are part of the log format.
//!
//! Apply cannot count the tombstones that it passes, because they depend on each member's
//! compactions. The leader therefore measures the slice beforehand, and names its last key.
//!
//! The leader also chooses where a slice starts. A pass would never get past a place at which
//! clients insert faster than it reads, so the leader skips what lies outside its
//! [`ComparisonScope`]. The running checksum covers those writes, and the next pass reads them.

use std::ops::Bound;

use storage_engine::StorageFault;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::Catalog;
use crate::command::Command;
use crate::keyspace::{self, DOCUMENTS, INDEX_ENTRIES, PREFIX_BYTES};
use crate::reader::Reader;
use crate::reply::ComparedSlice;

/// A slice ends with the key that reaches this size. Writes wait while it is hashed.
const SLICE_BYTES: u64 = 256 << 10;
/// Added to the size for each key and each key range, which take time however small they are.
const KEY_BYTES: u64 = 128;
const RANGE_BYTES: u64 = 4 << 10;
/// A shorter run of new keys is compared, because one slice gets past it.
const SKIP_BYTES_MIN: u64 = SLICE_BYTES / 4;
/// The most that the leader reads to find the end of a run of new keys, for one slice.
const SKIP_BYTES_MAX: u64 = 64 << 20;

/// The data that a pass must compare: the keys that existed at one log index and are unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ComparisonScope {
    index: u64,
    /// The key prefixes of the newest collection and the newest index; ids only grow.
    last_documents: [u8; PREFIX_BYTES],
    last_entries: [u8; PREFIX_BYTES],
}

impl ComparisonScope {
    /// The data that exists now.
    pub fn current(reader: &Reader) -> ComparisonScope {
        let snapshot = reader.snapshot();
        let ranges: Vec<_> = ranges(snapshot.catalog(), &[]).collect();
        let last_in = |space| {
            let mut prefixes = ranges.iter().map(|(prefix, _)| *prefix);
            prefixes
                .rfind(|prefix| prefix[0] == space)
                .unwrap_or_default()
        };
        ComparisonScope {
            index: snapshot.as_of(),
            last_documents: last_in(DOCUMENTS),
            last_entries: last_in(INDEX_ENTRIES),
        }
    }

    /// Moves `from` past the new collections, indexes or keys that directly follow it.
    fn skip_new_data(&self, reader: &Reader, from: Vec<u8>) -> Result<Vec<u8>, StorageFault> {
        let Some((prefix, rest)) = from.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(from);
        };
        match prefix[0] {
            DOCUMENTS if *prefix > self.last_documents => return Ok(vec![INDEX_ENTRIES]),
            INDEX_ENTRIES if *prefix > self.last_entries => return Ok(vec![INDEX_ENTRIES + 1]),
            // All indexes without entries have id 0, so a slice cannot resume among them. It would
            // start with the first again, and never end the pass if they fill a slice.
            _ if *prefix == keyspace::index_prefix(0) => {
                return Ok(keyspace::index_prefix(1).to_vec());
            }
            // The definition of the range is not hashed yet.
            _ if rest.is_empty() => return Ok(from),
            _ => {}
        }
        let Bound::Excluded(end) = keyspace::prefix_end(prefix) else {
            return Ok(from);
        };
        let mut budget_bytes = SKIP_BYTES_MAX;
        let engine = reader.engine();
        let stop =
            engine.skip_newer(&from, Bound::Excluded(&end), self.index, &mut budget_bytes)?;
        if SKIP_BYTES_MAX - budget_bytes < SKIP_BYTES_MIN {
            return Ok(from);
        }
        Ok(stop.map_or(end, |key| key.to_vec()))
    }
}

/// The command that compares the next slice of `scope` from `from` on. Reads that slice from disk.
pub fn plan_comparison(
    reader: &Reader,
    scope: ComparisonScope,
    from: Vec<u8>,
) -> Result<Command, StorageFault> {
    let from = scope.skip_new_data(reader, from)?;
    let (catalog, mut budget_bytes, mut last) = (reader.catalog(), SLICE_BYTES, None);
    for (prefix, _) in ranges(&catalog, &from) {
        let (start, end) = (
            from.as_slice().max(&prefix[..]),
            keyspace::prefix_end(&prefix),
        );
        let (start, end) = (Bound::Included(start), end.as_ref().map(Vec::as_slice));
        let key = reader
            .engine()
            .measure_scan(start, end, &mut budget_bytes)?;
        budget_bytes = budget_bytes.saturating_sub(RANGE_BYTES);
        if budget_bytes == 0 {
            last = match (key, end) {
                (Some(key), _) => Some(key.to_vec()),
                (None, Bound::Excluded(end)) => Some(end.to_vec()),
                (None, _) => None,
            };
            break;
        }
    }
    Ok(Command::CompareData { from, last })
}

pub(super) fn run(
    overlay: &Overlay<'_>,
    from: &[u8],
    last: Option<&[u8]>,
) -> Result<ComparedSlice, Stop> {
    let mut slice = ComparedSlice {
        is_first: from.is_empty(),
        next: last.map(|last| [last, &[0]].concat()),
        ..ComparedSlice::default()
    };
    for (prefix, definition) in ranges(overlay.catalog(), from) {
        let (start, end) = (from.max(&prefix[..]), keyspace::prefix_end(&prefix));
        let end = match last {
            Some(last) if last < start => break,
            Some(last) if last.starts_with(&prefix) => Bound::Included(last),
            _ => end.as_ref().map(Vec::as_slice),
        };
        if slice.bytes >= SLICE_BYTES {
            slice.next = Some(prefix.to_vec());
            break;
        }
        add(&mut slice, &prefix, definition, RANGE_BYTES);
        for entry in overlay.range_before(Bound::Included(start), end) {
            let (key, value) = entry.or_fault()?;
            add(&mut slice, &key, &value, KEY_BYTES);
            if slice.bytes >= SLICE_BYTES {
                slice.next = Some([&key[..], &[0]].concat());
                return Ok(slice);
            }
        }
    }
    Ok(slice)
}

/// A key prefix with its collection's options or its index's specification.
type KeyRange<'c> = ([u8; PREFIX_BYTES], &'c [u8]);

/// The ranges from `from` on, in key order.
fn ranges<'c>(catalog: &'c Catalog, from: &[u8]) -> impl Iterator<Item = KeyRange<'c>> + use<'c> {
    let documents = catalog.collection_ids_from(from).filter_map(move |id| {
        let options = &catalog.collection_by_id(id)?.options;
        Some((keyspace::documents_prefix(id), options.as_bytes()))
    });
    // Only a slice that reaches index id 0 visits all collections.
    let includes_id_0 = from[..from.len().min(PREFIX_BYTES)] <= keyspace::index_prefix(0)[..];
    let without_entries = includes_id_0
        .then_some(catalog)
        .into_iter()
        .flat_map(indexes_without_entries);
    let entries = catalog.index_ids_from(from).filter_map(move |(id, owner)| {
        let collection = catalog.collection_by_id(owner)?;
        let definition = match collection.ready_indexes().find(|it| it.entries_id() == id) {
            Some(index) => index.spec.as_bytes(),
            None if collection.id_map() == Some(id) && collection.index_by_id(id).is_none() => &[],
            None => return None,
        };
        Some((keyspace::index_prefix(id), definition))
    });
    documents.chain(without_entries).chain(entries)
}

/// These indexes all have id 0, and are ordered by their specifications.
fn indexes_without_entries(catalog: &Catalog) -> Vec<KeyRange<'_>> {
    let indexes = catalog.collections().flat_map(|it| it.ready_indexes());
    let mut ranges: Vec<_> = indexes
        .filter(|it| it.entries_id() == 0)
        .map(|it| (keyspace::index_prefix(0), it.spec.as_bytes()))
        .collect();
    ranges.sort_unstable();
    ranges
}

fn add(slice: &mut ComparedSlice, key: &[u8], value: &[u8], overhead_bytes: u64) {
    slice.hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, slice.hash));
    slice.bytes += (key.len() + value.len()) as u64 + overhead_bytes;
}
