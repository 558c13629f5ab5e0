//! Writes sorted entries as tables, and chooses the table boundaries.
//!
//! Keys with the same short prefix, such as those of one collection or index, are of one [`kind`].
//! A table that spanned two kinds would overlap every key that is later appended to the first kind.
//! So a table ends where a kind ends, unless both kinds are so small that this would create too
//! many tables.

use std::io;
use std::sync::Arc;

use crate::Slice;
use crate::engine::Version;
use crate::lsm::extent::kind;
use crate::lsm::table::{Delta, Table, TableBuilder, TableStore, TableStyle};

/// A kind is *small*, and may share a table with other kinds, if its size is below the table size
/// divided by this.
const SHARED_DIVISOR: u64 = 16;
/// The maximum size of a small kind. It bounds memory, because a kind's entries are buffered until
/// they exceed the threshold.
const SHARED_BYTES_MAX: u64 = 1 << 20;
/// A table ends at the latest when its uncompressed entries reach this multiple of the target table
/// size.
const COMPRESSION_MAX: u64 = 4;
/// The maximum number of entries in a table. It bounds the Bloom filter, which stays in memory
/// until the table is finished.
const ENTRIES_MAX: u64 = 4 << 20;

/// Chooses the style of a table from its first key.
pub(crate) type StyleOf = Box<dyn Fn(&[u8]) -> TableStyle + Send>;

/// Keys that a table must not span; both lists are sorted.
#[derive(Default)]
pub(crate) struct Fences {
    /// The first keys of the tables that remain in the target run.
    pub same_run: Vec<Slice>,
    /// The first keys of the tables of older runs. These force a boundary only where the kind of
    /// key changes.
    pub older: Vec<Slice>,
}

/// Whether any of the sorted keys `firsts` lies strictly between `from` and `to`.
#[inline]
fn one_begins_between(firsts: &[Slice], from: &[u8], to: &[u8]) -> bool {
    let at = firsts.partition_point(|first| first[..] <= *from);
    firsts.get(at).is_some_and(|first| first[..] < *to)
}

/// Writes the tables of one run. Dropping it deletes them.
pub(crate) struct RunWriter {
    store: Arc<TableStore>,
    style_of: StyleOf,
    pub table_bytes: u64,
    fences: Fences,
    open: Option<TableBuilder>,
    /// Uncompressed bytes in the open table.
    bytes: u64,
    /// The bytes written so far for the current kind, including those in earlier tables.
    kind_bytes: u64,
    last_key: Vec<u8>,
    /// The buffered entries of the current kind, while it is still small enough to share the open
    /// table.
    held: Option<Vec<(Slice, Version, Option<Slice>)>>,
    finished: Vec<Table>,
    finished_bytes: u64,
}

impl RunWriter {
    pub fn new(
        store: &Arc<TableStore>,
        table_bytes: u64,
        fences: Fences,
        style_of: StyleOf,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            style_of,
            table_bytes,
            fences,
            open: None,
            bytes: 0,
            kind_bytes: 0,
            last_key: Vec::new(),
            held: None,
            finished: Vec::new(),
            finished_bytes: 0,
        }
    }

    /// Adds the next entry; `None` is a tombstone.
    #[inline]
    pub fn write(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) -> io::Result<()> {
        if self.last_key != key {
            self.begin_key(key)?;
            key.clone_into(&mut self.last_key);
        }
        self.kind_bytes += bytes_of(key, value);
        let Some(held) = &mut self.held else {
            return self.append(key, version, value);
        };
        held.push((key.into(), version, value.map(Slice::from)));
        if !self.is_kind_small() {
            self.end_table()?;
            self.append_held()?;
        }
        Ok(())
    }

    /// Like [`RunWriter::write`] for the value of a delta.
    pub fn write_delta(
        &mut self,
        key: &[u8],
        version: Version,
        delta: &Delta<'_>,
    ) -> io::Result<()> {
        match &mut self.open {
            Some(open) if self.held.is_none() && self.last_key == key => {
                self.bytes += (key.len() + delta.stored_bytes()) as u64;
                open.add_delta(key, version, delta)
            }
            _ => self.write(key, version, Some(&delta.value())),
        }
    }

    /// The bytes of the tables that are complete.
    pub fn finished_bytes(&self) -> u64 {
        self.finished_bytes
    }

    /// Whether the open table has reached a size limit, so that the next key would start a new
    /// table.
    #[inline]
    pub fn is_table_full(&self) -> bool {
        self.open.as_ref().is_some_and(|open| {
            open.file_bytes() >= self.table_bytes
                || self.bytes >= self.table_bytes.saturating_mul(COMPRESSION_MAX)
                || open.entries() >= ENTRIES_MAX
        })
    }

    /// See [`TableBuilder::write_back`].
    pub fn write_back(&mut self) -> io::Result<()> {
        self.open.as_mut().map_or(Ok(()), TableBuilder::write_back)
    }

    /// Returns the tables in key order, with their contents and directory entries synced.
    pub fn finish(mut self) -> io::Result<Vec<Table>> {
        self.append_held()?;
        self.end_table()?;
        if !self.finished.is_empty() {
            self.store.sync_names()?;
        }
        Ok(self.finished)
    }

    fn is_kind_small(&self) -> bool {
        self.kind_bytes < (self.table_bytes / SHARED_DIVISOR).min(SHARED_BYTES_MAX)
    }

    /// Ends the open table if there must be a boundary between the last key and `next`.
    #[inline]
    fn begin_key(&mut self, next: &[u8]) -> io::Result<()> {
        let is_fenced = one_begins_between(&self.fences.same_run, &self.last_key, next);
        let is_new_kind = kind(&self.last_key) != kind(next);
        if is_fenced || is_new_kind {
            self.append_held()?;
        }
        let ends_kind = is_new_kind
            && (!self.is_kind_small()
                || one_begins_between(&self.fences.older, &self.last_key, next));
        if is_fenced || ends_kind || self.held.is_none() && self.is_table_full() {
            self.end_table()?;
        }
        if is_new_kind {
            self.kind_bytes = 0;
            self.held = self.open.is_some().then(Vec::new);
        }
        Ok(())
    }

    #[inline]
    fn append(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) -> io::Result<()> {
        let open = match &mut self.open {
            Some(open) => open,
            none => none.insert(TableBuilder::create(&self.store, (self.style_of)(key))?),
        };
        self.bytes += bytes_of(key, value);
        open.add(key, version, value)
    }

    fn append_held(&mut self) -> io::Result<()> {
        let mut held = self.held.take().into_iter().flatten();
        held.try_for_each(|(key, version, value)| self.append(&key, version, value.as_deref()))
    }

    fn end_table(&mut self) -> io::Result<()> {
        self.bytes = 0;
        if let Some(open) = self.open.take() {
            let table = open.finish()?;
            self.finished_bytes += table.summary.bytes;
            self.finished.push(table);
        }
        Ok(())
    }
}

#[inline]
pub(crate) fn bytes_of(key: &[u8], value: Option<&[u8]>) -> u64 {
    (key.len() + value.map_or(0, <[u8]>::len)) as u64
}

#[cfg(test)]
mod tests;
