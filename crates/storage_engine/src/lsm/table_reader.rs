//! Reads one SSTable: its filter, its block index, and a cursor over all versions of its keys.
//!
//! `lsm-tree`'s own iterators cannot seek again, skip versions or bypass the cache, and they
//! allocate for every entry that they pass.

use std::sync::{Arc, OnceLock};

use lsm_tree::Table;
use lsm_tree::table::BlockHandle;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;

use crate::engine::Version;
use crate::lsm::block::{DataCursor, IndexBlock};
use crate::lsm::block_cache::{Allowance, BlockCache, ReadAhead};
use crate::lsm::order::{Direction, Target, Versioned};

/// A table and the top levels of its indexes, which are pinned at first use if memory allows.
pub(crate) struct TableReader {
    pub table: Table,
    blocks: Arc<BlockCache>,
    index: OnceLock<IndexBlock>,
    filter_index: OnceLock<IndexBlock>,
}

impl TableReader {
    pub fn new(table: Table, blocks: Arc<BlockCache>) -> Self {
        assert_eq!(table.global_seqno(), 0, "tables are never ingested");
        Self {
            table,
            blocks,
            index: OnceLock::new(),
            filter_index: OnceLock::new(),
        }
    }

    pub fn first_key(&self) -> &[u8] {
        self.table.metadata.key_range.min()
    }

    pub fn last_key(&self) -> &[u8] {
        self.table.metadata.key_range.max()
    }

    /// Asks the Bloom filter: false only if the table has no entry of the key with this hash.
    pub fn may_contain(&self, key: &[u8], hash: u64) -> lsm_tree::Result<bool> {
        if let Some(filter) = &self.table.pinned_filter_block {
            return filter.maybe_contains_hash(hash);
        }
        let regions = &self.table.regions;
        let handle = match regions.filter_tli {
            Some(top) => {
                let partitions = self.top_level(&self.filter_index, top)?;
                let found = partitions.find(Target::start_of(key));
                found.map(|number| partitions.handle(number))
            }
            None => regions.filter,
        };
        let Some(handle) = handle else {
            return Ok(true);
        };
        let block = self.blocks.metadata(&self.table, handle, BlockType::Filter);
        FilterBlock::new(block?).maybe_contains_hash(hash)
    }

    /// A cursor that is not positioned yet.
    pub fn cursor(&self) -> lsm_tree::Result<TableCursor> {
        let top = self.top_level(&self.index, self.table.regions.tli)?;
        let (partitions, index) = match self.table.regions.index {
            Some(_) => (Some(top), IndexBlock::default()),
            None => (None, top),
        };
        Ok(TableCursor {
            partitions,
            partition: None,
            index,
            block: None,
            entry: DataCursor::default(),
            ahead: ReadAhead::default(),
        })
    }

    fn top_level(
        &self,
        slot: &OnceLock<IndexBlock>,
        handle: BlockHandle,
    ) -> lsm_tree::Result<IndexBlock> {
        if let Some(index) = slot.get() {
            return Ok(index.clone());
        }
        if !self.blocks.pin(pinned_bytes(handle)) {
            return self.cached_index(handle);
        }
        let block = self.blocks.read(&self.table, handle, BlockType::Index);
        let index = block.map(|block| IndexBlock::new(block.data).abbreviated());
        let is_pinned = matches!(&index, Ok(index) if slot.set(index.clone()).is_ok());
        if !is_pinned {
            self.blocks.unpin(pinned_bytes(handle));
        }
        index
    }

    fn cached_index(&self, handle: BlockHandle) -> lsm_tree::Result<IndexBlock> {
        let block = self.blocks.metadata(&self.table, handle, BlockType::Index);
        Ok(IndexBlock::new(block?.data))
    }
}

impl Drop for TableReader {
    fn drop(&mut self) {
        let regions = &self.table.regions;
        let index = self.index.get().map(|_| regions.tli);
        let filter_index = self.filter_index.get().and(regions.filter_tli);
        for handle in index.into_iter().chain(filter_index) {
            self.blocks.unpin(pinned_bytes(handle));
        }
    }
}

/// The memory of a pinned index; its abbreviations add up to half.
fn pinned_bytes(handle: BlockHandle) -> u64 {
    u64::from(handle.size()) * 3 / 2
}

/// A position in a table. Every call must pass the table that created the cursor. A method that
/// returns false has found no entry, and `entry` is then meaningless until the next seek.
pub(crate) struct TableCursor {
    /// The top level of a partitioned index, and the number of `index` in it.
    partitions: Option<IndexBlock>,
    partition: Option<usize>,
    index: IndexBlock,
    /// The number of the loaded data block in `index`.
    block: Option<usize>,
    pub entry: DataCursor,
    ahead: ReadAhead,
}

impl TableCursor {
    /// The newest entry of `key` at or below `as_of`.
    pub fn get(
        &mut self,
        table: &TableReader,
        key: &[u8],
        as_of: Version,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<Option<Versioned>> {
        let target = Target::visible(key, as_of);
        let is_found = self.seek(table, target, allowance)? && self.entry.has_key(key);
        Ok(is_found.then(|| self.entry.versioned()))
    }

    /// Moves to the target, keeping the loaded blocks if it is in them.
    pub fn seek(
        &mut self,
        table: &TableReader,
        target: Target<'_>,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<bool> {
        if self
            .block
            .is_some_and(|block| self.index.is_within(block, target))
        {
            return Ok(self.entry.seek(target));
        }
        if let Some(partitions) = &self.partitions {
            let Some(partition) = partitions.find(target) else {
                return Ok(false);
            };
            self.load_partition(table, partition)?;
        }
        let Some(block) = self.index.find(target) else {
            return Ok(false);
        };
        self.load_block(table, block, allowance)?;
        self.entry.prefetch();
        Ok(self.entry.seek(target))
    }

    /// Moves to the last entry of a key below `key`, or of the table.
    pub fn seek_before(
        &mut self,
        table: &TableReader,
        key: Option<&[u8]>,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<bool> {
        let backward = Direction::Backward;
        if let Some(key) = key
            && self.seek(table, Target::start_of(key), allowance)?
        {
            return self.step(table, backward, allowance);
        }
        if let Some(partitions) = &self.partitions {
            self.load_partition(table, backward.first(partitions.len()))?;
        }
        self.load_block(table, backward.first(self.index.len()), allowance)?;
        self.entry.rewind(backward);
        Ok(true)
    }

    /// Moves by one entry.
    #[inline]
    pub fn step(
        &mut self,
        table: &TableReader,
        direction: Direction,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<bool> {
        if self.entry.step(direction) {
            return Ok(true);
        }
        self.step_block(table, direction, allowance)
    }

    fn step_block(
        &mut self,
        table: &TableReader,
        direction: Direction,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<bool> {
        let step = |number: Option<usize>, index: &IndexBlock| direction.step(number?, index.len());
        let block = match step(self.block, &self.index) {
            Some(block) => block,
            None => {
                let partitions = self.partitions.as_ref();
                let Some(partition) = partitions.and_then(|it| step(self.partition, it)) else {
                    return Ok(false);
                };
                self.load_partition(table, partition)?;
                direction.first(self.index.len())
            }
        };
        self.load_block(table, block, allowance)?;
        self.entry.prefetch();
        self.entry.rewind(direction);
        Ok(true)
    }

    fn load_partition(&mut self, table: &TableReader, number: usize) -> lsm_tree::Result<()> {
        if let Some(partitions) = &self.partitions
            && self.partition != Some(number)
        {
            self.index = table.cached_index(partitions.handle(number))?;
            (self.partition, self.block) = (Some(number), None);
        }
        Ok(())
    }

    fn load_block(
        &mut self,
        table: &TableReader,
        number: usize,
        allowance: &mut Allowance,
    ) -> lsm_tree::Result<()> {
        if self.block != Some(number) {
            let (blocks, handle) = (&table.blocks, self.index.handle(number));
            let bytes = blocks.data(&table.table, handle, &mut self.ahead, allowance)?;
            self.entry.load(bytes);
            self.block = Some(number);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
