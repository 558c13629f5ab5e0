//! State shared between the apply thread and the readers.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, RwLock};
use storage_engine::{Engine, StorageFault};

use super::failed_builds::FailedBuilds;
use super::preparations::Preparations;
use super::scan_growth::WatchedScans;
use super::versions::Versions;
use super::write_stamps::WriteStamps;
use crate::catalog::{Catalog, load};
use crate::checksum::Checksum;
use crate::cluster_time::Clock;
use crate::command::Command;
use crate::limits::{INDEX_BUILD_CHUNK_MAX, RECLAIM_KEYS_MAX};

/// The state that is published atomically after every applied entry.
#[derive(Clone)]
pub(crate) struct PublishedState {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) membership: Arc<[u8]>,
    pub(crate) checksum: Option<Checksum>,
    pub(crate) catalog: Arc<Catalog>,
    /// The log index since which `catalog` is unchanged.
    pub(crate) catalog_since: u64,
    pub(crate) clock: Clock,
    pub(crate) reclaim_pending: bool,
}

impl PublishedState {
    pub(super) fn reclaim_command(&self) -> Option<Command> {
        self.reclaim_pending.then_some(Command::Reclaim {
            limit: RECLAIM_KEYS_MAX,
        })
    }
}

pub(crate) struct Shared {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) published: RwLock<PublishedState>,
    pub(crate) versions: Mutex<Versions>,
    /// The last catalog that was loaded as of an earlier log index, while that index is readable.
    /// A snapshot session asks for the same one with each read.
    earlier_catalog: Mutex<Option<(u64, Arc<Catalog>)>>,
    /// The last log index that may have changed users or roles.
    pub(crate) access_since: AtomicU64,
    /// The last log index that may have changed the settings.
    pub(crate) settings_since: AtomicU64,
    pub(crate) write_stamps: WriteStamps,
    pub(crate) failed_builds: Mutex<FailedBuilds>,
    pub(crate) scans: Mutex<WatchedScans>,
    pub(crate) preparations: Preparations,
    /// The last timestamp that this member has filled in, and the applied term at that time.
    pub(crate) last_timestamp: Mutex<Option<(bson::Timestamp, u64)>>,
}

impl Shared {
    pub(crate) fn new(engine: Arc<dyn Engine>, published: PublishedState) -> Self {
        let versions = Versions::new(published.index);
        Shared {
            access_since: AtomicU64::new(published.index),
            settings_since: AtomicU64::new(published.index),
            write_stamps: WriteStamps::new(published.index),
            failed_builds: Mutex::default(),
            earlier_catalog: Mutex::default(),
            scans: Mutex::default(),
            preparations: Preparations::default(),
            last_timestamp: Mutex::default(),
            engine,
            published: RwLock::new(published),
            versions: Mutex::new(versions),
        }
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.published.read().index
    }

    /// The catalog as of `index`, which the caller must keep readable.
    pub(super) fn catalog_at(&self, index: u64) -> Result<Arc<Catalog>, StorageFault> {
        let published = self.published.read();
        if index >= published.catalog_since {
            return Ok(Arc::clone(&published.catalog));
        }
        drop(published);
        if let Some((at, catalog)) = &*self.earlier_catalog.lock()
            && *at == index
        {
            return Ok(Arc::clone(catalog));
        }
        let catalog = Arc::new(load(&*self.engine, index)?);
        let _freed_after_unlock = self
            .earlier_catalog
            .lock()
            .replace((index, Arc::clone(&catalog)));
        Ok(catalog)
    }

    pub(crate) fn readable_since(&self) -> (usize, u64) {
        let versions = self.versions.lock();
        (versions.snapshots(), versions.first_from(0))
    }

    /// Lets the engine drop the versions that neither a snapshot nor the readable window needs.
    /// Called by the apply thread.
    pub(crate) fn slide_window(&self, applied: u64) {
        self.release(|versions| versions.slide(applied));
    }

    /// Changes the set of needed versions, and reports it to the engine.
    pub(super) fn release(&self, change: impl FnOnce(&mut Versions)) {
        let mut versions = self.versions.lock();
        change(&mut versions);
        versions.declare(&*self.engine);
        let _freed_after_unlock = self
            .earlier_catalog
            .lock()
            .take_if(|(at, _)| versions.first_from(*at) != *at);
        drop(versions);
    }

    pub(crate) fn background_command(&self) -> Option<Command> {
        let published = self.published.read();
        let building = published.catalog.building_indexes().next();
        // From command format 7 on (when the checksum starts), reclaiming takes a single entry, so
        // it runs first instead of waiting for an index build that may take hours.
        let reclaims_first = published.reclaim_pending && published.checksum.is_some();
        if let Some((index_id, collection)) = building.filter(|_| !reclaims_first) {
            // `index_id` may identify an index's shadow (see `catalog/shadow.rs`), for which no
            // index is found.
            let index = collection.index_by_id(index_id);
            let complete = index.is_some_and(|it| collection.slowest_build_member(it).is_none());
            return Some(if complete {
                Command::IndexBuildFinish { index_id }
            } else {
                Command::IndexBuildChunk {
                    index_id,
                    limit: INDEX_BUILD_CHUNK_MAX,
                }
            });
        }
        published.reclaim_command()
    }
}
