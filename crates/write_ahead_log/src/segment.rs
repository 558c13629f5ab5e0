//! Segment file names, preallocation and recycling.
//!
//! The files in `wal/` are:
//! - `<sequence>.wal`: a segment with records, or the preallocated next segment, which has no valid
//!   header for its sequence number yet.
//! - `spare-<sequence>.wal`: a *spare*, a freed segment that awaits reuse.
//! - `spare-reserve.wal`: the *reserve*, a spare that was allocated in case the disk fills up.
//! - `prepare.tmp`: a new file that is being filled with zeros.
//! - `damaged-<sequence>.wal`: a corrupt segment, quarantined for inspection. Later copies with the
//!   same sequence number end in `.2.wal`, `.3.wal` and so on.
//!
//! A recycled file keeps the records of its earlier use until they are overwritten. If their data
//! key is not the active one, the file is first filled with zeros in place, which keeps its disk
//! space. So a file never holds data under two keys.
//!
//! A full disk ([`WalError::DiskFull`]) is normally detected here. The operation can be retried,
//! because no file with records was touched.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encryption::{KeyId, Keys};
use platform::{Disk, DiskFile, FilePool, OpenOptions};

use crate::{Options, WalError};

const PREPARING: &str = "prepare.tmp";
const SPARE_PREFIX: &str = "spare-";
const DAMAGED_PREFIX: &str = "damaged-";
const SUFFIX: &str = ".wal";
/// The maximum number of freed segments kept for reuse; further ones are deleted.
const SPARES_MAX: usize = 4;
/// The number of spares kept in addition to the preallocated next segment. On a full disk, these
/// spares and the rest of the current segment take the writes in flight and Raft's votes; 16 MiB
/// fit 100,000 votes.
const RESERVE_SEGMENTS: usize = 1;
/// The file name of a newly allocated reserve.
const RESERVE: &str = "spare-reserve.wal";
/// The bytes zeroed by one step of preallocation, limited so that a step stays short.
const STEP_BYTES: u64 = 256 << 10;
/// The length of a log's first segment. Each further segment is four times as long, up to the
/// configured length.
const FIRST_SEGMENT_BYTES: u64 = 1 << 20;

pub(crate) const READ_WRITE: OpenOptions = OpenOptions {
    create: false,
    create_new: false,
    write: true,
};

pub(crate) fn path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:016}{SUFFIX}"))
}

/// The quarantine path of a corrupt segment.
pub(crate) fn damaged_path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{DAMAGED_PREFIX}{sequence:016}{SUFFIX}"))
}

/// The sequence number in a segment's file name; `None` for other names.
pub(crate) fn sequence(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let plain = digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_digit());
    plain.then(|| digits.parse().ok()).flatten()
}

fn is_spare(name: &str) -> bool {
    name == RESERVE || name.strip_prefix(SPARE_PREFIX).and_then(sequence).is_some()
}

/// The records that an earlier use has left in a file.
#[derive(Clone, Copy)]
pub(crate) struct Remains {
    /// The records' data key; `None` if the file has only zeros.
    pub key: Option<KeyId>,
    /// The length of the prefix that is already erased.
    erased_bytes: u64,
}

impl Remains {
    fn under(key: Option<KeyId>) -> Self {
        Self {
            key,
            erased_bytes: 0,
        }
    }

    /// The remains in a file from an earlier run. They count for the oldest key, because the header
    /// that names their key may be erased already.
    pub fn unknown(keys: &Keys) -> Self {
        Self::under(Some(keys.oldest()))
    }

    /// Whether the file must be erased before it is used.
    pub fn are_old(self, keys: &Keys) -> bool {
        self.key.is_some_and(|key| key != keys.active())
    }

    /// Durably erases one step's worth of `file`, or the rest if a batch is waiting for it.
    pub fn erase(
        self,
        file: &impl DiskFile,
        path: &Path,
        is_awaited: bool,
    ) -> Result<Self, WalError> {
        let len = file.len().map_err(WalError::io("measure", path))?;
        let step_bytes = if is_awaited { len } else { STEP_BYTES };
        let end = (self.erased_bytes + step_bytes).min(len);
        let zeros = vec![0; STEP_BYTES.min(len) as usize];
        for offset in (self.erased_bytes..end).step_by(STEP_BYTES as usize) {
            let count = STEP_BYTES.min(end - offset) as usize;
            file.write_all_at(&zeros[..count], offset)
                .map_err(WalError::io_or_disk_full("write", path))?;
        }
        file.sync_data().map_err(WalError::io("sync", path))?;
        Ok(Self {
            key: self.key.filter(|_| end < len),
            erased_bytes: end,
        })
    }
}

struct Spare {
    path: PathBuf,
    remains: Remains,
}

/// A preallocated segment under its final name.
pub(crate) struct PreparedSegment<F> {
    pub sequence: u64,
    pub file: Arc<F>,
    pub len: u64,
    pub remains: Remains,
}

/// The segment files that hold no records: the spares and the file being zeroed.
pub(crate) struct FreeSegments<D: Disk> {
    disk: D,
    dir: PathBuf,
    segment_bytes: u64,
    growth: Growth<D>,
    /// The file being zeroed, and its length.
    preparing: Option<(D::File, u64)>,
    spares: Vec<Spare>,
    keys: Keys,
}

impl<D: Disk> FreeSegments<D> {
    /// Adopts the directory's spares, and deletes unusable and partly prepared files.
    pub fn open(disk: D, dir: &Path, options: &Options) -> Result<Self, WalError> {
        let mut spares = Vec::new();
        for entry in disk.list(dir).map_err(WalError::io("list", dir))? {
            let path = dir.join(&entry.name);
            let useful = entry.len == options.segment_bytes && spares.len() < SPARES_MAX;
            if is_spare(&entry.name) && useful {
                let remains = Remains::unknown(&options.keys);
                spares.push(Spare { path, remains });
            } else if is_spare(&entry.name) || entry.name == PREPARING {
                disk.remove_file(&path)
                    .map_err(WalError::io("remove", &path))?;
            }
        }
        Ok(Self {
            growth: Growth::new(disk.clone(), dir, options),
            disk,
            dir: dir.to_path_buf(),
            segment_bytes: options.segment_bytes,
            preparing: None,
            spares,
            keys: options.keys.clone(),
        })
    }

    /// Whether a freed segment waits for reuse.
    pub fn has_spare(&self) -> bool {
        !self.spares.is_empty()
    }

    /// Bytes of the spares on disk.
    pub fn bytes(&self) -> u64 {
        self.spares.len() as u64 * self.segment_bytes
    }

    /// Bytes that the next segment and the reserve need beyond the spares and the file being zeroed.
    pub fn lacking_bytes(&self) -> u64 {
        let zeroed = self.preparing.as_ref().map_or(0, |(_, len)| *len);
        let wanted = (1 + RESERVE_SEGMENTS as u64) * self.segment_bytes;
        wanted.saturating_sub(self.bytes() + zeroed)
    }

    /// Bytes of the spares that are not erased, by the data key of their remains.
    pub fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        let mut bytes = BTreeMap::new();
        for key in self.spares.iter().filter_map(|spare| spare.remains.key) {
            *bytes.entry(key).or_default() += self.segment_bytes;
        }
        bytes
    }

    /// Whether a spare is available for a full disk.
    pub fn has_reserve(&self) -> bool {
        self.spares.len() >= RESERVE_SEGMENTS
    }

    /// Performs one short step of preparing segment `sequence`, and returns it once it is ready.
    /// If a batch of `waiting_bytes` needs it now, this is the last step.
    pub fn step(
        &mut self,
        sequence: u64,
        waiting_bytes: Option<u64>,
    ) -> Result<Option<PreparedSegment<D::File>>, WalError> {
        let is_usable = |spare: &Spare| !spare.remains.are_old(&self.keys);
        if let Some(place) = self.spares.iter().rposition(is_usable) {
            let spare = &self.spares[place];
            let prepared = self.name(&spare.path, sequence, spare.remains)?;
            self.spares.remove(place);
            return Ok(Some(prepared));
        }
        if self.has_spare() {
            return self.step_erase(waiting_bytes.is_some()).map(|()| None);
        }
        let doublings = 2 * sequence.saturating_sub(1).min(16);
        let len = (FIRST_SEGMENT_BYTES << doublings).min(self.segment_bytes);
        match self.zero(len, waiting_bytes)? {
            Some(zeroed) => self.name(&zeroed, sequence, Remains::under(None)).map(Some),
            None => Ok(None),
        }
    }

    /// Performs one step of erasing a spare whose remains are under an old key, if there is one.
    pub fn step_erase(&mut self, is_awaited: bool) -> Result<(), WalError> {
        let mut spares = self.spares.iter_mut();
        if let Some(Spare { path, remains }) = spares.find(|it| it.remains.are_old(&self.keys)) {
            let file = self.disk.open(path, READ_WRITE);
            let file = file.map_err(WalError::io("open", path))?;
            *remains = remains.erase(&file, path, is_awaited)?;
        }
        Ok(())
    }

    /// Performs one short step of allocating a reserve. There must be none.
    pub fn step_reserve(&mut self) -> Result<(), WalError> {
        let Some(zeroed) = self.zero(self.segment_bytes, None)? else {
            return Ok(());
        };
        let spare = self.dir.join(RESERVE);
        self.disk
            .rename(&zeroed, &spare)
            .map_err(WalError::io_or_disk_full("rename", &zeroed))?;
        self.disk
            .sync_dir(&self.dir)
            .map_err(WalError::io("sync", &self.dir))?;
        self.spares.push(Spare {
            path: spare,
            remains: Remains::under(None),
        });
        Ok(())
    }

    /// Deletes the files beyond the reserve, to free disk space.
    pub fn give_back(&mut self) -> Result<(), WalError> {
        if !self.has_reserve() {
            return Ok(());
        }
        let excess = self.spares.drain(RESERVE_SEGMENTS..);
        let mut paths: Vec<PathBuf> = excess.map(|spare| spare.path).collect();
        // A spare has taken the place of the partly zeroed file.
        let temporary = self.dir.join(PREPARING);
        let exists = self.disk.exists(&temporary);
        if exists.map_err(WalError::io("find", &temporary))? {
            self.preparing = None;
            paths.push(temporary);
        }
        if paths.is_empty() {
            return Ok(());
        }
        for path in paths {
            self.disk
                .remove_file(&path)
                .map_err(WalError::io("remove", &path))?;
        }
        self.disk
            .sync_dir(&self.dir)
            .map_err(WalError::io("sync", &self.dir))
    }

    /// Writes one step's worth of zeros to `prepare.tmp`. Returns the file's path once it is at
    /// least `len` bytes long.
    fn zero(&mut self, len: u64, waiting_bytes: Option<u64>) -> Result<Option<PathBuf>, WalError> {
        let temporary = self.dir.join(PREPARING);
        let file = match self.preparing.take() {
            Some((file, _)) => file,
            None => {
                let create = OpenOptions {
                    create: true,
                    ..READ_WRITE
                };
                let file = self.disk.open(&temporary, create);
                file.map_err(WalError::io_or_disk_full("create", &temporary))?
            }
        };
        let written = file.len().map_err(WalError::io("measure", &temporary))?;
        let next = waiting_bytes.map_or((written + STEP_BYTES).min(len), |_| len);
        self.growth
            .check(&temporary, next.saturating_sub(written))?;
        // The waiting batch is about to overwrite the start of the file.
        let reserved = waiting_bytes.map_or(Ok(()), |bytes| file.reserve(bytes.min(len)));
        reserved
            .and_then(|()| file.allocate(next))
            .map_err(WalError::io_or_disk_full("extend", &temporary))?;
        file.sync_all().map_err(WalError::io("sync", &temporary))?;
        if next < len {
            self.preparing = Some((file, next));
            return Ok(None);
        }
        Ok(Some(temporary))
    }

    fn name(
        &self,
        from: &Path,
        sequence: u64,
        remains: Remains,
    ) -> Result<PreparedSegment<D::File>, WalError> {
        let path = path(&self.dir, sequence);
        self.disk
            .rename(from, &path)
            .map_err(WalError::io_or_disk_full("rename", from))?;
        self.disk
            .sync_dir(&self.dir)
            .map_err(WalError::io("sync", &self.dir))?;
        let file = self
            .disk
            .open_pooled(&path, READ_WRITE, FilePool::Logs)
            .map_err(WalError::io("open", &path))?;
        let len = file.len().map_err(WalError::io("measure", &path))?;
        Ok(PreparedSegment {
            sequence,
            file: Arc::new(file),
            len,
            remains,
        })
    }

    /// Keeps a freed segment as a spare if it is `reusable` (no reader holds it) and another spare
    /// is needed. Otherwise deletes it.
    pub fn put_freed(
        &mut self,
        sequence: u64,
        len: u64,
        key: KeyId,
        reusable: bool,
    ) -> Result<(), WalError> {
        let path = path(&self.dir, sequence);
        if reusable && len == self.segment_bytes && self.spares.len() < SPARES_MAX {
            let spare = self
                .dir
                .join(format!("{SPARE_PREFIX}{sequence:016}{SUFFIX}"));
            self.disk
                .rename(&path, &spare)
                .map_err(WalError::io("rename", &path))?;
            self.spares.push(Spare {
                path: spare,
                remains: Remains::under(Some(key)),
            });
        } else {
            self.disk
                .remove_file(&path)
                .map_err(WalError::io("remove", &path))?;
        }
        // Sync each removal: if a crash kept an older segment but not a newer one, the gap would
        // look like corruption.
        self.disk
            .sync_dir(&self.dir)
            .map_err(WalError::io("sync", &self.dir))
    }
}

/// Limits the growth of the log's files by [`Options::kept_free_bytes`].
pub(crate) struct Growth<D: Disk> {
    disk: D,
    dir: PathBuf,
    kept_free_bytes: u64,
}

impl<D: Disk> Growth<D> {
    pub fn new(disk: D, dir: &Path, options: &Options) -> Self {
        Self {
            disk,
            dir: dir.to_path_buf(),
            kept_free_bytes: options.kept_free_bytes,
        }
    }

    /// Makes a segment `len` bytes long, for a batch that does not fit.
    pub fn extend(&self, file: &D::File, path: &Path, len: u64) -> Result<(), WalError> {
        let old = file.len().map_err(WalError::io("measure", path))?;
        self.check(path, len.saturating_sub(old))?;
        file.reserve(len)
            .map_err(WalError::io_or_disk_full("extend", path))?;
        file.sync_all().map_err(WalError::io("sync", path))
    }

    /// Reports a full disk if `added_bytes` would take the space that must stay free.
    fn check(&self, path: &Path, added_bytes: u64) -> Result<(), WalError> {
        if self.kept_free_bytes == 0 || added_bytes == 0 {
            return Ok(());
        }
        // Some file systems report no size.
        let space = self.disk.space(&self.dir).ok();
        let needed_bytes = added_bytes + self.kept_free_bytes;
        if space.is_some_and(|it| it.total_bytes > 0 && it.available_bytes < needed_bytes) {
            let full = io::ErrorKind::StorageFull.into();
            return Err(WalError::io_or_disk_full("extend", path)(full));
        }
        Ok(())
    }
}
