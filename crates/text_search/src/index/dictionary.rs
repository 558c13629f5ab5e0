//! The sorted term dictionary of an index. All text fields share one map, because a map per field
//! would cost a whole B-tree node for every rare field.

use std::collections::{BTreeMap, btree_map};

use super::TextId;
use super::memory::{allocated, heap_bytes, push};
use super::postings::Postings;

const INLINE_BYTES: usize = 11;
/// The amortized memory per map entry, given that B-tree nodes are about 60% full.
const ENTRY_BYTES: usize = 62;
/// 2^64 divided by the golden ratio.
const HASH_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Default)]
pub(crate) struct Dictionary {
    ids: BTreeMap<Key, u32>,
    entries: Vec<Entry>,
    /// A direct-mapped cache of term ids, indexed by the hash of a key's head. Indexing finds most
    /// terms here and skips the B-tree. A collision only costs a B-tree lookup.
    recent: Vec<u32>,
    /// The memory of the map and of the postings' buffers.
    bytes: usize,
}

struct Entry {
    /// Validates a hit in `recent`: the head of the term's key, or `u128::MAX` if the key also has
    /// a tail and so is never served from the cache.
    head: u128,
    postings: Postings,
}

/// A dictionary key, ordered by field, then by term. Most comparisons are decided by `head`,
/// without following a pointer, and most terms need no allocation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The field id, the term's first [`INLINE_BYTES`] bytes padded with zeros, and the number of
    /// those bytes.
    head: u128,
    tail: Option<Box<[u8]>>,
}

/// An iterator over the terms of a field, in ascending order.
pub(crate) struct Terms<'a> {
    ids: btree_map::Range<'a, Key, u32>,
    entries: &'a [Entry],
    field: TextId,
    term: Vec<u8>,
}

impl Key {
    fn new(field: TextId, term: &[u8]) -> Key {
        let (inline, tail) = term.split_at(term.len().min(INLINE_BYTES));
        let mut head = [0; 16];
        head[..4].copy_from_slice(&field.to_be_bytes());
        head[4..4 + inline.len()].copy_from_slice(inline);
        head[15] = inline.len() as u8;
        Key {
            head: u128::from_be_bytes(head),
            tail: (!tail.is_empty()).then(|| tail.into()),
        }
    }
}

impl Dictionary {
    pub fn get(&self, field: TextId, term: &[u8]) -> Option<&Postings> {
        Some(&self.entries[*self.ids.get(&Key::new(field, term))? as usize].postings)
    }

    pub fn terms_from(&self, field: TextId, first: &[u8]) -> Terms<'_> {
        Terms {
            ids: self.ids.range(Key::new(field, first)..),
            entries: &self.entries,
            field,
            term: Vec::new(),
        }
    }

    /// Changes the postings of a term, which is added if it is new.
    pub(super) fn update(
        &mut self,
        field: TextId,
        term: &[u8],
        change: impl FnOnce(&mut Postings),
    ) {
        let id = self.id_or_new(Key::new(field, term));
        let postings = &mut self.entries[id].postings;
        self.bytes -= postings.memory_bytes();
        change(postings);
        self.bytes += postings.memory_bytes();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + heap_bytes(&self.entries) + heap_bytes(&self.recent)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn id_or_new(&mut self, key: Key) -> usize {
        if self.recent.len() <= 2 * self.entries.len() {
            self.recent = vec![0; (2 * self.recent.len()).max(16)];
        }
        let mixed = ((key.head >> 64) as u64).wrapping_mul(HASH_FACTOR) ^ key.head as u64;
        let hash =
            (mixed ^ mixed >> 32).wrapping_mul(HASH_FACTOR) >> (64 - self.recent.len().ilog2());
        let recent = &mut self.recent[hash as usize];
        let head = if key.tail.is_none() {
            key.head
        } else {
            u128::MAX
        };
        if self
            .entries
            .get(*recent as usize)
            .is_some_and(|it| it.head == head)
            && key.tail.is_none()
        {
            return *recent as usize;
        }
        let tail_bytes = key.tail.as_ref().map_or(0, |tail| allocated(tail.len()));
        *recent = *self.ids.entry(key).or_insert_with(|| {
            self.bytes += ENTRY_BYTES + tail_bytes;
            push(
                &mut self.entries,
                Entry {
                    head,
                    postings: Postings::default(),
                },
            );
            self.entries.len() as u32 - 1
        });
        *recent as usize
    }
}

impl<'a> Terms<'a> {
    pub fn next(&mut self) -> Option<(&[u8], &'a Postings)> {
        let (key, id) = self.ids.next()?;
        let head = key.head.to_be_bytes();
        if head[..4] != self.field.to_be_bytes() {
            return None;
        }
        self.term.clear();
        self.term
            .extend_from_slice(&head[4..4 + usize::from(head[15])]);
        self.term
            .extend_from_slice(key.tail.as_deref().unwrap_or_default());
        Some((&self.term, &self.entries[*id as usize].postings))
    }
}
