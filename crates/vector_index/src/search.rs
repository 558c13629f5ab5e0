//! Searches: the beam search of HNSW (algorithms 2 and 5 of the paper), and the scan that replaces
//! it when few nodes are allowed.
//!
//! The *allowed* nodes are those that the caller's filter accepts. A search also traverses the
//! other nodes, and continues until its beam is full of allowed ones. A filter therefore costs time
//! rather than recall.

use crate::links::LEVEL_MAX;
use crate::vectors::{Kind, Probe, Vectors};
use crate::{Graph, Vector, rescored};
use fixedbitset::FixedBitSet;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::PoisonError;

/// A scan computes about this many distances in the time in which a graph search visits one node.
const SCANNED_PER_VISIT: usize = 2;
/// The beam on the upper levels is this many times narrower than on level 0. With the paper's width
/// of 1, searches on data with distant clusters can descend into the wrong cluster.
const UPPER_NARROWING: usize = 8;
/// The number of vectors that are prefetched ahead of the one whose distance is being computed.
const PREFETCH_DISTANCE: usize = 4;
/// A search on one-bit codes starts with this many times the nodes that int8 codes would need, and
/// grows by the same factor.
const WIDENING: usize = 3;
/// It grows by at most this many nodes.
const WIDENED_MAX: usize = 4000;

/// The nodes that a search returns. A plain number asks for that many.
#[derive(Clone, Copy)]
pub struct Wanted {
    count: usize,
    /// The number of nodes with the same vector.
    copies_max: usize,
}

impl Wanted {
    /// Enough nodes to contain the best `limit` by exact score. More copies of one vector than that
    /// cannot be results, and would use up the margin for quantization. With one-bit codes, the
    /// margin depends on how well they separate the nearest nodes.
    pub fn for_best(limit: usize) -> Wanted {
        Wanted {
            count: rescored(limit),
            copies_max: limit,
        }
    }
}

impl From<usize> for Wanted {
    fn from(count: usize) -> Wanted {
        let copies_max = usize::MAX;
        Wanted { count, copies_max }
    }
}

/// A node and its distance, packed so that integer order is by distance, then by node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Near(i64);

impl Near {
    #[inline]
    fn new(distance: f32, node: u32) -> Near {
        Near(i64::from(Near::flip(distance.to_bits() as i32)) << 32 | i64::from(node))
    }

    #[inline]
    pub fn node(self) -> u32 {
        self.0 as u32
    }

    #[inline]
    pub fn distance(self) -> f32 {
        f32::from_bits(Near::flip((self.0 >> 32) as i32) as u32)
    }

    /// Maps a float's bits to an integer with the same order. The mapping is its own inverse.
    #[inline]
    fn flip(bits: i32) -> i32 {
        bits ^ ((bits >> 31) & i32::MAX)
    }
}

/// A set of nodes that is cleared in time proportional to its members.
#[derive(Default)]
pub(crate) struct Visited {
    set: FixedBitSet,
    /// The members, in the order of insertion.
    pub nodes: Vec<u32>,
}

impl Visited {
    /// Adds `nodes` and returns those that are new.
    #[inline]
    pub fn extend(&mut self, nodes: impl ExactSizeIterator<Item = u32>) -> &[u32] {
        let start = self.nodes.len();
        self.nodes.resize(start + nodes.len(), 0);
        let new = &mut self.nodes[start..];
        let mut count = 0;
        // This loop is branchless, because the CPU cannot predict whether a node is new.
        for node in nodes {
            new[count] = node;
            count += usize::from(!self.set.put(node as usize));
        }
        self.nodes.truncate(start + count);
        &self.nodes[start..]
    }
}

/// The `width` nearest nodes found so far.
struct Beam {
    farthest_first: BinaryHeap<Near>,
    width: usize,
}

impl Beam {
    fn new(width: usize) -> Beam {
        Beam {
            farthest_first: BinaryHeap::with_capacity(width.min(1024)),
            width,
        }
    }

    #[inline]
    fn excludes(&self, near: Near) -> bool {
        self.farthest_first.len() >= self.width && self.farthest_first.peek() < Some(&near)
    }

    /// Adds a node that the beam does not exclude.
    #[inline]
    fn add(&mut self, near: Near) {
        if self.farthest_first.len() < self.width {
            self.farthest_first.push(near);
        } else if let Some(mut farthest) = self.farthest_first.peek_mut() {
            *farthest = near;
        }
    }

    fn into_sorted(self) -> Vec<Near> {
        let mut nodes = self.farthest_first.into_vec();
        nodes.sort_unstable();
        nodes
    }
}

/// The loop of [`Graph::measure`], compiled for each kind of code.
#[inline(always)]
fn measure_each(
    nodes: &[u32],
    prefetch: impl Fn(u32),
    mut distance: impl FnMut(u32) -> f32,
    mut found: impl FnMut(Near),
) {
    for &node in nodes.iter().take(PREFETCH_DISTANCE) {
        prefetch(node);
    }
    for (i, &node) in nodes.iter().enumerate() {
        if let Some(&later) = nodes.get(i + PREFETCH_DISTANCE) {
            prefetch(later);
        }
        found(Near::new(distance(node), node));
    }
}

impl Graph {
    /// The approximately nearest `wanted` nodes among `allowed`, nearest first, except that surplus
    /// copies of a vector may come last. Returns fewer only if there are no more, and none if the
    /// query's element type differs from the graph's.
    ///
    /// `candidates` is HNSW's `ef`; more of them give a higher recall. `allowed_count` is the size
    /// of `allowed`, which decides between the graph and a scan.
    pub fn search(
        &self,
        query: &Vector,
        wanted: impl Into<Wanted>,
        candidates: usize,
        allowed: &FixedBitSet,
        allowed_count: usize,
    ) -> Vec<u32> {
        let wanted = wanted.into();
        if wanted.count == 0 || self.is_empty() || Kind::of(query) != self.vectors.kind() {
            return Vec::new();
        }
        let probe = &mut self.vectors.query_probe(query);
        let binary = match &self.vectors {
            Vectors::Binary(binary) if wanted.copies_max < wanted.count => binary,
            _ => return self.nearest(probe, wanted, candidates, allowed, allowed_count),
        };
        // Widen the search until it reaches nodes that are clearly worse than the best.
        let count_min = wanted.count.saturating_mul(WIDENING);
        let count_max = count_min.saturating_add(WIDENED_MAX);
        let mut count = candidates.clamp(count_min, count_max);
        // The bounds are not certain, so asking for more candidates also rescores more.
        let kept_min = wanted.count.max(count / 8);
        loop {
            let widened = Wanted { count, ..wanted };
            let mut found = self.nearest(probe, widened, candidates, allowed, allowed_count);
            let contenders =
                binary.contenders(&mut probe.binary, &found, wanted.copies_max, candidates);
            if contenders < count || count == count_max {
                found.truncate(contenders.max(kept_min));
                return found;
            }
            count = count.saturating_mul(WIDENING).min(count_max);
        }
    }

    /// The nearest nodes by their codes, from the graph or from a scan.
    fn nearest(
        &self,
        probe: &mut Probe,
        wanted: Wanted,
        candidates: usize,
        allowed: &FixedBitSet,
        allowed_count: usize,
    ) -> Vec<u32> {
        let width = candidates.max(wanted.count);

        // Estimate the cost of a graph search. To fill its beam, it expands `width` allowed nodes
        // plus the disallowed nodes that are as near. Up to half of each expanded node's
        // `2 * max_edges` edges lead to unvisited nodes.
        let expanded = width.saturating_mul(self.len() as usize) / allowed_count.max(1);
        let visits_expected = expanded.saturating_mul(self.options.max_edges);
        let visits_max = allowed_count / SCANNED_PER_VISIT;
        if visits_expected < visits_max {
            // If the allowed nodes are far from the query, the graph search exceeds `visits_max`
            // and the scan takes over.
            let found = self.search_graph(probe, wanted, width, allowed, visits_max);
            if let Some(found) = found.filter(|found| found.len() == wanted.count) {
                return found;
            }
        }
        self.scan(probe, wanted, allowed)
    }

    /// The nearest `width` nodes on each level from 0 to `top_level`, nearest first.
    pub(crate) fn nearest_by_level(
        &self,
        probe: &mut Probe,
        top_level: u8,
        width: usize,
    ) -> Vec<Vec<Near>> {
        let mut levels = vec![Vec::new(); usize::from(top_level) + 1];
        let Some((_, entry_level)) = self.links.entry() else {
            return levels;
        };
        let mut starts = self.descend(probe, top_level, width);
        for level in (0..=top_level.min(entry_level)).rev() {
            starts = self
                .search_level(probe, &starts, level, width, usize::MAX, |_| true)
                .expect("visits are unlimited");
            levels[usize::from(level)].clone_from(&starts);
        }
        levels
    }

    /// The nearest nodes among `reached`, searching only level 0 from the entry point. The upper
    /// levels are skipped because they could lead to a part of level 0 that is disconnected from
    /// `reached`.
    pub(crate) fn nearest_reached(&self, probe: &mut Probe, reached: &FixedBitSet) -> Vec<Near> {
        let starts = self.descend(probe, LEVEL_MAX, 1);
        let is_reached = |node| reached.contains(node as usize);
        self.search_level(
            probe,
            &starts,
            0,
            self.options.edge_candidates,
            usize::MAX,
            is_reached,
        )
        .expect("visits are unlimited")
    }

    /// Passes the distance of each of `nodes` to `found`.
    #[inline]
    pub(crate) fn measure(&self, probe: &mut Probe, nodes: &[u32], found: impl FnMut(Near)) {
        match &self.vectors {
            Vectors::Scalar(it) => {
                let distance = |node| it.distance(&mut probe.scalar, node);
                measure_each(
                    nodes,
                    #[inline(always)]
                    |node| it.prefetch(node),
                    distance,
                    found,
                );
            }
            Vectors::Binary(it) => {
                let distance = |node| it.distance(&mut probe.binary, node);
                measure_each(
                    nodes,
                    #[inline(always)]
                    |node| it.prefetch(node),
                    distance,
                    found,
                );
            }
        }
    }

    /// Runs `work` with an empty set that can hold every node.
    pub(crate) fn with_visited<T>(&self, work: impl FnOnce(&mut Visited) -> T) -> T {
        let pool = || {
            self.visited_pool
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let mut visited = pool().pop().unwrap_or_default();
        visited.set.grow((self.len() as usize).next_power_of_two());
        let result = work(&mut visited);
        for node in visited.nodes.drain(..) {
            visited.set.remove(node as usize);
        }
        visited.nodes.shrink_to(1 << 13);
        pool().push(visited);
        result
    }

    /// Searches the graph, without falling back to a scan. Returns `None` if the search visits more
    /// than `visits_max` nodes.
    pub(crate) fn search_graph(
        &self,
        probe: &mut Probe,
        wanted: Wanted,
        width: usize,
        allowed: &FixedBitSet,
        visits_max: usize,
    ) -> Option<Vec<u32>> {
        let starts = self.descend(probe, 0, width);
        // A node and its duplicates take one place in the beam.
        let members = |node| {
            self.links
                .group(node)
                .filter(|&member| allowed.contains(member as usize))
        };
        let is_allowed = |node| members(node).next().is_some();
        let nearest = self.search_level(probe, &starts, 0, width, visits_max, is_allowed)?;
        // Like a scan, prefer the oldest copies, so that ties do not depend on the limit.
        let (mut found, mut surplus) = (Vec::new(), Vec::new());
        for near in nearest {
            let start = found.len();
            if start >= wanted.count {
                break;
            }
            found.extend(members(near.node()).take(wanted.count));
            let end = found.len().min(start.saturating_add(wanted.copies_max));
            surplus.extend(found.drain(end..));
        }
        // A short result would make the caller scan.
        found.extend(surplus);
        found.truncate(wanted.count);
        Some(found)
    }

    fn scan(&self, probe: &mut Probe, wanted: Wanted, allowed: &FixedBitSet) -> Vec<u32> {
        let mut beam = Beam::new(wanted.count);
        // Without quantization there is no margin to protect, and no fingerprint.
        let is_quantized = self.vectors.kind() == Kind::Float32 || self.is_binary();
        let counts_copies = is_quantized && wanted.copies_max < wanted.count;
        let (mut copies, mut uncounted, mut by_distance) = (BTreeMap::new(), Vec::new(), [0; 251]);
        let mut is_surplus = |near: Near| {
            uncounted.push(near);
            // Copies have equal distances, so most scans never need to count them.
            let copies_bound =
                &mut by_distance[near.distance().to_bits() as usize % by_distance.len()];
            *copies_bound += 1;
            if *copies_bound <= wanted.copies_max {
                return false;
            }
            let mut last_count = 0;
            for near in uncounted.drain(..) {
                let key = (
                    self.vectors.fingerprint(near.node()),
                    near.distance().to_bits(),
                );
                last_count = *copies.entry(key).and_modify(|it| *it += 1).or_insert(1);
            }
            last_count > wanted.copies_max
        };
        let mut nodes = allowed
            .ones()
            .take_while(|&node| node < self.len() as usize);
        let mut batch = Vec::with_capacity(256);
        loop {
            batch.clear();
            batch.extend(nodes.by_ref().take(256).map(|node| node as u32));
            if batch.is_empty() {
                return beam.into_sorted().into_iter().map(Near::node).collect();
            }
            self.measure(
                probe,
                &batch,
                #[inline(always)]
                |near| {
                    if !(beam.excludes(near) || counts_copies && is_surplus(near)) {
                        beam.add(near);
                    }
                },
            );
        }
    }

    /// Descends through the levels above `target_level`, and returns the start nodes for searching
    /// it.
    fn descend(&self, probe: &mut Probe, target_level: u8, width: usize) -> Vec<Near> {
        let Some((entry, entry_level)) = self.links.entry() else {
            return Vec::new();
        };
        let upper_width = width.div_ceil(UPPER_NARROWING).min(32);
        let mut starts = vec![Near::new(self.vectors.distance(probe, entry), entry)];
        for level in (target_level + 1..=entry_level).rev() {
            starts = self
                .search_level(probe, &starts, level, upper_width, usize::MAX, |_| true)
                .expect("visits are unlimited");
        }
        starts
    }

    /// The nearest `width` allowed nodes of a level, nearest first. `None` if that takes more than
    /// `visits_max` visits.
    fn search_level(
        &self,
        probe: &mut Probe,
        starts: &[Near],
        level: u8,
        width: usize,
        visits_max: usize,
        is_allowed: impl Fn(u32) -> bool,
    ) -> Option<Vec<Near>> {
        self.with_visited(|visited| {
            let mut beam = Beam::new(width);
            let mut frontier = BinaryHeap::with_capacity(2 * width.min(1024));
            let offer = |near: Near, beam: &mut Beam, frontier: &mut BinaryHeap<_>| {
                if !beam.excludes(near) {
                    frontier.push(Reverse(near));
                    if is_allowed(near.node()) {
                        beam.add(near);
                    }
                }
            };
            visited.extend(starts.iter().map(|near| near.node()));
            for &near in starts {
                offer(near, &mut beam, &mut frontier);
            }
            while let Some(Reverse(nearest)) = frontier.pop()
                && !beam.excludes(nearest)
            {
                if visited.nodes.len() > visits_max {
                    return None;
                }
                if let Some(Reverse(next)) = frontier.peek() {
                    self.links.prefetch(next.node(), level);
                }
                let new = visited.extend(self.links.edges(nearest.node(), level));
                self.measure(probe, new, |near| offer(near, &mut beam, &mut frontier));
            }
            Some(beam.into_sorted())
        })
    }
}
