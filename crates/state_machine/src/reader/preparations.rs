//! Where the threads that prepare commits meet the apply thread; see `prepared_commit.rs`.
//!
//! Apply records an entry's keys after it has published the entry. So a preparation that registers
//! before it takes its snapshot learns of every write that the snapshot lacks.

use std::any::Any;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use storage_engine::Batch;
use xxhash_rust::xxh3::xxh3_64;

/// 2 MiB of hashes. Further writes invalidate the preparation.
const WRITTEN_KEYS_MAX: usize = (2 << 20) / size_of::<u64>();

/// The preparations in progress. Each ends when its owner drops it.
#[derive(Default)]
pub(crate) struct Preparations(Mutex<Vec<Weak<Preparation>>>);

pub(crate) struct Preparation {
    /// The encoded command, without its envelope.
    command: Vec<u8>,
    pub(crate) progress: Mutex<Progress>,
}

pub(crate) struct Progress {
    /// The [`key_hash`] of each key written since the registration; `None` once some are missing.
    pub(crate) written: Option<Vec<u64>>,
    /// Its type belongs to a higher layer.
    pub(crate) result: Option<Box<dyn Any + Send>>,
    pub(crate) is_used: bool,
}

/// A collision only invalidates a preparation needlessly.
pub(crate) fn key_hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

impl Preparations {
    pub(crate) fn register(&self, command: &[u8]) -> Arc<Preparation> {
        let preparation = Arc::new(Preparation {
            command: command.to_vec(),
            progress: Mutex::new(Progress {
                written: Some(Vec::new()),
                result: None,
                is_used: false,
            }),
        });
        self.0.lock().push(Arc::downgrade(&preparation));
        preparation
    }

    pub(crate) fn find(&self, command: &[u8]) -> Option<Arc<Preparation>> {
        let registered = self.0.lock();
        let mut preparations = registered.iter().filter_map(Weak::upgrade);
        preparations.find(|preparation| preparation.command == command)
    }

    /// Records the writes of an entry, which must be published already.
    pub(crate) fn record(&self, batch: &Batch) {
        self.0.lock().retain(|preparation| {
            let Some(preparation) = preparation.upgrade() else {
                return false;
            };
            let mut progress = preparation.progress.lock();
            match &mut progress.written {
                Some(written) if written.len() + batch.len() <= WRITTEN_KEYS_MAX => {
                    written.extend(batch.iter().map(|(key, _)| key_hash(key)));
                }
                _ => progress.written = None,
            }
            progress.written.is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preparation_ends_with_its_owner_or_after_too_many_writes() {
        let preparations = Preparations::default();
        let kept = preparations.register(b"kept");
        drop(preparations.register(b"dropped"));
        preparations.record(&vec![(Vec::new(), None); WRITTEN_KEYS_MAX]);
        assert_eq!(preparations.0.lock().len(), 1);
        assert!(preparations.find(b"kept").is_some());
        preparations.record(&[(Vec::new(), None)]);
        assert!(preparations.find(b"kept").is_none());
        assert!(kept.progress.lock().written.is_none());
    }
}
