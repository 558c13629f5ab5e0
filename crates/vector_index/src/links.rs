//! The edges of a graph, without its vectors.
//!
//! A node is either linked, with one list of edges for each of its levels, or a duplicate of an
//! earlier linked node. Duplicates have no edges, because many equal vectors would link only to
//! each other and trap a search; searches reach them through their original.

use crate::kernels;
use crate::rows::Rows;
use std::iter::Copied;
use std::slice::Iter;

/// A sentinel that fills the unused slots of an edge list, and stands for no duplicate.
const NONE: u32 = u32::MAX;
pub(crate) const LEVEL_MAX: u8 = 31;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Role {
    Linked { top_level: u8 },
    Duplicate { original: u32 },
}

#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Node {
    /// Zero for a duplicate.
    level_count: u8,
    /// The original of a duplicate. For a linked node, the row in `upper` that holds its level 1
    /// edges; its higher levels are in the next rows.
    reference: u32,
    /// Duplicates form a ring from oldest to newest, and their original points to the newest. This
    /// gives both ends without a second field.
    next_duplicate: u32,
}

pub(crate) struct Links {
    nodes: Rows<Node>,
    lowest: Rows<u32>,
    upper: Rows<u32>,
    /// The entry point of searches and its level: the first node inserted with the highest level.
    entry: Option<(u32, u8)>,
    has_duplicates: bool,
}

impl Links {
    pub fn new(max_edges: usize) -> Links {
        Links {
            nodes: Rows::new(1),
            lowest: Rows::new(2 * max_edges),
            upper: Rows::new(max_edges),
            entry: None,
            has_duplicates: false,
        }
    }

    pub fn len(&self) -> u32 {
        self.nodes.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.nodes.memory_bytes() + self.lowest.memory_bytes() + self.upper.memory_bytes()
    }

    pub fn entry(&self) -> Option<(u32, u8)> {
        self.entry
    }

    pub fn role(&self, node: u32) -> Role {
        let node = self.nodes.get(node)[0];
        match node.level_count.checked_sub(1) {
            Some(top_level) => Role::Linked { top_level },
            None => Role::Duplicate {
                original: node.reference,
            },
        }
    }

    /// The levels on which `node` has a list of edges.
    pub fn levels(&self, node: u32) -> std::ops::Range<u8> {
        0..self.nodes.get(node)[0].level_count
    }

    /// Adds a node without edges and returns its number.
    pub fn push(&mut self, role: Role) -> u32 {
        let number = self.len();
        let mut node = Node {
            level_count: 0,
            reference: self.upper.len(),
            next_duplicate: NONE,
        };
        match role {
            Role::Linked { top_level } => {
                node.level_count = top_level + 1;
                for _ in 0..top_level {
                    self.upper.push(NONE);
                }
                if self.entry.is_none_or(|(_, level)| top_level > level) {
                    self.entry = Some((number, top_level));
                }
            }
            Role::Duplicate { original } => {
                node.reference = original;
                let mut relink = |from| {
                    let from = &mut self.nodes.get_mut(from)[0];
                    let next = from.next_duplicate;
                    from.next_duplicate = number;
                    next
                };
                node.next_duplicate = match relink(original) {
                    NONE => number,
                    newest => relink(newest),
                };
                self.has_duplicates = true;
            }
        }
        self.nodes.push(node);
        self.lowest.push(NONE);
        number
    }

    /// A linked node, followed by its duplicates from oldest to newest.
    #[inline]
    pub fn group(&self, node: u32) -> impl Iterator<Item = u32> {
        let next = |node| self.nodes.get(node)[0].next_duplicate;
        let newest = if self.has_duplicates {
            next(node)
        } else {
            NONE
        };
        std::iter::successors(Some(node), move |&it| {
            let before = if it == node { newest } else { it };
            (newest != NONE && it != newest).then(|| next(before))
        })
    }

    pub fn capacity(&self, level: u8) -> usize {
        if level == 0 {
            self.lowest.width()
        } else {
            self.upper.width()
        }
    }

    #[inline]
    pub fn edges(&self, node: u32, level: u8) -> Copied<Iter<'_, u32>> {
        let row = self.row(node, level);
        // The compiler can vectorize a count over all slots, but not a search for the first unused
        // one.
        let count: u32 = row.iter().map(|&edge| u32::from(edge != NONE)).sum();
        row[..count as usize].iter().copied()
    }

    #[inline]
    pub fn prefetch(&self, node: u32, level: u8) {
        kernels::prefetch(self.row(node, level));
    }

    /// Replaces the edges of `node` on `level`. Panics if there are more than `capacity(level)`.
    pub fn set_edges(&mut self, node: u32, level: u8, edges: impl IntoIterator<Item = u32>) {
        let mut edges = edges.into_iter().fuse();
        self.row_mut(node, level)
            .fill_with(|| edges.next().unwrap_or(NONE));
        assert!(edges.next().is_none(), "too many edges");
    }

    /// Adds an edge unless it exists. Returns false if there is no room for it.
    pub fn try_add_edge(&mut self, node: u32, level: u8, target: u32) -> bool {
        let mut slots = self.row_mut(node, level).iter_mut();
        slots
            .find(|slot| **slot == NONE || **slot == target)
            .map(|slot| *slot = target)
            .is_some()
    }

    #[inline]
    fn row(&self, node: u32, level: u8) -> &[u32] {
        match level {
            0 => self.lowest.get(node),
            _ => self.upper.get(self.upper_row(node, level)),
        }
    }

    fn row_mut(&mut self, node: u32, level: u8) -> &mut [u32] {
        match level {
            0 => self.lowest.get_mut(node),
            _ => self.upper.get_mut(self.upper_row(node, level)),
        }
    }

    fn upper_row(&self, node: u32, level: u8) -> u32 {
        assert!(
            self.levels(node).contains(&level),
            "edges stay within a level"
        );
        self.nodes.get(node)[0].reference + u32::from(level) - 1
    }
}
