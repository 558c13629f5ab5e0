//! Which old versions stay readable, and when dropped data is released.

use std::sync::Arc;

use bson::doc;
use core::time::Duration;
use document::Edition;
use state_machine::limits::{DROPPED_DATA_READABLE, READABLE_WINDOW, SNAPSHOT_LEASE};
use state_machine::{Command, Reply, Transaction};
use storage_engine::{MemoryEngine, TableFormat};

use super::host::{Host, create_index, documents, insert, places};

fn fill(host: &mut Host, ids: std::ops::Range<i32>) {
    for id in ids {
        host.one(insert(doc! { "_id": id, "a": id }));
    }
}

fn is_readable(host: &Host, index: u64) -> bool {
    let snapshot = host.machine.reader().snapshot_at(index);
    snapshot.expect("no fault").is_some()
}

fn drop_places(host: &mut Host) {
    let namespace = places();
    host.apply(&Command::DropCollection { namespace });
}

#[test]
fn a_snapshot_keeps_one_version_and_a_strict_transaction_all_later_ones() {
    let mut host = Host::new();
    fill(&mut host, 0..2);
    let (reader, cursor) = (host.machine.reader(), host.snapshot());
    fill(&mut host, 2..4);
    let transaction = Transaction::strict(host.snapshot());
    fill(&mut host, 4..7);
    let readable = |host: &Host| Vec::from_iter((0..8).filter(|it| is_readable(host, *it)));
    reader.release_old_versions();
    assert_eq!(readable(&host), [2, 4, 5, 6, 7]);
    drop(transaction);
    reader.expire_versions(Duration::ZERO);
    assert_eq!(readable(&host), [2, 7]);
    assert_eq!(documents(&cursor, &places()).len(), 2);
}

#[test]
fn versions_before_a_drop_are_released_after_a_delay_unless_leased() {
    let mut host = Host::new();
    let reader = host.machine.reader();
    fill(&mut host, 0..2);
    assert!(reader.lease(2));
    fill(&mut host, 2..4);
    drop_places(&mut host);
    host.apply(&Command::Reclaim { limit: 100 });
    reader.expire_versions(Duration::ZERO);
    fill(&mut host, 0..2);
    reader.expire_versions(DROPPED_DATA_READABLE / 2);
    assert_eq!(reader.readable_since(), (0, 0));
    reader.expire_versions(DROPPED_DATA_READABLE);
    let readable = Vec::from_iter((0..9).filter(|it| is_readable(&host, *it)));
    assert_eq!(readable, [2, 6, 7, 8]);
    let leased = reader.snapshot_at(2).expect("no fault").expect("leased");
    assert_eq!(documents(&leased, &places()).len(), 2);
    assert!(!reader.lease(2));
    drop(leased);
    reader.expire_versions(SNAPSHOT_LEASE);
    assert_eq!(reader.readable_since(), (0, 6));
}

#[test]
fn a_lease_outlasts_the_window_until_it_expires_or_space_is_short() {
    let start = 10 * SNAPSHOT_LEASE;
    for is_space_short in [false, true] {
        let mut host = Host::new();
        let reader = host.machine.reader();
        reader.lease(2);
        fill(&mut host, 0..4);
        reader.expire_versions(start);
        for index in 5..2 * READABLE_WINDOW {
            host.machine.apply_noop(index, 1);
        }
        reader.expire_versions(start + SNAPSHOT_LEASE - Duration::from_secs(1));
        assert_eq!(
            Vec::from_iter((0..9).filter(|it| is_readable(&host, *it))),
            [2]
        );
        let leased = reader.snapshot_at(2).expect("no fault").expect("leased");
        assert_eq!(documents(&leased, &places()).len(), 2);
        drop(leased);
        if is_space_short {
            reader.end_old_leases();
        } else {
            reader.expire_versions(start + SNAPSHOT_LEASE);
        }
        assert!(!is_readable(&host, 2));
    }
}

#[test]
fn the_oldest_leases_end_at_the_memory_limit() {
    let mut host = Host::new();
    let reader = host.machine.reader();
    fill(&mut host, 0..9);
    for index in 0..65_536 + 3 {
        reader.lease(index);
    }
    reader.close_window();
    assert_eq!(reader.readable_since(), (0, 3));
}

#[test]
fn format_7_finishes_an_earlier_reclaim_in_one_entry_and_upgrades_the_tables() {
    let engine = Arc::new(MemoryEngine::new());
    let mut host = Host::on(engine.clone()).with_statements();
    host.apply(&create_index(doc! { "a": 1 }, "a", doc! {}));
    fill(&mut host, 0..50);
    drop_places(&mut host);
    let reclaim = Command::Reclaim { limit: 9 };
    assert_eq!(host.apply(&reclaim), Reply::Reclaimed { more: true });
    assert_eq!(engine.table_format(), TableFormat::Legacy);
    host.rotate();
    let mut replayed = Host::on(host.durable_copy());
    for host in [&mut host, &mut replayed] {
        let reply = host.apply_in(Edition::Fourth, &reclaim);
        assert_eq!(reply, Reply::Reclaimed { more: false });
        assert_eq!(host.machine.reader().background_command(), None);
        assert_eq!(host.contents().len(), 1, "only the next ids remain");
    }
    assert_eq!(host.machine.checksum(), replayed.machine.checksum());
    assert_eq!(engine.table_format(), TableFormat::Current);
}
