//! A cursor over all versions of the keys of one table, in either direction.

use std::io;

use super::block::{DataCursor, IndexBlock};
use super::cache::Allowance;
use super::loading::ReadAhead;
use super::{BlockKind, Table};
use crate::engine::Version;
use crate::lsm::order::{Direction, Target, Versioned};

impl Table {
    /// A cursor that is not positioned yet.
    pub fn cursor(&self) -> io::Result<TableCursor> {
        let root = self.index_root()?;
        let (partitions, index) = if self.layout()?.index.is_partitioned {
            (Some(root), IndexBlock::default())
        } else {
            (None, root)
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
        table: &Table,
        key: &[u8],
        as_of: Version,
        allowance: &mut Allowance,
    ) -> io::Result<Option<Versioned>> {
        let target = Target::visible(key, as_of);
        let is_found = self.seek(table, target, allowance)? && self.entry.has_key(key);
        Ok(is_found.then(|| self.entry.versioned()))
    }

    /// Moves to the target, keeping the loaded blocks if it is in them.
    pub fn seek(
        &mut self,
        table: &Table,
        target: Target<'_>,
        allowance: &mut Allowance,
    ) -> io::Result<bool> {
        let target = if table.hides(target.key) {
            Target::start_of(table.first())
        } else {
            target
        };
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
        table: &Table,
        key: Option<&[u8]>,
        allowance: &mut Allowance,
    ) -> io::Result<bool> {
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
        table: &Table,
        direction: Direction,
        allowance: &mut Allowance,
    ) -> io::Result<bool> {
        let is_found =
            self.entry.step(direction) || self.step_block(table, direction, allowance)?;
        if direction == Direction::Backward && table.summary.is_truncated {
            return Ok(is_found && self.entry.compare_key(table.first()).is_ge());
        }
        Ok(is_found)
    }

    fn step_block(
        &mut self,
        table: &Table,
        direction: Direction,
        allowance: &mut Allowance,
    ) -> io::Result<bool> {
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

    fn load_partition(&mut self, table: &Table, number: usize) -> io::Result<()> {
        if let Some(partitions) = &self.partitions
            && self.partition != Some(number)
        {
            let bytes = table.cached_block(partitions.handle(number), BlockKind::Index)?;
            self.index = IndexBlock::new(bytes);
            (self.partition, self.block) = (Some(number), None);
        }
        Ok(())
    }

    fn load_block(
        &mut self,
        table: &Table,
        number: usize,
        allowance: &mut Allowance,
    ) -> io::Result<()> {
        if self.block != Some(number) {
            let bytes = table.data_block(self.index.handle(number), &mut self.ahead, allowance)?;
            self.entry.load(bytes);
            self.block = Some(number);
        }
        Ok(())
    }
}
