//! Loads a table's blocks: through the cache, and with read-ahead if misses are sequential.
//!
//! Every block that comes from a file is verified against its checksum, and its structure is
//! validated, so the code that searches it may index without checks of its own.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use super::block::{self, IndexBlock};
use super::block_builder::{BlockBuilder, RESTART_INTERVAL};
use super::cache::{Allowance, Cached};
use super::compression::{self, Codec, Dictionary};
use super::{BlockKind, Filter, Handle, Layout, Root, Table, bloom, format_3, format_4};
use crate::Slice;
use crate::engine::{ColumnBlock, TableFormat};
use crate::files::{corrupt, in_file, read_exact};

/// A cache miss within this many bytes of the previous read counts as sequential.
const SEQUENTIAL_DISTANCE: u64 = 8 << 10;
/// The number of sequential misses after which read-ahead starts.
const SEQUENTIAL_MISSES_MIN: u32 = 2;
const READ_AHEAD_BYTES_MAX: u64 = 64 << 10;
const EXPANDED_BYTES_TYPICAL: usize = 128 << 10;

/// The most recent read of one cursor from its table's file.
#[derive(Default)]
pub(super) struct ReadAhead {
    start: u64,
    end: u64,
    /// The bytes from `start` to `end`.
    bytes: Option<Slice>,
    sequential_misses: u32,
    dictionary: Option<Arc<Dictionary>>,
}

impl Table {
    pub(super) fn layout(&self) -> io::Result<&Layout> {
        if let Some(layout) = self.file.layout.get() {
            return Ok(layout);
        }
        let read = || {
            let file = self.file.store.descriptor(self.id())?;
            let layout = match self.summary.format {
                TableFormat::Legacy => format_3::read_footer(&*file)?.0,
                TableFormat::Current => format_4::read_footer(&*file, self.summary.file_bytes)?,
            };
            layout.of_table(self.id())
        };
        let layout = read().map_err(|error| self.named(error))?;
        Ok(self.file.layout.get_or_init(|| layout))
    }

    /// The top level of the block index.
    pub(super) fn index_root(&self) -> io::Result<IndexBlock> {
        if let Some(index) = self.file.index.get() {
            return Ok(index.clone());
        }
        let root = self.layout()?.index;
        self.load_root(
            &self.file.index,
            root,
            BlockKind::Index,
            IndexBlock::searchable,
        )
    }

    pub(super) fn load_filter(&self) -> io::Result<Option<Filter>> {
        let Some(root) = self.layout()?.filter else {
            return Ok(None);
        };
        let is_compacted = self.layout()?.data_codec != Codec::None;
        if self.summary.format == TableFormat::Legacy && is_compacted && !root.is_partitioned {
            // Cache this filter instead of pinning it. Unpartitioned filters of compacted tables
            // are large, and would leave no pinned memory for the filters of level 0.
            let filter = self.cached_block(root.handle, BlockKind::Filter)?;
            return Ok(Some(Filter::Whole(filter)));
        }
        let slot = &self.file.filter;
        let filter = if root.is_partitioned {
            self.load_root(slot, root, BlockKind::Index, |bytes, is_pinned| {
                Filter::Partitioned(IndexBlock::searchable(bytes, is_pinned))
            })
        } else {
            self.load_root(slot, root, BlockKind::Filter, |bytes, _| {
                Filter::Whole(bytes)
            })
        };
        filter.map(Some)
    }

    /// Loads a root block, and pins it in `slot` if memory allows; otherwise it goes into the block
    /// cache. The second argument of `prepare` is whether the block is pinned.
    fn load_root<T: Clone>(
        &self,
        slot: &OnceLock<T>,
        root: Root,
        kind: BlockKind,
        prepare: impl FnOnce(Slice, bool) -> T,
    ) -> io::Result<T> {
        let cache = &self.file.store.cache;
        if !cache.pin(root.pinned_bytes()) {
            return Ok(prepare(self.cached_block(root.handle, kind)?, false));
        }
        let loaded = self.read_block(root.handle, kind);
        let loaded = loaded.map(|bytes| prepare(bytes, true));
        if !matches!(&loaded, Ok(loaded) if slot.set(loaded.clone()).is_ok()) {
            cache.unpin(root.pinned_bytes());
        }
        loaded
    }

    /// Loads an index or filter block. Such blocks are always admitted to the cache.
    pub(super) fn cached_block(&self, handle: Handle, kind: BlockKind) -> io::Result<Slice> {
        if let Some(bytes) = self.in_cache(handle, kind) {
            return Ok(bytes);
        }
        let bytes = self.read_block(handle, kind)?;
        let cached = Cached::Block(kind, bytes.clone());
        self.file
            .store
            .cache
            .insert(self.id(), handle.offset, cached);
        Ok(bytes)
    }

    pub(super) fn column_block(
        &self,
        handle: Handle,
        ahead: &mut ReadAhead,
        allowance: &mut Allowance,
    ) -> io::Result<ColumnBlock> {
        let bytes = self.data_block(handle, BlockKind::Columns, ahead, allowance)?;
        ColumnBlock::parse(bytes).ok_or_else(|| self.named(malformed(handle)))
    }

    /// Whether [`Table::expanded_block`] would find the decoded form of this column block in the
    /// cache.
    pub(super) fn is_expanded(&self, handle: Handle) -> bool {
        self.in_cache(expanded(handle), BlockKind::Data).is_some()
    }

    /// Loads a column block and decodes its rows into an ordinary data block.
    pub(super) fn expanded_block(
        &self,
        handle: Handle,
        ahead: &mut ReadAhead,
        allowance: &mut Allowance,
    ) -> io::Result<Slice> {
        let expanded = expanded(handle);
        let (cache, uses_cache) = (&self.file.store.cache, !allowance.bypasses_cache);
        if uses_cache && let Some(bytes) = self.in_cache(expanded, BlockKind::Data) {
            allowance.spend(bytes.len());
            return Ok(bytes);
        }
        let mut rows = BlockBuilder::new(RESTART_INTERVAL);
        rows.reserve(EXPANDED_BYTES_TYPICAL);
        self.column_block(handle, ahead, allowance)?
            .for_each_entry(|key, version, value| rows.add(key, version, Some(value)))
            .ok_or_else(|| self.named(malformed(handle)))?;
        let bytes = Slice::from(rows.finish());
        if uses_cache && cache.admits(allowance, (self.id(), expanded.offset), bytes.len()) {
            cache.insert(
                self.id(),
                expanded.offset,
                Cached::Block(BlockKind::Data, bytes.clone()),
            );
        }
        Ok(bytes)
    }

    pub(super) fn data_block(
        &self,
        handle: Handle,
        kind: BlockKind,
        ahead: &mut ReadAhead,
        allowance: &mut Allowance,
    ) -> io::Result<Slice> {
        let (cache, uses_cache) = (&self.file.store.cache, !allowance.bypasses_cache);
        if uses_cache && let Some(bytes) = self.in_cache(handle, kind) {
            // Cache hits also use up the allowance. Otherwise each repetition of a large scan would
            // add another part of its range to the cache.
            allowance.spend(bytes.len());
            return Ok(bytes);
        }
        let layout = self.layout()?;
        if let Some(dictionary) = layout.dictionary
            && ahead.dictionary.is_none()
        {
            ahead.dictionary = Some(self.dictionary(dictionary)?);
        }
        let mut load = || {
            let (start, end) = self.checked_range(handle)?;
            let buffer = match &ahead.bytes {
                Some(buffer) if ahead.start <= start && end <= ahead.end => buffer.clone(),
                _ => {
                    ahead.move_to(start, end, layout.data_bytes);
                    cache.file_reads.fetch_add(u64::from(uses_cache), Relaxed);
                    ahead
                        .bytes
                        .insert(self.read(ahead.start, ahead.end)?)
                        .clone()
                }
            };
            let stored = buffer.share((start - ahead.start) as usize..(end - ahead.start) as usize);
            // Copy a block that may be cached, so that it does not pin the whole read-ahead buffer.
            let may_share = stored.len() == buffer.len() || !uses_cache;
            let dictionary = ahead.dictionary.as_deref();
            self.decode(layout, &stored, handle, kind, dictionary, may_share)
        };
        let bytes = load().map_err(|error| self.named(error))?;
        cache.blocks_read.fetch_add(u64::from(uses_cache), Relaxed);
        if uses_cache && cache.admits(allowance, (self.id(), handle.offset), bytes.len()) {
            let cached = Cached::Block(kind, bytes.clone());
            cache.insert(self.id(), handle.offset, cached);
        }
        Ok(bytes)
    }

    #[inline]
    fn in_cache(&self, handle: Handle, kind: BlockKind) -> Option<Slice> {
        match self.file.store.cache.get(self.id(), handle.offset)? {
            Cached::Block(found, bytes) if found == kind => Some(bytes),
            _ => None,
        }
    }

    fn dictionary(&self, handle: Handle) -> io::Result<Arc<Dictionary>> {
        let cache = &self.file.store.cache;
        if let Some(Cached::Dictionary(dictionary)) = cache.get(self.id(), handle.offset) {
            return Ok(dictionary);
        }
        let dictionary = Dictionary::new(&self.read_block(handle, BlockKind::Other)?);
        let dictionary = Arc::new(dictionary.map_err(|error| self.named(error))?);
        let cached = Cached::Dictionary(Arc::clone(&dictionary));
        cache.insert(self.id(), handle.offset, cached);
        Ok(dictionary)
    }

    /// Reads an index, filter or dictionary block from the file.
    fn read_block(&self, handle: Handle, kind: BlockKind) -> io::Result<Slice> {
        let (cache, layout) = (&self.file.store.cache, self.layout()?);
        cache.file_reads.fetch_add(1, Relaxed);
        cache.blocks_read.fetch_add(1, Relaxed);
        let load = || {
            let (start, end) = self.checked_range(handle)?;
            self.decode(layout, &self.read(start, end)?, handle, kind, None, true)
        };
        load().map_err(|error| self.named(error))
    }

    fn checked_range(&self, handle: Handle) -> io::Result<(u64, u64)> {
        let end = handle.offset.checked_add(u64::from(handle.bytes));
        let end = end.filter(|end| *end <= self.summary.file_bytes);
        let end = end.ok_or_else(|| corrupt("a block beyond the end of the file"))?;
        Ok((handle.offset, end))
    }

    fn read(&self, start: u64, end: u64) -> io::Result<Slice> {
        read_exact(&*self.file.store.descriptor(self.id())?, start, end - start)
    }

    fn decode(
        &self,
        layout: &Layout,
        stored: &Slice,
        handle: Handle,
        kind: BlockKind,
        dictionary: Option<&Dictionary>,
        may_share: bool,
    ) -> io::Result<Slice> {
        let frame = match self.summary.format {
            TableFormat::Legacy => format_3::read_frame(stored, kind, layout),
            TableFormat::Current => format_4::read_frame(stored, kind, self.id(), handle.offset),
        }?;
        let bytes = match frame.codec {
            Codec::None if may_share => stored.share(frame.payload),
            codec => {
                let payload = &stored[frame.payload];
                compression::decompress(codec, payload, frame.plain_bytes, dictionary)?
            }
        };
        let is_valid = match kind {
            BlockKind::Data => block::is_valid_data(&bytes),
            BlockKind::Index => block::is_valid_index(&bytes),
            BlockKind::Filter => bloom::is_valid(&bytes),
            // These need no validation here: the column decoder checks its input as it reads.
            BlockKind::Other | BlockKind::Columns => true,
        };
        if !is_valid {
            return Err(malformed(handle));
        }
        Ok(bytes)
    }

    pub(super) fn named(&self, error: io::Error) -> io::Error {
        in_file(&self.path(), error)
    }
}

/// The cache key of a column block's decoded form: the block's offset plus one, where no other
/// block can start.
fn expanded(handle: Handle) -> Handle {
    Handle {
        offset: handle.offset.wrapping_add(1),
        ..handle
    }
}

pub(super) fn malformed(handle: Handle) -> io::Error {
    corrupt(format!("a malformed block at offset {}", handle.offset))
}

impl ReadAhead {
    /// Chooses the next range to read, which includes `start..end`. The read size doubles while
    /// misses are sequential, in either direction.
    fn move_to(&mut self, start: u64, end: u64, data_bytes: u64) {
        let is_near =
            start <= self.end + SEQUENTIAL_DISTANCE && self.start <= end + SEQUENTIAL_DISTANCE;
        let misses = if is_near { self.sequential_misses } else { 0 };
        let window = ((self.end - self.start) * 2).min(READ_AHEAD_BYTES_MAX);
        let is_backward = start < self.start;
        (self.start, self.end, self.bytes) = (start, end, None);
        self.sequential_misses = misses.saturating_add(1);
        if misses < SEQUENTIAL_MISSES_MIN || window <= end - start {
            return;
        }
        if is_backward {
            self.start = end.saturating_sub(window);
        } else {
            self.end = (start + window).min(data_bytes).max(end);
        }
    }
}
