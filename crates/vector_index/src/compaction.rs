//! Compaction: copies a graph without its dead nodes.
//!
//! If enough nodes are live, each edge to a dead node is replaced by edges to the live nodes
//! reachable through it. Otherwise too little of the structure remains, and the graph is rebuilt
//! from the live nodes. Either way the vectors keep their encoding, so repeated compaction adds no
//! quantization error.

use crate::Graph;
use crate::graph::Place;
use crate::links::Role;
use crate::search::Near;
use crate::vectors::Probe;
use fixedbitset::FixedBitSet;

/// The graph is rebuilt if fewer than one in this many linked nodes survive.
const REBUILD_RATIO: usize = 3;

/// Maps each linked node of the old graph to its *heir*, which takes over its edges: the new number
/// of the first live node among itself and its duplicates. `None` if all of those are dead.
type Heirs = Vec<Option<u32>>;

impl Graph {
    /// A graph of only the `live` nodes, renumbered in order. `None` if `stop` returned true.
    pub fn compacted(&self, live: &FixedBitSet, stop: &dyn Fn() -> bool) -> Option<Graph> {
        let nodes = (0..self.len()).filter(|&node| live.contains(node as usize));
        let mut is_stopped = false;
        let until_stopped = nodes.clone().take_while(|_| {
            is_stopped = stop();
            !is_stopped
        });
        let vectors = self.vectors.subset(&self.options, until_stopped);
        if is_stopped {
            return None;
        }
        let mut new = Graph::unlinked(self.options, vectors);
        let mut heirs: Heirs = vec![None; self.len() as usize];
        let mut originals = Vec::new();
        for node in nodes {
            let original = match self.links.role(node) {
                Role::Linked { .. } => node,
                Role::Duplicate { original } => original,
            };
            heirs[original as usize].get_or_insert(originals.len() as u32);
            originals.push(original);
        }

        let linked = (0..self.len())
            .filter(|&node| !self.links.levels(node).is_empty())
            .count();
        let rebuild = heirs.iter().flatten().count() * REBUILD_RATIO < linked;
        for (&old, node) in originals.iter().zip(0..) {
            match heirs[old as usize] {
                Some(original) if original != node => new.link(Place::Duplicate { original }),
                _ if !rebuild => new.links.push(self.links.role(old)),
                _ if stop() => return None,
                _ => new.link(new.place_among(new.edge_candidates(&mut new.probe_of(node)))),
            };
        }
        if !rebuild {
            new.inherit_edges(self, &originals, &heirs, stop)?;
            new.connect_unreachable(stop)?;
        }
        Some(new)
    }

    pub(crate) fn probe_of(&self, node: u32) -> Probe {
        let mut probe = Probe::default();
        self.vectors.load(node, &mut probe);
        probe
    }

    /// Selects neighbors for `node` among `candidates` and adds edges in both directions, as an
    /// insertion does.
    fn connect(&mut self, node: u32, level: u8, candidates: Vec<Near>) {
        for near in self.select(candidates, self.options.max_edges) {
            self.add_edge(node, level, near.node());
            self.add_edge(near.node(), level, node);
        }
    }

    /// Copies the edges of `old` and repairs the lists that pointed to dead nodes. `originals` maps
    /// each new node to the linked node of `old` whose edges it takes over. `None` if `stop`
    /// returned true.
    fn inherit_edges(
        &mut self,
        old: &Graph,
        originals: &[u32],
        heirs: &Heirs,
        stop: &dyn Fn() -> bool,
    ) -> Option<()> {
        let mut damaged = Vec::new();
        for (&original, node) in originals.iter().zip(0..) {
            for level in self.links.levels(node) {
                let edges = || {
                    old.links
                        .edges(original, level)
                        .map(|edge| heirs[edge as usize])
                };
                self.links.set_edges(node, level, edges().flatten());
                if edges().any(|edge| edge.is_none()) {
                    damaged.push((node, level));
                }
            }
            if stop() {
                return None;
            }
        }
        for (node, level) in damaged {
            if stop() {
                return None;
            }

            let candidates = old.heirs_around(originals[node as usize], level, heirs);
            self.connect(node, level, self.ordered_from(node, &candidates));
        }
        Some(())
    }

    /// The heirs of the nodes that `node` reaches directly or through dead nodes, breadth first.
    fn heirs_around(&self, node: u32, level: u8, heirs: &Heirs) -> Vec<u32> {
        let wanted = self.options.edge_candidates;
        self.with_visited(|visited| {
            let mut found = Vec::new();
            visited.extend([node].into_iter());
            let mut position = 0;
            while let Some(&next) = visited.nodes.get(position)
                && found.len() < wanted
                && position / 8 < wanted
            {
                if position == 0 || heirs[next as usize].is_none() {
                    let new = visited.extend(self.links.edges(next, level));
                    found.extend(new.iter().filter_map(|&node| heirs[node as usize]));
                }
                position += 1;
            }
            found
        })
    }

    /// Reconnects the nodes that are unreachable from the entry point on level 0, which happens
    /// when every path to them led through a region of dead nodes.
    fn connect_unreachable(&mut self, stop: &dyn Fn() -> bool) -> Option<()> {
        let mut reached = FixedBitSet::with_capacity(self.len() as usize);
        let entry = self.links.entry().map(|(entry, _)| entry);
        for node in entry.into_iter().chain(0..self.len()) {
            if reached.contains(node as usize) || self.links.levels(node).is_empty() {
                continue;
            }
            if stop() {
                return None;
            }
            if Some(node) != entry {
                let candidates = self.nearest_reached(&mut self.probe_of(node), &reached);
                self.connect(node, 0, candidates);
            }
            reached.insert(node as usize);
            let mut pending = vec![node];
            while let Some(next) = pending.pop() {
                pending.extend(
                    self.links
                        .edges(next, 0)
                        .filter(|&edge| !reached.put(edge as usize)),
                );
            }
        }
        Some(())
    }
}
