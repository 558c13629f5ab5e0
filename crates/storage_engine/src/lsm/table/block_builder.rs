//! Writes the index and data blocks that [`super::block`] describes.

use byte_fields::put_varint;

use super::block::{DELTA_TYPE, END_OF_ENTRIES, TRAILER_BYTES};
use super::{BlockKind, Handle};
use crate::engine::Version;
use crate::slice::COPY_BYTES;

/// The number of entries between restart points in a data block.
pub(super) const RESTART_INTERVAL: u8 = 16;

/// The entries of one block, which are added in order.
pub(super) struct BlockBuilder {
    restart_interval: u8,
    bytes: Vec<u8>,
    restarts: Vec<u32>,
    restart_key: Vec<u8>,
    entries: u32,
}

impl BlockBuilder {
    /// Creates a builder. For an index block, `restart_interval` must be 1.
    pub fn new(restart_interval: u8) -> Self {
        Self {
            restart_interval,
            bytes: Vec::new(),
            restarts: Vec::new(),
            restart_key: Vec::new(),
            entries: 0,
        }
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// The bytes of the entries so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The entries so far.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds a data entry; `None` is a tombstone.
    #[inline]
    pub fn add(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) {
        self.add_typed(u8::from(value.is_none()), key, version, value);
    }

    pub fn add_delta(&mut self, key: &[u8], version: Version, delta: &[u8]) {
        self.add_typed(DELTA_TYPE, key, version, Some(delta));
    }

    #[inline]
    fn add_typed(&mut self, kind: u8, key: &[u8], version: Version, value: Option<&[u8]>) {
        let is_restart = self.begin_entry();
        self.bytes.push(kind);
        self.put(version);
        let mut shared = 0;
        if is_restart {
            key.clone_into(&mut self.restart_key);
        } else {
            shared = common_prefix_bytes(key, &self.restart_key);
            self.put(shared as u64);
        }
        self.put_bytes(&key[shared..]);
        if let Some(value) = value {
            self.put_bytes(value);
        }
    }

    /// Adds an index entry for the block that ends with this key and version.
    pub fn add_handle(&mut self, key: &[u8], version: Version, handle: Handle, kind: BlockKind) {
        assert!(self.begin_entry(), "index entries are restarts");
        self.bytes.push(u8::from(kind == BlockKind::Columns));
        self.put(handle.offset);
        self.put(u64::from(handle.bytes));
        self.put(version);
        self.put_bytes(key);
    }

    /// Returns the block, which must have an entry, and starts the next one.
    pub fn finish(&mut self) -> Vec<u8> {
        let last_restart = *self.restarts.last().expect("a block has an entry");
        let width = if last_restart <= u32::from(u16::MAX) {
            2
        } else {
            4
        };
        let next = Vec::with_capacity(self.bytes.capacity().min(16 << 10));
        let mut block = std::mem::replace(&mut self.bytes, next);
        block.push(END_OF_ENTRIES);
        let restarts_at = block.len() as u32;
        for restart in &self.restarts {
            block.extend(&restart.to_le_bytes()[..width]);
        }
        let mut trailer = [0; TRAILER_BYTES];
        trailer[..2].copy_from_slice(&[self.restart_interval, width as u8]);
        trailer[2..6].copy_from_slice(&(self.restarts.len() as u32).to_le_bytes());
        trailer[6..10].copy_from_slice(&restarts_at.to_le_bytes());
        // The flag that keys are prefix-compressed.
        trailer[18] = 1;
        trailer[27..].copy_from_slice(&self.entries.to_le_bytes());
        block.extend(trailer);
        self.restarts.clear();
        self.entries = 0;
        block
    }

    #[inline]
    fn begin_entry(&mut self) -> bool {
        let is_restart =
            self.entries as usize == self.restarts.len() * usize::from(self.restart_interval);
        if is_restart {
            self.restarts.push(self.bytes.len() as u32);
        }
        self.entries += 1;
        is_restart
    }

    #[inline]
    fn put(&mut self, number: u64) {
        put_varint(&mut self.bytes, number);
    }

    #[inline]
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put(bytes.len() as u64);
        self.bytes.reserve(bytes.len() + TRAILER_BYTES * 2);
        bytes
            .chunks(COPY_BYTES)
            .for_each(|piece| self.bytes.extend_from_slice(piece));
    }
}

#[inline]
fn common_prefix_bytes(left: &[u8], right: &[u8]) -> usize {
    let mut shared = 0;
    for (own, other) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
        let difference = u64::from_le_bytes(*own) ^ u64::from_le_bytes(*other);
        if difference != 0 {
            return shared + difference.trailing_zeros() as usize / 8;
        }
        shared += 8;
    }
    let rest = left[shared..].iter().zip(&right[shared..]);
    shared + rest.take_while(|(own, other)| own == other).count()
}
