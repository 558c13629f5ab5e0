//! Preallocates the next segment, and recycles or deletes freed ones, in the background.
//!
//! The writer blocks only if it needs a segment that is not ready. It then waits for at most one
//! short step, and finishes the work itself. Freed segments are processed one at a time, oldest
//! first.
//!
//! The writer and the background thread exchange work through [`Handover`], whose lock is never
//! held during I/O. Only the lock of [`FreeSegments`] is held during I/O.
//!
//! A *spare* is a file that is kept for reuse as a segment. The *reserve* is the one spare that is
//! kept in case the disk fills up.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use encryption::{KeyId, Keys};
use parking_lot::{Mutex, MutexGuard};
use platform::Disk;

use crate::reader::SegmentFile;
use crate::segment::{FreeSegments, Growth, PreparedSegment, path};
use crate::{Options, WalError};

/// Allocates and recycles a log's segments, for use by one background thread.
pub struct BackgroundAllocator<D: Disk> {
    allocator: Arc<SegmentAllocator<D>>,
}

/// Segment files without records, shared by the writer and the background thread.
pub(crate) struct SegmentAllocator<D: Disk> {
    dir: PathBuf,
    keys: Keys,
    growth: Growth<D>,
    handover: Mutex<Handover<D>>,
    free: Mutex<FreeSegments<D>>,
}

/// The readers' view of a [`SegmentAllocator`].
pub(crate) trait FreeFiles: Send + Sync {
    /// Adds the size of each file that is not erased to the data key of its contents.
    fn add_bytes_by_key(&self, bytes: &mut BTreeMap<KeyId, u64>);

    /// See [`crate::WalReader::unallocated_bytes`].
    fn unallocated_bytes(&self) -> u64;
}

/// The writer's requests to the allocator, and their results.
struct Handover<D: Disk> {
    /// The last segment that the writer has taken since the log was opened.
    taken: Option<u64>,
    /// The segment to preallocate next.
    wanted: Option<u64>,
    /// Whether the writer has requested a reserve.
    reserve_wanted: bool,
    has_reserve: bool,
    prepared: Option<PreparedSegment<D::File>>,
    /// The freed segments that await recycling or deletion, by sequence number, oldest first.
    freed: VecDeque<(u64, SegmentFile)>,
    /// Bytes of the spares on disk.
    spare_bytes: u64,
    /// See [`FreeSegments::lacking_bytes`].
    lacking_bytes: u64,
    /// Bytes of the spares that are not erased, and of the freed segment being processed.
    spare_bytes_by_key: BTreeMap<KeyId, u64>,
}

impl<D: Disk> Handover<D> {
    fn count_spares(&mut self, free: &FreeSegments<D>) {
        self.spare_bytes = free.bytes();
        self.lacking_bytes = free.lacking_bytes();
        self.spare_bytes_by_key = free.bytes_by_key();
        self.has_reserve = free.has_reserve();
    }

    fn prepared_and_freed_bytes(&self) -> u64 {
        let prepared = self.prepared.as_ref().map_or(0, |prepared| prepared.len);
        let freed: u64 = self.freed.iter().map(|(_, file)| file.len).sum();
        prepared + freed
    }

    /// The preallocated segment, if it must be erased before it is used.
    fn old_prepared(&self, keys: &Keys) -> Option<&PreparedSegment<D::File>> {
        self.prepared.as_ref().filter(|it| it.remains.are_old(keys))
    }
}

impl<D: Disk> FreeFiles for SegmentAllocator<D> {
    fn add_bytes_by_key(&self, bytes: &mut BTreeMap<KeyId, u64>) {
        let handover = self.handover.lock();
        let freed = handover.freed.iter().map(|(_, file)| (file.key, file.len));
        let prepared = handover.prepared.as_ref();
        let prepared = prepared.and_then(|it| Some((it.remains.key?, it.len)));
        let spares = handover.spare_bytes_by_key.clone();
        for (key, len) in freed.chain(prepared).chain(spares) {
            *bytes.entry(key).or_default() += len;
        }
    }

    fn unallocated_bytes(&self) -> u64 {
        let handover = self.handover.lock();
        (handover.lacking_bytes).saturating_sub(handover.prepared_and_freed_bytes())
    }
}

impl<D: Disk> BackgroundAllocator<D> {
    pub(crate) fn new(allocator: Arc<SegmentAllocator<D>>) -> Self {
        Self { allocator }
    }

    /// Performs one short step, and returns whether more work remains. After [`WalError::DiskFull`]
    /// the log still has its reserve, if one was allocated; retry later.
    pub fn step(&self) -> Result<bool, WalError> {
        self.allocator.step()
    }
}

impl<D: Disk> SegmentAllocator<D> {
    /// Adopts the directory's spares, and a preallocated segment found by recovery.
    pub fn open(
        disk: D,
        dir: &std::path::Path,
        options: &Options,
        prepared: Option<PreparedSegment<D::File>>,
    ) -> Result<Arc<Self>, WalError> {
        let free = FreeSegments::open(disk.clone(), dir, options)?;
        let handover = Handover {
            taken: None,
            wanted: None,
            reserve_wanted: false,
            has_reserve: free.has_reserve(),
            prepared,
            freed: VecDeque::new(),
            spare_bytes: free.bytes(),
            lacking_bytes: free.lacking_bytes(),
            spare_bytes_by_key: free.bytes_by_key(),
        };
        Ok(Arc::new(Self {
            dir: dir.to_path_buf(),
            keys: options.keys.clone(),
            growth: Growth::new(disk, dir, options),
            handover: Mutex::new(handover),
            free: Mutex::new(free),
        }))
    }

    /// Queues a freed segment for recycling or deletion.
    pub fn put_freed(&self, sequence: u64, file: SegmentFile) {
        let freed = &mut self.handover.lock().freed;
        // Segments must be removed oldest first. Otherwise a crash could leave a gap, which
        // recovery reports as corruption.
        assert!(
            freed.back().is_none_or(|(newest, _)| *newest < sequence),
            "WAL segment {sequence} is freed after a newer one"
        );
        freed.push_back((sequence, file));
    }

    /// Requests the preallocation of segment `sequence`.
    pub fn want(&self, sequence: u64) {
        let mut handover = self.handover.lock();
        if handover.prepared.is_none() {
            handover.wanted = Some(sequence);
        }
    }

    /// Requests a reserve segment for a full disk.
    pub fn want_reserve(&self) {
        self.handover.lock().reserve_wanted = true;
    }

    pub fn has_work(&self) -> bool {
        let handover = self.handover.lock();
        let lacks_reserve = handover.reserve_wanted && !handover.has_reserve;
        let mut spare_keys = handover.spare_bytes_by_key.keys();
        let has_old_remains = self.keys.is_enabled()
            && (handover.old_prepared(&self.keys).is_some()
                || spare_keys.any(|key| *key != self.keys.active()));
        handover.wanted.is_some() || !handover.freed.is_empty() || lacks_reserve || has_old_remains
    }

    /// Deletes the spares beyond the reserve, and a partly prepared file.
    pub fn give_back(&self) -> Result<(), WalError> {
        let mut free = self.free.lock();
        free.give_back()?;
        self.handover.lock().count_spares(&free);
        Ok(())
    }

    /// The disk usage of preallocated, freed and spare segments.
    pub fn bytes(&self) -> u64 {
        let handover = self.handover.lock();
        handover.prepared_and_freed_bytes() + handover.spare_bytes
    }

    /// Performs one short step, and returns whether more work remains.
    pub fn step(&self) -> Result<bool, WalError> {
        let mut free = self.free.lock();
        self.step_with(&mut free, None)?;
        // Unlock fairly, so that a background thread that relocks at once cannot starve the writer.
        MutexGuard::unlock_fair(free);
        Ok(self.has_work())
    }

    /// Performs one step. Preallocating the requested segment has priority, because the writer may
    /// be waiting for it. A freed segment is processed first only if there is no spare, since
    /// recycling it may satisfy the request.
    fn step_with(
        &self,
        free: &mut FreeSegments<D>,
        waiting_bytes: Option<u64>,
    ) -> Result<(), WalError> {
        if self.erase_prepared(waiting_bytes.is_some())? {
            return Ok(());
        }
        let (wanted, freed, reserve_wanted) = {
            let mut handover = self.handover.lock();
            // Preallocation renames a file into place, which would replace a segment in use.
            if let (Some(wanted), Some(taken)) = (handover.wanted, handover.taken) {
                assert!(
                    wanted > taken,
                    "WAL segment {wanted} would be preallocated, but {taken} is in use"
                );
            }
            let may_recycle = handover.wanted.is_none() || !free.has_spare();
            let freed = if may_recycle {
                handover.freed.pop_front()
            } else {
                None
            };
            if let Some((_, file)) = &freed {
                *handover.spare_bytes_by_key.entry(file.key).or_default() += file.len;
            }
            (handover.wanted, freed, handover.reserve_wanted)
        };
        let mut made = None;
        if let Some((sequence, mut segment)) = freed {
            // A freed segment gets no new readers, but recycling it would overwrite bytes that an
            // existing reader may still need.
            let reusable = Arc::get_mut(&mut segment.file).is_some();
            if !reusable {
                let path = path(&self.dir, sequence);
                segment
                    .file
                    .keep_open()
                    .map_err(WalError::io("open", &path))?;
            }
            free.put_freed(sequence, segment.len, segment.key, reusable)?;
        } else if let Some(sequence) = wanted {
            made = free.step(sequence, waiting_bytes)?;
        } else if reserve_wanted && !free.has_reserve() {
            free.step_reserve()?;
        } else {
            free.step_erase(false)?;
        }
        let mut handover = self.handover.lock();
        handover.count_spares(free);
        if made.is_some() {
            handover.prepared = made;
            handover.wanted = None;
        }
        Ok(())
    }

    /// Performs one step of erasing the preallocated segment; returns false if it needs none. The
    /// writer does not take the segment meanwhile, because an old key never becomes active again.
    fn erase_prepared(&self, is_awaited: bool) -> Result<bool, WalError> {
        let handover = self.handover.lock();
        let Some(old) = handover.old_prepared(&self.keys) else {
            return Ok(false);
        };
        let (file, remains) = (Arc::clone(&old.file), old.remains);
        let path = path(&self.dir, old.sequence);
        drop(handover);
        let remains = remains.erase(&*file, &path, is_awaited)?;
        let mut handover = self.handover.lock();
        handover
            .prepared
            .as_mut()
            .expect("it was not taken")
            .remains = remains;
        Ok(true)
    }

    /// Makes segment `sequence` longer, for a batch that does not fit.
    pub fn extend(&self, file: &D::File, sequence: u64, len: u64) -> Result<(), WalError> {
        self.growth.extend(file, &path(&self.dir, sequence), len)
    }

    /// Returns segment `sequence`, at least `bytes` long, preparing it synchronously if necessary.
    pub fn take(&self, sequence: u64, bytes: u64) -> Result<PreparedSegment<D::File>, WalError> {
        let mut prepared = match self.take_prepared() {
            Some(prepared) => prepared,
            None => self.make(sequence, bytes)?,
        };
        assert_eq!(prepared.sequence, sequence, "segments are used in order");
        if prepared.len < bytes {
            if let Err(error) = self.extend(&prepared.file, sequence, bytes) {
                // Keep the segment for a retry, when there may be space to extend it.
                self.handover.lock().prepared = Some(prepared);
                return Err(error);
            }
            prepared.len = bytes;
        }
        self.handover.lock().taken = Some(sequence);
        Ok(prepared)
    }

    fn take_prepared(&self) -> Option<PreparedSegment<D::File>> {
        let prepared = &mut self.handover.lock().prepared;
        prepared.take_if(|it| !it.remains.are_old(&self.keys))
    }

    fn make(&self, sequence: u64, bytes: u64) -> Result<PreparedSegment<D::File>, WalError> {
        let mut free = self.free.lock();
        self.want(sequence);
        loop {
            // The background thread may have finished the segment while this thread waited for the
            // lock.
            if let Some(prepared) = self.take_prepared() {
                return Ok(prepared);
            }
            self.step_with(&mut free, Some(bytes))?;
        }
    }
}
