//! Shipped WAL: segments, each a small archive file, and the chains that they form. Segments of
//! different members may overlap.

use node::{ArchiveFile, ArchivedEntry};
use ring::digest::{SHA256, digest};

use crate::error::Error;
use crate::manifest::Manifest;
use crate::names::{BackupName, SegmentName};
use crate::repository::{ClusterDirectory, WAL};

/// The length of [`SegmentName::last_entry`], in hexadecimal digits.
const FINGERPRINT_DIGITS: usize = 16;

/// A stored segment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    pub name: SegmentName,
    pub bytes: u64,
}

/// The shortest sequence of segments that continues the log without a gap after some index.
pub(crate) struct Chain<'a> {
    pub segments: Vec<&'a Segment>,
    /// The last log index covered, or the starting index if the chain is empty.
    pub end: u64,
    /// If the chain ends at a gap, the first segment after that gap.
    pub beyond: Option<&'a Segment>,
}

/// The chain after `index`. `segments` must be sorted.
pub(crate) fn chain(segments: &[Segment], index: u64) -> Chain<'_> {
    let mut chain = Chain {
        segments: Vec::new(),
        end: index,
        beyond: None,
    };
    let mut rest = segments.iter().peekable();
    loop {
        let end = chain.end;
        let adjoining = std::iter::from_fn(|| rest.next_if(|it| it.name.first <= end + 1));
        match adjoining.max_by_key(|it| it.name.last) {
            Some(furthest) if furthest.name.last > end => {
                chain.end = furthest.name.last;
                chain.segments.push(furthest);
            }
            _ => break,
        }
    }
    chain.beyond = rest.next();
    chain
}

pub(crate) fn object_name(segment: &SegmentName) -> String {
    format!("{WAL}/{segment}")
}

impl ClusterDirectory {
    /// The segments with entries after `index`, sorted.
    pub fn segments_after(&self, index: u64) -> Result<Vec<Segment>, Error> {
        let mut segments = Vec::new();
        for object in self.list(WAL, Some(&SegmentName::bound(index)))? {
            let (name, bytes) = (SegmentName::parse(&object.key), object.bytes);
            segments.extend(name.map(|name| Segment { name, bytes }));
        }
        segments.sort();
        Ok(segments)
    }

    pub fn entry_fingerprint(&self, entry: &ArchivedEntry) -> String {
        self.digest_fingerprint(digest(&SHA256, &entry.payload).as_ref())
    }

    /// The fingerprint of an entry, computed from its SHA-256. A member can report that digest to a
    /// client, so a manual backup needs no access to the entry.
    pub fn digest_fingerprint(&self, digest: &[u8]) -> String {
        self.fingerprint(digest)[..FINGERPRINT_DIGITS].to_owned()
    }

    /// Fails if the shipped entry at the backup's index differs from the backup's last entry. The
    /// later WAL then belongs to another history, and must not be replayed onto this backup.
    pub fn check_history(
        &self,
        backup: BackupName,
        manifest: &Manifest,
        segments: &[Segment],
    ) -> Result<(), Error> {
        let mut names = segments.iter().map(|it| &it.name);
        let holding = names.find(|it| (it.first..=it.last).contains(&backup.index));
        let (Some(segment), Some(expected)) = (holding, &manifest.last_entry) else {
            return Ok(());
        };
        let found = if segment.last == backup.index {
            segment.last_entry.clone()
        } else {
            let entries = self.entries(segment)?;
            self.entry_fingerprint(&entries[(backup.index - segment.first) as usize])
        };
        if found != *expected {
            let segment = self.url(&object_name(segment));
            return Err(Error::ForeignBackup { backup, segment });
        }
        Ok(())
    }

    /// Stores `entries`, which start at the log index `first`, as one segment. Panics if there are
    /// none.
    pub fn put_segment(
        &self,
        member: u64,
        first: u64,
        entries: Vec<ArchivedEntry>,
    ) -> Result<SegmentName, Error> {
        let last = entries.last().expect("a segment has entries");
        let name = SegmentName {
            first,
            last: first + entries.len() as u64 - 1,
            last_ms: last.time_ms,
            member,
            last_entry: self.entry_fingerprint(last),
        };
        let file = ArchiveFile {
            cluster_id: self.id,
            member,
            first,
            entries,
        };
        self.put(&object_name(&name), &file.encode(name.last_ms))?;
        Ok(name)
    }

    /// All entries of a segment.
    pub fn entries(&self, segment: &SegmentName) -> Result<Vec<ArchivedEntry>, Error> {
        let name = object_name(segment);
        let count = segment.last + 1 - segment.first;
        match ArchiveFile::decode(&self.get(&name)?) {
            Some(file) if (file.first, file.entries.len() as u64) == (segment.first, count) => {
                Ok(file.entries)
            }
            _ => Err(self.altered(&name, "it does not hold the entries that its name states")),
        }
    }

    /// The error for the gap that ends a chain, if there is one.
    pub fn gap(&self, chain: &Chain<'_>) -> Option<Error> {
        chain.beyond.map(|next| Error::Gap {
            from: chain.end + 1,
            to: next.name.first - 1,
            next: self.url(&object_name(&next.name)),
        })
    }
}
