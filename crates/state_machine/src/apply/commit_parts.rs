//! A commit that does not fit one log entry: its encoded command is stored in parts, and a last entry
//! applies it like any other commit.
//!
//! The parts are replicated state, so a restart or a snapshot between them loses none. The leader sends
//! the parts of one commit at a time. The next first part discards them, whatever became of the commit.

use storage_engine::StorageFault;

use super::overlay::{Base, Overlay};
use super::{OrFault, Stop};
use crate::command::{Command, Digest, JoinedCommit};
use crate::keyspace::{self, DroppedSpace, MetaKey};
use crate::reader::Snapshot;
use crate::reply::Reply;

/// The parts that are stored.
#[derive(Default)]
struct StoredParts {
    /// Part of their keys. It is never reused, so that they can be deleted by prefix.
    series: u32,
    count: u32,
}

impl StoredParts {
    fn decode(record: Option<&[u8]>) -> StoredParts {
        let words = record.unwrap_or_default().as_chunks().0.iter();
        let mut words = words.copied().map(u32::from_le_bytes);
        StoredParts {
            series: words.next().unwrap_or(0),
            count: words.next().unwrap_or(0),
        }
    }

    fn encode(&self) -> Vec<u8> {
        [self.series, self.count].map(u32::to_le_bytes).concat()
    }
}

impl Snapshot {
    /// Whether parts of a commit are stored.
    pub fn has_commit_parts(&self) -> Result<bool, StorageFault> {
        let record = self.get_key(&MetaKey::CommitParts.key())?;
        Ok(StoredParts::decode(record.as_deref()).count > 0)
    }
}

/// Ignores a part that does not follow the stored ones. Its commit then fails on its digest.
pub(super) fn store(
    overlay: &mut Overlay<'_>,
    position: u32,
    bytes: Vec<u8>,
) -> Result<Reply, Stop> {
    let key = MetaKey::CommitParts.key();
    let mut stored = StoredParts::decode(overlay.get(&key).or_fault()?.as_deref());
    if position == 0 && stored.count > 0 {
        overlay.mark_dropped(DroppedSpace::CommitParts(stored.series));
        (stored.series, stored.count) = (stored.series.wrapping_add(1), 0);
    }
    if position == stored.count && !bytes.is_empty() {
        overlay.put(keyspace::commit_part_key(stored.series, position), bytes);
        stored.count += 1;
    }
    overlay.put(key, stored.encode());
    Ok(Reply::PartStored)
}

/// The commit that the stored parts hold; `None` if they are not those that `joined` describes.
pub(crate) fn join(
    base: &dyn Base,
    joined: &JoinedCommit,
) -> Result<Option<Command>, StorageFault> {
    let stored = StoredParts::decode(base.get(&MetaKey::CommitParts.key())?.as_deref());
    let mut encoded = Vec::new();
    for position in 0..stored.count {
        let part = base.get(&keyspace::commit_part_key(stored.series, position))?;
        let part = part.as_deref().unwrap_or_default();
        // No part is longer than the first, so this is the only allocation.
        if position == 0 {
            encoded.reserve_exact(part.len() * stored.count as usize);
        }
        encoded.extend_from_slice(part);
    }
    if Digest::of_document(&encoded, joined.txn_number) != joined.digest {
        return Ok(None);
    }
    let command = Command::decode(&encoded).ok();
    Ok(command.filter(|it| matches!(it, Command::CommitTransaction(_))))
}
