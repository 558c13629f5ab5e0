//! Hashes the next slice of the stored data. The hash enters the running checksum, so a difference
//! at rest is detected like a write that differs.
//!
//! Only data that clients can read is hashed: the definitions and contents of collections and ready
//! indexes. Counters and the applied position are stored at different times on each member, and a
//! difference in dropped data harms no client. The hash and the limits are part of the log format.

use std::ops::Bound;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{Catalog, Layout};
use crate::keyspace::{self, PREFIX_BYTES};
use crate::reply::ComparedSlice;

/// A slice ends with the key that reaches this size. Writes wait while it is hashed.
const SLICE_BYTES: u64 = 256 << 10;
/// Added to the size for each key and each key range, which take time however small they are.
const KEY_BYTES: u64 = 128;
const RANGE_BYTES: u64 = 4 << 10;

pub(super) fn run(overlay: &Overlay<'_>, from: &[u8]) -> Result<ComparedSlice, Stop> {
    let mut slice = ComparedSlice::default();
    let first_prefix = &from[..from.len().min(PREFIX_BYTES)];
    for (prefix, definition) in ranges(overlay.catalog()) {
        if &prefix[..] < first_prefix {
            continue;
        }
        if slice.bytes >= SLICE_BYTES {
            slice.next = Some(prefix.to_vec());
            break;
        }
        add(&mut slice, &prefix, definition, RANGE_BYTES);
        let (start, end) = (from.max(&prefix[..]), keyspace::prefix_end(&prefix));
        for entry in overlay.range_before(Bound::Included(start), end.as_ref().map(Vec::as_slice)) {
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

/// The key prefixes to compare, in key order, each with its options or index specification.
fn ranges(catalog: &Catalog) -> Vec<([u8; PREFIX_BYTES], &[u8])> {
    let mut ranges = Vec::new();
    for collection in catalog.collections() {
        let documents = keyspace::documents_prefix(collection.id);
        ranges.push((documents, collection.options.as_bytes()));
        let indexes = collection.ready_indexes();
        ranges.extend(indexes.map(|it| (keyspace::index_prefix(it.id), it.spec.as_bytes())));
        if let Layout::RecordId { id_map } = collection.layout
            && collection.index_by_id(id_map).is_none()
        {
            ranges.push((keyspace::index_prefix(id_map), &[]));
        }
    }
    ranges.sort_unstable();
    ranges
}

fn add(slice: &mut ComparedSlice, key: &[u8], value: &[u8], overhead_bytes: u64) {
    slice.hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, slice.hash));
    slice.bytes += (key.len() + value.len()) as u64 + overhead_bytes;
}
