//! The serialized form of a graph. The caller adds a version and a checksum.
//!
//! ```text
//! graph  = kind dimensions similarity max_edges node_count (0 scalar | 1 binary) links*
//! scalar = anchor_count floats* (scale:f32 norm:f32 anchor fingerprint codes)*
//! binary = unit:f32 center:floats anchor_count floats*     without the first anchor, which is zero
//!          (scale:f32 radius:f32 norm:f32 anchor fingerprint signs)*
//! floats = f32*                                   padded to a multiple of 64 elements
//! codes  = u8*                                    padded to a multiple of 64 bytes
//! signs  = u8*                                    padded to a multiple of 8 bytes
//! links  = 0 original | level_count edges*
//! edges  = count node_number*                     one list per level, from level 0 up
//! ```
//!
//! Fields without a type are `u32`, and all are little-endian. Reading validates every invariant
//! that other code relies on. It allocates only as input arrives, so a corrupt count cannot cause a
//! huge allocation.

use crate::binary::{self, Binary, Space};
use crate::kernels::{BLOCK, Block};
use crate::links::{LEVEL_MAX, Role};
use crate::rows::Rows;
use crate::scalar::{self, ORIGIN, Scalar};
use crate::vectors::{Kind, Vectors};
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
            .take_while(|&&kind| kind != vectors.kind())
            .count();
        write_words(out, [kind as u32])?;
        write_words(out, option_words(&self.options))?;
        write_words(out, [self.len(), self.is_binary().into()])?;
        match vectors {
            Vectors::Scalar(vectors) => write_scalar(out, vectors)?,
            Vectors::Binary(vectors) => write_binary(out, vectors)?,
        }
        for node in 0..self.len() {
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
        let (kind, [node_count, form]) = (KINDS[kind as usize], read_words(input)?);
        let vectors = if form == 0 {
            Vectors::Scalar(read_scalar(input, &options, kind, node_count)?)
        } else {
            check(form == 1 && kind != Kind::Bits, "unknown quantization")?;
            Vectors::Binary(read_binary(input, &options, kind, node_count)?)
        };
        let mut graph = Graph::unlinked(options, vectors);
        for _ in 0..node_count {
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

fn write_scalar(out: &mut dyn Write, vectors: &Scalar) -> io::Result<()> {
    write_anchors(out, &vectors.anchors, 0)?;
    for node in 0..vectors.headers.len() {
        let header = vectors.header(node);
        write_floats(out, &[header.scale, header.norm])?;
        write_words(out, [header.anchor, header.fingerprint])?;
        for block in vectors.codes.get(node) {
            out.write_all(&block.0)?;
        }
    }
    Ok(())
}

fn read_scalar(
    input: &mut dyn Read,
    options: &Options,
    kind: Kind,
    count: u32,
) -> io::Result<Scalar> {
    let mut vectors = Scalar::new(options, kind);
    read_anchors(input, &mut vectors.anchors)?;
    for _ in 0..count {
        let [scale, norm, anchor, fingerprint] = read_words(input)?;
        check(
            anchor == ORIGIN || anchor < vectors.anchors.len(),
            "unknown anchor",
        )?;
        vectors.headers.push(scalar::Header {
            scale: finite(scale)?,
            norm: finite(norm)?,
            anchor,
            fingerprint,
        });
        for block in vectors.codes.push(Block::ZERO) {
            input.read_exact(&mut block.0)?;
        }
    }
    Ok(vectors)
}

fn write_binary(out: &mut dyn Write, vectors: &Binary) -> io::Result<()> {
    write_floats(out, &[vectors.space.unit])?;
    write_floats(out, &vectors.space.center)?;
    write_anchors(out, &vectors.anchors, binary::CENTER + 1)?;
    for node in 0..vectors.headers.len() {
        let header = vectors.header(node);
        write_floats(out, &[header.scale, header.radius, header.norm])?;
        write_words(out, [header.anchor, header.fingerprint])?;
        out.write_all(vectors.signs.get(node).as_flattened())?;
    }
    Ok(())
}

fn read_binary(
    input: &mut dyn Read,
    options: &Options,
    kind: Kind,
    count: u32,
) -> io::Result<Binary> {
    let [unit] = read_words(input)?;
    let mut space = Space {
        center: vec![0.0; options.dimensions.next_multiple_of(BLOCK)],
        unit: finite(unit)?,
    };
    check(space.unit > 0.0, "unit is not positive")?;
    read_floats(input, &mut space.center)?;
    let mut vectors = Binary::new(kind, options.similarity, space);
    read_anchors(input, &mut vectors.anchors)?;
    for _ in 0..count {
        let [scale, radius, norm, anchor, fingerprint] = read_words(input)?;
        check(anchor < vectors.anchors.len(), "unknown anchor")?;
        vectors.headers.push(binary::Header {
            scale: finite(scale)?,
            radius: finite(radius)?,
            norm: finite(norm)?,
            anchor,
            fingerprint,
        });
        input.read_exact(vectors.signs.push([0; 8]).as_flattened_mut())?;
    }
    Ok(vectors)
}

fn write_anchors(out: &mut dyn Write, anchors: &Rows<f32>, first: u32) -> io::Result<()> {
    write_words(out, [anchors.len() - first])?;
    (first..anchors.len()).try_for_each(|anchor| write_floats(out, anchors.get(anchor)))
}

fn read_anchors(input: &mut dyn Read, anchors: &mut Rows<f32>) -> io::Result<()> {
    let [count] = read_words(input)?;
    (0..count).try_for_each(|_| read_floats(input, anchors.push(0.0)))
}

fn write_floats(out: &mut dyn Write, values: &[f32]) -> io::Result<()> {
    write_words(out, values.iter().map(|value| value.to_bits()))
}

fn read_floats(input: &mut dyn Read, values: &mut [f32]) -> io::Result<()> {
    for value in values {
        let [bits] = read_words(input)?;
        *value = finite(bits)?;
    }
    Ok(())
}

fn finite(bits: u32) -> io::Result<f32> {
    let value = f32::from_bits(bits);
    check(value.is_finite(), "number is not finite").map(|()| value)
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
