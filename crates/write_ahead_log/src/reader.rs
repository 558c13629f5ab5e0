//! Reads synced entries concurrently with the writer.

use std::collections::BTreeMap;
use std::sync::Arc;

use encryption::{KeyId, Keys};
use parking_lot::RwLock;
use platform::DiskFile;

use crate::examination::replay_older;
use crate::format::{
    BATCH_ALIGNMENT, BATCH_HEADER_BYTES, BatchHeader, RECORD_HEADER_BYTES, RecordHeader,
    RecordKind, Seed, SegmentHeader, is_entry, record_bytes,
};
use crate::groups::Groups;
use crate::locations::Location;
use crate::scan::Segment;
use crate::sealing::SegmentCipher;
use crate::segment::path;
use crate::segment_allocator::FreeFiles;
use crate::{Damage, RecoveredEntry, Start, WalError};

/// The largest read-ahead, which fetches neighboring entries with one read.
const WINDOW_BYTES_MAX: usize = 128 << 10;
const WINDOW_BYTES_MIN: usize = 4 << 10;

/// An open segment file that holds records.
#[derive(Clone)]
pub(crate) struct SegmentFile {
    pub file: Arc<dyn DiskFile>,
    pub len: u64,
    /// The length of the synced, immutable prefix. Later bytes may change at any time.
    pub synced: u64,
    pub key: KeyId,
    /// `None` if the segment is plain, or not indexed yet.
    pub cipher: Option<Arc<SegmentCipher>>,
}

/// The synced part of the log, which the writer updates after each sync.
pub(crate) struct PublishedLog {
    pub dir: std::path::PathBuf,
    pub groups: Groups,
    pub files: BTreeMap<u32, SegmentFile>,
    /// The header of the oldest segment that has been read since the log was opened. Entries in
    /// older segments are not indexed yet.
    pub indexed_from: Option<SegmentHeader>,
    /// See [`crate::WriteAheadLog::use_thin_index`].
    pub has_thin_index: bool,
    pub keys: Keys,
    /// The key that the writer last chose for a segment, which may not be in `files` yet.
    pub newest_key: Option<KeyId>,
    /// The segment files that are not in `files`; `None` during recovery.
    pub free_files: Option<Arc<dyn FreeFiles>>,
}

impl PublishedLog {
    /// Must follow every addition to the index.
    pub fn keep_index_thin(&mut self) {
        if self.has_thin_index {
            for group in self.groups.0.values_mut() {
                group.locations.thin();
            }
        }
    }
}

/// Reads synced entries; clones share the log.
#[derive(Clone)]
pub struct WalReader {
    published: Arc<RwLock<PublishedLog>>,
}

/// A read-ahead buffer that holds part of a segment.
struct Window {
    segment: u32,
    offset: u32,
    bytes: Vec<u8>,
}

impl WalReader {
    pub(crate) fn new(published: Arc<RwLock<PublishedLog>>) -> Self {
        Self { published }
    }

    /// A group's synced entries starting at `from`, up to `bytes_max` of payload but at least one.
    /// Empty if `from` was removed or is past the end. Indexes older segments back to `from` if
    /// necessary.
    pub fn read(
        &self,
        group: u64,
        from: u64,
        bytes_max: usize,
    ) -> Result<Vec<RecoveredEntry>, WalError> {
        while self.is_unindexed(group, from) {
            self.index_older_segment()?;
        }
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut window = None;
        let window_bytes = bytes_max.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        let mut index = from;
        let mut previous: Option<Location> = None;
        while let Some((known, mut location, file)) = self.locate(group, index) {
            if known < index {
                // The previous entry is nearer than the anchor, unless it was superseded meanwhile.
                let is_nearer =
                    |it: &Location| it.segment == location.segment && it.offset > location.offset;
                let start = previous.filter(is_nearer).unwrap_or(location);
                location = self.search(&mut window, start, &file, (group, index))?;
            }
            previous = Some(location);
            let payload =
                self.read_at((&mut window, window_bytes), location, &file, group, index)?;
            bytes += payload.len();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(RecoveredEntry { index, payload });
            index += 1;
        }
        Ok(entries)
    }

    /// The index before a group's first entry and the index of its last entry, as of the last sync.
    pub fn bounds(&self, group: u64) -> Option<(u64, u64)> {
        let published = self.published.read();
        published
            .groups
            .0
            .get(&group)
            .map(|group| (group.start.index, group.last()))
    }

    /// The position before a group's first entry, as of the last sync.
    pub fn start(&self, group: u64) -> Start {
        let published = self.published.read();
        let group = published.groups.0.get(&group);
        group.map(|group| group.start).unwrap_or_default()
    }

    /// A group's first indexed entry, if older entries are not indexed yet; otherwise `None`.
    pub fn indexed_from(&self, group: u64) -> Option<u64> {
        let published = self.published.read();
        let group = published.groups.0.get(&group)?;
        (!group.is_whole()).then(|| group.first())
    }

    /// The size of the files whose contents are under each data key: segments, and the freed files
    /// that are not erased yet. Quarantined segments do not count. An old key that is absent once
    /// is never used again.
    pub fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        // The writer frees segments under this lock, so none is missed on its way to the allocator.
        let published = self.published.read();
        let mut bytes = BTreeMap::from_iter(published.newest_key.map(|key| (key, 0)));
        for file in published.files.values() {
            *bytes.entry(file.key).or_default() += file.len;
        }
        if let Some(free) = &published.free_files {
            free.add_bytes_by_key(&mut bytes);
        }
        bytes
    }

    /// The disk space that the log has yet to take for its next segment and its reserve. The
    /// background thread allocates them some time after the writes that call for them.
    pub fn unallocated_bytes(&self) -> u64 {
        let published = self.published.read();
        (published.free_files.as_ref()).map_or(0, |free| free.unallocated_bytes())
    }

    /// The index through which a group's entries must be removed, so that it needs no segment under
    /// a key other than the active one; `None` if it needs none.
    pub fn last_entry_under_old_key(&self, group: u64) -> Option<u64> {
        let published = self.published.read();
        let active = published.keys.active();
        let (newest_old, _) = published.files.iter().rfind(|(_, it)| it.key != active)?;
        let group = published.groups.0.get(&group)?;
        let segments = group.locations.by_segment();
        let indexed = segments.take_while(|(segment, _)| segment <= newest_old);
        let last_indexed = indexed.last().map(|(_, entries)| *entries.end());
        last_indexed.or_else(|| (!group.is_whole()).then(|| group.first() - 1))
    }

    fn is_unindexed(&self, group: u64, index: u64) -> bool {
        let published = self.published.read();
        let group = published.groups.0.get(&group);
        group.is_some_and(|group| group.start.index < index && index < group.first())
    }

    /// Reads, verifies and indexes the newest segment that [`crate::Examination::of_end`] skipped
    /// and that is still unindexed. Returns false if every entry was indexed already. If the
    /// segment is corrupt, the entries in newer segments stay readable, and removing all older
    /// entries frees the corrupt segment.
    pub fn index_older_segment(&self) -> Result<bool, WalError> {
        let published = self.published.read();
        let Some(next) = published
            .indexed_from
            .filter(|_| !published.groups.are_whole())
        else {
            return Ok(false);
        };
        let sequence = next.sequence.saturating_sub(1);
        let key = u32::try_from(sequence).expect("sequences stay below 2^32");
        let path = path(&published.dir, sequence);
        let file = published.files.get(&key).map(|it| Arc::clone(&it.file));
        let keys = published.keys.clone();
        drop(published);
        let damaged = |detail: &str| {
            WalError::Damaged(Damage {
                segment: path.clone(),
                offset: 0,
                detail: detail.to_owned(),
            })
        };
        let file = file.ok_or_else(|| damaged("the file is missing"))?;
        let segment = Segment::read_file(file, path.clone(), sequence, Vec::new())?;
        let older = replay_older(&segment, &next, keys)?;

        let mut published = self.published.write();
        // Another reader may have indexed the segment while the lock was released.
        if published.indexed_from != Some(next) {
            return Ok(true);
        }
        // The writer may have freed the segment meanwhile. It does so only when all remaining
        // entries are indexed, so nothing is left to do.
        let Some(file) = published.files.get_mut(&key) else {
            return Ok(true);
        };
        file.synced = older.synced;
        file.key = older.header.key();
        file.cipher = older.cipher;
        for (id, older) in older.groups.0 {
            let group = published.groups.0.get_mut(&id);
            if let Some(group) = group.filter(|group| !group.is_whole()) {
                if !group.locations.prepend(older.locations) {
                    return Err(damaged("entries are missing after this segment"));
                }
                group.locations.remove_through(group.start.index);
            }
        }
        published.indexed_from = Some(older.header);
        published.keep_index_thin();
        Ok(true)
    }

    /// The approximate disk usage of a group's indexed entries, as pairs of an index and the
    /// cumulative bytes up to it. Pairs are at least `step` bytes apart, except for the last
    /// entry's.
    pub fn sizes(&self, group: u64, step: u64) -> Vec<(u64, u64)> {
        let published = self.published.read();
        let Some(found) = published.groups.0.get(&group) else {
            return Vec::new();
        };
        let mut sizes: Vec<(u64, u64)> = Vec::new();
        let (mut total, mut counted) = (0, 0);
        let offset_of = |index| {
            found
                .locations
                .nearest(index)
                .map_or(0, |(_, it)| u64::from(it.offset))
        };
        for (segment, entries) in found.locations.by_segment() {
            let (mut from, last) = entries.into_inner();
            let synced = published.files.get(&segment).map_or(0, |file| file.synced);
            let end_of = |index| {
                if index == last {
                    synced
                } else {
                    offset_of(index + 1)
                }
            };
            while from <= last {
                // Find the entry that completes `step` bytes by binary search, because the read
                // lock held here blocks the writer.
                let step_ends =
                    offset_of(from).saturating_add(step.saturating_sub(total - counted));
                let (mut index, mut high) = (from, last);
                while index < high {
                    let middle = index.midpoint(high);
                    if end_of(middle) >= step_ends {
                        high = middle;
                    } else {
                        index = middle + 1;
                    }
                }
                total += end_of(index).saturating_sub(offset_of(from));
                if total - counted >= step || index == found.last() {
                    counted = total;
                    sizes.push((index, total));
                }
                from = index + 1;
            }
        }
        sizes
    }

    /// See [`crate::locations::Locations::nearest`].
    fn locate(&self, group: u64, index: u64) -> Option<(u64, Location, SegmentFile)> {
        let published = self.published.read();
        let (known, location) = published.groups.0.get(&group)?.locations.nearest(index)?;
        // A file is never recycled while a reader holds a clone of its handle, so its bytes stay
        // valid after the lock is released.
        let file = published
            .files
            .get(&location.segment)
            .expect("an entry's segment is kept");
        Some((known, location, file.clone()))
    }

    /// Skips records from `at` on, up to the first that claims to be the entry. It reads headers
    /// only, and the caller verifies the record that it finds.
    fn search(
        &self,
        window: &mut Option<Window>,
        mut at: Location,
        file: &SegmentFile,
        (group, index): (u64, u64),
    ) -> Result<Location, WalError> {
        let seed = Seed::of(u64::from(at.segment));
        loop {
            // A record is followed by another, or by padding and the header of the next batch.
            let padding = (at.offset.wrapping_neg() as usize) % BATCH_ALIGNMENT;
            let wanted = padding + BATCH_HEADER_BYTES.max(RECORD_HEADER_BYTES);
            let held = window.as_ref().and_then(|it| it.rest(at));
            if held.is_none_or(|bytes| bytes.len() < wanted) {
                *window = Some(self.read_bytes(at, file, WINDOW_BYTES_MAX)?);
            }
            let bytes = window.as_ref().and_then(|it| it.rest(at));
            let bytes = bytes.unwrap_or_default();
            let skipped = if bytes.len() < RECORD_HEADER_BYTES {
                None
            } else if BatchHeader::decode(&bytes[padding..], seed).is_some() {
                Some(padding + BATCH_HEADER_BYTES)
            } else if is_entry(bytes, group, index) {
                return Ok(at);
            } else {
                Some(record_bytes(bytes))
            };
            let next = skipped.and_then(|it| at.offset.checked_add(u32::try_from(it).ok()?));
            at.offset = next.ok_or_else(|| {
                self.damaged(at, format!("entry {index} of group {group} is missing"))
            })?;
        }
    }

    fn damaged(&self, location: Location, detail: String) -> WalError {
        WalError::Damaged(Damage {
            segment: path(&self.published.read().dir, u64::from(location.segment)),
            offset: u64::from(location.offset),
            detail,
        })
    }

    fn read_at(
        &self,
        (window, window_bytes): (&mut Option<Window>, usize),
        location: Location,
        file: &SegmentFile,
        group: u64,
        index: u64,
    ) -> Result<Vec<u8>, WalError> {
        let damaged = |detail: String| self.damaged(location, detail);
        let record = match window.as_ref().and_then(|window| window.record(location)) {
            Some(record) => record,
            None => {
                let read = self.read_window(location, file, window_bytes)?;
                window
                    .insert(read)
                    .record(location)
                    .ok_or_else(|| damaged("a truncated record".to_owned()))?
            }
        };
        let (header, stored) = RecordHeader::decode(record, Seed::of(u64::from(location.segment)))
            .map_err(|bad| damaged(bad.to_string()))?;
        if (header.kind, header.group, header.index) != (RecordKind::Entry, group, index) {
            return Err(damaged(format!(
                "a record that is not entry {index} of group {group}"
            )));
        }
        let payload = match &file.cipher {
            Some(cipher) => cipher
                .open(&record[..header.total_bytes()], location.offset.into())
                .and_then(|opened| header.payload(opened.into())),
            None => header.payload(stored.into()),
        };
        payload.map_err(|bad| damaged(bad.to_string()))
    }

    fn read_window(
        &self,
        location: Location,
        file: &SegmentFile,
        window_bytes: usize,
    ) -> Result<Window, WalError> {
        let window = self.read_bytes(location, file, window_bytes)?;
        if window.bytes.len() >= RECORD_HEADER_BYTES {
            let needed = record_bytes(&window.bytes);
            if needed > window.bytes.len() && needed <= file.synced_after(location) {
                return self.read_bytes(location, file, needed);
            }
        }
        Ok(window)
    }

    fn read_bytes(
        &self,
        location: Location,
        file: &SegmentFile,
        bytes_max: usize,
    ) -> Result<Window, WalError> {
        // Never read past the synced bytes. The writer may be changing them, and a window with half
        // of the next record would look corrupt once that record is published.
        let mut bytes = vec![0; bytes_max.min(file.synced_after(location))];
        let read = file.file.read_at(&mut bytes, u64::from(location.offset));
        let count = read.map_err(|source| {
            let path = path(&self.published.read().dir, u64::from(location.segment));
            WalError::io("read", &path)(source)
        })?;
        bytes.truncate(count);
        Ok(Window {
            segment: location.segment,
            offset: location.offset,
            bytes,
        })
    }
}

impl SegmentFile {
    fn synced_after(&self, location: Location) -> usize {
        let left = self.synced.saturating_sub(u64::from(location.offset));
        usize::try_from(left).unwrap_or(usize::MAX)
    }
}

impl Window {
    /// The bytes from `location` on, if the window includes it.
    fn rest(&self, location: Location) -> Option<&[u8]> {
        if self.segment != location.segment {
            return None;
        }
        let at = location.offset.checked_sub(self.offset)? as usize;
        self.bytes.get(at..)
    }

    /// The bytes from the record's start, if the window holds the whole record.
    fn record(&self, location: Location) -> Option<&[u8]> {
        let rest = self.rest(location)?;
        (rest.len() >= RECORD_HEADER_BYTES && record_bytes(rest) <= rest.len()).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use platform::SimulatedDisk;

    use super::WINDOW_BYTES_MAX;
    use crate::{Options, WriteAheadLog};

    #[test]
    fn sizes_report_the_disk_usage_of_all_entries() {
        let options = Options {
            segment_bytes: 4096,
            ..Options::default()
        };
        let disk = SimulatedDisk::new(1);
        let (mut log, _) = WriteAheadLog::open(disk, Path::new("/wal"), options)
            .expect("an empty directory opens");
        let noise: Vec<u8> = (0..300_u32)
            .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
            .collect();
        for index in 1..=100 {
            log.append(1, index, &[&noise]).expect("the log takes it");
            log.sync().expect("the disk takes it");
        }
        let sizes = log.reader().sizes(1, 1000);
        assert_eq!(sizes.last().map(|(index, _)| *index), Some(100));
        let total = sizes.last().map_or(0, |(_, bytes)| *bytes);
        assert!((30_000..60_000).contains(&total), "{total}");
        assert!(
            sizes
                .windows(2)
                .all(|pair| pair[1].1 >= pair[0].1 + 1000 || pair[1].0 == 100)
        );
        assert_eq!(log.reader().sizes(2, 1000), []);
    }

    #[test]
    fn a_stale_read_ahead_window_is_not_used_for_a_newer_record() {
        let disk = SimulatedDisk::new(1);
        let (mut log, _) = WriteAheadLog::open(disk, Path::new("/wal"), Options::default())
            .expect("an empty directory opens");
        let reader = log.reader();
        let mut window = None;
        for index in 1..=3 {
            log.append(1, index, &[b"entry", index.to_string().as_bytes()])
                .expect("the log takes it");
            log.sync().expect("the disk takes it");
            let (_, location, file) = reader.locate(1, index).expect("it is synced");
            let read = reader.read_at((&mut window, WINDOW_BYTES_MAX), location, &file, 1, index);
            assert_eq!(
                read.expect("nothing is damaged"),
                format!("entry{index}").as_bytes()
            );
        }
    }
}
