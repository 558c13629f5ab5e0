//! Converts a graph's int8 codes to one-bit codes. Edges and node numbers stay.

use super::anchors::{GAIN, SPACING_RANK, deserves_anchor, distance};
use super::{Binary, CENTER, Header, Space};
use crate::Graph;
use crate::links::Role;
use crate::scalar::{Scalar, fingerprint};
use crate::vectors::{Kind, Vectors};

/// With fewer dimensions, edges take most of the memory and one-bit codes are too coarse.
const DIMENSIONS_MIN: usize = 128;
/// The number of vectors that determine the [`Space`].
const SAMPLE: u32 = 256;

/// The anchors for a conversion, in the coordinates of the original vectors.
struct Plan {
    anchors: Vec<Vec<f32>>,
    anchor_of_node: Vec<u32>,
}

impl Graph {
    /// Whether the graph holds one-bit codes in place of int8 codes.
    pub fn is_binary(&self) -> bool {
        matches!(self.vectors, Vectors::Binary(_))
    }

    /// Whether [`Graph::shrink`] would gain enough.
    pub fn can_shrink(&self) -> bool {
        matches!(&self.vectors, Vectors::Scalar(old) if old.kind != Kind::Bits)
            && self.options.dimensions >= DIMENSIONS_MIN
            && self.len() >= SAMPLE
    }

    /// Converts int8 codes to one-bit codes, releasing the former as it goes. Returns false and
    /// changes nothing if there is too little to gain, or if `stop` returned true.
    ///
    /// `stop` is called while anchors are chosen, but not in the last pass, which replaces the codes.
    pub fn shrink(&mut self, stop: &dyn Fn() -> bool) -> bool {
        let Vectors::Scalar(old) = &self.vectors else {
            return false;
        };
        if !self.can_shrink() {
            return false;
        }
        let mut new = Binary::new(old.kind, self.options.similarity, space_of(old));
        let Some(plan) = self.plan_anchors(old, &new.space, stop) else {
            return false;
        };
        for anchor in plan.anchors.into_iter().skip(1) {
            (new.anchors.push(0.0)).copy_from_slice(&new.space.transform(anchor));
        }
        let Vectors::Scalar(old) = &mut self.vectors else {
            unreachable!("checked above");
        };
        for (node, anchor) in (0..).zip(plan.anchor_of_node) {
            old.codes.release_chunk_before(node);
            if let Role::Duplicate { original } = self.links.role(node) {
                new.push(&new.copy_of(original));
                continue;
            }
            let floats = old.decode(node);
            let header = Header {
                norm: new.space.norm(&floats),
                anchor,
                fingerprint: match old.kind {
                    Kind::Float32 => old.header(node).fingerprint,
                    _ => fingerprint(&floats),
                },
                ..Header::default()
            };
            new.push(&new.quantize(new.space.transform(floats), header, None));
        }
        self.vectors = Vectors::Binary(new);
        true
    }

    fn plan_anchors(&self, old: &Scalar, space: &Space, stop: &dyn Fn() -> bool) -> Option<Plan> {
        let mut plan = Plan {
            anchors: vec![space.center.clone()],
            anchor_of_node: vec![CENTER; self.len() as usize],
        };
        // A cluster that needs an anchor has many nodes, so a sample finds it.
        let is_sampled = |node: &u32| splitmix::mix64(u64::from(*node)).is_multiple_of(8);
        for node in (0..self.len()).filter(is_sampled) {
            if stop() {
                return None;
            }
            let Some(anchor) = self.new_anchor(old, &plan, node) else {
                continue;
            };
            // The anchor spreads along the edges for as long as it is much better.
            let (id, mut pending) = (plan.anchors.len() as u32, vec![node]);
            plan.anchor_of_node[node as usize] = id;
            while let Some(next) = pending.pop() {
                if stop() {
                    return None;
                }
                for edge in self.links.edges(next, 0) {
                    if plan.anchor_of_node[edge as usize] != id
                        && let floats = old.decode(edge)
                        && distance(&floats, &anchor) < GAIN * plan.offset(edge, &floats)
                    {
                        plan.anchor_of_node[edge as usize] = id;
                        pending.push(edge);
                    }
                }
            }
            plan.anchors.push(anchor);
        }
        Some(plan)
    }

    /// The mean of the neighbors of `node`, if the node deserves a new anchor.
    fn new_anchor(&self, old: &Scalar, plan: &Plan, node: u32) -> Option<Vec<f32>> {
        let floats = old.decode(node);
        let (offset, anchors) = (plan.offset(node, &floats), plan.anchors.len() as u32);
        let is_close = |other| {
            let spacing = distance(&floats, &old.decode(other));
            deserves_anchor(offset, spacing, anchors, self.len())
        };
        // The nearest edge rules out most nodes without a search.
        let edges: Vec<u32> = self.links.edges(node, 0).collect();
        is_close(self.ordered_from(node, &edges).first()?.node()).then_some(())?;
        let nearest = &self.nearest_by_level(&mut self.probe_of(node), 0, 2 * SPACING_RANK)[0];
        is_close(nearest.get(SPACING_RANK)?.node()).then_some(())?;
        let mut mean = vec![0.0; floats.len()];
        for near in &nearest[..SPACING_RANK] {
            for (mean, value) in mean.iter_mut().zip(old.decode(near.node())) {
                *mean += f64::from(value) / SPACING_RANK as f64;
            }
        }
        Some(mean.into_iter().map(|value| value as f32).collect())
    }
}

impl Plan {
    fn offset(&self, node: u32, floats: &[f32]) -> f64 {
        distance(
            floats,
            &self.anchors[self.anchor_of_node[node as usize] as usize],
        )
    }
}

/// Uses the mean of the middle values of a sample, because a single outlier would move a plain mean
/// away from all other vectors.
fn space_of(old: &Scalar) -> Space {
    let stride = old.headers.len() / SAMPLE;
    let node = |i| i * stride + splitmix::mix64(u64::from(i)) as u32 % stride;
    let sample: Vec<u32> = (0..SAMPLE).map(node).collect();
    let typical = |value_of: &dyn Fn(u32) -> f32| {
        let mut values: Vec<f32> = sample.iter().map(|&node| value_of(node)).collect();
        values.sort_unstable_by(f32::total_cmp);
        let middle = &values[values.len() / 4..][..values.len() / 2];
        (middle.iter().map(|&it| f64::from(it)).sum::<f64>() / middle.len() as f64) as f32
    };
    let center = (0..old.anchors.width()).map(|i| typical(&|node| old.element(node, i)));
    let unit = typical(&|node| old.header(node).norm.abs());
    Space {
        center: center.collect(),
        unit: if unit.is_normal() { unit } else { 1.0 },
    }
}
