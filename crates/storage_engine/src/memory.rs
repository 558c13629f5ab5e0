//! An engine backed by an ordered map: the reference model for tests, and an engine for
//! simulations. Writes count as durable as soon as `rotate` is called.

use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::derived::{DerivedCache, SmallCache};
use crate::engine::{Batch, Engine, EngineStats, RangeIterator, Version};
use crate::{Readers, Slice, StorageFault, TableFormat, VersionedMap};

/// The fixed size charged per entry, in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: u64 = 64;
const MEMTABLE_BYTES: u64 = 16 << 20;

/// An engine in memory.
#[derive(Debug, Default)]
pub struct MemoryEngine {
    state: RwLock<State>,
    memtable_bytes: AtomicU64,
    derived: SmallCache,
}

#[derive(Debug, Default)]
struct State {
    keys: VersionedMap,
    durable_version: Option<Version>,
    is_upgraded: bool,
}

impl MemoryEngine {
    /// An empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    /// The format that an engine with files would write.
    pub fn table_format(&self) -> TableFormat {
        if self.state.read().is_upgraded {
            TableFormat::Current
        } else {
            TableFormat::Legacy
        }
    }
}

impl Engine for MemoryEngine {
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        Ok(self.state.read().keys.get(key, as_of))
    }

    fn derived_cache(&self) -> Option<&dyn DerivedCache> {
        Some(&self.derived)
    }

    fn written_at(&self, key: &[u8], as_of: Version) -> Result<Option<Version>, StorageFault> {
        Ok(self.state.read().keys.written_at(key, as_of))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator {
        let state = self.state.read();
        let found: Vec<_> = state.keys.range(from, to, as_of).map(Ok).collect();
        Box::new(found.into_iter())
    }

    fn write(&self, version: Version, batch: &Batch) {
        self.state.write().keys.write(version, batch);
        let lengths = batch
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        let bytes = lengths.map(|len| ENTRY_OVERHEAD_BYTES + len as u64).sum();
        self.memtable_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn durable_version(&self) -> Option<Version> {
        self.state.read().durable_version
    }

    fn memtable_bytes(&self) -> u64 {
        self.memtable_bytes.load(Ordering::Relaxed)
    }

    fn wants_rotation(&self) -> bool {
        self.memtable_bytes() >= MEMTABLE_BYTES
    }

    fn rotate(&self) {
        let mut state = self.state.write();
        state.durable_version = state.keys.last_version();
        self.memtable_bytes.store(0, Ordering::Relaxed);
    }

    fn flush_all(&self) -> Result<(), StorageFault> {
        self.rotate();
        Ok(())
    }

    fn delete_prefix(&self, version: Version, prefix: &[u8]) {
        self.upgrade_format();
        self.state.write().keys.delete_prefix(version, prefix);
    }

    fn upgrade_format(&self) {
        self.state.write().is_upgraded = true;
    }

    fn set_readers(&self, readers: Readers) {
        self.state.write().keys.set_readers(readers);
    }

    fn stats(&self) -> EngineStats {
        EngineStats {
            memtable_bytes: self.memtable_bytes(),
            durable_version: self.durable_version(),
            ..EngineStats::default()
        }
    }
}
