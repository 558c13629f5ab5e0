//! Where segments are kept: small ones in memory, and the others in files behind one cache.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use search_segments::{Builder, Cache, Part, ReadAt, Segment};

use crate::encoding::{read_bytes, read_u64, write_bytes, write_u64};
use crate::files::{Directory, Encode, Files, OpenSegment, SegmentFile};

/// Segments in memory take at most `1 / RESIDENT_SHARE` of the limit, while the disk has room.
const RESIDENT_SHARE: u64 = 8;
const RESIDENT_BYTES_MAX: u64 = 1 << 20;
/// A smaller segment is not worth a file.
const FILE_BYTES_MIN: u64 = 4 << 10;

pub(crate) struct Store {
    pub files: Box<dyn Files>,
    pub cache: Arc<Cache>,
    pub is_closed: AtomicBool,
    memory_bytes_max: u64,
    /// The greatest number of a file.
    last_number: AtomicU64,
    usage: Arc<Usage>,
}

#[derive(Default)]
struct Usage {
    resident_bytes: AtomicU64,
    /// The number of [`FileClaim`]s on each name.
    claims: Mutex<BTreeMap<String, usize>>,
    /// The files that no index, checkpoint or search refers to.
    unused: Mutex<BTreeSet<String>>,
}

/// A part with the place of its segment.
pub(crate) type Stored = (Part, Arc<Home>);

/// The place of a segment, which is released with the last reference.
pub(crate) struct Home {
    /// Set while a merge reads the segment.
    pub is_claimed: AtomicBool,
    pub file: Option<Arc<NamedFile>>,
    bytes: u64,
    usage: Arc<Usage>,
}

pub(crate) struct NamedFile {
    number: u64,
    file: Box<dyn SegmentFile>,
    is_synced: AtomicBool,
    _claim: FileClaim,
}

/// Keeps a file from being deleted, because a search may have to open it again.
struct FileClaim {
    name: String,
    usage: Arc<Usage>,
}

impl Store {
    pub fn new(directory: Directory, memory_bytes_max: u64) -> Store {
        Store {
            files: directory.0,
            cache: Cache::new(memory_bytes_max),
            is_closed: AtomicBool::new(false),
            memory_bytes_max,
            last_number: AtomicU64::new(0),
            usage: Arc::default(),
        }
    }

    pub fn resident_bytes(&self) -> u64 {
        self.usage.resident_bytes.load(Relaxed)
    }

    /// The size up to which a new segment stays in memory now.
    pub fn resident_bytes_max(&self) -> u64 {
        // On a full disk, even the smallest would add up without bound.
        if self.resident_bytes() > self.memory_bytes_max / 4 * 3 {
            return 0;
        }
        let share = self.memory_bytes_max / RESIDENT_SHARE;
        let left = share.saturating_sub(self.resident_bytes());
        left.min(share / 8)
            .clamp(FILE_BYTES_MIN, RESIDENT_BYTES_MAX)
    }

    /// Stores the documents of a builder. The names of files start with `owner`. If no file can be
    /// written, a segment of up to `spare_bytes` stays in memory.
    pub fn finish(
        &self,
        owner: &str,
        builder: Builder,
        spare_bytes: impl FnOnce() -> u64,
    ) -> io::Result<Stored> {
        let mut bytes = Vec::with_capacity(builder.memory_bytes() / 6);
        builder.finish(&mut bytes)?;
        let len = bytes.len() as u64;
        if len > self.resident_bytes_max() {
            let stored = self.in_file(owner, len, &mut |out| out.write_all(&bytes));
            if stored.is_ok() || len > spare_bytes() {
                return stored;
            }
        }
        self.in_memory(bytes)
    }

    /// Stores the documents of several parts as one. If they are in memory and no file can be
    /// written, a segment of up to `spare_bytes` stays there.
    pub fn merge(
        &self,
        owner: &str,
        parts: &[Part],
        spare_bytes: u64,
        stop: &mut dyn FnMut() -> bool,
    ) -> io::Result<Stored> {
        let estimate: u64 = parts.iter().map(Part::live_bytes).sum();
        let mut encode = |out: &mut dyn Write| search_segments::merge(parts, out, stop);
        if estimate > self.resident_bytes_max() {
            let stored = self.in_file(owner, estimate, &mut encode);
            let saves_memory = parts.iter().all(|it| it.segment().resident().is_some())
                && (parts.len() > 1 || parts[0].has_removals());
            if stored.is_ok() || !saves_memory || estimate > spare_bytes {
                return stored;
            }
        }
        let mut bytes = Vec::with_capacity(estimate as usize);
        encode(&mut bytes)?;
        self.in_memory(bytes)
    }

    /// Reads what [`Home::write`] has written.
    pub fn read(&self, owner: &str, input: &mut dyn Read) -> io::Result<Stored> {
        let (segment, file) = match read_u64(input)? {
            0 => (Segment::in_memory(read_bytes(input)?)?, None),
            number => {
                self.last_number.fetch_max(number, Relaxed);
                let (segment, file) =
                    self.on_disk(owner, number, |name| self.files.open_segment(name))?;
                file.is_synced.store(true, Relaxed);
                (segment, Some(file))
            }
        };
        let home = self.home(segment.bytes(), file);
        Ok((Part::restore(segment, &read_bytes(input)?)?, home))
    }

    pub fn has_unused_files(&self) -> bool {
        !self.usage.unused.lock().is_empty()
    }

    pub fn delete_unused_files(&self) -> io::Result<()> {
        let unused = std::mem::take(&mut *self.usage.unused.lock());
        if unused.is_empty() {
            return Ok(());
        }
        self.retain_files(&|name| !unused.contains(name))
    }

    /// Deletes the files that are not `wanted`. One that is in use is deleted after its last use.
    pub fn retain_files(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<()> {
        self.files
            .retain(&|name| wanted(name) || self.usage.claims.lock().contains_key(name))
    }

    fn in_memory(&self, bytes: Vec<u8>) -> io::Result<Stored> {
        let home = self.home(bytes.len() as u64, None);
        Ok((Part::new(Segment::in_memory(bytes)?), home))
    }

    fn in_file(&self, owner: &str, estimate: u64, encode: Encode<'_>) -> io::Result<Stored> {
        if self.is_closed.load(Relaxed) {
            return Err(io::Error::other("the member is shutting down"));
        }
        let number = self.last_number.fetch_add(1, Relaxed) + 1;
        let create = |name: &str| self.files.create_segment(name, estimate, encode);
        let (segment, file) = self.on_disk(owner, number, create)?;
        let home = self.home(segment.bytes(), Some(file));
        Ok((Part::new(segment), home))
    }

    fn on_disk(
        &self,
        owner: &str,
        number: u64,
        open: impl FnOnce(&str) -> io::Result<OpenSegment>,
    ) -> io::Result<(Segment, Arc<NamedFile>)> {
        let claim = FileClaim::new(format!("{owner}.{number}"), self.usage.clone());
        let (len, file) = open(&claim.name)?;
        let file = Arc::new(NamedFile {
            number,
            file,
            is_synced: AtomicBool::new(false),
            _claim: claim,
        });
        Ok((Segment::on_disk(file.clone(), len, &self.cache)?, file))
    }

    fn home(&self, bytes: u64, file: Option<Arc<NamedFile>>) -> Arc<Home> {
        if file.is_none() {
            self.usage.resident_bytes.fetch_add(bytes, Relaxed);
        }
        Arc::new(Home {
            is_claimed: AtomicBool::new(false),
            file,
            bytes,
            usage: self.usage.clone(),
        })
    }
}

impl ReadAt for NamedFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }
}

impl FileClaim {
    fn new(name: String, usage: Arc<Usage>) -> FileClaim {
        *usage.claims.lock().entry(name.clone()).or_default() += 1;
        FileClaim { name, usage }
    }
}

impl Drop for FileClaim {
    fn drop(&mut self) {
        let mut claims = self.usage.claims.lock();
        let count = claims.get_mut(&self.name).expect("this claim is counted");
        *count -= 1;
        if *count == 0 {
            claims.remove(&self.name);
            self.usage
                .unused
                .lock()
                .insert(std::mem::take(&mut self.name));
        }
    }
}

impl Home {
    pub fn file_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |_| self.bytes)
    }

    /// Writes its part to a checkpoint. Only now is its file synced, since most are merged sooner.
    pub fn write(&self, part: &Part, out: &mut dyn Write) -> io::Result<()> {
        if let Some(named) = self.file.as_ref().filter(|it| !it.is_synced.load(Relaxed)) {
            named.file.sync()?;
            named.is_synced.store(true, Relaxed);
        }
        write_u64(out, self.file.as_ref().map_or(0, |it| it.number))?;
        (part.segment().resident()).map_or(Ok(()), |it| write_bytes(out, it))?;
        write_bytes(out, &part.removals())
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if self.file.is_none() {
            self.usage.resident_bytes.fetch_sub(self.bytes, Relaxed);
        }
    }
}
