//! Decodes the change history in chunks of bounded size: several small records, or some of the
//! changes of one large record. Only a single large change makes a chunk exceed [`CHUNK_BYTES`].

use std::sync::Arc;

use bson::{RawDocumentBuf, Timestamp};
use node::{HistoryError, HistoryPart, HistoryPosition, Node};
use parking_lot::Mutex;
use query::Row;
use state_machine::{Change, ChangeDecoder, ChangedEntry, DecodeError, timestamp_of};

use super::options::EventShape;
use crate::{Database, Error, ErrorKind, Resource};

/// The number of record bytes that are read for one chunk.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
/// A sanity limit on the size of one change: well above an update's diff plus the pre- and
/// post-image of the largest document.
const CHANGE_BYTES_MAX: usize = 128 << 20;
/// The maximum number of changes per log entry and chunk whose events are cached for other streams.
const SHARED_EVENTS_MAX: usize = 64;
/// Approximate size of an event without its documents.
const EVENT_BYTES: usize = 512;

/// An error from reading a chunk.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The position is before the start of the history.
    Lost,
    Failed(Error),
}

/// Where a chunk starts.
#[derive(Clone)]
pub struct ChunkStart {
    /// The chunk's position in the history.
    pub at: HistoryPosition,
    /// The decoder state to resume from, if the position is inside a record.
    record: Option<Arc<PartialRecord>>,
}

struct PartialRecord {
    decoder: ChangeDecoder,
    record_bytes: u32,
    /// The number of this record's changes that are in earlier chunks.
    changes: usize,
}

/// All changes between two positions.
pub struct Chunk {
    start: HistoryPosition,
    /// Where the following chunk starts.
    pub next: ChunkStart,
    entries: Vec<FedEntry>,
    /// Whether the chunk holds part of a record that is larger than `CHUNK_BYTES`.
    pub is_fragment: bool,
    /// Approximate memory use, including shared events.
    pub bytes: usize,
}

/// The changes of one log entry that fall into a chunk.
pub struct FedEntry {
    /// The entry's log index.
    pub index: u64,
    /// The position within the entry of the first change in `changed`, that is, the number of the
    /// entry's changes in earlier chunks.
    pub first_place: usize,
    /// The changes.
    pub changed: ChangedEntry,
    /// Cached events, with the position of their change in the entry. Only one `EventShape` is kept
    /// per change, which bounds the memory.
    events: Mutex<Vec<(usize, EventShape, Row)>>,
}

impl ChunkStart {
    pub(super) fn after(index: u64) -> ChunkStart {
        ChunkStart {
            at: HistoryPosition::after(index),
            record: None,
        }
    }
}

impl Chunk {
    /// Reads and decodes the chunk at `start`. Returns `None` at the end of the history.
    pub(super) fn read(
        database: &Database,
        start: &ChunkStart,
    ) -> Result<Option<Chunk>, ReadError> {
        let batch = match database.node.change_part(start.at, CHUNK_BYTES)? {
            HistoryPart::Fragment {
                record_bytes,
                bytes,
            } => {
                return Chunk::of_fragment(database, start, record_bytes, bytes).map(Some);
            }
            HistoryPart::Records(batch) if batch.until <= start.at.after => return Ok(None),
            HistoryPart::Records(batch) => batch,
        };
        let mut chunk = Chunk::new(start, ChunkStart::after(batch.until));
        chunk.entries.reserve_exact(batch.records.len());
        for (index, record) in batch.records {
            let changed =
                ChangedEntry::decode(&record).map_err(|error| undecodable(index, &error))?;
            chunk.push(index, 0, changed, record.len());
        }
        Ok(Some(chunk))
    }

    /// Whether a reader at `at` can continue in this chunk without skipping anything.
    pub(super) fn covers(&self, at: HistoryPosition) -> bool {
        at == self.start || (at.offset == 0 && self.start < at && at < self.next.at)
    }

    /// The size of the whole record if this chunk ends in the middle of one; otherwise the size of
    /// the chunk.
    pub fn record_bytes(&self) -> usize {
        self.next
            .record
            .as_ref()
            .map_or(self.bytes, |record| record.record_bytes as usize)
    }

    /// The entries after log index `index`.
    pub fn after(&self, index: u64) -> &[FedEntry] {
        &self.entries[self.entries.partition_point(|entry| entry.index <= index)..]
    }

    fn new(start: &ChunkStart, next: ChunkStart) -> Chunk {
        Chunk {
            start: start.at,
            next,
            entries: Vec::new(),
            is_fragment: false,
            bytes: 2 * size_of::<Chunk>(),
        }
    }

    fn push(
        &mut self,
        index: u64,
        first_place: usize,
        mut changed: ChangedEntry,
        encoded_bytes: usize,
    ) {
        changed.changes.shrink_to_fit();
        let overhead = |Change { namespace, .. }: &Change| {
            size_of::<Change>() + namespace.database.len() + namespace.collection.len()
        };
        self.bytes += size_of::<FedEntry>()
            + 2 * encoded_bytes
            + changed.changes.iter().map(overhead).sum::<usize>()
            + EVENT_BYTES * changed.changes.len().min(SHARED_EVENTS_MAX);
        self.entries.push(FedEntry {
            index,
            first_place,
            changed,
            events: Mutex::default(),
        });
    }

    /// Decodes a chunk from a fragment of a large record: the changes that are complete in `bytes`.
    /// If there is none, reads more of the record until one change is complete.
    fn of_fragment(
        database: &Database,
        start: &ChunkStart,
        record_bytes: u32,
        mut bytes: Vec<u8>,
    ) -> Result<Chunk, ReadError> {
        let (index, offset) = (start.at.after + 1, start.at.offset as usize);
        let mut rest = &bytes[..];
        let (mut decoder, first_place) = match &start.record {
            Some(record) if record.record_bytes == record_bytes => {
                (record.decoder.clone(), record.changes)
            }
            // A backfill has replaced the record with one that another release encoded.
            Some(_) => {
                return Err(
                    history_lost(&format!("the record of log entry {index} was replaced")).into(),
                );
            }
            None => (
                ChangeDecoder::new(&mut rest).map_err(|error| undecodable(index, &error))?,
                0,
            ),
        };
        let (mut used, mut changes) = (bytes.len() - rest.len(), Vec::new());
        while used < CHUNK_BYTES {
            let mut rest = &bytes[used..];
            match decoder.next_change(&mut rest) {
                Ok(change) => {
                    used = bytes.len() - rest.len();
                    changes.push(change);
                }
                // This change is incomplete or invalid. The next chunk starts with it, and reports
                // the error if it is invalid.
                Err(_) if !changes.is_empty() => break,
                Err(error) if offset + bytes.len() >= record_bytes as usize => {
                    return Err(undecodable(index, &error).into());
                }
                Err(_) => database
                    .runtime
                    .blocking(true, || read_more(&database.node, start.at, &mut bytes))?,
            }
        }
        let count = first_place + changes.len();
        let changed = decoder.entry(changes);
        let next = match u32::try_from(offset + used) {
            Ok(offset) if offset < record_bytes => ChunkStart {
                at: HistoryPosition { offset, ..start.at },
                record: Some(Arc::new(PartialRecord {
                    decoder,
                    record_bytes,
                    changes: count,
                })),
            },
            _ => ChunkStart::after(index),
        };
        let mut chunk = Chunk::new(start, next);
        chunk.is_fragment = true;
        chunk.push(index, first_place, changed, used);
        Ok(chunk)
    }
}

impl FedEntry {
    /// The `clusterTime` of the entry's change at position `place`. All changes of a transaction
    /// have the time of its last change.
    pub fn cluster_time(&self, place: usize) -> Timestamp {
        match self.changed.times {
            Some(times) if self.changed.transaction.is_some() => times.last(),
            Some(times) => times.at(place),
            None => timestamp_of(self.index),
        }
    }

    /// Returns the event of the change at position `place`. `make` builds it once for all streams
    /// that use the same `shape`.
    pub(super) fn event(
        &self,
        place: usize,
        shape: Option<EventShape>,
        make: impl FnOnce() -> Result<RawDocumentBuf, Error>,
    ) -> Result<Row, Error> {
        let Some(shape) = shape.filter(|_| place - self.first_place < SHARED_EVENTS_MAX) else {
            return make().map(Row::from);
        };
        let mut events = self.events.lock();
        if let Some((.., event)) = events.iter().find(|it| (it.0, it.1) == (place, shape)) {
            return Ok(event.clone());
        }
        // Other streams wait for the lock instead of building the event too.
        let event = Row::shared(make()?);
        events.retain(|(other, ..)| *other != place);
        events.push((place, shape, event.clone()));
        Ok(event)
    }
}

impl From<HistoryError> for ReadError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Lost { .. } => ReadError::Lost,
            HistoryError::OutOfDescriptors => ReadError::Failed(Resource::Descriptors.into()),
        }
    }
}

impl From<Error> for ReadError {
    fn from(failure: Error) -> Self {
        ReadError::Failed(failure)
    }
}

pub(super) fn history_lost(reason: &str) -> Error {
    ErrorKind::HistoryLost(reason.to_owned()).into()
}

/// Extends `bytes`, a record fragment that was read at `start`, by half of its length.
fn read_more(node: &Node, start: HistoryPosition, bytes: &mut Vec<u8>) -> Result<(), ReadError> {
    let at = HistoryPosition {
        offset: start.offset + bytes.len() as u32,
        ..start
    };
    let wanted = (bytes.len() / 2).min(CHANGE_BYTES_MAX - bytes.len());
    match node.change_part(at, wanted)? {
        HistoryPart::Fragment { bytes: more, .. } if !more.is_empty() => {
            bytes.reserve_exact(more.len());
            bytes.extend_from_slice(&more);
            Ok(())
        }
        _ => Err(history_lost(&format!(
            "a change in log entry {} is too large to read",
            start.after + 1
        ))
        .into()),
    }
}

pub(super) fn undecodable(index: u64, error: &DecodeError) -> Error {
    ErrorKind::StreamFailed(format!(
        "cannot decode the changes of log entry {index}: {error}"
    ))
    .into()
}
