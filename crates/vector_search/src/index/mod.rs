//! The in-memory index: graphs for each vector field, and an inverted index for each filter field.
//!
//! Both refer to *rows*. For a field at the level of the document, the row is the document's
//! number. For a nested field it is the number of a child; children are numbered consecutively
//! across documents. Removing a document only marks it, until [`Index::compacted`] drops its rows.

mod encoding;
mod filter_index;
mod row_graph;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bson::raw::RawDocument;
use fixedbitset::FixedBitSet;
use vector_index::Vector;

use crate::definition::{Definition, Level};
use crate::filter::{Filter, RowKeys};
use crate::vector::{self, ELEMENT_TYPES};
use filter_index::{FilterIndex, entry_bytes};
use row_graph::NewNode;
pub use row_graph::RowGraph;

/// The vectors and filter values of documents that are numbered 0, 1, 2, ... in insertion order.
pub struct Index {
    definition: Arc<Definition>,
    /// Has a bit for every document, set unless the document was removed.
    live: FixedBitSet,
    /// The row number of each document's first child, with the total number of children as the last
    /// element. It omits the documents after the last one with children.
    child_starts: Vec<u32>,
    /// [`ELEMENT_TYPES`] graphs for each vector field.
    graphs: Vec<RowGraph>,
    filters: Vec<FilterIndex>,
}

/// A document that is ready for [`Index::insert`].
pub struct Prepared {
    children: u32,
    vectors: Vec<Entry<NewNode>>,
    keys: Vec<Entry<RowKeys>>,
}

/// The vector or keys that one row of a prepared document adds to one graph or filter index.
struct Entry<T> {
    /// A position in `Index::graphs` or `Index::filters`.
    target: usize,
    level: Level,
    /// The row's offset from the document's first row at `level`.
    row_offset: u32,
    value: T,
}

/// For each old row, its number after a compaction; `None` if it is dropped.
type Renumbering = [Option<u32>];

impl Index {
    /// An empty index.
    pub fn new(definition: Arc<Definition>) -> Index {
        let fields = definition.vectors.iter();
        let graphs = fields.flat_map(|field| [field.graph; ELEMENT_TYPES].map(RowGraph::new));
        let filters = definition.filters.iter().map(|_| FilterIndex::default());
        Index {
            live: FixedBitSet::new(),
            child_starts: vec![0],
            graphs: graphs.collect(),
            filters: filters.collect(),
            definition,
        }
    }

    /// Does the costly part of an insertion, the graph search, without changing the index. Unusable
    /// values are skipped.
    pub fn prepare(&self, document: &RawDocument) -> Prepared {
        let prepared = self.prepare_within(document, &mut |_, _| true);
        prepared.expect("every request is granted")
    }

    /// Like [`Index::prepare`], but returns `None` as soon as `reserve` refuses the totals so far:
    /// the least size of an index with the document, and the size of the prepared document.
    pub fn prepare_within(
        &self,
        document: &RawDocument,
        reserve: &mut dyn FnMut(usize, usize) -> bool,
    ) -> Option<Prepared> {
        let (documents, children) = ([document], self.definition.children(document));
        let rows = |level| match level {
            Level::Document => (0..).zip(&documents[..]),
            Level::Child => (0..).zip(&children[..]),
        };
        let (mut vectors, mut keys) = (Vec::new(), Vec::new());
        let (mut index_bytes, mut prepared_bytes) = (0, 0);
        for (position, field) in self.definition.vectors.iter().enumerate() {
            let level = field.path.level;
            for (row_offset, row) in rows(level) {
                let Some(vector) = field.read(row) else {
                    continue;
                };
                // A node has its edges on the lowest level, and at least a bit for each dimension.
                let code_bytes = field.graph.dimensions / 8;
                index_bytes += 2 * field.graph.max_edges * size_of::<u32>() + code_bytes;
                prepared_bytes += size_of::<Entry<NewNode>>() + code_bytes;
                reserve(index_bytes, prepared_bytes).then_some(())?;
                let target = graph_position(position, &vector);
                let value = if row_offset == 0 {
                    NewNode::Prepared(self.graphs[target].nodes().prepare(&vector))
                } else {
                    NewNode::Unprepared(vector)
                };
                vectors.push(Entry {
                    target,
                    level,
                    row_offset,
                    value,
                });
            }
        }
        for (target, field) in self.definition.filters.iter().enumerate() {
            let (level, before) = (field.path.level, index_bytes);
            for (row_offset, row) in rows(level) {
                let Some(value) = RowKeys::read(row, field) else {
                    continue;
                };
                // Rows may share their keys, so only the largest row is certain to add its size.
                let row_bytes: usize = value.0.iter().map(|key| entry_bytes(key)).sum();
                index_bytes = index_bytes.max(before + row_bytes);
                prepared_bytes += size_of::<Entry<RowKeys>>() + value.heap_bytes();
                reserve(index_bytes, prepared_bytes).then_some(())?;
                keys.push(Entry {
                    target,
                    level,
                    row_offset,
                    value,
                });
            }
        }
        let children = children.len() as u32;
        Some(Prepared {
            children,
            vectors,
            keys,
        })
    }

    /// Adds a document that this index prepared. It gets the next number, even if it has no vector.
    /// This is quick, except for one graph search for each nested vector after the first.
    pub fn insert(&mut self, prepared: Prepared) {
        let (number, first_child) = (
            self.row_count(Level::Document),
            self.row_count(Level::Child),
        );
        let first_row = |level| match level {
            Level::Document => number,
            Level::Child => first_child,
        };
        self.live.grow_and_insert(number as usize);
        push_children(&mut self.child_starts, number as usize, prepared.children);
        for entry in prepared.vectors {
            let row = first_row(entry.level) + entry.row_offset;
            self.graphs[entry.target].insert(row, entry.value);
        }
        for entry in prepared.keys {
            let row = first_row(entry.level) + entry.row_offset;
            self.filters[entry.target].insert(row, entry.value);
        }
    }

    /// Excludes a document from all results. Does nothing if it is unknown or already removed.
    pub fn remove(&mut self, number: u32) {
        if !self.live.contains(number as usize) {
            return;
        }
        self.live.remove(number as usize);
        for position in 0..self.graphs.len() {
            for row in self.rows_of(self.graph_level(position), number) {
                self.graphs[position].remove(row);
            }
        }
    }

    /// A copy without the removed documents; the others are renumbered in order. `None` if `stop`
    /// returned true.
    pub fn compacted(&self, stop: &dyn Fn() -> bool) -> Option<Index> {
        let documents = renumbering(&self.live);
        let children = renumbering(&self.children_of(&self.live));
        let rows = |level| match level {
            Level::Document => &documents[..],
            Level::Child => &children[..],
        };
        let mut child_starts = vec![0];
        for (kept, number) in self.live.ones().enumerate() {
            let children = self.rows_of(Level::Child, number as u32);
            push_children(&mut child_starts, kept, children.len() as u32);
        }
        let graphs = (self.graphs.iter().enumerate())
            .map(|(position, graph)| graph.compacted(rows(self.graph_level(position)), stop));
        let filters = (self.filters.iter().zip(&self.definition.filters))
            .map(|(filter, field)| filter.compacted(rows(field.path.level), stop));
        Some(Index {
            definition: Arc::clone(&self.definition),
            live: all_set(self.live.count_ones(..)),
            child_starts,
            graphs: graphs.collect::<Option<_>>()?,
            filters: filters.collect::<Option<_>>()?,
        })
    }

    /// Converts int8 codes to one-bit codes in place, for this and all later documents. Numbers and
    /// prepared documents stay valid. Returns whether any graph was converted: those of bit vectors,
    /// or with fewer than 128 dimensions or 256 vectors, are not, nor any once `stop` returns true.
    /// While fields have [requested it](Index::requests_shrinking), only those are converted.
    pub fn shrink(&mut self, stop: &dyn Fn() -> bool) -> bool {
        let takes_all = !self.requests_shrinking();
        let fields = self
            .graphs
            .chunks_mut(ELEMENT_TYPES)
            .zip(&self.definition.vectors);
        let graphs = fields
            .filter(|it| takes_all || it.1.is_binary)
            .flat_map(|it| it.0);
        graphs.fold(false, |any, graph| any | graph.shrink(stop))
    }

    /// Whether a field with `quantization: "binary"` has int8 codes that can be converted.
    pub fn requests_shrinking(&self) -> bool {
        let mut fields = self
            .graphs
            .chunks(ELEMENT_TYPES)
            .zip(&self.definition.vectors);
        fields.any(|(graphs, field)| {
            field.is_binary && graphs.iter().any(|it| it.nodes().can_shrink())
        })
    }

    /// An estimate of the allocated memory, in time proportional to the number of fields.
    pub fn memory_bytes(&self) -> usize {
        let graphs: usize = self.graphs.iter().map(RowGraph::memory_bytes).sum();
        let filters: usize = self.filters.iter().map(FilterIndex::memory_bytes).sum();
        graphs + filters + self.live.len() / 8 + self.child_starts.capacity() * size_of::<u32>()
    }

    /// Writes the index without its definition. The caller adds buffering, a version and a
    /// checksum.
    pub fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let omitted = std::iter::repeat(self.row_count(Level::Child));
        let child_starts = self.child_starts.iter().copied().chain(omitted);
        encoding::write_numbers(out, &Vec::from_iter(child_starts.take(self.live.len() + 1)))?;
        for graph in &self.graphs {
            graph.write(out)?;
        }
        for filter in &self.filters {
            filter.write(out)?;
        }
        let removed: Vec<u32> = self.live.zeroes().map(|number| number as u32).collect();
        encoding::write_numbers(out, &removed)
    }

    /// Reads an index that [`Index::write`] wrote for the same definition, consuming no bytes
    /// beyond its end.
    pub fn read(definition: Arc<Definition>, input: &mut dyn io::Read) -> io::Result<Index> {
        let child_starts = encoding::read_numbers(input)?;
        encoding::check(child_starts.first() == Some(&0) && child_starts.is_sorted())?;
        let with_children = child_starts.partition_point(|it| Some(it) < child_starts.last());
        let mut index = Index {
            definition: Arc::clone(&definition),
            live: all_set(child_starts.len() - 1),
            child_starts: child_starts[..=with_children].to_vec(),
            graphs: Vec::new(),
            filters: Vec::new(),
        };
        for field in &definition.vectors {
            let rows = index.row_count(field.path.level);
            for _ in 0..ELEMENT_TYPES {
                index.graphs.push(RowGraph::read(field.graph, rows, input)?);
            }
        }
        for field in &definition.filters {
            let rows = index.row_count(field.path.level);
            index.filters.push(FilterIndex::read(rows, input)?);
        }
        for number in encoding::read_numbers(input)? {
            index.remove(number);
        }
        Ok(index)
    }

    /// The graph of a field's vectors that have the element type of `vector`.
    pub(crate) fn graph(&self, field: usize, vector: &Vector) -> &RowGraph {
        &self.graphs[graph_position(field, vector)]
    }

    /// The rows that match a filter which is bound for `level`, including those that were removed.
    /// `None` if `stop` returned true; it is called before each operator.
    pub(crate) fn select(
        &self,
        filter: &Filter,
        level: Level,
        stop: &dyn Fn() -> bool,
    ) -> Option<FixedBitSet> {
        filter.select(self.row_count(level), stop, &|field, condition, rows| {
            self.filters[field].mark(condition, rows);
            Some(())
        })
    }

    /// The rows of the document `number` at `level`; empty if there is no such document.
    pub(crate) fn rows_of(&self, level: Level, number: u32) -> Range<u32> {
        match (self.child_starts.get(number as usize..), level) {
            (_, Level::Document) if (number as usize) < self.live.len() => number..number + 1,
            (Some([start, end, ..]), Level::Child) => *start..*end,
            _ => 0..0,
        }
    }

    pub(crate) fn document_of(&self, level: Level, row: u32) -> u32 {
        match level {
            Level::Document => row,
            Level::Child => self.child_starts.partition_point(|start| *start <= row) as u32 - 1,
        }
    }

    pub(crate) fn children_of(&self, documents: &FixedBitSet) -> FixedBitSet {
        let mut children = FixedBitSet::with_capacity(self.row_count(Level::Child) as usize);
        for number in documents.ones() {
            let rows = self.rows_of(Level::Child, number as u32);
            children.insert_range(rows.start as usize..rows.end as usize);
        }
        children
    }

    fn row_count(&self, level: Level) -> u32 {
        match level {
            Level::Document => self.live.len() as u32,
            Level::Child => self.child_starts[self.child_starts.len() - 1],
        }
    }

    fn graph_level(&self, position: usize) -> Level {
        self.definition.vectors[position / ELEMENT_TYPES].path.level
    }
}

/// Records the children of the document `number`, which follows all recorded ones.
fn push_children(starts: &mut Vec<u32>, number: usize, count: u32) {
    if count > 0 {
        let first = starts[starts.len() - 1];
        starts.resize(number + 1, first);
        let end = first.checked_add(count);
        starts.push(end.expect("memory is exhausted long before 2^32 children"));
    }
}

fn graph_position(field: usize, vector: &Vector) -> usize {
    field * ELEMENT_TYPES + vector::element_type(vector)
}

fn renumbering(kept: &FixedBitSet) -> Vec<Option<u32>> {
    let mut numbers = vec![None; kept.len()];
    for (new, old) in (0..).zip(kept.ones()) {
        numbers[old] = Some(new);
    }
    numbers
}

fn all_set(length: usize) -> FixedBitSet {
    let mut set = FixedBitSet::with_capacity(length);
    set.insert_range(..);
    set
}
