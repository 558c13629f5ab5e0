//! A vector index in memory, with the keys of its documents. Documents are numbered in insertion
//! order, and a new version of a document gets a new number.

use std::hash::BuildHasher;
use std::io::{self, Read, Write};
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use vector_search::{Definition, Index, Prepared};

use crate::encoding::{invalid, read_key, read_u64, write_key, write_u64};

/// The memory of a document in `entries`, and on average in `numbers`.
const DOCUMENT_BYTES: usize = size_of::<Entry>() + 8;

pub(crate) struct Graph {
    pub vectors: Index,
    /// One entry for each number.
    entries: Vec<Entry>,
    keys: Vec<u8>,
    /// For each key, its latest number.
    numbers: HashTable<u32>,
    hasher: DefaultHashBuilder,
    live: usize,
    /// The sum of [`Entry::weight`], and that sum as it would be without removals.
    live_weight: u64,
    total_weight: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    fingerprint: u64,
    key_end: u32,
    /// The bytes by which the document grew the index; 0 once it is removed. Tables grow in large
    /// steps, so only sums over many entries are meaningful.
    weight: u32,
}

impl Graph {
    pub fn new(vectors: Index) -> Graph {
        Graph {
            vectors,
            entries: Vec::new(),
            keys: Vec::new(),
            numbers: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
            live: 0,
            live_weight: 0,
            total_weight: 0,
        }
    }

    /// The number of documents, without the removed ones.
    pub fn live(&self) -> usize {
        self.live
    }

    /// The number that the next document gets.
    pub fn end(&self) -> u32 {
        self.entries.len() as u32
    }

    /// Whether the offsets of further keys could overflow.
    pub fn is_full(&self) -> bool {
        self.keys.len() > (u32::MAX - u32::from(u16::MAX)) as usize
    }

    /// The number and fingerprint of a document.
    pub fn find(&self, key: &[u8]) -> Option<(u32, u64)> {
        let number =
            *(self.numbers).find(self.hasher.hash_one(key), |it| self.key(*it) == Some(key))?;
        Some((number, self.entries[number as usize].fingerprint))
    }

    /// `None` if the document was removed.
    pub fn key(&self, number: u32) -> Option<&[u8]> {
        (self.entries.get(number as usize)?.weight > 0)
            .then(|| key_at(&self.entries, &self.keys, number))
    }

    /// Indexes a document in place of its previous version.
    pub fn put(&mut self, key: &[u8], fingerprint: u64, prepared: Prepared) {
        self.remove(key);
        let before = self.vectors.memory_bytes();
        self.vectors.insert(prepared);
        let weight =
            self.vectors.memory_bytes().saturating_sub(before) + DOCUMENT_BYTES + key.len();
        self.push(key, fingerprint, weight.try_into().unwrap_or(u32::MAX));
    }

    /// Removes a document, if it is indexed.
    pub fn remove(&mut self, key: &[u8]) {
        if let Some((number, _)) = self.find(key) {
            self.live_weight -=
                u64::from(std::mem::take(&mut self.entries[number as usize].weight));
            self.live -= 1;
            self.vectors.remove(number);
        }
    }

    /// Switches to one-bit codes. Returns false if there are none to switch.
    pub fn shrink(&mut self, stop: &dyn Fn() -> bool) -> bool {
        let before = self.memory_bytes() as f64;
        let has_shrunk = self.vectors.shrink(stop);
        let share = self.memory_bytes() as f64 / before;
        let removed = ((self.total_weight - self.live_weight) as f64 * share) as u64;
        self.live_weight = 0;
        for entry in &mut self.entries {
            entry.weight = (f64::from(entry.weight) * share).ceil() as u32;
            self.live_weight += u64::from(entry.weight);
        }
        self.total_weight = self.live_weight + removed;
        has_shrunk
    }

    /// A copy without the removed documents; `None` if `stop` returned true.
    pub fn compacted(&self, stop: &dyn Fn() -> bool) -> Option<Graph> {
        let mut copy = Graph::new(self.vectors.compacted(stop)?);
        for (entry, number) in self.entries.iter().zip(0..) {
            if let Some(key) = self.key(number) {
                copy.push(key, entry.fingerprint, entry.weight);
            }
        }
        Some(copy)
    }

    pub fn memory_bytes(&self) -> usize {
        self.vectors.memory_bytes() + self.entries.len() * DOCUMENT_BYTES + self.keys.len()
    }

    /// An estimate of the share of its memory that a compaction would keep.
    pub fn live_share(&self) -> f64 {
        self.live_weight as f64 / self.total_weight.max(1) as f64
    }

    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        self.vectors.write(out)?;
        write_u64(out, self.end().into())?;
        for (entry, number) in self.entries.iter().zip(0..) {
            write_key(out, self.key(number).unwrap_or_default())?;
            write_u64(out, entry.fingerprint)?;
            write_u64(out, entry.weight.into())?;
        }
        write_u64(out, self.total_weight)
    }

    pub fn read(definition: &Arc<Definition>, input: &mut dyn Read) -> io::Result<Graph> {
        let mut graph = Graph::new(Index::read(definition.clone(), input)?);
        for _ in 0..read_u64(input)? {
            if graph.is_full() {
                return Err(invalid("too many documents"));
            }
            graph.push(&read_key(input)?, read_u64(input)?, read_u64(input)? as u32);
        }
        graph.total_weight = read_u64(input)?.max(graph.live_weight);
        Ok(graph)
    }

    fn push(&mut self, key: &[u8], fingerprint: u64, weight: u32) {
        let number = self.end();
        self.keys.extend_from_slice(key);
        let key_end = self.keys.len() as u32;
        self.entries.push(Entry {
            fingerprint,
            key_end,
            weight,
        });
        let stored = |number: &u32| key_at(&self.entries, &self.keys, *number);
        let hash = |key: &[u8]| self.hasher.hash_one(key);
        (self.numbers)
            .entry(hash(key), |it| stored(it) == key, |it| hash(stored(it)))
            .insert(number);
        self.live += usize::from(weight > 0);
        self.live_weight += u64::from(weight);
        self.total_weight += u64::from(weight);
    }
}

fn key_at<'a>(entries: &[Entry], keys: &'a [u8], number: u32) -> &'a [u8] {
    let end = |number: u32| entries[number as usize].key_end as usize;
    &keys[number.checked_sub(1).map_or(0, end)..end(number)]
}
