//! Large writes end their entries early while small writes wait behind them.

use std::time::Duration;

use super::*;

/// Runs `planner` while each entry takes a minute, and returns its outcome and its number of entries.
fn run_slowly(
    members: &mut Members,
    planner: WritePlanner,
    is_contended: bool,
) -> (WriteOutcome, u64) {
    let database = members.all[0].database.clone();
    // End the contention of the previous write.
    members.skip(Duration::from_secs(60));
    let before = database.applied_index();
    let mut small_writes = 0;
    let (outcome, _) = counted(members, planner, |members| {
        if is_contended {
            small_writes += members.write(0, crate::tests_cluster::insert(2));
        }
        // Replication itself stays fast.
        database.pacer.record_latency(Duration::ZERO);
        members.skip(Duration::from_secs(60));
    });
    (outcome, database.applied_index() - before - small_writes)
}

#[test]
fn updates_and_deletes_are_split_only_beside_small_writes() {
    with_cluster(|members| {
        // The first entry has 1,000 documents. The other 500 take one more, or four of up to 128.
        for (is_contended, expected) in [(false, 2), (true, 5)] {
            let things = Collection::create(members, &format!("t{expected}"), rawdoc! {});
            things.fill(members, (0..DOCUMENTS).map(|id| rawdoc! { "_id": id }));
            for (kind, left) in [(Kind::UpdateMany, DOCUMENTS), (Kind::DeleteMany, 0)] {
                let planner = things.planner([kind.increment(rawdoc! {})]);
                let (outcome, entries) = run_slowly(members, planner, is_contended);
                assert_eq!((outcome.n(), entries), (DOCUMENTS as u64, expected));
                assert_eq!(things.values("n"), vec![RawBson::Int32(1); left as usize]);
            }
        }
    });
}

#[test]
fn large_documents_are_split_by_bytes_and_an_ordered_insert_stops_at_its_error() {
    with_cluster(|members| {
        let text = "x".repeat(512 << 10);
        // The first entry has eight documents. The next five take one more, or three of up to two.
        for (is_contended, expected) in [(false, 2), (true, 4)] {
            let things = Collection::create(members, &format!("t{expected}"), rawdoc! {});
            let ids = (0..12).chain([0, 12, 13]);
            let documents = ids.map(|id| rawdoc! { "_id": id, "text": text.as_str() });
            let planner = things.planner(documents.map(BulkStatement::Insert));
            let (outcome, entries) = run_slowly(members, planner, is_contended);
            assert_eq!((outcome.errors().count(), entries), (1, expected));
            assert_eq!(
                things.values("_id"),
                Vec::from_iter((0..12).map(RawBson::Int32))
            );
        }
    });
}
