//! A model of the storage engine: versioned maps in memory that live as long as the machine, know which of their
//! versions are durable, and lose the others when the process dies.
//!
//! Stands for `LsmEngine`: what `rotate` seals becomes durable later, when the world says so. Engines are known by their
//! directory, whose existence on the simulated disk decides whether there is one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Disk, SimulatedDisk};
use storage_engine::{
    Batch, BulkLoad, Callbacks, Engine, EngineStats, Engines, RangeIterator, Readers, Slice,
    StorageFault, TableFormat, Version, VersionedMap,
};

use super::SimulatedEngines;

/// What an entry costs beside its bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// Version of bulk-loaded entries, as in the engine of production.
const BULK_VERSION: Version = 1;

/// The engines of one machine; clones share them.
#[derive(Clone)]
pub(super) struct ModelEngines {
    disk: SimulatedDisk,
    memtable_bytes: u64,
    engines: Arc<Mutex<BTreeMap<PathBuf, Arc<Mutex<Content>>>>>,
}

#[derive(Default)]
struct Content {
    keys: VersionedMap,
    durable_version: Option<Version>,
    memtable_bytes: u64,
    /// Sealed and not durable, each known by the version it ends with.
    sealed: VecDeque<Version>,
    flushes: u64,
    /// Reads of keys whose hash ends with this fail: the block they are in is damaged.
    damaged: Option<u64>,
    callbacks: Option<Arc<Callbacks>>,
    /// The last flush found the disk full.
    full: bool,
}

impl ModelEngines {
    /// No engines yet. They want rotation once `memtable_bytes` are written.
    pub fn new(disk: SimulatedDisk, memtable_bytes: u64) -> Self {
        ModelEngines {
            disk,
            memtable_bytes,
            engines: Arc::default(),
        }
    }

    fn content(&self, dir: &Path) -> Result<Arc<Mutex<Content>>, StorageFault> {
        let io = |source| StorageFault::Io {
            dir: dir.to_owned(),
            action: "open",
            source,
        };
        let mut engines = self.engines.lock();
        if !self.disk.exists(dir).map_err(io)? {
            engines.remove(dir);
            self.disk.create_dir_all(dir).map_err(io)?;
        }
        Ok(engines.entry(dir.to_owned()).or_default().clone())
    }
}

impl SimulatedEngines for ModelEngines {
    fn kill_process(&self) {
        for content in self.engines.lock().values() {
            content.lock().crash();
        }
    }

    fn with_work(&self) -> Option<PathBuf> {
        let engines = self.engines.lock();
        let waiting = |(path, content): (&PathBuf, &Arc<Mutex<Content>>)| {
            (!content.lock().sealed.is_empty()).then(|| path.clone())
        };
        engines.iter().find_map(waiting)
    }

    fn work(&self, dir: &Path) {
        let Some(content) = self.engines.lock().get(dir).cloned() else {
            return;
        };
        let has_space = self.disk.has_space_for(self.memtable_bytes);
        let (next, callbacks) = {
            let content = content.lock();
            (content.sealed.front().copied(), content.callbacks.clone())
        };
        if let (Some(version), Some(callbacks), true) = (next, callbacks, has_space) {
            (callbacks.on_flushing)(version);
        }
        let (flushed, changed, callbacks) = {
            let mut content = content.lock();
            let flushed = content.sealed.pop_front_if(|_| has_space);
            if let Some(version) = flushed {
                content.durable_version = Some(version);
                content.flushes += 1;
            }
            let full = !has_space && !content.sealed.is_empty();
            let changed = std::mem::replace(&mut content.full, full) != full;
            (flushed, changed.then_some(full), content.callbacks.clone())
        };
        if let Some(callbacks) = callbacks {
            if let Some(full) = changed {
                (callbacks.on_full)(full.then_some("a flush found the disk full"));
            }
            if let Some(version) = flushed {
                (callbacks.on_flushed)(version);
            }
        }
    }

    /// From now on one in 16 keys of every engine cannot be read.
    fn corrupt(&self, which: u64) -> bool {
        for content in self.engines.lock().values() {
            content.lock().damaged = Some(which % 16);
        }
        true
    }
}

impl Engines for ModelEngines {
    fn open(&self, dir: &Path, callbacks: Callbacks) -> Result<Arc<dyn Engine>, StorageFault> {
        let content = self.content(dir)?;
        if content.lock().damaged.is_some() {
            return Err(StorageFault::Damaged {
                dir: dir.to_owned(),
                action: "open",
                detail: "a table whose checksum is wrong".to_owned(),
            });
        }
        content.lock().callbacks = Some(Arc::new(callbacks));
        Ok(Arc::new(ModelEngine {
            disk: self.disk.clone(),
            dir: dir.to_owned(),
            memtable_bytes_max: self.memtable_bytes,
            content,
        }))
    }

    fn bulk_loader(&self, dir: &Path, _: TableFormat) -> Result<Box<dyn BulkLoad>, StorageFault> {
        self.engines.lock().remove(dir);
        self.content(dir)?;
        Ok(Box::new(ModelLoad {
            dir: dir.to_owned(),
            engines: self.clone(),
            entries: Vec::new(),
        }))
    }

    fn verify(&self, _dir: &Path) -> Result<(), StorageFault> {
        Ok(())
    }
}

struct ModelLoad {
    dir: PathBuf,
    engines: ModelEngines,
    entries: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl BulkLoad for ModelLoad {
    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageFault> {
        if self
            .entries
            .last()
            .is_some_and(|(last, _)| &last[..] >= key)
        {
            return Err(StorageFault::BulkLoad {
                dir: self.dir.clone(),
                detail: "keys do not ascend",
            });
        }
        self.entries.push((key.to_vec(), Some(value.to_vec())));
        Ok(())
    }

    fn finish(self: Box<Self>, version: Version) -> Result<(), StorageFault> {
        let mut keys = VersionedMap::default();
        keys.write(BULK_VERSION.min(version), &self.entries);
        keys.write(version, &[]);
        let content = Content {
            keys,
            durable_version: Some(version),
            ..Content::default()
        };
        let content = Arc::new(Mutex::new(content));
        self.engines.engines.lock().insert(self.dir, content);
        Ok(())
    }
}

/// An open engine.
struct ModelEngine {
    disk: SimulatedDisk,
    dir: PathBuf,
    memtable_bytes_max: u64,
    content: Arc<Mutex<Content>>,
}

impl Content {
    fn crash(&mut self) {
        self.keys.roll_back(self.durable_version);
        self.memtable_bytes = 0;
        self.sealed.clear();
        self.callbacks = None;
        self.full = false;
    }

    fn check(&self, dir: &Path, action: &'static str, key: &[u8]) -> Result<(), StorageFault> {
        let Some(which) = self.damaged else {
            return Ok(());
        };
        let hash = key
            .iter()
            .fold(0_u64, |hash, byte| (hash * 31 + u64::from(*byte)) % 65_521);
        match hash % 16 == which {
            true => Err(StorageFault::Damaged {
                dir: dir.to_owned(),
                action,
                detail: "a block whose checksum is wrong".to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// The keys, for a write of `bytes` at `version`.
    fn keys_to_write(&mut self, version: Version, bytes: u64) -> &mut VersionedMap {
        assert!(version > 0, "log indexes start at 1");
        assert!(
            self.sealed.back().is_none_or(|sealed| *sealed < version),
            "what is sealed is not written any more"
        );
        self.memtable_bytes += bytes;
        let durable = self.durable_version.unwrap_or(0);
        self.keys.set_restart_version(durable);
        &mut self.keys
    }
}

impl Engine for ModelEngine {
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        let content = self.content.lock();
        content.check(&self.dir, "get", key)?;
        Ok(content.keys.get(key, as_of))
    }

    fn written_at(&self, key: &[u8], as_of: Version) -> Result<Option<Version>, StorageFault> {
        Ok(self.content.lock().keys.written_at(key, as_of))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator {
        Box::new(Range {
            dir: self.dir.clone(),
            content: self.content.clone(),
            from: from.map(<[u8]>::to_vec),
            to: to.map(<[u8]>::to_vec),
            as_of,
        })
    }

    fn write(&self, version: Version, batch: &Batch) {
        let mut bytes = 0;
        for (key, value) in batch {
            let len = key.len() + value.as_ref().map_or(0, Vec::len);
            bytes += ENTRY_OVERHEAD_BYTES + len as u64;
        }
        let mut content = self.content.lock();
        content.keys_to_write(version, bytes).write(version, batch);
    }

    fn durable_version(&self) -> Option<Version> {
        self.content.lock().durable_version
    }

    fn memtable_bytes(&self) -> u64 {
        self.content.lock().memtable_bytes
    }

    fn wants_rotation(&self) -> bool {
        self.memtable_bytes() >= self.memtable_bytes_max
    }

    fn rotate(&self) {
        let mut content = self.content.lock();
        if content.memtable_bytes == 0 {
            return;
        }
        content.memtable_bytes = 0;
        let version = content.keys.last_version().expect("something was written");
        content.sealed.push_back(version);
    }

    fn flush_all(&self) -> Result<(), StorageFault> {
        self.rotate();
        if !self.disk.has_space_for(self.memtable_bytes_max) {
            return Err(StorageFault::DiskFull {
                what: "a flush found the disk full".to_owned(),
            });
        }
        let mut content = self.content.lock();
        if let Some(last) = content.sealed.back().copied() {
            content.durable_version = Some(last);
        }
        content.sealed.clear();
        Ok(())
    }

    fn delete_prefix(&self, version: Version, prefix: &[u8]) {
        let mut content = self.content.lock();
        let keys = content.keys_to_write(version, ENTRY_OVERHEAD_BYTES);
        keys.delete_prefix(version, prefix);
    }

    fn set_readers(&self, readers: Readers) {
        self.content.lock().keys.set_readers(readers);
    }

    fn stats(&self) -> EngineStats {
        let content = self.content.lock();
        EngineStats {
            memtable_bytes: content.memtable_bytes,
            sealed_memtables: content.sealed.len() as u64,
            flushes: content.flushes,
            durable_version: content.durable_version,
            ..EngineStats::default()
        }
    }
}

/// Looks each next entry up when it is asked for: most scans end early.
struct Range {
    dir: PathBuf,
    content: Arc<Mutex<Content>>,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    as_of: Version,
}

impl Range {
    fn take(&mut self, last: bool) -> Option<Result<(Slice, Slice), StorageFault>> {
        let content = self.content.lock();
        let found = {
            let from = self.from.as_ref().map(Vec::as_slice);
            let to = self.to.as_ref().map(Vec::as_slice);
            let mut entries = content.keys.range(from, to, self.as_of);
            match last {
                false => entries.next(),
                true => entries.next_back(),
            }
        };
        let Some((key, value)) = found else {
            self.to = Bound::Excluded(Vec::new());
            self.from = Bound::Included(Vec::new());
            return None;
        };
        if let Err(fault) = content.check(&self.dir, "scan", &key) {
            self.to = Bound::Excluded(Vec::new());
            self.from = Bound::Included(Vec::new());
            return Some(Err(fault));
        }
        match last {
            false => self.from = Bound::Excluded(key.to_vec()),
            true => self.to = Bound::Excluded(key.to_vec()),
        }
        Some(Ok((key, value)))
    }
}

impl Iterator for Range {
    type Item = Result<(Slice, Slice), StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take(false)
    }
}

impl DoubleEndedIterator for Range {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take(true)
    }
}
