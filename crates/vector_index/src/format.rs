//! The serialized form of a graph. The caller adds a version and a checksum.
//!
//! ```text
//! graph  = kind dimensions similarity max_edges anchor_count node_count anchor* node*
//! anchor = f32*                                   padded to a multiple of 64 elements
//! node   = scale:f32 norm:f32 anchor fingerprint codes (0 original | level_count edges*)
//! codes  = u8*                                    padded to a multiple of 64 bytes
//! edges  = count node_number*                     one list per level, from level 0 up
//! ```
//!
//! Fields without a type are `u32`, and all are little-endian. Reading validates every invariant
//! that other code relies on. It allocates only as input arrives, so a corrupt count cannot cause a
//! huge allocation.

use crate::kernels::Block;
use crate::links::{LEVEL_MAX, Role};
use crate::vectors::{Header, Kind, ORIGIN};
use crate::{Graph, Options, Similarity};
use std::io::{self, Read, Write};

/// The vector types, indexed by the `kind` number that is stored.
const KINDS: [Kind; 3] = [Kind::Float32, Kind::Int8, Kind::Bits];

impl Graph {
    /// Writes the graph in many small pieces; `out` should be buffered.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let Graph { vectors, links, .. } = self;
        let kind = KINDS
            .iter()
            .take_while(|&&kind| kind != vectors.kind)
            .count();
        write_words(out, [kind as u32])?;
        write_words(out, option_words(&self.options))?;
        write_words(out, [vectors.anchors.len(), self.len()])?;
        for anchor in 0..vectors.anchors.len() {
            write_words(
                out,
                vectors
                    .anchors
                    .get(anchor)
                    .iter()
                    .map(|value| value.to_bits()),
            )?;
        }
        for node in 0..self.len() {
            let Header {
                scale,
                norm,
                anchor,
                fingerprint,
            } = *vectors.header(node);
            write_words(out, [scale.to_bits(), norm.to_bits(), anchor, fingerprint])?;
            for block in vectors.codes.get(node) {
                out.write_all(&block.0)?;
            }
            write_words(out, [links.levels(node).len() as u32])?;
            if let Role::Duplicate { original } = links.role(node) {
                write_words(out, [original])?;
            }
            for level in links.levels(node) {
                write_words(out, [links.edges(node, level).len() as u32])?;
                write_words(out, links.edges(node, level))?;
            }
        }
        Ok(())
    }

    /// Reads exactly the bytes that [`Graph::write`] wrote for a graph with these options.
    ///
    /// # Errors
    /// `InvalidData` for other options or an inconsistent graph, and the errors of `input`.
    pub fn read(options: Options, input: &mut dyn Read) -> io::Result<Graph> {
        let options = Graph::new(options).options;
        let [kind] = read_words(input)?;
        check((kind as usize) < KINDS.len(), "unknown vector type")?;
        check(
            read_words(input)? == option_words(&options),
            "written with other options",
        )?;
        let mut graph = Graph::of_kind(options, KINDS[kind as usize]);
        let [anchor_count, node_count] = read_words(input)?;
        for _ in 0..anchor_count {
            for value in graph.vectors.anchors.push(0.0) {
                let [bits] = read_words(input)?;
                *value = f32::from_bits(bits);
                check(value.is_finite(), "anchor is not finite")?;
            }
        }
        for _ in 0..node_count {
            graph.read_vector(input)?;
            graph.read_links(input, node_count)?;
        }
        let links = &graph.links;
        for node in 0..node_count {
            for level in links.levels(node) {
                let is_valid = |edge| edge != node && links.levels(edge).contains(&level);
                check(
                    links.edges(node, level).all(is_valid),
                    "edge leads to no other node of its level",
                )?;
            }
        }
        Ok(graph)
    }

    fn read_vector(&mut self, input: &mut dyn Read) -> io::Result<()> {
        let [scale, norm, anchor, fingerprint] = read_words(input)?;
        let (scale, norm) = (f32::from_bits(scale), f32::from_bits(norm));
        check(
            scale.is_finite() && norm.is_finite(),
            "scale or norm is not finite",
        )?;
        check(
            anchor == ORIGIN || anchor < self.vectors.anchors.len(),
            "unknown anchor",
        )?;
        self.vectors.headers.push(Header {
            scale,
            norm,
            anchor,
            fingerprint,
        });
        self.vectors
            .codes
            .push(Block::ZERO)
            .iter_mut()
            .try_for_each(|block| input.read_exact(&mut block.0))
    }

    fn read_links(&mut self, input: &mut dyn Read, node_count: u32) -> io::Result<()> {
        let links = &mut self.links;
        let [level_count] = read_words(input)?;
        let role = if let Some(top_level) = level_count.checked_sub(1) {
            check(top_level <= u32::from(LEVEL_MAX), "too many levels")?;
            Role::Linked {
                top_level: top_level as u8,
            }
        } else {
            let [original] = read_words(input)?;
            check(
                original < links.len() && !links.levels(original).is_empty(),
                "duplicate of no linked node",
            )?;
            Role::Duplicate { original }
        };
        let node = links.push(role);
        for level in links.levels(node) {
            let [count] = read_words(input)?;
            check(count as usize <= links.capacity(level), "too many edges")?;
            let mut bytes = vec![[0; 4]; count as usize];
            input.read_exact(bytes.as_flattened_mut())?;
            let edges = bytes.into_iter().map(u32::from_le_bytes);
            check(
                edges.clone().all(|edge| edge < node_count),
                "edge to an unknown node",
            )?;
            links.set_edges(node, level, edges);
        }
        Ok(())
    }
}

/// The options that are stored with a graph and must match when it is read.
fn option_words(options: &Options) -> [u32; 3] {
    let similarity = match options.similarity {
        Similarity::Cosine => 0,
        Similarity::DotProduct => 1,
        Similarity::Euclidean => 2,
    };
    [
        options.dimensions as u32,
        similarity,
        options.max_edges as u32,
    ]
}

fn write_words(out: &mut dyn Write, words: impl IntoIterator<Item = u32>) -> io::Result<()> {
    words
        .into_iter()
        .try_for_each(|word| out.write_all(&word.to_le_bytes()))
}

fn read_words<const COUNT: usize>(input: &mut dyn Read) -> io::Result<[u32; COUNT]> {
    let mut bytes = [[0; 4]; COUNT];
    input.read_exact(bytes.as_flattened_mut())?;
    Ok(bytes.map(u32::from_le_bytes))
}

fn check(condition: bool, problem: &str) -> io::Result<()> {
    if condition {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("invalid vector graph: {problem}"),
    ))
}
