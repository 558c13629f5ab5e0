//! Eviction from capped collections.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Bound;

use bson::{Document, doc};
use state_machine::internals::{Base, ChangeRecord, SessionCache, run_on};
use state_machine::{
    CappedWindow, Command, CommandError, Edition, EntryScan, Reply, Snapshot, StateMachine,
    keyspace,
};
use storage_engine::{Slice, StorageFault};

use super::host::{Host, create_index, delete, insert, places, raw, update, write};

fn create(size: i32, max: i32) -> Command {
    Command::CreateCollection {
        namespace: places(),
        options: raw(doc! { "capped": true, "size": size, "max": max }),
    }
}

fn resize(changes: Document) -> Command {
    Command::ModifyCollection {
        namespace: places(),
        changes: raw(changes),
        index: None,
    }
}

fn capped(size: i32, max: i32) -> Host {
    let mut host = Host::new();
    host.apply(&create(size, max));
    host
}

/// A document of exactly `bytes`, which must be at least 22.
fn sized(id: i32, bytes: usize) -> Document {
    doc! { "_id": id, "p": "x".repeat(bytes - 22) }
}

fn ids(host: &Host) -> Vec<i32> {
    let id = |document: &Document| document.get_i32("_id").expect("an integer");
    host.documents().iter().map(id).collect()
}

fn window(host: &Host) -> CappedWindow {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    CappedWindow::read(collection.id, |key| snapshot.get_key(key)).expect("sound")
}

#[test]
fn eviction_agrees_with_a_queue_under_inserts_updates_and_deletes() {
    let mut host = capped(400, 8);
    host.apply(&create_index(doc! { "p": 1 }, "p", doc! {}));
    let mut queue: VecDeque<(i32, usize)> = VecDeque::new();
    let mut step = 0_usize;
    for _ in 0..150 {
        let mut operations = Vec::new();
        for _ in 0..1 + step % 13 {
            step = (step * 1_103_515_245 + 12_345) % (1 << 31);
            let (id, bytes) = (
                (step >> 8) as i32 % 24,
                [22, 30, 50, 90, 450][(step >> 14) % 5],
            );
            match queue.iter().position(|(stored, _)| *stored == id) {
                Some(at) if (step >> 20).is_multiple_of(3) => {
                    queue[at].1 = bytes;
                    operations.push(update(doc! { "_id": id }, sized(id, bytes), Vec::new()));
                }
                Some(at) => {
                    queue.remove(at);
                    operations.push(delete(doc! { "_id": id }, Vec::new()));
                }
                None => {
                    queue.push_back((id, bytes));
                    while queue.len() > 8
                        || (queue.len() > 1 && queue.iter().map(|it| it.1).sum::<usize>() > 400)
                    {
                        queue.pop_front();
                    }
                    operations.push(insert(sized(id, bytes)));
                }
            }
        }
        host.write_all(write(operations));
        assert_eq!(ids(&host), queue.iter().map(|it| it.0).collect::<Vec<_>>());
        host.check();
    }
}

/// Counts the reads of one command.
struct Counting {
    snapshot: Snapshot,
    lookups: Cell<usize>,
    scans: Cell<usize>,
}

impl Base for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.lookups.set(self.lookups.get() + 1);
        self.snapshot.get_key(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        self.scans.set(self.scans.get() + 1);
        self.snapshot.range(from, to)
    }
}

/// The lookups, scans and written keys of one more insert.
fn cost_of_insert(host: &Host) -> (usize, usize, usize) {
    let base = Counting {
        snapshot: host.snapshot(),
        lookups: Cell::new(0),
        scans: Cell::new(0),
    };
    let effect = run_on(
        &base,
        base.snapshot.catalog(),
        &mut SessionCache::default(),
        (base.snapshot.as_of() + 1, 1),
        Edition::Third,
        Command::Write(write(vec![insert(sized(-1, 30))])),
        ChangeRecord::new(Edition::Third),
    );
    let written = effect.expect("sound").batch.len();
    (base.lookups.get(), base.scans.get(), written)
}

#[test]
fn an_insert_costs_the_same_after_a_hundred_wrap_arounds() {
    let mut host = capped(300, 1_000);
    let mut costs = Vec::new();
    for turn in 0..=100 {
        let documents = (0..10).map(|at| insert(sized(turn * 10 + at, 30)));
        host.write(write(documents.collect()));
        costs.push(cost_of_insert(&host));
    }
    costs.dedup();
    // Eviction must use no scans, because a scan would step over the tombstones of earlier
    // evictions.
    assert!(matches!(costs[..], [(_, 0, _)]), "{costs:?}");
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    let start = collection.scan_start(|key| snapshot.get_key(key));
    assert_eq!(keyspace::record_id(&start.expect("sound")), Some(1_001));
}

#[test]
fn a_large_excess_is_evicted_over_several_inserts() {
    let mut host = capped(i32::MAX, 1_000);
    for id in 0..6 {
        host.one(insert(sized(id, 12 << 20)));
    }
    host.apply(&resize(doc! { "max": 1 }));
    assert_eq!(window(&host).documents, 6);
    host.one(insert(sized(6, 30)));
    assert_eq!(window(&host).documents, 4);
    host.one(insert(sized(7, 30)));
    host.one(insert(sized(8, 30)));
    assert_eq!(ids(&host), [8]);
}

#[test]
fn the_capped_window_survives_a_restart_and_is_dropped_with_its_collection() {
    let mut host = capped(1_000, 2);
    host.write(write((0..3).map(|id| insert(sized(id, 30))).collect()));
    host.rotate();
    let mut host = Host::on(host.durable_copy());
    host.one(insert(sized(3, 30)));
    assert_eq!(ids(&host), [2, 3]);
    let id = host.snapshot().collection(&places()).expect("exists").id;
    let namespace = places();
    host.apply(&Command::DropCollection { namespace });
    let stored = host.snapshot().get_key(&keyspace::capped_window_key(id));
    assert!(stored.expect("sound").is_none());
}

#[test]
fn caps_need_feature_level_7_and_a_capped_collection() {
    for command in [create(100, 1), resize(doc! { "size": 100 })] {
        assert!(command.encode_for(6).is_err() && command.encode_for(7).is_ok());
    }
    let mut machine = StateMachine::in_memory();
    let reply = machine.apply(1, 1, &create(0, 1).encode()).expect("sound");
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    let mut host = Host::new();
    host.one(insert(sized(0, 30)));
    let error = host.refused(&resize(doc! { "capped": true, "size": 100 }));
    assert!(matches!(error, CommandError::InvalidOptions { .. }));
}
