//! Finds the collections that encoded commands can change, without decoding their documents.
//!
//! If a command has none of the targets in [`WriteTarget::visible_in`], a query of that collection
//! returns the same before and after it. A command that is not listed here, or whose targets cannot
//! be read, has the target [`WriteTarget::ALL`].

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::kind;
use crate::catalog::Catalog;
use crate::command::format::NEWEST;
use crate::command::{Command, Timing, transaction};
use crate::fields::{DecodeError, Input};
use crate::namespace::{INTERNAL_DATABASES, Namespace};

const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

/// A short hash of the name or id by which a command addresses a collection. A collision only makes
/// a command appear to change more than it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteTarget(usize);

impl WriteTarget {
    /// Every collection.
    pub const ALL: WriteTarget = WriteTarget(0);
    /// The number of different targets.
    pub const SLOTS: usize = 1 << 13;

    /// The target of inserts, updates and deletes in `namespace`.
    pub fn of(namespace: &Namespace) -> WriteTarget {
        WriteTarget::name(&namespace.database, &namespace.collection)
    }

    /// The targets of all commands that can change a query of `namespace`. `None` unless that is an
    /// ordinary stored collection: views and virtual collections show data that is stored elsewhere.
    pub fn visible_in(catalog: &Catalog, namespace: &Namespace) -> Option<Vec<WriteTarget>> {
        let collection = catalog.collection(namespace)?;
        let name = WriteTarget::of(namespace);
        if collection.is_view() || name == WriteTarget::ALL {
            return None;
        }
        let indexes = collection.indexes.iter();
        let ids = indexes.flat_map(|index| [Some(index.id), index.shadow_id(), index.series_id()]);
        let own = [
            WriteTarget::ALL,
            name,
            WriteTarget::collection(collection.id),
        ];
        Some(ids.flatten().map(WriteTarget::index).chain(own).collect())
    }

    /// A number below [`WriteTarget::SLOTS`].
    pub fn slot(self) -> usize {
        self.0
    }

    fn name(database: &str, collection: &str) -> WriteTarget {
        // Users, roles and settings affect the requests for any collection.
        if INTERNAL_DATABASES.contains(&database) || collection.starts_with("system.") {
            return WriteTarget::ALL;
        }
        WriteTarget::hashed(collection.as_bytes(), xxh3_64(database.as_bytes()))
    }

    fn collection(id: u32) -> WriteTarget {
        WriteTarget::hashed(&id.to_le_bytes(), 0)
    }

    fn index(id: u32) -> WriteTarget {
        WriteTarget::hashed(&id.to_le_bytes(), 1)
    }

    fn hashed(bytes: &[u8], seed: u64) -> WriteTarget {
        WriteTarget(1 + xxh3_64_with_seed(bytes, seed) as usize % (WriteTarget::SLOTS - 1))
    }
}

impl Command {
    /// Whether an encoded command is a write or a commit of few bytes, which is quick to apply.
    pub fn is_small_write(bytes: &[u8]) -> bool {
        bytes.len() <= SMALL_WRITE_BYTES_MAX
            && matches!(
                Timing::split(bytes).1,
                [
                    _,
                    kind::WRITE | kind::RESULTS | kind::COMMIT_TRANSACTION,
                    ..
                ]
            )
    }
}

/// Finds the targets of consecutive committed commands. After a gap in the log, use a new scanner,
/// because the targets of a commit in parts come from earlier entries.
#[derive(Default)]
pub struct TargetScanner {
    targets: Vec<WriteTarget>,
    /// `None` unless the scanner has seen all parts that the state machine will have stored.
    parts: Option<ScannedParts>,
}

impl TargetScanner {
    /// The targets of the next command in the log.
    pub fn scan(&mut self, command: &[u8]) -> &[WriteTarget] {
        self.targets.clear();
        if self.add_targets(command).is_err() {
            self.parts = None;
            self.targets.push(WriteTarget::ALL);
        }
        &self.targets
    }

    fn add_targets(&mut self, command: &[u8]) -> Result<(), DecodeError> {
        let input = &mut Input::new(command);
        let target = match read_kind(input)? {
            kind::WRITE | kind::DRAW_NUMBERS => read_name(input)?,
            kind::RESULTS => {
                input.i64("time")?;
                read_name(input)?
            }
            kind::EXPIRE_DOCUMENTS if Command::is_time_mark(command) => return Ok(()),
            kind::EXPIRE_DOCUMENTS | kind::INDEX_BUILD_CHUNK => {
                WriteTarget::index(input.u32("index id")?)
            }
            kind::SCAN_FOR_ARRAYS => WriteTarget::collection(input.u32("collection id")?),
            kind::EXPIRE_MEASUREMENTS => {
                input.i64("time")?;
                WriteTarget::collection(input.u32("collection id")?)
            }
            kind::COMMIT_TRANSACTION => {
                let mut rest = command;
                return CommitScan::Start.advance(&mut rest, &mut self.targets);
            }
            kind::COMMIT_PART => {
                return self.add_part(input.u32("position")?, input.bytes("part")?);
            }
            kind::COMMIT_PARTS => match &self.parts {
                Some(parts) if parts.scan == CommitScan::Done => {
                    self.targets.extend(&parts.targets);
                    return Ok(());
                }
                _ => WriteTarget::ALL,
            },
            kind::COMPARE_DATA | kind::EXPIRE_SESSIONS | kind::RECLAIM => return Ok(()),
            _ => WriteTarget::ALL,
        };
        self.targets.push(target);
        Ok(())
    }

    /// Accepts the same parts as `apply/commit_parts.rs`.
    fn add_part(&mut self, position: u32, bytes: &[u8]) -> Result<(), DecodeError> {
        if position == 0 {
            self.parts = Some(ScannedParts::default());
        }
        match &mut self.parts {
            Some(parts) if parts.count == position && !bytes.is_empty() => parts.add(bytes),
            _ => Ok(()),
        }
    }
}

#[derive(Default)]
struct ScannedParts {
    count: u32,
    scan: CommitScan,
    targets: Vec<WriteTarget>,
    /// The start of a document or header that continues in the next part.
    incomplete: Vec<u8>,
}

impl ScannedParts {
    fn add(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        self.count += 1;
        let mut joined = std::mem::take(&mut self.incomplete);
        let mut rest = bytes;
        if !joined.is_empty() {
            joined.extend_from_slice(bytes);
            rest = &joined;
        }
        match self.scan.advance(&mut rest, &mut self.targets) {
            Err(DecodeError::Truncated(_)) => {
                // A document that spans many parts must not be copied again for each.
                self.incomplete = if rest.len() == joined.len() {
                    joined
                } else {
                    rest.to_vec()
                };
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// A position in an encoded `CommitTransaction`.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum CommitScan {
    #[default]
    Start,
    /// This many documents follow, and then this many more collections.
    Before {
        documents: u32,
        collections: u32,
    },
    Done,
}

impl CommitScan {
    /// Reads up to the last collection's documents. After an error, `rest` starts with the item that
    /// could not be read.
    fn advance(
        &mut self,
        rest: &mut &[u8],
        targets: &mut Vec<WriteTarget>,
    ) -> Result<(), DecodeError> {
        let mut input = Input::new(rest);
        loop {
            *self = match *self {
                CommitScan::Done => return Ok(()),
                CommitScan::Start => {
                    if read_kind(&mut input)? != kind::COMMIT_TRANSACTION {
                        return Err(DecodeError::Damaged("commit"));
                    }
                    transaction::decode_time(&mut input)?;
                    CommitScan::Before {
                        documents: 0,
                        collections: input.u32("collections")?,
                    }
                }
                CommitScan::Before { collections: 0, .. } => CommitScan::Done,
                CommitScan::Before {
                    documents: 0,
                    collections,
                } => {
                    let target = read_name(&mut input)?;
                    transaction::decode_collection(&mut input)?;
                    let documents = input.u32("documents")?;
                    targets.push(target);
                    CommitScan::Before {
                        documents,
                        collections: collections - 1,
                    }
                }
                CommitScan::Before {
                    documents,
                    collections,
                } => {
                    transaction::skip_document(&mut input)?;
                    CommitScan::Before {
                        documents: documents - 1,
                        collections,
                    }
                }
            };
            *rest = input.remaining();
        }
    }
}

fn read_kind(input: &mut Input<'_>) -> Result<u8, DecodeError> {
    *input = Input::new(Timing::split(input.remaining()).1);
    let version = input.u8("version")?;
    if !(1..=NEWEST.version).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    input.u8("kind")
}

fn read_name(input: &mut Input<'_>) -> Result<WriteTarget, DecodeError> {
    let database = input.str("database name")?;
    Ok(WriteTarget::name(database, input.str("collection name")?))
}

#[cfg(test)]
mod tests;
