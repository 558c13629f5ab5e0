//! Entries that are proposed and applied in the middle of another write's evaluation, as when its
//! thread is preempted.

use std::ops::Bound;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use storage_engine::{
    Batch, Engine, EngineStats, MemoryEngine, RangeIterator, Readers, Slice, StorageFault, Version,
};

use super::*;

/// An engine that runs `interruption` once, just before a chosen point read.
#[derive(Default)]
struct PreemptedEngine {
    engine: MemoryEngine,
    reads_before: AtomicUsize,
    interruption: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Engine for PreemptedEngine {
    fn get(&self, key: &[u8], as_of: Version) -> Result<Option<Slice>, StorageFault> {
        let is_due = |_: &mut _| self.reads_before.fetch_sub(1, Ordering::Relaxed) == 0;
        let interruption = self.interruption.lock().take_if(is_due);
        if let Some(interruption) = interruption {
            interruption();
        }
        self.engine.get(key, as_of)
    }

    fn written_at(&self, key: &[u8], as_of: Version) -> Result<Option<Version>, StorageFault> {
        self.engine.written_at(key, as_of)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, as_of: Version) -> RangeIterator {
        self.engine.range(from, to, as_of)
    }

    fn write(&self, version: Version, batch: &Batch) {
        self.engine.write(version, batch);
    }

    fn durable_version(&self) -> Option<Version> {
        self.engine.durable_version()
    }

    fn memtable_bytes(&self) -> u64 {
        self.engine.memtable_bytes()
    }

    fn wants_rotation(&self) -> bool {
        self.engine.wants_rotation()
    }

    fn rotate(&self) {
        self.engine.rotate();
    }

    fn flush_all(&self) -> Result<(), StorageFault> {
        self.engine.flush_all()
    }

    fn delete_prefix(&self, version: Version, prefix: &[u8]) {
        self.engine.delete_prefix(version, prefix);
    }

    fn set_readers(&self, readers: Readers) {
        self.engine.set_readers(readers);
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }
}

/// A claim (a sorted write) that increments `n` in its first match.
fn claim(filter: Document, sort: Document, candidates: std::ops::Range<i32>) -> WriteCommand {
    let candidates = candidates.map(id).collect();
    let mut claim = write(vec![update(filter, doc! {"$inc": {"n": 1}}, candidates)]);
    claim.terms.claims = Some(Claims {
        planned_at: 0,
        journal: None,
        orders: vec![Some(ClaimOrder {
            sort: raw(sort),
            is_complete: true,
            needs_match: false,
        })],
        may_pick_unnamed: true,
    });
    claim
}

/// Increments a counter, unless the interrupted write has latched it.
fn try_increment(leader: &mut Leader, id: i32) {
    let mut writer = leader.pending.writer();
    let evaluation = leader.evaluate(&mut writer, &write(vec![increment(id)]), None);
    if let Evaluation::Ready(evaluated) = evaluation {
        let proposed = leader.submit(&mut writer, evaluated, None);
        leader.apply(proposed.expect("it is current"));
    }
}

/// Runs a claim that increments the smallest of three counters. Counter 0 is incremented after the
/// claim's search, and counter `other` after `reads_before` of the claim's point reads. Returns
/// false if the claim does not make more reads than that.
fn claim_beside_increments(other: i32, reads_before: usize) -> bool {
    let engine = Arc::new(PreemptedEngine::default());
    let (mut host, pending) = (Host::on(engine.clone()), PendingWrites::default());
    host.write(write(
        (0..3).map(|id| insert(doc! {"_id": id, "n": 0})).collect(),
    ));
    let reader = host.machine.reader();
    let watch = pending.watch(&places(), &reader.catalog());
    let mut writer = pending.writer();
    let leader = Arc::new(Mutex::new(Leader { host, pending }));

    let claim = Command::Write(claim(doc! {}, doc! {"n": 1, "_id": 1}, 0..3));
    try_increment(&mut leader.lock(), 0);
    let shared = leader.clone();
    engine.reads_before.store(reads_before, Ordering::Relaxed);
    *engine.interruption.lock() = Some(Box::new(move || try_increment(&mut shared.lock(), other)));

    let evaluate = |writer: &mut Writer| {
        ready(
            test_writes::evaluate(
                writer,
                &claim,
                &reader,
                writes::EvaluationOptions::watching(Some(&watch)),
            )
            .expect("no fault"),
        )
    };
    let first = evaluate(&mut writer);
    let was_interrupted = engine.interruption.lock().take().is_none();
    let mut leader = leader.lock();
    let proposed = leader.submit(&mut writer, first, Some(&watch)).or_else(|| {
        let second = evaluate(&mut writer);
        leader.submit(&mut writer, second, Some(&watch))
    });
    let counters = |leader: &Leader| -> Vec<i32> {
        let documents = leader.host.documents();
        documents
            .iter()
            .map(|it| it.get_i32("n").expect("a counter"))
            .collect()
    };
    let mut expected = counters(&leader);
    *expected.iter_mut().min().expect("there are three") += 1;
    leader.apply(proposed.expect("nothing else is written"));
    assert_eq!(
        counters(&leader),
        expected,
        "counter {other} before read {reads_before}"
    );
    was_interrupted
}

#[test]
fn a_claim_picks_the_first_match_in_every_interleaving_with_another_write() {
    for other in 0..3 {
        let interrupted = (0..).take_while(|reads| claim_beside_increments(other, *reads));
        assert!(interrupted.count() >= 2);
    }
}

#[test]
fn a_natural_order_claim_is_stale_if_a_reinsertion_is_applied_but_not_settled() {
    let mut leader = Leader::with([doc! {"_id": 1, "n": 0}]);
    let watch = leader
        .pending
        .watch(&places(), &leader.host.machine.reader().catalog());
    let inserted = |id: i32| upsert(doc! {"_id": id}, doc! {"$set": {"n": 5}}, None);
    let deleted = delete(doc! {"_id": 1}, Vec::new());
    let writes = [
        deleted,
        inserted(1),
        inserted(2),
        increment(1),
        increment(2),
    ];
    let log = writes.map(|operation| leader.propose(operation));
    for proposed in &log[..3] {
        leader.host.apply(&proposed.results);
    }
    let (mut writer, claim) = (
        leader.pending.writer(),
        claim(doc! {"n": 6}, doc! {"$natural": 1}, 0..0),
    );
    let evaluated = ready(leader.evaluate(&mut writer, &claim, Some(&watch)));
    let claimed = leader.submit(&mut writer, evaluated, Some(&watch));
    for proposed in &log[3..] {
        leader.host.apply(&proposed.results);
    }
    assert_eq!(
        leader.apply(claimed.expect("nothing new is written")),
        [StatementResult::Stale]
    );
}

#[test]
fn a_sorted_upsert_is_stale_if_its_collection_was_dropped_since_its_search() {
    let mut host = Host::new();
    let mut upsert = claim(doc! {"_id": {"$in": [0, 1]}}, doc! {"n": 1}, 0..2);
    let orders = &mut upsert.terms.claims.as_mut().expect("it is a claim").orders;
    orders[0].as_mut().expect("it is sorted").needs_match = true;
    assert_eq!(host.write(upsert), [(0, StatementResult::Stale)]);
}
