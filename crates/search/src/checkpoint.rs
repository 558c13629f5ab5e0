//! The format of a checkpoint file; see `docs/internals/file_format.md`. A file of another version
//! is not migrated: the index is built again.

use std::io::{self, Read, Write};
use std::sync::Arc;

use crate::definition::Mapping;
use crate::documents::Key;
use crate::encoding::{invalid, read_key, read_u64, write_key, write_u64};
use crate::graph::Graph;
use crate::index::{Contents, Index};
use crate::segments::Segments;
use crate::store::Store;

const MAGIC: u64 = u64::from_le_bytes(*b"CSSEARCH");
/// The format version. Increment it when the encoding of segments or graphs changes, or the data
/// that is derived from a document.
const VERSION: u64 = 2;

/// The log position of an index when its checkpoint was written.
pub(crate) struct Position {
    pub log_index: u64,
    /// The documents that were not indexed as of that log index.
    pub pending: Vec<Key>,
}

pub(crate) struct Checkpoint {
    /// `None` for an unfinished build.
    pub position: Option<Position>,
    /// See [`crate::index::Work::graph_ratio`].
    pub graph_ratio: Option<f64>,
    pub contents: Contents,
}

impl Checkpoint {
    pub fn write(&self, index: &Index, out: &mut dyn Write) -> io::Result<()> {
        let position = self.position.as_ref();
        let (log_index, pending) = position.map_or((0, &[][..]), |it| (it.log_index, &it.pending));
        for field in [
            MAGIC,
            VERSION,
            index.identity(),
            log_index,
            pending.len() as u64,
        ] {
            write_u64(out, field)?;
        }
        pending.iter().try_for_each(|key| write_key(out, key))?;
        write_u64(out, self.graph_ratio.unwrap_or(-1.0).to_bits())?;
        match &self.contents {
            Contents::Graph(graph) => graph.read().write(out),
            Contents::Segments(segments) => {
                write_u64(out, segments.parts().len() as u64)?;
                segments
                    .iter()
                    .try_for_each(|(part, home)| home.write(part, out))
            }
        }
    }

    /// Fails for a graph unless `graph_fits`.
    pub fn read(
        index: &Index,
        store: &Store,
        graph_fits: bool,
        input: &mut dyn Read,
    ) -> io::Result<Checkpoint> {
        if [read_u64(input)?, read_u64(input)?] != [MAGIC, VERSION] {
            return Err(invalid("it has the format of another release"));
        }
        if read_u64(input)? != index.identity() {
            return Err(invalid("it belongs to another index or Unicode version"));
        }
        let log_index = read_u64(input)?;
        let pending = (0..read_u64(input)?).map(|_| read_key(input));
        let pending = pending.collect::<io::Result<_>>()?;
        let graph_ratio = Some(f64::from_bits(read_u64(input)?)).filter(|it| *it >= 0.0);
        let contents = match (&index.definition.mapping, graph_ratio) {
            (Mapping::Vector(_), None) if !graph_fits => {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            (Mapping::Vector(definition), None) => Graph::read(definition, input)?.into(),
            _ => {
                let mut segments = Segments::default();
                for _ in 0..read_u64(input)? {
                    segments.add(store.read(&index.file_name(), input)?);
                }
                Contents::Segments(Arc::new(segments))
            }
        };
        let position = (log_index > 0).then_some(Position { log_index, pending });
        Ok(Checkpoint {
            position,
            graph_ratio,
            contents,
        })
    }
}
