//! The format of a checkpoint file; see `docs/file_format.md`. A file of another version is not
//! migrated: the index is built again.

use std::io::{self, Read, Write};

use crate::contents::Contents;
use crate::definition::Definition;
use crate::documents::Key;

const MAGIC: u64 = u64::from_le_bytes(*b"CSSEARCH");
/// The format version. Increment it when `text_search` or `vector_search` changes its encoding, or
/// the data that it derives from a document.
const VERSION: u64 = 1;

/// The log position of an index when its checkpoint was written.
pub(crate) struct Position {
    pub log_index: u64,
    /// The documents that were not indexed as of that log index.
    pub pending: Vec<Key>,
}

/// Writes a checkpoint. `identity` is a hash that identifies the collection and the definition.
/// `position` is `None` for an unfinished build.
pub(crate) fn write(
    out: &mut dyn Write,
    identity: u64,
    position: Option<&Position>,
    contents: &Contents,
) -> io::Result<()> {
    let (log_index, pending) = position.map_or((0, &[][..]), |it| (it.log_index, &it.pending));
    for field in [MAGIC, VERSION, identity, log_index, pending.len() as u64] {
        write_u64(out, field)?;
    }
    pending.iter().try_for_each(|key| write_key(out, key))?;
    contents.write(out)
}

pub(crate) fn read(
    input: &mut dyn Read,
    identity: u64,
    definition: &Definition,
) -> io::Result<(Option<Position>, Contents)> {
    if [read_u64(input)?, read_u64(input)?] != [MAGIC, VERSION] {
        return Err(invalid("unknown format"));
    }
    if read_u64(input)? != identity {
        return Err(invalid("it belongs to another index or Unicode version"));
    }
    let log_index = read_u64(input)?;
    let pending = (0..read_u64(input)?).map(|_| read_key(input));
    let pending = pending.collect::<io::Result<_>>()?;
    let position = (log_index > 0).then_some(Position { log_index, pending });
    Ok((position, Contents::read(definition, input)?))
}

pub(crate) fn invalid(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

pub(crate) fn write_u64(out: &mut dyn Write, value: u64) -> io::Result<()> {
    out.write_all(&value.to_le_bytes())
}

pub(crate) fn read_u64(input: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

pub(crate) fn write_key(out: &mut dyn Write, key: &[u8]) -> io::Result<()> {
    let length = u16::try_from(key.len()).expect("long `_id`s are shortened");
    out.write_all(&length.to_le_bytes())?;
    out.write_all(key)
}

pub(crate) fn read_key(input: &mut dyn Read) -> io::Result<Key> {
    let mut length = [0; 2];
    input.read_exact(&mut length)?;
    let mut key = vec![0; u16::from_le_bytes(length).into()];
    input.read_exact(&mut key)?;
    Ok(key.into())
}
