//! The graph and its construction.
//!
//! Implements algorithms 1 and 4 of Malkov and Yashunin, "Efficient and robust approximate nearest
//! neighbor search using Hierarchical Navigable Small World graphs".

use crate::links::{LEVEL_MAX, Links, Role};
use crate::search::{Near, Visited};
use crate::vectors::{Encoded, Kind, Measure, Probe, Vectors};
use crate::{DIMENSIONS_MAX, Options, Vector};
use std::sync::Mutex;

/// An HNSW graph of vectors. The first inserted vector determines their element type.
///
/// The caller must check types and lengths. A vector of another type is treated as the zero vector,
/// and missing or non-finite elements as zero.
pub struct Graph {
    pub(crate) options: Options,
    pub(crate) vectors: Vectors,
    pub(crate) links: Links,
    /// A pool of cleared visited sets, which searches reuse.
    pub(crate) visited_pool: Mutex<Vec<Visited>>,
}

/// A vector with its planned insertion into a graph, from [`Graph::prepare`].
pub struct Insertion {
    vector: Vector,
    /// The node count at preparation, the encoded vector and where to link it; `None` for an empty
    /// graph.
    plan: Option<(u32, Encoded, Place)>,
}

pub(crate) enum Place {
    /// The neighbors on each of the node's levels, from level 0 up.
    Linked(Vec<Vec<Near>>),
    Duplicate {
        original: u32,
    },
}

impl Graph {
    /// An empty graph.
    pub fn new(options: Options) -> Graph {
        let max_edges = options.max_edges.clamp(2, 512);
        let options = Options {
            dimensions: options.dimensions.clamp(1, DIMENSIONS_MAX),
            max_edges,
            edge_candidates: options.edge_candidates.max(max_edges),
            ..options
        };
        Graph::unlinked(options, Vectors::new(&options, Kind::Float32))
    }

    /// The number of nodes.
    pub fn len(&self) -> u32 {
        self.links.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The allocated memory, excluding the scratch space of searches (one bit per node for each
    /// concurrent search).
    pub fn memory_bytes(&self) -> usize {
        size_of::<Graph>() + self.vectors.memory_bytes() + self.links.memory_bytes()
    }

    /// Does the costly part of an insertion: the search for the vector's neighbors.
    pub fn prepare(&self, vector: &Vector) -> Insertion {
        let plan = (!self.is_empty()).then(|| {
            let (encoded, place) = self.plan(vector);
            (self.len(), encoded, place)
        });
        Insertion {
            vector: vector.clone(),
            plan,
        }
    }

    /// Inserts a vector that this graph prepared, and returns its node number. If the graph has
    /// changed since the preparation, the neighbor search is repeated.
    pub fn insert(&mut self, insertion: Insertion) -> u32 {
        if self.is_empty() {
            self.vectors = Vectors::new(&self.options, Kind::of(&insertion.vector));
        }
        let place = if let Some((len, encoded, place)) = insertion.plan
            && len == self.len()
            && self.vectors.push(&encoded)
        {
            place
        } else {
            let (encoded, place) = self.plan(&insertion.vector);
            let is_stored = self.vectors.push(&encoded);
            assert!(is_stored, "a new plan has the current form");
            place
        };
        self.link(place)
    }

    pub(crate) fn unlinked(options: Options, vectors: Vectors) -> Graph {
        Graph {
            options,
            vectors,
            links: Links::new(options.max_edges),
            visited_pool: Mutex::default(),
        }
    }

    /// Draws the levels of the next node to be inserted, and returns the nearest nodes on each of
    /// them, from level 0 up.
    pub(crate) fn edge_candidates(&self, probe: &mut Probe) -> Vec<Vec<Near>> {
        // Each level holds one in `max_edges` nodes of the level below.
        let mut random = splitmix::Random::new(splitmix::mix64(u64::from(self.len())));
        let promotions =
            (0..LEVEL_MAX).take_while(|_| random.chance(1, self.options.max_edges as u64));
        let top_level = promotions.count() as u8;
        self.nearest_by_level(probe, top_level, self.options.edge_candidates)
    }

    pub(crate) fn place_among(&self, candidates: Vec<Vec<Near>>) -> Place {
        let select = |candidates| self.select(candidates, self.options.max_edges);
        Place::Linked(candidates.into_iter().map(select).collect())
    }

    /// Links the next node into the graph and returns its number. Its vector must already be
    /// stored.
    pub(crate) fn link(&mut self, place: Place) -> u32 {
        let levels = match place {
            Place::Duplicate { original } => return self.links.push(Role::Duplicate { original }),
            Place::Linked(levels) => levels,
        };
        let node = self.links.push(Role::Linked {
            top_level: levels.len() as u8 - 1,
        });
        for (neighbors, level) in levels.iter().zip(0..) {
            self.links
                .set_edges(node, level, neighbors.iter().map(|near| near.node()));
            for neighbor in neighbors {
                self.add_edge(neighbor.node(), level, node);
            }
        }
        node
    }

    /// Adds an edge. If the node's edge list is full, it is pruned by running neighbor selection
    /// over the existing edges and the new one.
    pub(crate) fn add_edge(&mut self, node: u32, level: u8, target: u32) {
        if !self.links.try_add_edge(node, level, target) {
            let targets: Vec<u32> = self.links.edges(node, level).chain([target]).collect();
            let kept = self.select(
                self.ordered_from(node, &targets),
                self.links.capacity(level),
            );
            self.links
                .set_edges(node, level, kept.iter().map(|near| near.node()));
        }
    }

    /// `targets` by their distance from `node`, nearest first.
    pub(crate) fn ordered_from(&self, node: u32, targets: &[u32]) -> Vec<Near> {
        let mut probe = Probe::default();
        self.vectors.load(node, &mut probe);
        let mut ordered = Vec::with_capacity(targets.len());
        self.measure(&mut probe, targets, |near| ordered.push(near));
        ordered.sort_unstable();
        ordered
    }

    /// HNSW's neighbor selection heuristic: picks up to `limit` of the sorted `candidates`. A
    /// candidate that is nearer to an already selected neighbor than to the node is dropped, so
    /// that the edges point in different directions.
    pub(crate) fn select(&self, mut candidates: Vec<Near>, limit: usize) -> Vec<Near> {
        let mut selected = Vec::with_capacity(limit);
        let mut probe = Probe::default();
        while !candidates.is_empty() {
            let nearest = candidates.remove(0);
            selected.push(nearest);
            if selected.len() == limit {
                break;
            }
            self.vectors.load(nearest.node(), &mut probe);
            candidates.retain(|other| {
                self.vectors.distance(&mut probe, other.node()) >= other.distance()
            });
        }
        selected
    }

    fn plan(&self, vector: &Vector) -> (Encoded, Place) {
        let mut probe = self.vectors.probe(vector, Measure::RelativeDistance);
        let candidates = self.edge_candidates(&mut probe);
        let (encoded, original) = self.vectors.encode(vector, &mut probe, &candidates[0]);
        let place = match original {
            Some(original) => Place::Duplicate { original },
            None => self.place_among(candidates),
        };
        (encoded, place)
    }
}
