//! Lets readers cache what they compute from stored values, in the memory of the block cache.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A value that a reader has computed.
pub type Derived = Arc<dyn Any + Send + Sync>;

/// A cache that may evict any value at any time. Keys are hashes, and nothing is invalidated, so a
/// value must say what it was computed from.
pub trait DerivedCache: Send + Sync {
    /// The value that was last inserted under `key`.
    fn find(&self, key: u64) -> Option<Derived>;

    /// Adds or replaces a value that takes `bytes` of memory.
    fn keep(&self, key: u64, value: Derived, bytes: usize);

    /// The memory of the whole cache, which it may share with other contents.
    fn capacity_bytes(&self) -> u64;
}

/// The cache of an engine without a block cache. It is emptied when it is full.
#[derive(Debug, Default)]
pub(crate) struct SmallCache(Mutex<(BTreeMap<u64, Derived>, u64)>);

impl DerivedCache for SmallCache {
    fn find(&self, key: u64) -> Option<Derived> {
        self.0.lock().0.get(&key).cloned()
    }

    fn keep(&self, key: u64, value: Derived, bytes: usize) {
        let mut content = self.0.lock();
        if content.1 > self.capacity_bytes() {
            *content = Default::default();
        }
        content.0.insert(key, value);
        content.1 += bytes as u64;
    }

    fn capacity_bytes(&self) -> u64 {
        16 << 20
    }
}
