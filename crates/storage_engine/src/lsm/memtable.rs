//! The memtable: a skip list of keys with a hash index, for one writer and non-blocking readers.
//!
//! Each key has one node, and its later versions form a chain, so that a scan passes a key in one
//! step however often it was written. Point reads and overwrites use the hash index. The search for
//! a new key starts at the last inserted key of the same [`kind`] (a finger search), and so takes
//! two comparisons if keys ascend.
//!
//! Nothing is ever removed. The writer initializes a node before linking it with release ordering,
//! and readers use only versions whose write has returned, so they find every visible entry.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;

use crate::Slice;
use crate::engine::Version;
use crate::lsm::arena::Arena;
use crate::lsm::extent::kind;
use crate::lsm::memory_blocks::MemoryBlocks;
use crate::lsm::order::{Direction, Versioned, compare};

/// The fixed size charged per entry, in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Levels of the skip list; each has a quarter of the nodes of the one below.
const LEVELS: usize = 10;
/// Memtable bytes per bucket of the hash index; an entry takes 100 bytes or more.
const BYTES_PER_BUCKET: u64 = 256;
/// The capacity of the hash index, in keys per bucket. If a memtable grows far beyond its
/// configured size, further keys are only in the skip list.
const KEYS_PER_BUCKET_MAX: usize = 4;
/// The number of key kinds whose last insert position is cached.
const FINGERS: usize = 16;
/// The sentinel node before all keys. As a link, it is the null pointer.
const HEAD: u32 = 0;
/// The overwrite number that denotes the version stored in the node itself.
const ORIGINAL: u32 = 0;

/// The hash of a key, for memtables and the filters of tables alike.
pub(crate) fn hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// Entries in memory, by key and version.
pub(crate) struct Memtable {
    id: u64,
    nodes: Arena<OnceLock<Node>>,
    overwrites: Arena<OnceLock<Overwrite>>,
    /// The forward links of all nodes on skip list levels 1 and above.
    towers: Arena<AtomicU32>,
    /// The hash index. The low 32 bits of a bucket are the number of its newest node. The high 32
    /// bits are a Bloom filter of its keys, because most keys that are looked up are in no
    /// memtable.
    buckets: Box<[AtomicU64]>,
    /// The numbers of the last node and the last overwrite that are completely linked.
    last_node: AtomicU32,
    last_overwrite: AtomicU32,
    bytes: AtomicU64,
    writer: Mutex<WriterState>,
    blocks: MemoryBlocks,
}

/// The position of a key in a memtable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position(u32);

/// A point in the memtable's write history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    node: u32,
    overwrite: u32,
}

struct Node {
    key: Slice,
    original: Versioned,
    newest: AtomicU32,
    next: AtomicU32,
    previous: AtomicU32,
    /// The index in `towers` of this node's level 1 link.
    tower: u32,
    next_in_bucket: u32,
}

/// A later version of a key.
struct Overwrite {
    entry: Versioned,
    node: u32,
    older: u32,
    /// A skip pointer to an older overwrite, which makes the search for an old version logarithmic
    /// (Myers, "An applicative random-access stack", 1983).
    jump: u32,
    depth: u32,
}

#[derive(Default)]
struct WriterState {
    tower_links: u32,
    /// The search fingers: for each kind of key, the node on each level at or before the last
    /// insert of that kind.
    fingers: Vec<(Slice, [u32; LEVELS])>,
}

impl Memtable {
    /// An empty memtable, sized for about `bytes`.
    pub fn new(id: u64, bytes: u64) -> Self {
        let buckets = (bytes / BYTES_PER_BUCKET).max(1);
        let memtable = Self {
            id,
            nodes: Arena::new(),
            overwrites: Arena::new(),
            towers: Arena::new(),
            buckets: (0..buckets).map(|_| AtomicU64::new(0)).collect(),
            last_node: AtomicU32::new(HEAD),
            last_overwrite: AtomicU32::new(ORIGINAL),
            bytes: AtomicU64::new(0),
            writer: Mutex::default(),
            blocks: MemoryBlocks::default(),
        };
        let nothing = Versioned {
            version: 0,
            value: None,
        };
        let head = Node::new(&[], nothing, 0, HEAD);
        memtable.nodes.get(HEAD).get_or_init(|| head);
        memtable.writer.lock().tower_links = LEVELS as u32;
        memtable
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    /// Bytes written, with a fixed overhead per entry, and the bytes charged.
    pub fn size(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Adds memory that is freed with the memtable to its size.
    pub fn charge(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn blocks(&self) -> &MemoryBlocks {
        &self.blocks
    }

    pub fn keys(&self) -> u64 {
        self.last_node.load(Acquire).into()
    }

    pub fn is_empty(&self) -> bool {
        self.last_node.load(Acquire) == HEAD
    }

    /// Adds values and tombstones at a version not below any earlier one.
    pub fn insert<'a>(
        &self,
        version: Version,
        entries: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) {
        let mut writer = self.writer.lock();
        let mut bytes = 0;
        for (key, value) in entries {
            bytes += key.len() + value.map_or(0, <[u8]>::len) + ENTRY_OVERHEAD_BYTES;
            let value = value.map(Slice::from);
            let (entry, hash) = (Versioned { version, value }, hash(key));
            match self.find(key, hash) {
                Some(node) => self.overwrite(node, entry),
                None => self.link(&mut writer, key, hash, entry),
            }
        }
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The newest entry of `key` at or below `as_of`; `hash` is the key's hash.
    pub fn get(&self, key: &[u8], hash: u64, as_of: Version) -> Option<&Versioned> {
        self.visible(Position(self.find(key, hash)?), as_of).0
    }

    /// The first key at or above `key`.
    pub fn seek(&self, key: &[u8]) -> Option<Position> {
        position(self.descend(Some(key)).1)
    }

    /// The last key below `key`, or the memtable's last key if `key` is `None`.
    pub fn seek_before(&self, key: Option<&[u8]>) -> Option<Position> {
        position(self.descend(key).0)
    }

    #[inline]
    pub fn step(&self, from: Position, direction: Direction) -> Option<Position> {
        let node = self.node(from.0);
        position(match direction {
            Direction::Forward => node.next.load(Acquire),
            Direction::Backward => node.previous.load(Acquire),
        })
    }

    #[inline]
    pub fn key(&self, at: Position) -> &[u8] {
        &self.node(at.0).key
    }

    /// The newest entry at or below `as_of`, and whether the key has a newer one.
    #[inline]
    pub fn visible(&self, at: Position, as_of: Version) -> (Option<&Versioned>, bool) {
        let node = self.node(at.0);
        let newest = node.newest.load(Acquire);
        let mut number = newest;
        while let Some(overwrite) = self.overwrite_at(number) {
            if overwrite.entry.version <= as_of {
                return (Some(&overwrite.entry), number != newest);
            }
            number = match self.overwrite_at(overwrite.jump) {
                Some(far) if far.entry.version > as_of => overwrite.jump,
                _ => overwrite.older,
            };
        }
        let original = Some(&node.original).filter(|entry| entry.version <= as_of);
        (original, newest != ORIGINAL || original.is_none())
    }

    /// All keys in order, each with its entries, newest first. Of two writes at one version, the
    /// later one wins.
    pub fn iter(&self) -> impl Iterator<Item = (&Slice, impl Iterator<Item = &Versioned>)> {
        let next = |at: &Position| self.step(*at, Direction::Forward);
        std::iter::successors(next(&Position(HEAD)), next).map(|at| {
            let node = self.node(at.0);
            let newest = self.overwrite_at(node.newest.load(Acquire));
            let overwrites = std::iter::successors(newest, |it| self.overwrite_at(it.older));
            let entries = overwrites.map(|it| &it.entry).chain([&node.original]);
            let mut previous = None;
            let is_latest =
                move |entry: &&Versioned| previous.replace(entry.version) != Some(entry.version);
            (&node.key, entries.filter(is_latest))
        })
    }

    /// The current point in the write history. Readers can reach all entries up to it.
    pub fn mark(&self) -> Mark {
        Mark {
            node: self.last_node.load(Acquire),
            overwrite: self.last_overwrite.load(Acquire),
        }
    }

    /// The latest point in the write history before which no version is above `as_of`.
    pub fn mark_at(&self, as_of: Version) -> Mark {
        let now = self.mark();
        let overwritten_at = |number| self.overwrite_at(number).map_or(0, |it| it.entry.version);
        Mark {
            node: last_with(now.node, |it| self.node(it).original.version <= as_of),
            overwrite: last_with(now.overwrite, |it| overwritten_at(it) <= as_of),
        }
    }

    /// The keys that were written after `from` and up to `to`, with repetitions.
    pub fn keys_between(&self, from: Mark, to: Mark) -> impl Iterator<Item = &[u8]> {
        let overwrites = from.overwrite + 1..=to.overwrite;
        let overwritten = overwrites.filter_map(|it| Some(self.overwrite_at(it)?.node));
        let nodes = (from.node + 1..=to.node).chain(overwritten);
        nodes.map(|node| self.key(Position(node)))
    }

    /// The number of entries written after a mark.
    pub fn entries_since(&self, mark: Mark) -> usize {
        let (nodes, overwrites) = self.since(mark);
        nodes.len() + overwrites.len()
    }

    /// The keys that were given a value after a mark.
    pub fn puts_since(&self, mark: Mark) -> impl Iterator<Item = &[u8]> {
        let (nodes, overwrites) = self.since(mark);
        let nodes = nodes.map(|number| (number, &self.node(number).original));
        let overwrites = overwrites.filter_map(|number| self.overwrite_at(number));
        nodes
            .chain(overwrites.map(|it| (it.node, &it.entry)))
            .filter(|(_, entry)| entry.value.is_some())
            .map(|(node, _)| self.key(Position(node)))
    }

    fn since(&self, mark: Mark) -> (Range<u32>, Range<u32>) {
        let now = self.mark();
        (
            mark.node + 1..now.node + 1,
            mark.overwrite + 1..now.overwrite + 1,
        )
    }

    #[inline]
    fn node(&self, number: u32) -> &Node {
        let node = self.nodes.get(number).get();
        node.expect("a node is complete before it is linked")
    }

    #[inline]
    fn overwrite_at(&self, number: u32) -> Option<&Overwrite> {
        if number == ORIGINAL {
            return None;
        }
        self.overwrites.get(number).get()
    }

    #[inline]
    fn link_of<'a>(&'a self, node: &'a Node, level: usize) -> &'a AtomicU32 {
        match level {
            0 => &node.next,
            _ => self.towers.get(node.tower + level as u32 - 1),
        }
    }

    /// A key's bucket and its bits in the bucket's filter.
    fn bucket(&self, hash: u64) -> (&AtomicU64, u64) {
        let bucket = ((hash >> 32) * self.buckets.len() as u64) >> 32;
        let bit = |number: u32| 1 << (32 + ((hash >> (number * 5)) & 31));
        (&self.buckets[bucket as usize], bit(0) | bit(1) | bit(2))
    }

    fn is_hashed(&self, node: u32) -> bool {
        node as usize <= self.buckets.len() * KEYS_PER_BUCKET_MAX
    }

    fn find(&self, key: &[u8], hash: u64) -> Option<u32> {
        let (bucket, bits) = self.bucket(hash);
        let bucket = bucket.load(Acquire);
        if bucket & bits != bits {
            return None;
        }
        let mut number = bucket as u32;
        while number != HEAD {
            let node = self.node(number);
            if *node.key == *key {
                return Some(number);
            }
            number = node.next_in_bucket;
        }
        if self.is_hashed(self.last_node.load(Acquire)) {
            return None;
        }
        let found = self.seek(key).filter(|at| self.key(*at) == key);
        found.map(|at| at.0)
    }

    /// The last node below `key` (`None` is above all keys) and its successor.
    fn descend(&self, key: Option<&[u8]>) -> (u32, u32) {
        let levels = (0..LEVELS).rev();
        levels.fold((HEAD, HEAD), |around, level| self.walk(around, level, key))
    }

    /// Moves along one level from `before` to the last node below `key`, and returns that node and
    /// its successor. `limit` is a node known to be at or above `key`, which saves a comparison.
    #[inline]
    fn walk(
        &self,
        (mut before, limit): (u32, u32),
        level: usize,
        key: Option<&[u8]>,
    ) -> (u32, u32) {
        let mut node = self.node(before);
        loop {
            let next = self.link_of(node, level).load(Acquire);
            if next == HEAD || next == limit {
                return (before, next);
            }
            node = self.node(next);
            if key.is_some_and(|key| compare(&node.key, key).is_ge()) {
                return (before, next);
            }
            before = next;
        }
    }

    /// Updates `path`, which holds the predecessors of an earlier insert, to the predecessors of
    /// `key` on the lowest `height` levels.
    fn search_from(&self, path: &mut [u32; LEVELS], key: &[u8], height: usize) {
        let is_below = |node: u32| compare(&self.node(node).key, key).is_lt();
        let encloses = |level: &usize| {
            let next = self.link_of(self.node(path[*level]), *level).load(Acquire);
            next == HEAD || !is_below(next)
        };
        let top = if is_below(path[0]) {
            (height - 1..LEVELS).find(encloses)
        } else {
            *path = [HEAD; LEVELS];
            None
        };
        let top = top.unwrap_or(LEVELS - 1);
        let mut around = (path[top], HEAD);
        for level in (0..=top).rev() {
            around = self.walk(around, level, Some(key));
            path[level] = around.0;
        }
    }

    fn link(&self, writer: &mut WriterState, key: &[u8], hash: u64, entry: Versioned) {
        let number = self.last_node.load(Relaxed) + 1;
        // Derive the height from a Fibonacci hash of the node number, so that clients cannot
        // influence it through their keys.
        let draw = number.wrapping_mul(0x9e37_79b9);
        let height = (1 + draw.leading_zeros() as usize / 2).min(LEVELS);
        let tower = writer.tower_links;
        writer.tower_links += height as u32 - 1;
        let path = writer.finger(key);
        self.search_from(path, key, height);

        let (bucket, bits) = self.bucket(hash);
        let old_bucket = bucket.load(Relaxed);
        let node = Node::new(key, entry, tower, old_bucket as u32);
        let node = self.nodes.get(number).get_or_init(|| node);
        node.previous.store(path[0], Relaxed);
        // Link from the bottom level up, so that a reader that reaches the node finds its lower
        // links set.
        for (level, before) in path[..height].iter_mut().enumerate() {
            let link = self.link_of(self.node(*before), level);
            self.link_of(node, level).store(link.load(Relaxed), Relaxed);
            link.store(number, Release);
            *before = number;
        }
        let next = self.node(node.next.load(Relaxed));
        next.previous.store(number, Release);
        let new_bucket = if self.is_hashed(number) {
            (old_bucket & !u64::from(u32::MAX)) | u64::from(number)
        } else {
            old_bucket
        };
        bucket.store(new_bucket | bits, Release);
        self.last_node.store(number, Release);
    }

    fn overwrite(&self, node: u32, entry: Versioned) {
        let newest = &self.node(node).newest;
        let older = newest.load(Relaxed);
        let shape = |number| {
            let overwrite = self.overwrite_at(number);
            overwrite.map_or((0, ORIGINAL), |it| (it.depth, it.jump))
        };
        let (depth, near) = shape(older);
        let (near_depth, far) = shape(near);
        let are_equally_long = depth - near_depth == near_depth - shape(far).0;
        let overwrite = Overwrite {
            entry,
            node,
            older,
            jump: if are_equally_long { far } else { older },
            depth: depth + 1,
        };
        let number = self.last_overwrite.load(Relaxed) + 1;
        self.overwrites.get(number).get_or_init(|| overwrite);
        newest.store(number, Release);
        self.last_overwrite.store(number, Release);
    }
}

impl Mark {
    /// The latest point that is after neither.
    pub fn earlier(self, other: Mark) -> Mark {
        Mark {
            node: self.node.min(other.node),
            overwrite: self.overwrite.min(other.overwrite),
        }
    }
}

impl Node {
    fn new(key: &[u8], original: Versioned, tower: u32, next_in_bucket: u32) -> Self {
        Self {
            key: key.into(),
            original,
            newest: AtomicU32::new(ORIGINAL),
            next: AtomicU32::new(HEAD),
            previous: AtomicU32::new(HEAD),
            tower,
            next_in_bucket,
        }
    }
}

impl WriterState {
    /// The search path of the last insert of the same kind as `key`. Once all fingers are in use,
    /// further kinds share the last finger.
    fn finger(&mut self, key: &[u8]) -> &mut [u32; LEVELS] {
        let kind = kind(key);
        let is_same = |(other, _): &(Slice, _)| compare(other, kind).is_eq();
        let found = self.fingers.iter().position(is_same);
        if found.is_none() && self.fingers.len() < FINGERS {
            self.fingers.push((kind.into(), [HEAD; LEVELS]));
        }
        let number = found.unwrap_or(self.fingers.len() - 1);
        &mut self.fingers[number].1
    }
}

/// The last number up to `high` that passes `test`, which holds for 0 and up to some number.
fn last_with(mut high: u32, test: impl Fn(u32) -> bool) -> u32 {
    let mut low = if test(high) { high } else { 0 };
    while low < high {
        let middle = high - (high - low) / 2;
        if test(middle) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    low
}

fn position(node: u32) -> Option<Position> {
    (node != HEAD).then_some(Position(node))
}

#[cfg(test)]
mod tests;
