//! The directory of an engine's table files, and the memory and descriptors that they share.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::{DescriptorBudget, OpenOptions};
use quick_cache::UnitWeighter;
use quick_cache::sync::Cache;
use rustc_hash::FxBuildHasher;

use super::TableId;
use super::cache::BlockCache;
use crate::files::{File, Files};
use crate::lsm::deletion::Deletions;

/// Creates, opens and deletes table files, and owns the block and descriptor caches.
pub(crate) struct TableStore {
    pub files: Arc<dyn Files>,
    /// The engine's directory.
    pub dir: PathBuf,
    pub cache: BlockCache,
    /// The queue of files to delete; if `None`, no file is ever deleted.
    pub deletions: Option<Deletions>,
    descriptors: Cache<TableId, File, UnitWeighter, FxBuildHasher>,
    next_id: AtomicU64,
}

impl TableStore {
    pub fn new(
        files: Arc<dyn Files>,
        dir: &Path,
        cache_bytes: u64,
        deletions: Option<Deletions>,
    ) -> Arc<Self> {
        let open_max = DescriptorBudget::of_process().tables;
        let lifecycle = Default::default();
        Arc::new(Self {
            files,
            dir: dir.to_owned(),
            cache: BlockCache::new(cache_bytes),
            deletions,
            descriptors: Cache::with(
                open_max,
                open_max as u64,
                UnitWeighter,
                FxBuildHasher,
                lifecycle,
            ),
            next_id: AtomicU64::new(0),
        })
    }

    pub fn tables_dir(&self) -> PathBuf {
        self.dir.join("tables")
    }

    pub fn path(&self, id: TableId) -> PathBuf {
        self.tables_dir().join(id.to_string())
    }

    pub fn next_id(&self) -> TableId {
        self.next_id.load(Ordering::Relaxed)
    }

    /// Ensures that new tables get ids of at least `id`.
    pub fn reserve_ids_below(&self, id: TableId) {
        self.next_id.fetch_max(id, Ordering::Relaxed);
    }

    /// Syncs the directory entries of new tables.
    pub fn sync_names(&self) -> io::Result<()> {
        self.files.sync_directory(&self.tables_dir())
    }

    /// Opens a table for reading, bypassing the descriptor cache.
    pub fn open(&self, id: TableId) -> io::Result<File> {
        self.files.open_file(&self.path(id), OpenOptions::default())
    }

    pub(super) fn create(&self) -> io::Result<(TableId, File)> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let options = OpenOptions {
            create_new: true,
            ..OpenOptions::default()
        };
        Ok((id, self.files.open_file(&self.path(id), options)?))
    }

    pub(super) fn descriptor(&self, id: TableId) -> io::Result<File> {
        if let Some(file) = self.descriptors.get(&id) {
            return Ok(file);
        }
        let file = self.open(id)?;
        self.descriptors.insert(id, Arc::clone(&file));
        Ok(file)
    }

    pub(super) fn delete(&self, id: TableId) {
        self.descriptors.remove(&id);
        self.cache.note_deleted(id);
        if let Some(deletions) = &self.deletions {
            deletions.delete(&*self.files, &self.path(id));
        }
    }
}
