//! Hashes the next slice of the stored data. The hash enters the running checksum, so a difference
//! at rest is detected like a write that differs.
//!
//! Only data that clients can read is hashed: the definitions and contents of collections and ready
//! indexes. Counters and the applied position are stored at different times on each member, and a
//! difference in dropped data harms no client. The hash and the limits are part of the log format.
//!
//! Apply cannot count the tombstones that it passes, because they depend on each member's
//! compactions. The leader therefore measures the slice beforehand, and names its last key.

use std::ops::Bound;

use storage_engine::StorageFault;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{Catalog, Layout};
use crate::command::Command;
use crate::keyspace::{self, PREFIX_BYTES};
use crate::reader::Reader;
use crate::reply::ComparedSlice;

/// A slice ends with the key that reaches this size. Writes wait while it is hashed.
const SLICE_BYTES: u64 = 256 << 10;
/// Added to the size for each key and each key range, which take time however small they are.
const KEY_BYTES: u64 = 128;
const RANGE_BYTES: u64 = 4 << 10;

/// The command that compares the slice which starts at `from`. Reads that slice from disk.
pub fn plan_comparison(reader: &Reader, from: Vec<u8>) -> Result<Command, StorageFault> {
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

/// The key prefixes from `from` on, in key order, each with its options or index specification.
fn ranges<'c>(catalog: &'c Catalog, from: &[u8]) -> Vec<([u8; PREFIX_BYTES], &'c [u8])> {
    let mut ranges = Vec::new();
    for collection in catalog.collections() {
        let documents = keyspace::documents_prefix(collection.id);
        ranges.push((documents, collection.options.as_bytes()));
        let indexes = collection.ready_indexes();
        ranges.extend(
            indexes.map(|it| (keyspace::index_prefix(it.entries_id()), it.spec.as_bytes())),
        );
        if let Layout::RecordId { id_map } = collection.layout
            && collection.index_by_id(id_map).is_none()
        {
            ranges.push((keyspace::index_prefix(id_map), &[]));
        }
    }
    ranges.retain(|(prefix, _)| prefix[..] >= from[..from.len().min(PREFIX_BYTES)]);
    ranges.sort_unstable();
    ranges
}

fn add(slice: &mut ComparedSlice, key: &[u8], value: &[u8], overhead_bytes: u64) {
    slice.hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, slice.hash));
    slice.bytes += (key.len() + value.len()) as u64 + overhead_bytes;
}
