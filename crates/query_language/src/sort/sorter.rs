//! An in-memory sorter with a memory limit. With a count limit, it keeps only the top k items.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use document::DocumentError;

use crate::resources::{MEMORY_BYTES_MAX, MemoryShare};

/// Stably sorts items by an encoded key within a memory limit; keeps only the first `limit` if one
/// is given.
#[derive(Debug)]
pub struct Sorter<T> {
    kept: ItemStore<T>,
    bytes: usize,
    share: MemoryShare,
    arrived: u64,
}

#[derive(Debug)]
enum ItemStore<T> {
    All(Vec<SortItem<T>>),
    /// The top k items, and k. The max-heap's root is the last item in sort order.
    First(BinaryHeap<SortItem<T>>, usize),
}

#[derive(Debug)]
struct SortItem<T> {
    key: Vec<u8>,
    arrival: u64,
    bytes: usize,
    item: T,
}

impl<T> SortItem<T> {
    fn position(&self) -> (&[u8], u64) {
        (&self.key, self.arrival)
    }
}

impl<T> PartialEq for SortItem<T> {
    fn eq(&self, other: &Self) -> bool {
        self.position() == other.position()
    }
}

impl<T> Eq for SortItem<T> {}

impl<T> PartialOrd for SortItem<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for SortItem<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.position().cmp(&other.position())
    }
}

impl<T> Sorter<T> {
    /// A sorter that keeps the first `limit` items (`None`: all) within [`MEMORY_BYTES_MAX`].
    pub fn new(limit: Option<usize>) -> Sorter<T> {
        Sorter::within(limit, MemoryShare::new(None, MEMORY_BYTES_MAX))
    }

    /// A sorter that charges its memory to `share`.
    pub(crate) fn within(limit: Option<usize>, share: MemoryShare) -> Sorter<T> {
        let kept = match limit {
            None => ItemStore::All(Vec::new()),
            Some(count) => ItemStore::First(BinaryHeap::new(), count),
        };
        Sorter {
            kept,
            bytes: 0,
            share,
            arrived: 0,
        }
    }

    /// The key from which items are discarded, once there are as many as the limit.
    pub(crate) fn cutoff(&self) -> Option<&[u8]> {
        match &self.kept {
            ItemStore::First(items, count) if items.len() == *count => Some(&items.peek()?.key),
            _ => None,
        }
    }

    /// False if [`Sorter::push`] would discard an item with this key at once.
    pub fn admits(&self, key: &[u8]) -> bool {
        match &self.kept {
            ItemStore::First(items, count) if items.len() == *count => {
                items.peek().is_some_and(|last| key < last.key.as_slice())
            }
            _ => true,
        }
    }

    /// Adds an item of `item_bytes`; fails if that exceeds the memory limit.
    pub fn push(&mut self, key: Vec<u8>, item: T, item_bytes: usize) -> Result<(), DocumentError> {
        let keyed = SortItem {
            bytes: item_bytes + key.len() + size_of::<SortItem<T>>(),
            key,
            arrival: self.arrived,
            item,
        };
        self.arrived += 1;
        match &mut self.kept {
            ItemStore::All(items) => {
                self.bytes += keyed.bytes;
                items.push(keyed);
            }
            ItemStore::First(items, count) => {
                if items.len() == *count {
                    // The new item arrived later, so it loses a tie.
                    match items.peek() {
                        Some(last) if keyed.key < last.key => {
                            self.bytes -= last.bytes;
                            items.pop();
                        }
                        _ => return Ok(()),
                    }
                }
                self.bytes += keyed.bytes;
                items.push(keyed);
            }
        }
        match self.share.hold(self.bytes) {
            true => self.share.cover(),
            false => Err(self.share.refusal("Sort", self.bytes)),
        }
    }

    /// The memory used by the items and their keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The items in order.
    pub fn finish(self) -> Vec<T> {
        let (sorted, _) = self.sorted();
        sorted.into_iter().map(|keyed| keyed.item).collect()
    }

    /// The items in order, with their keys. Their memory is released as they are consumed: from
    /// `counted` if the caller accounts for them there, otherwise from the sorter's own share.
    pub(crate) fn finish_releasing(
        self,
        counted: Option<MemoryShare>,
    ) -> impl Iterator<Item = (Vec<u8>, T)> + use<T> {
        let mut left = self.bytes;
        let (sorted, own) = self.sorted();
        let mut share = counted.unwrap_or(own);
        sorted.into_iter().map(move |keyed| {
            left = left.saturating_sub(keyed.bytes);
            share.hold(left);
            (keyed.key, keyed.item)
        })
    }

    /// The items in order, each with its key.
    pub fn finish_keyed(self) -> impl ExactSizeIterator<Item = (Vec<u8>, T)> + use<T> {
        let (sorted, _) = self.sorted();
        sorted.into_iter().map(|keyed| (keyed.key, keyed.item))
    }

    fn sorted(self) -> (Vec<SortItem<T>>, MemoryShare) {
        let sorted = match self.kept {
            ItemStore::All(mut items) => {
                items.sort_unstable();
                items
            }
            ItemStore::First(items, _) => items.into_sorted_vec(),
        };
        (sorted, self.share)
    }
}
