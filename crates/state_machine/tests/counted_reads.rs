//! Evaluates a command without applying it, and counts what it reads.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bson::doc;
use state_machine::internals::{Base, ChangeRecord, Effect, SessionCache, run_on};
use state_machine::{Command, CommandError, Edition, EntryScan, StatementResult};
use storage_engine::{Slice, StorageFault};

use super::host::{Host, create_index, insert, write};

/// A command's reads from the engine.
pub(super) struct Reads {
    pub(super) lookups: usize,
    /// Entries that range scans have returned.
    pub(super) scanned: usize,
}

struct Counting<'h> {
    host: &'h Host,
    lookups: AtomicUsize,
    scanned: Arc<AtomicUsize>,
}

impl Base for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.lookups.fetch_add(1, Relaxed);
        self.host.engine.get(key, u64::MAX)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let scanned = self.scanned.clone();
        let entries = self.host.engine.range(from, to, u64::MAX);
        Box::new(entries.inspect(move |_| {
            scanned.fetch_add(1, Relaxed);
        }))
    }
}

impl Host {
    pub(super) fn evaluate(&self, command: Command) -> (Effect, Reads) {
        let base = Counting {
            host: self,
            lookups: AtomicUsize::new(0),
            scanned: Arc::default(),
        };
        let catalog = Arc::new(state_machine::Catalog::clone(self.snapshot().catalog()));
        let (position, edition) = ((self.machine.applied().index + 1, 1), Edition::CURRENT);
        let (sessions, changes) = (&mut SessionCache::default(), ChangeRecord::new(edition));
        let effect = run_on(
            &base, &catalog, sessions, position, edition, command, changes,
        );
        let reads = Reads {
            lookups: base.lookups.load(Relaxed),
            scanned: base.scanned.load(Relaxed),
        };
        (effect.expect("the engine is sound"), reads)
    }
}

#[test]
fn a_bulk_insert_allocates_little_more_than_its_keys() {
    for (mut host, allocations_per_document) in [(Host::new(), 4), (Host::new().clustered(), 2)] {
        host.one(insert(doc! { "_id": -1 }));
        let inserts = (0..1_000).map(|id| insert(doc! { "_id": id }));
        let command = Command::Write(write(inserts.collect()));
        let allocated = allocation_counter::measure(|| {
            let (_, reads) = host.evaluate(command);
            assert!(reads.lookups <= 1_001 && reads.scanned == 0);
        });
        let allowed = 1_000 * allocations_per_document + 100;
        assert!(allocated.count_total <= allowed, "{allocated:?}");
    }
}

#[test]
fn a_duplicate_is_found_after_bulk_inserts_of_ascending_keys() {
    for mut host in [Host::new(), Host::new().clustered()] {
        host.apply(&create_index(doc! { "a": 1 }, "a", doc! { "unique": true }));
        for first in [0, 300] {
            let inserts = (first..first + 300).map(|id| insert(doc! { "_id": id, "a": id }));
            host.write(write(inserts.collect()));
        }
        for (id, a) in [(599, 600), (600, 599), (0, 600)] {
            let result = host.one(insert(doc! { "_id": id, "a": a }));
            assert!(matches!(
                result,
                StatementResult::Failed(CommandError::DuplicateKey { .. })
            ));
        }
        assert_eq!(host.documents().len(), 600);
        host.check();
    }
}
