//! Searches index and data blocks in place, without allocating.
//!
//! ```text
//! block         entries, 0xff, restart offsets (u16 or u32), optional hash index, trailer
//! index entry   type, offset, size, version, key length, key    (the last entry of that block)
//! data entry    type, version, [shared length,] key length, key, [value length, value]
//! ```
//!
//! Numbers in entries are LEB128. A data entry at a *restart* point stores its whole key; the
//! entries up to the next restart omit the prefix that they share with that key. Every index entry
//! is a restart, and its type is 0, or 1 for a column block. A block must be validated before it is
//! searched.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use super::Handle;
use super::delta::Delta;
use crate::Slice;
use crate::engine::Version;
use crate::files::Fields;
use crate::lsm::order::{Direction, Target, Versioned, compare};

pub(super) const TRAILER_BYTES: usize = 31;
pub(super) const END_OF_ENTRIES: u8 = 0xff;
const CACHE_LINE_BYTES: usize = 64;
/// The maximum number of cache lines to prefetch, which covers a block of the usual size. A larger
/// block consists mostly of one value.
const PREFETCHED_LINES_MAX: usize = 72;
/// The types of entries without a value.
const TOMBSTONE_TYPES: [u8; 2] = [1, 2];
/// The type of an entry that has a [`Delta`] in place of its value. It is never a key's newest.
pub(super) const DELTA_TYPE: u8 = 8;

/// A block's bytes and where its restart offsets are.
#[derive(Clone, Default)]
struct Block {
    bytes: Slice,
    restarts_at: usize,
    restarts: usize,
    has_wide_offsets: bool,
}

impl Block {
    fn new(bytes: Slice) -> Self {
        let trailer = &bytes[bytes.len() - TRAILER_BYTES..];
        Self {
            has_wide_offsets: trailer[1] == 4,
            restarts: read_u32(trailer, 2),
            restarts_at: read_u32(trailer, 6),
            bytes,
        }
    }

    /// The offset of restart `number`; for the number after the last restart, the end of the
    /// entries.
    #[inline]
    fn restart(&self, number: usize) -> usize {
        let bytes: &[u8] = &self.bytes;
        if number == self.restarts {
            self.restarts_at - 1
        } else if self.has_wide_offsets {
            read_u32(bytes, self.restarts_at + number * 4)
        } else {
            let at = self.restarts_at + number * 2;
            usize::from(u16::from_le_bytes([bytes[at], bytes[at + 1]]))
        }
    }
}

/// Whether a cursor can iterate over the data block without reading out of bounds. The order of the
/// keys is not checked.
pub(super) fn is_valid_data(bytes: &Slice) -> bool {
    all_restarts(bytes, |mut fields| {
        let mut restart_key_bytes = None;
        loop {
            let kind = fields.u8()?;
            let _version = fields.varint()?;
            if let Some(available) = restart_key_bytes {
                fields.varint().filter(|shared| *shared <= available)?;
            }
            restart_key_bytes.get_or_insert(skip_counted(&mut fields)?);
            if kind == DELTA_TYPE {
                let length = usize::try_from(fields.varint()?).ok()?;
                Delta::parse(bytes, fields.bytes(length)?)?.value_bytes()?;
            } else if !TOMBSTONE_TYPES.contains(&kind) {
                skip_counted(&mut fields)?;
            }
            if fields.0.is_empty() {
                return Some(());
            }
        }
    })
}

/// The equivalent of [`is_valid_data`] for an index block.
pub(super) fn is_valid_index(bytes: &Slice) -> bool {
    all_restarts(bytes, |mut fields| {
        let (_type, _offset) = (fields.u8()?, fields.varint()?);
        let (_size, _version) = (fields.varint()?, fields.varint()?);
        skip_counted(&mut fields).map(drop)
    })
}

/// Validates the trailer, and calls `check` on the bytes of each restart interval.
#[inline]
fn all_restarts(bytes: &Slice, check: impl Fn(Fields<'_>) -> Option<()>) -> bool {
    let Some(trailer_at) = bytes.len().checked_sub(TRAILER_BYTES) else {
        return false;
    };
    let block = Block::new(bytes.clone());
    let width = if block.has_wide_offsets { 4 } else { 2 };
    let has_restarts = block.restarts > 0
        && block.restarts_at > 0
        && block.restarts_at + block.restarts * width <= trailer_at;
    has_restarts
        && (0..block.restarts).all(|number| {
            let entries = bytes.get(block.restart(number)..block.restart(number + 1));
            entries.and_then(|entries| check(Fields(entries))).is_some()
        })
}

/// Skips a length-prefixed byte string, and returns its length.
#[inline]
fn skip_counted(fields: &mut Fields<'_>) -> Option<u64> {
    let length = fields.varint()?;
    fields.bytes(usize::try_from(length).ok()?).map(|_| length)
}

/// An index block: the last key, last version and location of each of a series of consecutive
/// blocks.
#[derive(Clone, Default)]
pub(super) struct IndexBlock {
    block: Block,
    abbreviations: Option<Arc<Abbreviations>>,
}

/// Abbreviated keys of an index: eight bytes of each key, after the prefix common to all keys. A
/// binary search over them touches a few cache lines instead of one for each step.
struct Abbreviations {
    prefix: Box<[u8]>,
    words: Box<[u64]>,
}

impl IndexBlock {
    pub fn new(bytes: Slice) -> Self {
        Self {
            block: Block::new(bytes),
            abbreviations: None,
        }
    }

    /// Creates an index block. If it is pinned in memory, also builds abbreviated keys to speed up
    /// its searches.
    pub fn searchable(bytes: Slice, is_pinned: bool) -> Self {
        let index = Self::new(bytes);
        if is_pinned {
            index.abbreviated()
        } else {
            index
        }
    }

    fn abbreviated(mut self) -> Self {
        let (first, last) = (self.entry(0).0, self.entry(self.len() - 1).0);
        let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let rest = |number| self.entry(number).0.get(shared..).unwrap_or_default();
        let words = (0..self.len()).map(|number| abbreviate(rest(number)));
        self.abbreviations = Some(Arc::new(Abbreviations {
            prefix: first[..shared].into(),
            words: words.collect(),
        }));
        self
    }

    pub fn len(&self) -> usize {
        self.block.restarts
    }

    /// The number of the block that contains the target; `None` if all entries precede it.
    pub fn find(&self, target: Target<'_>) -> Option<usize> {
        let found = partition_point(self.candidates(target.key), |number| {
            let (key, version) = self.entry(number);
            target.follows(compare(key, target.key), version)
        });
        (found < self.len()).then_some(found)
    }

    /// Whether [`IndexBlock::find`] would return `number`; always false for the first block.
    #[inline]
    pub fn is_within(&self, number: usize, target: Target<'_>) -> bool {
        let precedes = |number| {
            let (key, version) = self.entry(number);
            target.follows(compare(key, target.key), version)
        };
        number > 0 && !precedes(number) && precedes(number - 1)
    }

    /// The number of the last block that starts at or before this offset of the file.
    pub fn find_offset(&self, offset: u64) -> usize {
        partition_point(1..self.len(), |number| self.handle(number).offset <= offset) - 1
    }

    pub fn handle(&self, number: usize) -> Handle {
        let (bytes, mut at) = (&self.block.bytes[..], self.block.restart(number) + 1);
        let offset = read_varint(bytes, &mut at);
        let bytes = read_varint(bytes, &mut at) as u32;
        Handle { offset, bytes }
    }

    pub fn is_columns(&self, number: usize) -> bool {
        self.block.bytes[self.block.restart(number)] == 1
    }

    pub fn last_key(&self, number: usize) -> &[u8] {
        self.entry(number).0
    }

    /// Narrows a search for `key` by the abbreviated keys. Returns the range of entries whose whole
    /// keys must still be compared.
    fn candidates(&self, key: &[u8]) -> Range<usize> {
        let Some(Abbreviations { prefix, words }) = self.abbreviations.as_deref() else {
            return 0..self.len();
        };
        let (start, rest) = key.split_at(prefix.len().min(key.len()));
        match compare(start, prefix) {
            Ordering::Less => return 0..0,
            Ordering::Greater => return words.len()..words.len(),
            Ordering::Equal => {}
        }
        let word = abbreviate(rest);
        let first = words.partition_point(|other| *other < word);
        if words.get(first) != Some(&word) {
            return first..first;
        }
        first..first + words[first..].partition_point(|other| *other == word)
    }

    /// The last key and version of a block.
    #[inline]
    pub fn entry(&self, number: usize) -> (&[u8], Version) {
        let (bytes, mut at) = (&self.block.bytes[..], self.block.restart(number) + 1);
        let _offset = read_varint(bytes, &mut at);
        let _size = read_varint(bytes, &mut at);
        let version = read_varint(bytes, &mut at);
        let length = read_varint(bytes, &mut at) as usize;
        (&bytes[at..at + length], version)
    }
}

fn abbreviate(key: &[u8]) -> u64 {
    let mut word = [0; 8];
    word.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
    u64::from_be_bytes(word)
}

/// A parsed data entry, as offsets into its block.
#[derive(Clone, Default)]
struct Entry {
    start: usize,
    version: Version,
    /// The length of the prefix that the key shares with the key at its restart point.
    shared: usize,
    suffix: Range<usize>,
    /// The range of the value, whose end is the start of the next entry.
    value: Range<usize>,
    is_tombstone: bool,
    is_delta: bool,
}

impl Entry {
    #[inline(always)]
    fn parse(bytes: &[u8], start: usize, is_restart: bool) -> Self {
        let is_tombstone = TOMBSTONE_TYPES.contains(&bytes[start]);
        let mut at = start + 1;
        let version = read_varint(bytes, &mut at);
        let length = |at: &mut usize, is_stored: bool| {
            if is_stored {
                read_varint(bytes, at) as usize
            } else {
                0
            }
        };
        let shared = length(&mut at, !is_restart);
        let suffix_length = length(&mut at, true);
        let suffix = at..at + suffix_length;
        at = suffix.end;
        let value_length = length(&mut at, !is_tombstone);
        Self {
            start,
            version,
            shared,
            suffix,
            value: at..at + value_length,
            is_tombstone,
            is_delta: bytes[start] == DELTA_TYPE,
        }
    }
}

/// A position on an entry of a data block.
#[derive(Default)]
pub(crate) struct DataCursor {
    block: Block,
    /// The number of the restart that `entry` belongs to; `None` until the cursor is positioned.
    restart: Option<usize>,
    restart_key_at: usize,
    next_restart_at: usize,
    entry: Entry,
    /// While moving backward: the offsets of the entries between the restart and `entry`.
    preceding: Vec<usize>,
}

impl DataCursor {
    /// Replaces the block. The cursor must then be positioned.
    pub fn load(&mut self, bytes: Slice) {
        self.block = Block::new(bytes);
        self.restart = None;
    }

    /// Starts loading the block into the CPU's cache. Each entry is found through the previous one,
    /// so a walk would otherwise wait for one cache miss after the other.
    #[inline]
    pub fn prefetch(&self) {
        let lines = self
            .block
            .bytes
            .chunks(CACHE_LINE_BYTES)
            .take(PREFETCHED_LINES_MAX);
        std::hint::black_box(lines.fold(0, |sum, line| sum ^ line[0]));
    }

    /// Moves to the entry that a scan in this direction reaches first.
    pub fn rewind(&mut self, direction: Direction) {
        self.enter(direction.first(self.block.restarts));
        if direction == Direction::Backward {
            self.walk_to(self.next_restart_at);
        }
    }

    /// Moves to the target; false if all entries precede it. Continues from the current entry if
    /// the target is a little further on.
    pub fn seek(&mut self, target: Target<'_>) -> bool {
        let bytes: &[u8] = &self.block.bytes;
        let restart_precedes = |number| {
            let entry = Entry::parse(bytes, self.block.restart(number), true);
            target.follows(compare(&bytes[entry.suffix], target.key), entry.version)
        };
        let current = self.restart.filter(|_| self.precedes(target));
        let later = current.unwrap_or(0) + 1..self.block.restarts;
        let restart = partition_point(later, restart_precedes) - 1;
        if current != Some(restart) {
            self.enter(restart);
        }
        while self.precedes(target) {
            if !self.next() {
                return false;
            }
        }
        true
    }

    /// Moves by one entry; false, without moving, at the end of the block.
    #[inline]
    pub fn step(&mut self, direction: Direction) -> bool {
        match direction {
            Direction::Forward => self.next(),
            Direction::Backward => self.previous(),
        }
    }

    #[inline]
    pub fn version(&self) -> Version {
        self.entry.version
    }

    /// The current entry, whose value keeps the block in memory.
    #[inline]
    pub fn versioned(&self) -> Versioned {
        if self.entry.is_delta {
            return self.built_version();
        }
        let value = self.entry.value.clone();
        Versioned {
            version: self.entry.version,
            value: (!self.entry.is_tombstone).then(|| self.block.bytes.share(value)),
        }
    }

    #[cold]
    fn built_version(&self) -> Versioned {
        Versioned {
            version: self.entry.version,
            value: self.delta().map(|it| it.value()),
        }
    }

    /// The current entry's delta, if it is stored as one.
    #[inline]
    pub fn delta(&self) -> Option<Delta<'_>> {
        let block = &self.block.bytes;
        let parse = || Delta::parse(block, &block[self.entry.value.clone()]);
        self.entry
            .is_delta
            .then(|| parse().expect("its block was validated"))
    }

    /// Moves to the entry that lies at this fraction of the block's bytes.
    pub fn seek_fraction(&mut self, fraction: f64) {
        let offset = (self.block.restarts_at as f64 * fraction) as usize;
        self.enter(0);
        while self.entry.value.end <= offset && self.next() {}
    }

    /// The current entry's stored bytes, which are its value unless it has a [`DataCursor::delta`];
    /// `None` for a tombstone.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        (!self.entry.is_tombstone).then(|| &self.block.bytes[self.entry.value.clone()])
    }

    #[inline]
    pub fn has_key(&self, key: &[u8]) -> bool {
        let (prefix, suffix) = self.key_parts();
        // Compare the last byte first, because adjacent keys usually differ there.
        prefix.len() + suffix.len() == key.len()
            && suffix.last().is_none_or(|last| key.last() == Some(last))
            && self.compare_key(key).is_eq()
    }

    #[inline]
    pub fn copy_key(&self, key: &mut Vec<u8>) {
        let (prefix, suffix) = self.key_parts();
        key.clear();
        key.extend_from_slice(prefix);
        key.extend_from_slice(suffix);
    }

    #[inline]
    fn key_parts(&self) -> (&[u8], &[u8]) {
        let bytes: &[u8] = &self.block.bytes;
        let prefix = &bytes[self.restart_key_at..][..self.entry.shared];
        (prefix, &bytes[self.entry.suffix.clone()])
    }

    #[inline]
    pub fn compare_key(&self, key: &[u8]) -> Ordering {
        let (prefix, suffix) = self.key_parts();
        let (start, rest) = key.split_at(prefix.len().min(key.len()));
        compare(prefix, start).then_with(|| compare(suffix, rest))
    }

    #[inline]
    fn precedes(&self, target: Target<'_>) -> bool {
        target.follows(self.compare_key(target.key), self.entry.version)
    }

    fn enter(&mut self, restart: usize) {
        self.restart = Some(restart);
        self.entry = Entry::parse(&self.block.bytes, self.block.restart(restart), true);
        self.restart_key_at = self.entry.suffix.start;
        self.next_restart_at = self.block.restart(restart + 1);
        self.preceding.clear();
    }

    fn current_restart(&self) -> usize {
        self.restart.expect("the cursor is positioned")
    }

    #[inline]
    fn next(&mut self) -> bool {
        let start = self.entry.value.end;
        if start < self.next_restart_at {
            self.entry = Entry::parse(&self.block.bytes, start, false);
            self.preceding.clear();
            return true;
        }
        let next = Direction::Forward.step(self.current_restart(), self.block.restarts);
        next.map(|next| self.enter(next)).is_some()
    }

    fn previous(&mut self) -> bool {
        if let Some(start) = self.preceding.pop() {
            self.entry = Entry::parse(&self.block.bytes, start, self.preceding.is_empty());
            return true;
        }
        let (end, restart) = (self.entry.start, self.current_restart());
        let is_at_restart = end == self.block.restart(restart);
        let Some(restart) = restart.checked_sub(usize::from(is_at_restart)) else {
            return false;
        };
        self.enter(restart);
        self.walk_to(end);
        true
    }

    /// Moves from a restart to the entry that ends at `end`.
    fn walk_to(&mut self, end: usize) {
        while self.entry.value.end < end {
            self.preceding.push(self.entry.start);
            self.entry = Entry::parse(&self.block.bytes, self.entry.value.end, false);
        }
    }
}

/// The first number of the range for which `precedes` is false, or the end of the range.
#[inline]
fn partition_point(mut range: Range<usize>, precedes: impl Fn(usize) -> bool) -> usize {
    while range.start < range.end {
        let middle = range.start.midpoint(range.end);
        if precedes(middle) {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    range.start
}

#[inline]
fn read_u32(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]) as usize
}

/// Unlike [`Fields::varint`], relies on the block having been checked. Every scan runs this.
#[inline(always)]
fn read_varint(bytes: &[u8], at: &mut usize) -> u64 {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = bytes[*at];
        *at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number;
        }
        shift += 7;
    }
}
