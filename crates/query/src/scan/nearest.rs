//! The documents of a geospatial index, nearest first: a best-first search (Hjaltason and Samet,
//! "Distance Browsing in Spatial Databases", 1999).
//!
//! One priority queue holds cells, index entries and documents, ordered by the minimum distance of
//! any result that they can produce, so the search expands in a ring around the center. A dequeued
//! cell is replaced by its first entries and, if it has more, by its child cells. A dequeued entry
//! is replaced by its document at the exact distance. A document at the head of the queue is the
//! next result. The queue holds only the items on the ring.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

use bson::RawDocument;
use document::{DocumentError, ErrorKind};
use geometry::{CellId, Space};
use query_language::resources::{MemoryShare, QueryResources};
use state_machine::catalog::IndexEntry;
use state_machine::catalog::geo::{CELL_KEY_BYTES, decode_cell, encode_cell};
use state_machine::{ReadableState, Slice, keyspace};

use super::entries::FetchedDocument;
use super::seen::SeenIds;
use super::step::{ScanCounts, ScanStep};
use crate::error::QueryError;
use crate::plan::{IndexScan, NearScan, geo_bounds};

/// The number of keys read from a cell before the cell is split into its children.
const BATCH_KEYS: usize = 24;
/// Keys read to estimate the density around the center.
const PROBE_KEYS: usize = 6;
/// The upper limit of the estimated start level. Many documents at one point would otherwise give
/// an infinite density estimate.
const START_LEVEL_MAX: u8 = 22;

/// A running search.
pub(super) struct Nearest {
    scan: Arc<NearScan>,
    index: Arc<IndexEntry>,
    space: Space,
    collection_id: u32,
    /// The priority queue, keyed by the bits of an `f64` distance. Distances are not negative, so
    /// their bits sort in numeric order.
    queue: BinaryHeap<Reverse<(u64, Item)>>,
    /// Heap memory owned by the queued items.
    item_bytes: usize,
    /// The ids of the documents already read; `None` if no document can have several entries.
    seen: Option<SeenIds>,
    memory: MemoryShare,
}

/// An element of the queue. The variant order makes documents sort last at equal distances, so that
/// ties are returned in id order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    /// A key prefix whose search has not begun, by its position in `NearScan::prefixes`.
    Prefix(usize),
    Cell(UnreadCell),
    /// The document id of an index entry. Its queued distance is a lower bound.
    Entry(Vec<u8>),
    /// The id of a document whose queued distance is exact.
    Document(Vec<u8>),
}

/// The keys of a cell that are still to be read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct UnreadCell {
    prefix: usize,
    cell: CellId,
    /// Whether the entries of descendant cells are included, or only those of the cell itself.
    has_descendants: bool,
    /// The last key read from the cell.
    after: Option<Vec<u8>>,
    /// Cells near the center that are coarser than this level are expected to exceed a batch, and
    /// are split without being read.
    start_level: u8,
}

impl Nearest {
    /// Returns `None` unless `scan` is a nearest-first (`$near`) scan of a geospatial index.
    pub fn new(scan: &IndexScan, resources: &QueryResources) -> Option<Nearest> {
        let near = Arc::clone(scan.near.as_ref()?);
        let prefixes = (0..near.prefixes.len()).map(|prefix| Reverse((0, Item::Prefix(prefix))));
        Some(Nearest {
            queue: prefixes.collect(),
            item_bytes: 0,
            scan: near,
            index: Arc::clone(&scan.index),
            space: geo_bounds::geo(&scan.index)?.space(),
            collection_id: scan.collection_id,
            seen: scan.may_repeat().then(SeenIds::default),
            memory: resources.share(),
        })
    }

    /// Reads one batch of keys or one document.
    pub fn step(
        &mut self,
        state: &dyn ReadableState,
        counts: &mut ScanCounts,
    ) -> Result<ScanStep<FetchedDocument>, QueryError> {
        self.check_memory()?;
        let Some(Reverse((distance, item))) = self.queue.pop() else {
            return Ok(ScanStep::End);
        };
        self.item_bytes -= item.owned_bytes();
        let document = match item {
            Item::Prefix(prefix) => {
                self.begin(state, prefix, counts)?;
                None
            }
            Item::Cell(cell) => {
                self.expand(state, cell, f64::from_bits(distance), counts)?;
                None
            }
            Item::Entry(id) => self.measure(state, id, counts)?,
            Item::Document(id) => self
                .fetch(state, &id)?
                .map(|document| FetchedDocument { id, document }),
        };
        Ok(document.map_or(ScanStep::Skipped, ScanStep::Item))
    }

    fn begin(
        &mut self,
        state: &dyn ReadableState,
        prefix: usize,
        counts: &mut ScanCounts,
    ) -> Result<(), QueryError> {
        let start_level = self.start_level(state, prefix, counts)?;
        for cell in self.space.roots() {
            self.push_cell(UnreadCell {
                prefix,
                cell,
                has_descendants: true,
                after: None,
                start_level,
            });
        }
        Ok(())
    }

    /// Estimates the level at which a cell near the center holds only a few keys. The width of a
    /// cell id range is proportional to its area, so the id span of the first keys after the center
    /// gives the density.
    fn start_level(
        &self,
        state: &dyn ReadableState,
        prefix: usize,
        counts: &mut ScanCounts,
    ) -> Result<u8, QueryError> {
        let near = &self.scan.near;
        let Some(leaf) = self.space.leaf(near.center()) else {
            return Ok(0);
        };
        let is_wide = |cell: &CellId| self.width(*cell) >= *near.distances().end();
        let mut ancestors = leaf.ancestors();
        let area = ancestors.find(|cell| is_wide(cell) || cell.level() == 0);
        let end = area.unwrap_or(leaf).range_max().bits();
        let (from, to) = (self.key(prefix, leaf.bits()), self.key(prefix, end + 1));
        let keys = state.range(Bound::Included(&from), Bound::Excluded(&to));
        let keys = keys.take(PROBE_KEYS).collect::<Result<Vec<_>, _>>()?;
        counts.keys += keys.len() as u64;
        let last = keys.get(PROBE_KEYS - 1);
        let last = last.and_then(|(key, _)| self.cell_in(prefix, key));
        let span = last.map_or(end, CellId::bits).saturating_sub(leaf.bits());
        let levels = (span.max(1).ilog2() / 2) as u8;
        Ok(CellId::LEVEL_MAX
            .saturating_sub(levels)
            .min(START_LEVEL_MAX))
    }

    fn expand(
        &mut self,
        state: &dyn ReadableState,
        mut unread: UnreadCell,
        distance: f64,
        counts: &mut ScanCounts,
    ) -> Result<(), QueryError> {
        let cell = unread.cell;
        let can_split = unread.has_descendants && cell.level() < self.space.level_max();
        let children = cell.children().filter(|_| can_split);
        let is_crowded = cell.level() < unread.start_level && self.is_close(cell, distance);
        if !(is_crowded && can_split) {
            unread.after = self.read_batch(state, &unread, counts)?;
            if unread.after.is_none() {
                return Ok(());
            }
        }
        for cell in children.into_iter().flatten() {
            self.push_cell(UnreadCell {
                cell,
                ..unread.clone()
            });
        }
        // Only lines and polygons have entries in a cell with children.
        if children.is_none() || (self.index.multikey && self.space == Space::Sphere) {
            unread.has_descendants = false;
            self.push_cell(unread);
        }
        Ok(())
    }

    /// Queues the next entries of a cell. Returns the last key if there may be more.
    fn read_batch(
        &mut self,
        state: &dyn ReadableState,
        unread: &UnreadCell,
        counts: &mut ScanCounts,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        let (first, last) = unread.ids();
        let (from, to) = (
            self.key(unread.prefix, first),
            self.key(unread.prefix, last + 1),
        );
        let from = match &unread.after {
            Some(after) => Bound::Excluded(&after[..]),
            None => Bound::Included(&from[..]),
        };
        for (position, entry) in state.range(from, Bound::Excluded(&to)).enumerate() {
            let (key, value) = entry?;
            counts.keys += 1;
            self.push_entry(unread.prefix, &key, &value);
            if position + 1 == BATCH_KEYS {
                return Ok(Some(key.to_vec()));
            }
        }
        Ok(None)
    }

    /// Fetches a document and computes its exact distance. Returns the document if it is the next
    /// result, and otherwise queues it.
    fn measure(
        &mut self,
        state: &dyn ReadableState,
        id: Vec<u8>,
        counts: &mut ScanCounts,
    ) -> Result<Option<FetchedDocument>, QueryError> {
        if self.seen.as_mut().is_some_and(|seen| !seen.insert(&id)) {
            return Ok(None);
        }
        let Some(stored) = self.fetch(state, &id)? else {
            return Ok(None);
        };
        counts.documents += 1;
        let document = RawDocument::from_bytes(&stored).map_err(DocumentError::from)?;
        let near = &self.scan.near;
        let distance = near.nearest(document).map(|nearest| nearest.distance);
        let Some(distance) = distance.filter(|it| near.distances().contains(it)) else {
            return Ok(None);
        };
        let head = self
            .queue
            .peek()
            .map(|Reverse((bits, _))| f64::from_bits(*bits));
        if head.is_none_or(|head| distance < head) {
            return Ok(Some(FetchedDocument {
                id,
                document: stored,
            }));
        }
        // Queue only the id: keeping the document would pin its whole block.
        self.push(distance, Item::Document(id));
        Ok(None)
    }

    fn fetch(&self, state: &dyn ReadableState, id: &[u8]) -> Result<Option<Slice>, QueryError> {
        Ok(state.get_key(&keyspace::document_key_from_id_part(self.collection_id, id))?)
    }

    fn push_entry(&mut self, prefix: usize, key: &[u8], value: &[u8]) {
        let Some(parts) = keyspace::index_entry_parts(self.index.unique, key, value) else {
            return;
        };
        // A truncated key cannot be checked, so leave its document to the filter.
        let check = self
            .scan
            .check
            .as_ref()
            .filter(|_| !keyspace::is_long(parts.fields));
        if check.is_none_or(|check| check.accepts(parts.fields))
            && let Some(distance) = self.cell_in(prefix, key).and_then(|it| self.distance(it))
        {
            self.push(distance, Item::Entry(parts.id.to_vec()));
        }
    }

    fn push_cell(&mut self, mut unread: UnreadCell) {
        let (first, last) = unread.ids();
        let after = unread.after.as_ref();
        match after
            .and_then(|key| self.cell_in(unread.prefix, key))
            .map(CellId::bits)
        {
            Some(read) if read > last => return,
            Some(read) if read < first => unread.after = None,
            _ => {}
        }
        if let Some(distance) = self.distance(unread.cell) {
            self.push(distance, Item::Cell(unread));
        }
    }

    fn push(&mut self, distance: f64, item: Item) {
        self.item_bytes += item.owned_bytes();
        self.queue.push(Reverse((distance.abs().to_bits(), item)));
    }

    /// The minimum distance from the center to `cell`; `None` if the whole cell is outside the
    /// query's distance range.
    fn distance(&self, cell: CellId) -> Option<f64> {
        let near = &self.scan.near;
        let (min, max) = (*near.distances().start(), *near.distances().end());
        let nearest = self.space.nearest(cell, near.center())? * near.scale();
        let is_too_near =
            nearest < min && self.space.farthest(cell, near.center()) * near.scale() < min;
        (nearest <= max && !is_too_near).then_some(nearest)
    }

    /// Whether `cell` is among the few cells of its level that are nearest to the center.
    fn is_close(&self, cell: CellId, distance: f64) -> bool {
        let center = self.scan.near.center();
        if center.is_on_sphere() && self.space != Space::Sphere {
            // Near a pole, a whole row of the grid is within one cell width of the center, so only
            // the cell that contains the center counts as close.
            return self
                .space
                .leaf(center)
                .is_some_and(|leaf| cell.contains(leaf));
        }
        distance < self.width(cell) / 4.0
    }

    fn width(&self, cell: CellId) -> f64 {
        let near = &self.scan.near;
        self.space.width(cell.level(), near.center()) * near.scale()
    }

    fn key(&self, prefix: usize, cell_bits: u64) -> Vec<u8> {
        let prefix = &self.scan.prefixes[prefix];
        let mut key = Vec::with_capacity(prefix.len() + CELL_KEY_BYTES);
        key.extend_from_slice(prefix);
        encode_cell(cell_bits, &mut key);
        key
    }

    fn cell_in(&self, prefix: usize, key: &[u8]) -> Option<CellId> {
        decode_cell(key.get(self.scan.prefixes[prefix].len()..)?)
    }

    fn check_memory(&mut self) -> Result<(), DocumentError> {
        let queue_bytes = self.queue.len() * size_of::<(u64, Item)>() + self.item_bytes;
        if !self.memory.hold(queue_bytes) {
            return Err(DocumentError::new(
                ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed,
                "$near ran out of memory: too many documents are at about the same distance",
            ));
        }
        Ok(())
    }

    /// See [`crate::Suspend`]. No iterator outlives a step, and the queue is already charged to
    /// `memory`, so only `seen` is reported.
    pub fn suspend(&self) -> usize {
        self.seen.as_ref().map_or(0, SeenIds::uncharged_bytes)
    }
}

impl Item {
    fn owned_bytes(&self) -> usize {
        match self {
            Item::Prefix(_) => 0,
            Item::Cell(unread) => unread.after.as_ref().map_or(0, Vec::len),
            Item::Entry(id) | Item::Document(id) => id.len(),
        }
    }
}

impl UnreadCell {
    /// The inclusive range of cell ids to read.
    fn ids(&self) -> (u64, u64) {
        if self.has_descendants {
            (self.cell.range_min().bits(), self.cell.range_max().bits())
        } else {
            (self.cell.bits(), self.cell.bits())
        }
    }
}
