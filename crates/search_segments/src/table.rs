//! A sorted map of byte strings: an immutable B+ tree of prefix-compressed blocks.
//!
//! A finite-state transducer would be smaller, but must be wholly in memory or memory-mapped.
//!
//! ```text
//! block = entry*, offset of each restart (u32), number of restarts (u32)
//! entry = bytes shared with the previous key, suffix length, value length, suffix, value
//! ```
//!
//! A *restart* is an entry that shares nothing. An inner block maps each child's last key to its address.

use std::ops::Range;

use bytes::Bytes;

use crate::blocks::{Address, BlockWriter, Blocks};
use crate::encoding::{Reader, compare, partition_point, put_varint};

const BLOCK_BYTES: usize = 3_900;
const RESTART_INTERVAL: usize = 12;

#[derive(Clone, Copy, Default)]
pub(crate) struct Root {
    address: Address,
    /// 0 for an empty table.
    height: u8,
}

#[derive(Default)]
pub(crate) struct TableWriter {
    /// The unfinished block of each level, starting with the leaf.
    levels: Vec<OpenBlock>,
    pub entries: u64,
}

#[derive(Default)]
struct OpenBlock {
    bytes: Vec<u8>,
    restarts: Vec<u32>,
    entries: usize,
    last_key: Vec<u8>,
}

pub(crate) struct TableCursor<'a> {
    pub blocks: Blocks<'a>,
    root: Root,
    /// The inner blocks of the path, starting with the root.
    inner: Vec<BlockCursor>,
    leaf: BlockCursor,
    is_positioned: bool,
}

#[derive(Default)]
struct BlockCursor {
    address: Address,
    bytes: Bytes,
    entries_end: usize,
    restarts: usize,
    key: Vec<u8>,
    /// The next entry starts at its end.
    value: Range<usize>,
}

impl Root {
    pub fn write(self, out: &mut Vec<u8>) {
        self.address.write(out);
        out.push(self.height);
    }

    pub fn read(reader: &mut Reader<'_>) -> Root {
        let (address, height) = (Address::read(reader), reader.byte());
        Root { address, height }
    }
}

impl TableWriter {
    /// Keys must ascend.
    pub fn push(&mut self, out: &mut BlockWriter<'_>, key: &[u8], value: &[u8]) {
        self.entries += 1;
        self.push_at(out, 0, key, value);
    }

    pub fn finish(mut self, out: &mut BlockWriter<'_>) -> Root {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.flush(out, level);
            level += 1;
        }
        let height = self.levels.len() as u8;
        let address = self.levels.last_mut().map(|top| top.write(out));
        let address = address.unwrap_or_default();
        Root { address, height }
    }

    fn push_at(&mut self, out: &mut BlockWriter<'_>, level: usize, key: &[u8], value: &[u8]) {
        if level == self.levels.len() {
            self.levels.push(OpenBlock::default());
        }
        // Each level must have fewer blocks than the one below, however long the keys are.
        let block = &self.levels[level];
        if block.entries >= 4 && block.bytes.len() + 4 * block.restarts.len() >= BLOCK_BYTES {
            self.flush(out, level);
        }
        self.levels[level].push(key, value);
    }

    fn flush(&mut self, out: &mut BlockWriter<'_>, level: usize) {
        let mut value = Vec::new();
        self.levels[level].write(out).write(&mut value);
        let key = self.levels[level].last_key.clone();
        self.push_at(out, level + 1, &key, &value);
    }
}

impl OpenBlock {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        if self.entries.is_multiple_of(RESTART_INTERVAL) {
            self.restarts.push(self.bytes.len() as u32);
            self.last_key.clear();
        }
        let pairs = self.last_key.iter().zip(key);
        let shared = pairs.take_while(|(a, b)| a == b).count();
        for length in [shared, key.len() - shared, value.len()] {
            put_varint(&mut self.bytes, length as u64);
        }
        self.bytes.extend_from_slice(&key[shared..]);
        self.bytes.extend_from_slice(value);
        key.clone_into(&mut self.last_key);
        self.entries += 1;
    }

    fn write(&mut self, out: &mut BlockWriter<'_>) -> Address {
        self.restarts.push(self.restarts.len() as u32);
        (self.bytes).extend(self.restarts.drain(..).flat_map(u32::to_le_bytes));
        let address = out.write(&self.bytes);
        self.bytes.clear();
        self.entries = 0;
        address
    }
}

impl<'a> TableCursor<'a> {
    /// Reads nothing before the first seek.
    pub fn new(blocks: Blocks<'a>, root: Root) -> Self {
        TableCursor {
            blocks,
            root,
            inner: Vec::new(),
            leaf: BlockCursor::default(),
            is_positioned: false,
        }
    }

    /// `None` after the last entry.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.is_positioned.then_some(&self.leaf.key)
    }

    #[inline]
    pub fn value(&self) -> &[u8] {
        self.leaf.value()
    }

    /// The value without its first bytes, as a reference to its block.
    pub fn shared_value(&self, skipped: usize) -> Bytes {
        let BlockCursor { bytes, value, .. } = &self.leaf;
        bytes.slice(value.start + skipped..value.end)
    }

    /// Moves to the first entry at or after `key`. This is fastest for keys just ahead.
    pub fn seek(&mut self, key: &[u8]) {
        let is_ahead_in_leaf = self.is_positioned
            && *self.leaf.key < *key
            && self.inner.last().is_none_or(|parent| *key <= *parent.key);
        self.is_positioned = if is_ahead_in_leaf {
            self.leaf.advance() && (*self.leaf.key >= *key || self.leaf.seek(key, true))
        } else if let Some(inner) = usize::from(self.root.height).checked_sub(1) {
            self.inner.resize_with(inner, BlockCursor::default);
            self.descend(0, self.root.address, key)
        } else {
            false
        };
    }

    #[inline]
    pub fn advance(&mut self) {
        self.is_positioned = self.is_positioned && (self.leaf.advance() || self.next_leaf());
    }

    fn next_leaf(&mut self) -> bool {
        let level = self.inner.iter_mut().rposition(BlockCursor::advance);
        level.is_some_and(|level| self.descend(level + 1, self.inner[level].child(), &[]))
    }

    fn descend(&mut self, level: usize, mut address: Address, key: &[u8]) -> bool {
        for block in &mut self.inner[level..] {
            block.load(self.blocks, address);
            // Children are written before their parents, so a path cannot be a cycle.
            if !block.seek(key, false)
                || !(self.blocks).check(block.child().offset < address.offset, "table")
            {
                return false;
            }
            address = block.child();
        }
        self.leaf.load(self.blocks, address);
        self.leaf.seek(key, false)
    }
}

impl BlockCursor {
    fn load(&mut self, blocks: Blocks<'_>, address: Address) {
        if self.address == address {
            return;
        }
        (self.address, self.bytes, self.value) = (address, blocks.read(address), 0..0);
        let restarts = (self.bytes.last_chunk()).map_or(0, |it| u32::from_le_bytes(*it) as usize);
        let end = self.bytes.len().checked_sub(4 * (restarts + 1));
        blocks.check(end.is_some(), "table");
        (self.entries_end, self.restarts) = end.map_or((0, 0), |end| (end, restarts));
        self.key.clear();
        self.key.reserve(32);
    }

    #[inline]
    fn value(&self) -> &[u8] {
        &self.bytes[self.value.clone()]
    }

    fn child(&self) -> Address {
        Address::read(&mut Reader::new(self.value(), 0))
    }

    #[inline]
    fn advance(&mut self) -> bool {
        let mut reader = Reader::new(&self.bytes[..self.entries_end], self.value.end);
        if reader.is_empty() {
            return false;
        }
        let (shared, suffix, value) = (reader.u32(), reader.u32(), reader.u32());
        self.key.truncate(shared as usize);
        self.key.extend_from_slice(reader.take(suffix as usize));
        self.value = reader.range(value as usize);
        true
    }

    /// With `is_ahead`, the current key is below `key`.
    fn seek(&mut self, key: &[u8], is_ahead: bool) -> bool {
        let (entries, restarts) = self.bytes.split_at(self.entries_end);
        let restarts = &restarts.as_chunks().0[..self.restarts];
        let offset = |at: usize| entries.len().min(u32::from_le_bytes(restarts[at]) as usize);
        let passed = partition_point(0..restarts.len(), |at| {
            let mut reader = Reader::new(entries, offset(at));
            let (_, suffix, _) = (reader.u32(), reader.u32(), reader.u32());
            compare(reader.take(suffix as usize), key).is_le()
        });
        let start = passed.checked_sub(1).map_or(0, offset);
        if !is_ahead || start > self.value.end {
            self.value = start..start;
        }
        while self.advance() {
            if compare(&self.key, key).is_ge() {
                return true;
            }
        }
        false
    }
}
