//! A cursor over all versions of the keys of one table, in either direction.

use std::cmp::Ordering;
use std::io;

use super::block::{DataCursor, IndexBlock};
use super::cache::Allowance;
use super::loading::{ReadAhead, malformed};
use super::{BlockKind, Table};
use crate::engine::{ColumnBlock, Version};
use crate::files::{corrupt, in_file};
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
            precedes_limits: None,
            sought: 0,
            sampled: None,
            entry: DataCursor::default(),
            ahead: ReadAhead::default(),
        })
    }
}

/// A position in a table. Every call must pass the table that created the cursor. A method that
/// returns false has found no entry, and `entry` is then meaningless until the next seek.
pub(crate) struct TableCursor {
    /// For a partitioned index: its top level, and the number of the partition that is loaded as
    /// `index`.
    partitions: Option<IndexBlock>,
    partition: Option<usize>,
    index: IndexBlock,
    /// The number of the loaded data block in `index`.
    block: Option<usize>,
    /// The cached result of [`TableCursor::block_precedes`] for the loaded block.
    precedes_limits: Option<bool>,
    /// The number of the block that [`TableCursor::seek_columns`] found.
    sought: usize,
    /// The offset of the last column block from which a single row was decoded. A second lookup in
    /// that block decodes all of it.
    sampled: Option<u64>,
    pub entry: DataCursor,
    ahead: ReadAhead,
}

impl TableCursor {
    /// The newest entry of `key` at or below `as_of`. The position is then unspecified.
    #[inline]
    pub fn look_up(
        &mut self,
        table: &Table,
        key: &[u8],
        as_of: Version,
        allowance: &mut Allowance,
    ) -> io::Result<Option<Versioned>> {
        if table.layout()?.has_columns
            && let Some(found) = self.get_row(table, Target::visible(key, as_of), allowance)?
        {
            return Ok(found);
        }
        self.get(table, key, as_of, allowance)
    }

    /// Like `look_up`, but leaves the cursor on that entry.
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

    /// Answers [`TableCursor::look_up`] directly from a column block when decoding all its rows
    /// would be wasted: the block cannot have the key, or the decoded block would be neither cached
    /// nor reused. Returns `None` if the caller must do a normal seek.
    fn get_row(
        &mut self,
        table: &Table,
        target: Target<'_>,
        allowance: &mut Allowance,
    ) -> io::Result<Option<Option<Versioned>>> {
        let Some(number) = self
            .locate(table, target)?
            .filter(|it| self.index.is_columns(*it))
        else {
            return Ok(None);
        };
        let handle = self.index.handle(number);
        if self.block == Some(number) || table.hides(target.key) || table.is_expanded(handle) {
            return Ok(None);
        }
        let block = table.column_block(handle, &mut self.ahead, allowance)?;
        if *target.key < *block.first_key() {
            return Ok(Some(None));
        }
        if !allowance.is_spent() || self.sampled.replace(handle.offset) == Some(handle.offset) {
            return Ok(None);
        }
        let mut found = None;
        let keep = |version, value: &[u8]| {
            found = Some(Versioned {
                version,
                value: Some(value.into()),
            })
        };
        block
            .find(target.key, keep)
            .ok_or_else(|| table.named(malformed(handle)))?;
        // A row that is too new means that no version is visible. Only the block's last key can
        // have older versions, and for those `locate` would have chosen a later block.
        Ok(Some(
            found.filter(|it| !target.follows(Ordering::Equal, it.version)),
        ))
    }

    /// Loads the index partition that covers the target, and returns the number of the target's
    /// block in it.
    fn locate(&mut self, table: &Table, target: Target<'_>) -> io::Result<Option<usize>> {
        if let Some(partitions) = &self.partitions {
            let Some(partition) = partitions.find(target) else {
                return Ok(None);
            };
            self.load_partition(table, partition)?;
        }
        Ok(self.index.find(target))
    }

    /// Moves to the target, reusing the loaded index partition and data block if they contain it.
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
        let Some(block) = self.locate(table, target)? else {
            return Ok(false);
        };
        self.load_block(table, block, allowance)?;
        self.entry.prefetch();
        Ok(self.entry.seek(target))
    }

    /// Returns the column block that holds the first key at or after `key`; the table must have
    /// such a key. If that key is in an ordinary data block, or the column block is partly
    /// truncated, seeks to the key instead and returns `None`.
    pub fn seek_columns(
        &mut self,
        table: &Table,
        key: &[u8],
        allowance: &mut Allowance,
    ) -> io::Result<Option<ColumnBlock>> {
        let target = Target::start_of(key.max(table.first()));
        let missing = || {
            in_file(
                &table.path(),
                corrupt("a table without the keys that the manifest lists"),
            )
        };
        self.sought = self.locate(table, target)?.ok_or_else(missing)?;
        if self.index.is_columns(self.sought) {
            let block =
                table.column_block(self.index.handle(self.sought), &mut self.ahead, allowance)?;
            if !table.hides(&block.first_key()) {
                return Ok(Some(block));
            }
        }
        self.seek(table, target, allowance)?
            .then_some(None)
            .ok_or_else(missing)
    }

    /// After [`TableCursor::seek_columns`]: the last key before the next column block, at most
    /// `further` blocks ahead. Without column blocks, the last key of the table.
    pub fn end_of_blocks<'a>(&'a self, table: &'a Table, further: usize) -> &'a [u8] {
        if !table.layout().is_ok_and(|layout| layout.has_columns) {
            return table.last();
        }
        let later = (self.sought + 1..self.index.len()).take(further);
        let rows = later.take_while(|number| !self.index.is_columns(*number));
        self.index.last_key(rows.last().unwrap_or(self.sought))
    }

    /// Moves to the entry that lies at this fraction of the file's data blocks, even if it is truncated.
    pub fn seek_fraction(&mut self, table: &Table, fraction: f64) -> io::Result<()> {
        let offset = (table.layout()?.data_bytes as f64 * fraction) as u64;
        if let Some(partitions) = &self.partitions {
            let (mut low, mut high) = (0, partitions.len());
            while high - low > 1 {
                let middle = low.midpoint(high);
                self.load_partition(table, middle)?;
                if self.index.handle(0).offset <= offset {
                    low = middle;
                } else {
                    high = middle;
                }
            }
            self.load_partition(table, low)?;
        }
        let number = self.index.find_offset(offset);
        self.load_block(table, number, &mut Allowance::bypass())?;
        let block = self.index.handle(number);
        let within = offset.saturating_sub(block.offset) as f64 / f64::from(block.bytes);
        self.entry.seek_fraction(within);
        Ok(())
    }

    /// The version of the entry before the current one, if that has the same `key`. The position is
    /// then unspecified.
    pub fn newer_version(&mut self, table: &Table, key: &[u8]) -> io::Result<Option<Version>> {
        if !self.entry.step(Direction::Backward) {
            // The index has the last entry of the previous block, which may be large.
            if let Some(previous) = self.block.and_then(|it| it.checked_sub(1)) {
                let (last, version) = self.index.entry(previous);
                return Ok((last == key).then_some(version));
            }
            if !self.step_block(table, Direction::Backward, &mut Allowance::bypass())? {
                return Ok(None);
            }
        }
        Ok(self.entry.has_key(key).then(|| self.entry.version()))
    }

    /// The offset of the block at which the keys from `key` on begin.
    pub fn offset_of(&mut self, table: &Table, key: &[u8]) -> io::Result<u64> {
        Ok(match self.locate(table, Target::start_of(key))? {
            Some(number) => self.index.handle(number).offset,
            None => table.layout()?.data_bytes,
        })
    }

    /// Moves to the last entry before `key`, or to the table's last entry if `key` is `None`.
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

    /// Whether all keys of the loaded block are below the limits, which must not decrease from call
    /// to call. Only the first call for a block compares them.
    #[inline]
    pub fn block_precedes(&mut self, limits: [Option<&[u8]>; 2]) -> bool {
        *self.precedes_limits.get_or_insert_with(|| {
            let last = self.block.map(|number| self.index.last_key(number));
            last.is_some_and(|last| limits.iter().flatten().all(|limit| last < *limit))
        })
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
            let (handle, ahead) = (self.index.handle(number), &mut self.ahead);
            let bytes = if self.index.is_columns(number) {
                table.expanded_block(handle, ahead, allowance)?
            } else {
                table.data_block(handle, BlockKind::Data, ahead, allowance)?
            };
            self.entry.load(bytes);
            (self.block, self.precedes_limits) = (Some(number), None);
        }
        Ok(())
    }
}
