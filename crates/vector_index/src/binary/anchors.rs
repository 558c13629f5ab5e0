//! Chooses the anchor of a new vector. Distances are squared throughout.

use super::{Binary, CENTER, Encoded, Header, Probe};
use crate::score::sum;
use crate::signs;

/// The *spacing* of a vector is its distance to the neighbor of this rank. A smaller cluster needs
/// no anchor, because a search rescores all of it.
pub(super) const SPACING_RANK: usize = 16;
/// An anchor is worth its cost if it reduces a vector's offset to this share.
pub(super) const GAIN: f64 = 0.6;
/// One insertion in this many tries to find the middle of its cluster.
const RECENTERING_PERIOD: u32 = 8;

impl Binary {
    /// Encodes the vector of `probe`, given its nearest nodes in order. Also returns the node that
    /// it is a duplicate of.
    pub fn encode(&self, probe: &Probe, nearest: &[u32]) -> (Encoded, Option<u32>) {
        let is_original = |node: &&u32| self.header(**node).fingerprint == probe.fingerprint;
        if let Some(&original) = nearest.iter().find(is_original) {
            return (self.copy_of(original), Some(original));
        }
        let floats = &probe.estimator.floats;
        let (anchor, offset) = self.nearest_anchor(floats, nearest);
        let is_crowded = nearest.get(SPACING_RANK).is_some_and(|&node| {
            let (header, code) = self.code(node);
            let spacing = self.estimate(&probe.estimator, header.anchor, code);
            let spacing = spacing.max(code.scale * code.scale);
            deserves_anchor(
                offset,
                spacing.into(),
                self.anchors.len(),
                self.headers.len(),
            )
        });
        // The neighbors' codes are too coarse to give the middle of a new cluster, so its first
        // anchor is one of its vectors.
        let new_anchor = if is_crowded {
            Some(floats.clone())
        } else {
            (self.middle(anchor, nearest)).filter(|it| distance(floats, it) < GAIN * offset)
        };
        let header = Header {
            norm: probe.norm,
            anchor: new_anchor.as_ref().map_or(anchor, |_| self.anchors.len()),
            fingerprint: probe.fingerprint,
            ..Header::default()
        };
        (self.quantize(floats.clone(), header, new_anchor), None)
    }

    /// Encodes transformed `floats` relative to the anchor in `header`, and completes the header.
    pub(super) fn quantize(
        &self,
        mut floats: Vec<f32>,
        mut header: Header,
        new_anchor: Option<Vec<f32>>,
    ) -> Encoded {
        let anchor = (new_anchor.as_deref()).unwrap_or_else(|| self.anchors.get(header.anchor));
        for (value, anchor) in floats.iter_mut().zip(anchor) {
            *value -= anchor;
        }
        let mut signs = vec![[0; 8]; self.signs.width()];
        let code = signs::encode(&floats, &mut signs);
        (header.scale, header.radius) = (code.scale, code.norm);
        Encoded {
            header,
            signs,
            new_anchor,
        }
    }

    /// The best of the center and the anchors of `nodes`, and its distance from `floats`.
    fn nearest_anchor(&self, floats: &[f32], nodes: &[u32]) -> (u32, f64) {
        let measured = |anchor| (anchor, distance(floats, self.anchors.get(anchor)));
        let anchors = nodes.iter().map(|&node| self.header(node).anchor);
        let mut anchors: Vec<u32> = anchors.filter(|&anchor| anchor != CENTER).collect();
        anchors.sort_unstable();
        anchors.dedup();
        let center = measured(CENTER);
        (anchors.into_iter().map(measured))
            .filter(|other| other.1 < GAIN * center.1)
            .min_by(|a, b| a.1.total_cmp(&b.1))
            .unwrap_or(center)
    }

    /// The mean of those `nodes` that have `anchor`, if they are many and an attempt is due.
    fn middle(&self, anchor: u32, nodes: &[u32]) -> Option<Vec<f32>> {
        let count = self.headers.len();
        let is_due = anchor != CENTER && count.is_multiple_of(RECENTERING_PERIOD);
        if !is_due || self.anchors.len() >= optional_anchors_max(count) {
            return None;
        }
        let (mut sums, mut members) = (vec![0.0; self.zero.len()], 0);
        for (header, code) in nodes.iter().map(|&node| self.code(node)) {
            if header.anchor == anchor {
                code.add_to(&mut sums);
                members += 1;
            }
        }
        let pairs = sums.iter().zip(self.anchors.get(anchor));
        let mean = pairs.map(|(sum, anchor)| anchor + sum / members as f32);
        (members >= 2 * SPACING_RANK).then(|| mean.collect())
    }
}

/// Whether a vector at `offset` from its anchor gets a new one. An anchor is as large as 32 codes,
/// so only vectors that could otherwise not be told from their neighbors may create many.
pub(super) fn deserves_anchor(offset: f64, spacing: f64, anchors: u32, nodes: u32) -> bool {
    let optional_max = optional_anchors_max(nodes);
    (offset > 2.0 * spacing && anchors < optional_max)
        || (offset > 16.0 * spacing && anchors < optional_max + nodes / 16)
}

fn optional_anchors_max(nodes: u32) -> u32 {
    (nodes / 16).min(128) + nodes / 1024
}

pub(super) fn distance(a: &[f32], b: &[f32]) -> f64 {
    sum(a, b, |a, b| (a - b) * (a - b))
}
