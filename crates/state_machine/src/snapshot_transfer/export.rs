//! The sending side of a snapshot transfer.

use std::ops::Bound;

use storage_engine::{EntryTest, ForwardScan, Slice, StorageFault};

use super::chunk::{self, push_entry};
use super::progress::Progress;
use crate::applied_position::{AppliedPosition, encode_applied};
use crate::catalog::{CollectionCounts, encode_counts};
use crate::keyspace::{self, KeySpace, MetaKey};
use crate::limits::EXPORT_CHUNK_BYTES_MAX;
use crate::reader::{EntryScan, ReadableState, Snapshot};

/// An iterator over the chunks of a state, each about 256 KiB before compression. It keeps the
/// snapshot's version readable while it lives.
pub struct Export {
    snapshot: Snapshot,
    applied: AppliedPosition,
    stage: Stage,
    /// Covers all entries exported so far. Its digest lacks the current chunk.
    progress: Progress,
    plain: Vec<u8>,
    /// Entries in `plain`.
    count: u32,
}

/// Key and value.
type Entry = (Vec<u8>, Vec<u8>);

enum Stage {
    /// These spaces are still to be exported.
    Before(&'static [KeySpace]),
    /// The rest of one space, and the spaces after it.
    Within(Box<dyn ForwardScan>, &'static [KeySpace]),
    End,
    Done,
}

impl Export {
    /// Exports the state as of the applied index; `None` for a snapshot of an earlier index, whose
    /// term and membership are unknown: see [`Export::at`].
    pub fn new(snapshot: Snapshot) -> Option<Export> {
        let applied = snapshot.position()?;
        Some(Export::at(snapshot, applied))
    }

    /// Exports the state as of the applied index without its membership, for import into another
    /// cluster. Returns `None` in the same case as [`Export::new`].
    pub fn without_members(snapshot: Snapshot) -> Option<Export> {
        let applied = AppliedPosition {
            membership: Vec::new(),
            ..snapshot.position()?
        };
        Some(Export::at(snapshot, applied))
    }

    /// Exports the state at a position that the caller has saved. Panics unless the position is at
    /// the snapshot's index.
    pub fn at(snapshot: Snapshot, applied: AppliedPosition) -> Export {
        assert_eq!(
            snapshot.as_of(),
            applied.index,
            "a position belongs to its own index"
        );
        let progress = Progress {
            index: applied.index,
            ..Progress::default()
        };
        Export {
            snapshot,
            applied,
            stage: Stage::Before(KeySpace::ALL),
            progress,
            plain: Vec::new(),
            count: 0,
        }
    }

    /// Resumes an interrupted transfer of the same snapshot, skipping the entries in the importer's
    /// `progress`.
    pub fn after(mut self, progress: Progress) -> Export {
        assert_eq!(
            progress.index, self.applied.index,
            "progress belongs to its own snapshot"
        );
        self.progress = progress;
        self.stage = Stage::Before(KeySpace::ALL);
        self
    }

    /// The applied position that the importer will have after the import.
    pub fn applied(&self) -> &AppliedPosition {
        &self.applied
    }

    /// The progress of the export, including the entries that a resuming importer already had.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// An estimate of the number of keys in the export. It assumes one entry per document and
    /// index, although sparse indexes have fewer and multikey indexes more.
    pub fn keys_estimated(&self) -> u64 {
        let collections = self.snapshot.catalog().collections();
        let keys =
            collections.map(|it| it.counters.get().documents * (1 + it.indexes.len() as u64));
        keys.sum()
    }

    /// The entries of a space that the importer does not have yet.
    fn entries_left(&self, space: KeySpace) -> Result<Box<dyn ForwardScan>, StorageFault> {
        // No wildcard arm, here or in `meta`, so that a new key space or meta key does not compile
        // until the export handles it.
        let mut computed = match space {
            KeySpace::Sequences
            | KeySpace::Catalog
            | KeySpace::Documents
            | KeySpace::IndexEntries
            | KeySpace::Sessions
            | KeySpace::SessionDetails
            | KeySpace::Dropped
            | KeySpace::WriteJournals
            | KeySpace::CommitParts => return Ok(self.stored(space)),
            KeySpace::Counters => self.counters(),
            KeySpace::Meta => self.meta()?,
        };
        computed.retain(|(key, _)| *key > self.progress.after);
        computed.sort();
        let entries = computed.into_iter();
        Ok(scan_of(Box::new(
            entries.map(|(key, value)| Ok((key.into(), value.into()))),
        )))
    }

    fn stored(&self, space: KeySpace) -> Box<dyn ForwardScan> {
        let (start, end) = ([space as u8], [space as u8 + 1]);
        let from = match self.progress.after.as_slice() {
            after if after >= &end[..] => return scan_of(Box::new(std::iter::empty())),
            after if after >= &start[..] => Bound::Excluded(after),
            _ => Bound::Included(&start[..]),
        };
        let to = Bound::Excluded(&end[..]);
        // As the part of an unbounded scan, it takes only free space in the block cache.
        let in_place = self.snapshot.forward_scan(from, to, u64::MAX);
        in_place.unwrap_or_else(|| scan_of(self.snapshot.range(from, to)))
    }

    /// Zero placeholders for the collections' counters. The stored counters may date from another
    /// log index, so the importer recomputes them.
    fn counters(&self) -> Vec<Entry> {
        let uncounted = encode_counts(CollectionCounts::default());
        let collections = self.snapshot.catalog().collections();
        collections
            .map(|collection| (keyspace::counters_key(collection.id), uncounted.clone()))
            .collect()
    }

    fn meta(&self) -> Result<Vec<Entry>, StorageFault> {
        let mut entries = Vec::new();
        for meta in MetaKey::ALL {
            let key = meta.key();
            let value = match meta {
                MetaKey::Applied => Some(encode_applied(&self.applied)),
                MetaKey::Clock | MetaKey::Differences | MetaKey::NextIds | MetaKey::CommitParts => {
                    self.snapshot.get_key(&key)?.map(|it| it.to_vec())
                }
            };
            entries.extend(value.map(|value| (key, value)));
        }
        Ok(entries)
    }

    /// Fills the chunk, or advances to the next stage.
    fn step(&mut self) -> Result<(), StorageFault> {
        match self.stage {
            Stage::Before([]) => self.stage = Stage::End,
            Stage::Before([space, rest @ ..]) => {
                self.stage = Stage::Within(self.entries_left(*space)?, rest);
            }
            Stage::Within(ref mut entries, rest) => {
                let last = entries.next_where(&mut |key, value| {
                    push_entry(&mut self.plain, key, value);
                    self.progress.add(key);
                    self.count += 1;
                    self.plain.len() >= EXPORT_CHUNK_BYTES_MAX
                });
                if last.transpose()?.is_none() {
                    self.stage = Stage::Before(rest);
                }
            }
            Stage::End | Stage::Done => {}
        }
        Ok(())
    }

    fn end_mark(&self) -> Vec<u8> {
        let Progress {
            entries, digest, ..
        } = self.progress;
        chunk::encode_last(self.applied.index, entries, digest)
    }
}

fn scan_of(entries: EntryScan) -> Box<dyn ForwardScan> {
    struct Entries(EntryScan);
    impl ForwardScan for Entries {
        fn next_where(
            &mut self,
            is_wanted: EntryTest<'_>,
        ) -> Option<Result<(Slice, Slice), StorageFault>> {
            self.0.find(|entry| {
                entry
                    .as_ref()
                    .map_or(true, |(key, value)| is_wanted(key, value))
            })
        }
    }
    Box::new(Entries(entries))
}

impl Iterator for Export {
    type Item = Result<Vec<u8>, StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.plain.len() < EXPORT_CHUNK_BYTES_MAX
            && !matches!(self.stage, Stage::End | Stage::Done)
        {
            if let Err(fault) = self.step() {
                self.stage = Stage::Done;
                self.plain.clear();
                return Some(Err(fault));
            }
        }
        if !self.plain.is_empty() {
            self.progress.add_body(&self.plain);
            let chunk = chunk::encode_entries(self.applied.index, self.count, &self.plain);
            self.plain.clear();
            self.count = 0;
            return Some(Ok(chunk));
        }
        match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::End => Some(Ok(self.end_mark())),
            _ => None,
        }
    }
}
