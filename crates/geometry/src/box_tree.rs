//! A static bounding volume hierarchy over numbered items: the edges or the parts of a shape.
//!
//! Searches charge their steps to the work meter (`document::work`). Once its limit is exceeded
//! they find nothing, so that the caller's loops end quickly.

use document::work;

use crate::vector::{Bounds, Vector};

const LEAF_ITEMS_MAX: usize = 8;
const ITEMS_PER_STEP: usize = 4;

#[derive(Debug)]
pub(crate) struct BoxTree {
    /// The nodes in preorder, so an inner node is followed by its first child.
    nodes: Vec<Node>,
    items: Vec<u32>,
}

#[derive(Debug)]
struct Node {
    bounds: Bounds,
    /// The range of `items` in a leaf; empty in an inner node.
    items: std::ops::Range<u32>,
    /// The index of the first node after this subtree, where a search continues if it skips the
    /// subtree.
    next: usize,
}

impl BoxTree {
    /// Builds the tree in O(n log n). There must be at least one item.
    pub fn new(items: impl Iterator<Item = usize>, bounds: impl Fn(usize) -> Bounds) -> BoxTree {
        let numbered = |item| u32::try_from(item).expect("a document has fewer than 2^32 values");
        let mut centers: Vec<(Vector, u32)> = items
            .map(|item| (bounds(item).center(), numbered(item)))
            .collect();
        let mut tree = BoxTree {
            nodes: Vec::new(),
            items: Vec::with_capacity(centers.len()),
        };
        tree.add_subtree(&mut centers, &bounds);
        tree
    }

    pub fn bounds(&self) -> Bounds {
        self.nodes[0].bounds
    }

    /// Whether `test` holds for an item. Skips the subtrees whose box fails `enter`.
    pub fn any(
        &self,
        enter: impl Fn(&Bounds) -> bool,
        mut test: impl FnMut(usize) -> bool,
    ) -> bool {
        if work::charge_steps(1).is_err() {
            return false;
        }
        let (mut position, mut steps, mut found) = (0, 0, false);
        while !found && let Some(node) = self.nodes.get(position) {
            steps += 1;
            if !enter(&node.bounds) {
                position = node.next;
                continue;
            }
            let items = &self.items[node.items.start as usize..node.items.end as usize];
            steps += items.len() / ITEMS_PER_STEP;
            found = items.iter().any(|item| test(*item as usize));
            position += 1;
        }
        work::charge_steps(steps).is_ok() && found
    }

    /// Visits the items, skipping the subtrees whose box fails `enter`.
    pub fn for_each(&self, enter: impl Fn(&Bounds) -> bool, mut visit: impl FnMut(usize)) {
        self.any(enter, |item| {
            visit(item);
            false
        });
    }

    /// An item close to `point`, though not always the closest, in O(log n).
    pub fn near(&self, point: Vector) -> usize {
        let distance = |position: usize| self.nodes[position].bounds.distance_squared(point);
        let mut position = 0;
        while self.nodes[position].items.is_empty() {
            let (first, second) = (position + 1, self.nodes[position + 1].next);
            position = if distance(first) <= distance(second) {
                first
            } else {
                second
            };
        }
        self.items[self.nodes[position].items.start as usize] as usize
    }

    /// Appends the subtree for `centers`, split at the median of the widest axis, and returns its
    /// bounds. Ties are broken by item number and leaves are sorted, so the tree does not depend on
    /// the standard library's selection algorithm.
    fn add_subtree(
        &mut self,
        centers: &mut [(Vector, u32)],
        bounds: &impl Fn(usize) -> Bounds,
    ) -> Bounds {
        let position = self.nodes.len();
        if centers.len() <= LEAF_ITEMS_MAX {
            centers.sort_unstable_by_key(|(_, item)| *item);
            let start = self.items.len() as u32;
            self.items.extend(centers.iter().map(|(_, item)| *item));
            let boxes = centers.iter().map(|(_, item)| bounds(*item as usize));
            self.nodes.push(Node {
                bounds: boxes.reduce(Bounds::union).expect("a leaf has an item"),
                items: start..self.items.len() as u32,
                next: position + 1,
            });
            return self.nodes[position].bounds;
        }
        let mut spread = Bounds::of(centers[0].0);
        for (center, _) in centers.iter() {
            spread = spread.union(Bounds::of(*center));
        }
        let width = (spread.max - spread.min).0;
        let wider = usize::from(width[1] > width[0]);
        let axis = if width[2] > width[wider] { 2 } else { wider };
        let middle = centers.len() / 2;
        centers.select_nth_unstable_by(middle, |(a, a_item), (b, b_item)| {
            a.0[axis].total_cmp(&b.0[axis]).then(a_item.cmp(b_item))
        });
        self.nodes.push(Node {
            bounds: spread,
            items: 0..0,
            next: position,
        });
        let (low, high) = centers.split_at_mut(middle);
        let low = self.add_subtree(low, bounds);
        self.nodes[position].bounds = low.union(self.add_subtree(high, bounds));
        self.nodes[position].next = self.nodes.len();
        self.nodes[position].bounds
    }
}
