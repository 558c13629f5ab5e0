//! Loads blocks through the cache, reads ahead, and keeps long scans from filling the cache.
//!
//! The cache evicts blocks that were used once before those that were used again. In addition, a
//! scan adds only its first blocks unless there is free space, so that large scans do not displace
//! a working set even when they repeat or run concurrently. Every block is verified against its
//! checksum when it is read from its file.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle};
use lsm_tree::{
    Cache, Checksum, CompressionType, DescriptorTable, GlobalTableId, Slice, Table, TreeId,
};
use platform::DescriptorBudget;

use crate::integrity::ListedTable;

/// Part of the keys of the cache and the descriptor table, which no two engines share.
const TREE_ID: TreeId = 0;
/// A scan adds blocks until it has visited this fraction of the capacity: less than the fifth that
/// the cache sets aside for blocks that were used once.
const SCAN_DIVISOR: u64 = 8;
/// This fraction of the capacity never counts as free, because the cache's shards fill unevenly.
const RESERVE_DIVISOR: u64 = 4;
/// Free space is claimed in parts of this fraction, because other scans may see it too.
const CLAIM_DIVISOR: u64 = 64;
/// A scan that has used up its allowance looks for free space once in this many misses.
const FREE_SPACE_INTERVAL: u32 = 64;
/// Block indexes may take this fraction of the cache's capacity outside the cache.
const PINNED_DIVISOR: u64 = 8;
const PINNED_BYTES_MIN: u64 = 4 << 20;
/// A miss this close to the previous read continues a sequential pattern.
const SEQUENTIAL_DISTANCE: u64 = 8 << 10;
/// Sequential misses before reading ahead.
const SEQUENTIAL_MISSES_MIN: u32 = 2;
const READ_AHEAD_BYTES_MAX: u64 = 64 << 10;

/// The blocks and open files of an engine's tables.
pub(crate) struct BlockCache {
    pub cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    pinned_bytes: AtomicU64,
    blocks_read: AtomicU64,
    file_reads: AtomicU64,
}

/// How many more bytes a reader may visit and still add blocks to the cache.
pub(crate) struct Allowance {
    bytes: u64,
    refusals: u32,
}

impl Allowance {
    /// For a single lookup.
    pub fn unlimited() -> Self {
        Self {
            bytes: u64::MAX,
            refusals: 0,
        }
    }
}

/// The most recent read of one cursor from one table's file.
#[derive(Default)]
pub(crate) struct ReadAhead {
    start: u64,
    end: u64,
    /// The bytes from `start` to `end`, if they are more than the block that was needed.
    bytes: Option<Slice>,
    sequential_misses: u32,
}

impl BlockCache {
    pub fn new(cache_bytes: u64) -> Self {
        let open_tables_max = DescriptorBudget::of_process().tables;
        Self {
            cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)),
            descriptors: Arc::new(DescriptorTable::new(open_tables_max)),
            pinned_bytes: AtomicU64::new(0),
            blocks_read: AtomicU64::new(0),
            file_reads: AtomicU64::new(0),
        }
    }

    /// Reads a table's metadata. Its index is pinned later, by its reader.
    pub fn open_table(&self, table: &ListedTable, pins_filter: bool) -> lsm_tree::Result<Table> {
        Table::recover(
            table.path.clone(),
            Checksum::from_raw(table.checksum),
            table.global_seqno,
            TREE_ID,
            Arc::clone(&self.cache),
            Some(Arc::clone(&self.descriptors)),
            pins_filter,
            false,
        )
    }

    /// The allowance of one scan or one series of lookups.
    pub fn allowance(&self) -> Allowance {
        Allowance {
            bytes: self.cache.capacity() / SCAN_DIVISOR,
            refusals: 0,
        }
    }

    /// The allowance of one part of a scan of `scan_bytes`: only free space, if the scan is large.
    pub fn allowance_within(&self, scan_bytes: u64) -> Allowance {
        let mut allowance = self.allowance();
        if scan_bytes > allowance.bytes {
            allowance.bytes = 0;
        }
        allowance
    }

    /// Cache misses since the start.
    pub fn blocks_read(&self) -> u64 {
        self.blocks_read.load(Ordering::Relaxed)
    }

    /// The system calls that served them.
    pub fn file_reads(&self) -> u64 {
        self.file_reads.load(Ordering::Relaxed)
    }

    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Reserves memory for an index outside the cache; false if there is not enough.
    pub fn pin(&self, bytes: u64) -> bool {
        let limit = (self.cache.capacity() / PINNED_DIVISOR).max(PINNED_BYTES_MIN);
        if self.pinned_bytes() + bytes > limit {
            return false;
        }
        self.pinned_bytes.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    pub fn unpin(&self, bytes: u64) {
        self.pinned_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// An index or filter block, which is always cached.
    pub fn metadata(
        &self,
        table: &Table,
        handle: BlockHandle,
        block_type: BlockType,
    ) -> lsm_tree::Result<Block> {
        if let Some(block) = self.cache.get_block(self.id(table), handle.offset()) {
            return Ok(block);
        }
        let block = self.read(table, handle, block_type)?;
        self.cache
            .insert_block(self.id(table), handle.offset(), block.clone());
        Ok(block)
    }

    /// The contents of a data block.
    pub fn data(
        &self,
        table: &Table,
        handle: BlockHandle,
        ahead: &mut ReadAhead,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<Slice> {
        if let Some(block) = self.cache.get_block(self.id(table), handle.offset()) {
            // Otherwise each repetition of a scan would add another part.
            allowance.bytes = allowance.bytes.saturating_sub(block.size() as u64);
            return Ok(block.data);
        }
        let block = match self.read_ahead(table, handle, ahead)? {
            Some(mut bytes) => {
                let block = Block::from_reader(&mut bytes, table.metadata.data_block_compression)?;
                self.checked(block, BlockType::Data)?
            }
            None => self.read(table, handle, BlockType::Data)?,
        };
        if self.admits(allowance, block.size() as u64) {
            self.cache
                .insert_block(self.id(table), handle.offset(), block.clone());
        }
        Ok(block.data)
    }

    /// Reads a block from its file, bypassing the cache.
    pub fn read(
        &self,
        table: &Table,
        handle: BlockHandle,
        block_type: BlockType,
    ) -> lsm_tree::Result<Block> {
        let compression = match block_type {
            BlockType::Data => table.metadata.data_block_compression,
            BlockType::Index => table.metadata.index_block_compression,
            BlockType::Filter | BlockType::Meta => CompressionType::None,
        };
        let block = Block::from_file(&*self.file_to_read(table)?, handle, compression)?;
        self.checked(block, block_type)
    }

    fn checked(&self, block: Block, expected: BlockType) -> lsm_tree::Result<Block> {
        self.blocks_read.fetch_add(1, Ordering::Relaxed);
        let found = block.header.block_type;
        if found != expected {
            return Err(lsm_tree::Error::InvalidTag(("BlockType", found.into())));
        }
        Ok(block)
    }

    /// The stored bytes of a block if misses are sequential, in either direction.
    fn read_ahead<'a>(
        &self,
        table: &Table,
        handle: BlockHandle,
        ahead: &'a mut ReadAhead,
    ) -> lsm_tree::Result<Option<&'a [u8]>> {
        let (start, size) = (*handle.offset(), u64::from(handle.size()));
        let end = start + size;
        if ahead.bytes.is_none() || start < ahead.start || end > ahead.end {
            let is_near = start <= ahead.end + SEQUENTIAL_DISTANCE
                && ahead.start <= end + SEQUENTIAL_DISTANCE;
            let misses = if is_near { ahead.sequential_misses } else { 0 };
            let window = ((ahead.end - ahead.start) * 2).min(READ_AHEAD_BYTES_MAX);
            let is_backward = start < ahead.start;
            *ahead = ReadAhead {
                start,
                end,
                bytes: None,
                sequential_misses: misses.saturating_add(1),
            };
            if misses < SEQUENTIAL_MISSES_MIN || window <= size {
                return Ok(None);
            }
            if is_backward {
                ahead.start = end.saturating_sub(window);
            } else {
                // The recorded size is where the data blocks end.
                ahead.end = (start + window).min(table.metadata.file_size).max(end);
            }
            let (file, length) = (self.file_to_read(table)?, ahead.end - ahead.start);
            let bytes = lsm_tree::file::read_exact(&file, ahead.start, length as usize)?;
            ahead.bytes = Some(bytes);
        }
        let within = (start - ahead.start) as usize..(end - ahead.start) as usize;
        Ok(ahead.bytes.as_ref().map(|bytes| &bytes[within]))
    }

    fn admits(&self, allowance: &mut Allowance, bytes: u64) -> bool {
        if allowance.bytes == 0 && allowance.refusals.is_multiple_of(FREE_SPACE_INTERVAL) {
            let capacity = self.cache.capacity();
            let free = (capacity - capacity / RESERVE_DIVISOR).saturating_sub(self.cache.size());
            allowance.bytes = free.min(capacity / CLAIM_DIVISOR);
        }
        if allowance.bytes == 0 {
            allowance.refusals = allowance.refusals.wrapping_add(1);
            return false;
        }
        allowance.bytes = allowance.bytes.saturating_sub(bytes);
        true
    }

    fn id(&self, table: &Table) -> GlobalTableId {
        (TREE_ID, table.id()).into()
    }

    fn file_to_read(&self, table: &Table) -> lsm_tree::Result<Arc<File>> {
        self.file_reads.fetch_add(1, Ordering::Relaxed);
        if let Some(file) = self.descriptors.access_for_table(&self.id(table)) {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*table.path)?);
        self.descriptors
            .insert_for_table(self.id(table), Arc::clone(&file));
        Ok(file)
    }
}
