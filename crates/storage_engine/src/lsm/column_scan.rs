//! Finds the column blocks that a reader may use directly, instead of merging rows from all runs.
//!
//! A block is usable if all its rows are visible, and no other run or memtable has a key within its
//! range. That is the usual case, because measurements mostly arrive in time order.

use std::io;
use std::sync::Arc;

use crate::engine::{ColumnBlock, ColumnScan, Piece, Version};
use crate::lsm::list::Run;
use crate::lsm::memory_blocks::BlockReader;
use crate::lsm::order::{Direction, KeyRange, successor};
use crate::lsm::table::{Allowance, TableCursor};
use crate::lsm::view::View;
use crate::lsm::{Shared, maintenance};
use crate::{Slice, StorageFault};

/// The limit on `RunHeads::further_blocks`. While no column block is usable, each range of rows is
/// about twice as long as the last, because each range costs the reader a seek.
const ROW_BLOCKS_MAX: usize = 32;

pub(crate) struct RunHeads {
    shared: Arc<Shared>,
    view: Arc<View>,
    as_of: Version,
    allowance: Allowance,
    /// The position in each run of the view; `None` if the run is exhausted or not yet positioned.
    heads: Vec<Option<Head>>,
    /// How many blocks beyond the first the next `Piece::RowsUntil` may cover.
    further_blocks: usize,
    /// `None` unless the scan includes the blocks of the active memtable.
    memory_blocks: Option<BlockReader>,
}

/// The next column block or key of one run.
struct Head {
    table: usize,
    cursor: TableCursor,
    /// The first key of the column block; if there is no block, the run's next key.
    key: Vec<u8>,
    /// The last key of the column block, or else `key`. Once the scan is past it, the run needs a
    /// new seek.
    last: Vec<u8>,
    /// The column block, if any. It is moved out when returned, so the next call must start after
    /// it.
    columns: Option<ColumnBlock>,
}

impl RunHeads {
    pub fn new(shared: Arc<Shared>, as_of: Version) -> Self {
        let view = shared.views.current();
        Self {
            heads: view.tables.runs.iter().map(|_| None).collect(),
            allowance: shared.store.cache.allowance(),
            shared,
            view,
            as_of,
            further_blocks: 0,
            memory_blocks: None,
        }
    }

    fn piece(&mut self, from: &[u8], to: &[u8]) -> io::Result<Piece> {
        let range = KeyRange {
            low: from.into(),
            high: Some(to.into()),
        };
        let view = &*self.view;
        if view.deleted.may_overlap(&range) {
            return Ok(Piece::RowsUntil(to.to_vec()));
        }
        for (head, run) in self.heads.iter_mut().zip(view.tables.runs.iter()) {
            if head.as_ref().is_none_or(|head| *head.last < *from) {
                *head = Head::at(run, &range, head.take(), &mut self.allowance)?;
            }
        }
        let heads = || {
            self.heads
                .iter()
                .enumerate()
                .filter_map(|(run, it)| Some((run, it.as_ref()?)))
        };
        let first = heads().min_by_key(|(_, head)| &head.key);
        if first.is_none() && self.memory_blocks.is_none() {
            return Ok(Piece::RowsUntil(to.to_vec()));
        }

        let sealed = (1..view.memtable_count()).map(|number| view.memtable(number));
        let batches = (0..view.memtable_count()).flat_map(|number| view.batches(number));
        let elsewhere = sealed
            .filter_map(|it| Some(it.key(it.seek(from)?)))
            .chain(batches.filter_map(|it| it.key(it.rank(from))))
            .min();
        let active = view.memtable(0);
        let start = active.seek(from);
        if let Some((blocks, start)) = self.memory_blocks.as_mut().zip(start) {
            let in_runs = first.map(|(_, head)| &head.key[..]);
            let end = in_runs.into_iter().chain(elsewhere).fold(to, Ord::min);
            if active.key(start) < end {
                return Ok(blocks.piece(active, start, end));
            }
        }
        let Some((first_run, first)) = first else {
            return Ok(Piece::RowsUntil(to.to_vec()));
        };

        let in_memory = start
            .map(|at| active.key(at))
            .into_iter()
            .chain(elsewhere)
            .min();
        let others = heads().filter(|(run, _)| *run != first_run);
        let end = others
            .map(|(_, head)| &head.key[..])
            .chain(in_memory)
            .fold(to, Ord::min);
        let is_visible = |block: &ColumnBlock| block.newest_version() <= self.as_of;
        if first.columns.as_ref().is_some_and(is_visible) && *first.last < *end {
            self.further_blocks = 0;
            let head = self.heads[first_run].as_mut();
            return Ok(Piece::Columns(
                head.and_then(|it| it.columns.take()).expect("it has one"),
            ));
        }

        // No block is usable here. Return rows up to the next key at which one may be.
        let next_key = in_memory
            .into_iter()
            .fold(&first.key[..], Ord::min)
            .max(from);
        let ends = heads().map(|(run, head)| {
            let table = &view.tables.runs[run].tables[head.table];
            if head.columns.is_some() && *head.key > *next_key {
                return Slice::from(&head.key);
            }
            successor(head.cursor.end_of_blocks(table, self.further_blocks))
        });
        let until = ends.filter(|end| end[..] > *from).min();
        self.further_blocks = (2 * self.further_blocks + 1).min(ROW_BLOCKS_MAX);
        Ok(Piece::RowsUntil(
            until.as_deref().map_or(to, |it| it.min(to)).to_vec(),
        ))
    }
}

impl ColumnScan for RunHeads {
    fn include_memtable(&mut self) {
        let bytes_max = self.shared.options.memtable_bytes;
        self.memory_blocks = Some(BlockReader::new(self.as_of, bytes_max));
    }

    fn piece_at(&mut self, from: &[u8], to: &[u8]) -> Result<Piece, StorageFault> {
        let piece = self.piece(from, to);
        piece.map_err(|error| maintenance::report(&self.shared, "scan", error))
    }
}

impl Head {
    fn at(
        run: &Run,
        range: &KeyRange,
        previous: Option<Head>,
        allowance: &mut Allowance,
    ) -> io::Result<Option<Head>> {
        let Some((number, from)) = run.entrance(range, Direction::Forward) else {
            return Ok(None);
        };
        let table = &run.tables[number];
        let mut cursor = match previous.filter(|head| head.table == number) {
            Some(head) => head.cursor,
            None => table.cursor()?,
        };
        let mut key = Vec::new();
        let columns = cursor.seek_columns(table, from, allowance)?;
        match &columns {
            Some(block) => key = block.first_key(),
            None => cursor.entry.copy_key(&mut key),
        }
        Ok(Some(Head {
            table: number,
            cursor,
            last: columns
                .as_ref()
                .map_or_else(|| key.clone(), ColumnBlock::last_key),
            key,
            columns,
        }))
    }
}
