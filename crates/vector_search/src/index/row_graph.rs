//! A graph of the vectors of one field and element type, with the mapping between its nodes and the
//! rows that have such a vector. Nodes and rows are in the same order.

use std::io;

use fixedbitset::FixedBitSet;
use vector_index::{Graph, Insertion, Options, Vector};

use super::{Renumbering, all_set, encoding};

pub struct RowGraph {
    graph: Graph,
    /// The row of each node; strictly ascending. Empty as long as rows and nodes are the same.
    rows: Vec<u32>,
    /// Has a bit for every node, set unless its document was removed.
    live: FixedBitSet,
    live_count: usize,
}

pub enum NewNode {
    Prepared(Insertion),
    /// The vector of any child but a document's first. Its neighbors may include its siblings, so
    /// its neighbor search is deferred until they are in the graph.
    Unprepared(Vector),
}

impl RowGraph {
    pub fn new(options: Options) -> RowGraph {
        RowGraph::all_live(Graph::new(options), Vec::new())
    }

    pub fn nodes(&self) -> &Graph {
        &self.graph
    }

    pub fn live(&self) -> &FixedBitSet {
        &self.live
    }

    pub fn live_count(&self) -> usize {
        self.live_count
    }

    pub fn row(&self, node: u32) -> u32 {
        if self.rows.is_empty() {
            node
        } else {
            self.rows[node as usize]
        }
    }

    pub fn node(&self, row: u32) -> Option<usize> {
        if self.rows.is_empty() {
            return (row < self.graph.len()).then_some(row as usize);
        }
        self.rows.binary_search(&row).ok()
    }

    /// Converts a set of rows into the set of their live nodes.
    pub fn live_nodes_of(&self, rows: FixedBitSet) -> FixedBitSet {
        let mut nodes = if self.rows.is_empty() {
            rows
        } else {
            let mut nodes = FixedBitSet::with_capacity(self.rows.len());
            let mut node = 0;
            for row in rows.ones() {
                node += count_below(&self.rows[node..], row as u32);
                if self.rows.get(node) == Some(&(row as u32)) {
                    nodes.insert(node);
                }
            }
            nodes
        };
        nodes.intersect_with(&self.live);
        nodes
    }

    pub fn insert(&mut self, row: u32, node: NewNode) {
        assert!(
            self.all_rows().next_back() < Some(row),
            "rows are inserted in order"
        );
        let insertion = match node {
            NewNode::Prepared(insertion) => insertion,
            NewNode::Unprepared(vector) => self.graph.prepare(&vector),
        };
        let node = self.graph.insert(insertion) as usize;
        assert_eq!(node, self.live.len(), "nodes are numbered in order");
        if row as usize != node {
            self.rows.extend(self.rows.len() as u32..node as u32);
            self.rows.push(row);
        }
        self.live.grow_and_insert(node);
        self.live_count += 1;
    }

    /// Marks the row's node as dead, if it has one. Must be called at most once per row.
    pub fn remove(&mut self, row: u32) {
        if let Some(node) = self.node(row) {
            self.live.remove(node);
            self.live_count -= 1;
        }
    }

    /// A copy without the dead nodes. `renumbering` must drop exactly the removed rows.
    pub fn compacted(
        &self,
        renumbering: &Renumbering,
        stop: &dyn Fn() -> bool,
    ) -> Option<RowGraph> {
        let graph = self.graph.compacted(&self.live, stop)?;
        let rows = self.all_rows().filter_map(|row| renumbering[row as usize]);
        Some(RowGraph::all_live(graph, rows.collect()))
    }

    pub fn shrink(&mut self, stop: &dyn Fn() -> bool) -> bool {
        self.graph.shrink(stop)
    }

    pub fn memory_bytes(&self) -> usize {
        let rows = self.rows.capacity() * size_of::<u32>();
        let own = size_of::<RowGraph>() - size_of::<Graph>();
        own + self.graph.memory_bytes() + rows + self.live.len() / 8
    }

    /// Writes the graph and the row mapping. The live set is not written; the index restores it.
    pub fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        encoding::write_numbers(out, &Vec::from_iter(self.all_rows()))?;
        self.graph.write(out)
    }

    pub fn read(
        options: Options,
        row_count: u32,
        input: &mut dyn io::Read,
    ) -> io::Result<RowGraph> {
        let rows = encoding::read_rows(input, row_count)?;
        let graph = Graph::read(options, input)?;
        encoding::check(graph.len() as usize == rows.len())?;
        Ok(RowGraph::all_live(graph, rows))
    }

    fn all_rows(&self) -> impl DoubleEndedIterator<Item = u32> {
        (0..self.graph.len()).map(|node| self.row(node))
    }

    fn all_live(graph: Graph, rows: Vec<u32>) -> RowGraph {
        assert_eq!(graph.len() as usize, rows.len(), "every node has a row");
        let has_gaps = rows.last().is_some_and(|last| *last >= graph.len());
        RowGraph {
            graph,
            live: all_set(rows.len()),
            live_count: rows.len(),
            rows: if has_gaps { rows } else { Vec::new() },
        }
    }
}

/// The number of elements below `bound`, in time logarithmic in the result (exponential search).
fn count_below(sorted: &[u32], bound: u32) -> usize {
    let mut end = 1;
    while end < sorted.len() && sorted[end] < bound {
        end *= 2;
    }
    sorted[..end.min(sorted.len())].partition_point(|element| *element < bound)
}
