//! The log entries, evaluations and memory that large writes cost.

use std::time::Duration;

use node::MemoryBudget;
use splitmix::Random;
use state_machine::limits::ENTRY_BYTES_MAX;

use super::*;
use crate::tests_cluster::with_cluster_of;

const STATEMENTS: usize = 200;
const SMALL_BUDGET_BYTES: u64 = 128 << 20;

/// A statement on a few `_id`s and keys, so that it depends on the statements before it.
fn statement(random: &mut Random) -> BulkStatement {
    let mut below = |bound: u64| random.below(bound) as i32;
    let (id, other, u) = (below(12), below(12), below(16));
    let text = "x".repeat(below(200) as usize);
    let (by_id, several) = (
        rawdoc! { "_id": id },
        rawdoc! { "_id": { "$in": [id, other, 11] } },
    );
    match below(9) {
        0 => BulkStatement::Insert(rawdoc! { "_id": id, "u": u, "text": text }),
        1 => Kind::Upsert.of(by_id, rawbson!({ "$set": { "u": u }, "$inc": { "n": 1 } })),
        2 => Kind::Upsert.of(by_id, rawbson!({ "u": [u, other], "text": text })),
        3 => set(id, rawdoc! { "u": u, "v": other % 2 }),
        4 => set(id, rawdoc! { "text": text }),
        5 => Kind::DeleteOne.increment(by_id),
        6 => Kind::UpdateMany.of(several, rawbson!({ "$set": { "u": u } })),
        7 => Kind::Upsert.increment(by_id),
        _ => Kind::UpdateOne.increment(by_id),
    }
}

fn add_index(members: &mut Members, collection: &Collection, index: RawDocumentBuf) {
    let context = OperationContext::new(&collection.0, &Uninterrupted);
    let creating = index_build::create_indexes(&context, collection.1.clone(), vec![index]);
    complete(members, creating).expect("a valid index");
}

fn unordered(collection: &Collection, statements: Vec<BulkStatement>) -> WritePlanner {
    let options = WriteOptions {
        ordered: false,
        ..collection.options()
    };
    WritePlanner::bulk(options, statements)
}

/// Runs generated bulks, and the same statements one by one. A bulk may waste its first
/// evaluation, after which the planner doubles the size of each command.
fn check_bulks(options: RawDocumentBuf, index: Option<RawDocumentBuf>) {
    with_cluster(|members| {
        let mut run = |is_serial: bool| {
            let things = Collection::create(members, "t", options.clone());
            if let Some(index) = &index {
                add_index(members, &things, index.clone());
            }
            let mut observed = Vec::new();
            // Each bulk starts on the documents that the previous one has left.
            for seed in 0..3 {
                let mut random = Random::new(seed);
                let bulk = Vec::from_iter((0..STATEMENTS).map(|_| statement(&mut random)));
                let (before, mut outcomes) = (things.0.applied_index(), Vec::new());
                for part in bulk.chunks(if is_serial { 1 } else { STATEMENTS }) {
                    let planner = unordered(&things, part.to_vec());
                    let (outcome, evaluations) = counted(members, planner, |_| {});
                    assert!(is_serial || evaluations < 3 * STATEMENTS as i64);
                    outcomes.extend(outcome.statements);
                }
                let entries = things.0.applied_index() - before;
                assert!(
                    is_serial || entries <= 2 + u64::from(STATEMENTS.ilog2()),
                    "seed {seed}: {entries} entries"
                );
                let fields = ["_id", "u", "v", "n", "text"];
                observed.push((outcomes, fields.map(|it| things.values(it))));
            }
            let namespace = things.1.clone();
            let dropping = Command::DropCollection { namespace };
            complete(members, proposals::propose(&things.0, &dropping)).expect("it is dropped");
            observed
        };
        assert_eq!(run(false), run(true));
    });
}

fn unique_index() -> RawDocumentBuf {
    rawdoc! { "name": "u", "key": { "u": 1 }, "unique": true }
}

#[test]
fn a_bulk_with_duplicate_keys_takes_few_entries() {
    check_bulks(rawdoc! {}, Some(unique_index()));
    let partial = rawdoc! {
        "name": "u", "key": { "u": -1, "v": 1 }, "unique": true,
        "partialFilterExpression": { "u": { "$lt": 8 } },
    };
    let clustered = rawdoc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } };
    check_bulks(clustered, Some(partial));
}

#[test]
fn a_bulk_that_evicts_its_documents_takes_few_entries() {
    check_bulks(rawdoc! { "capped": true, "size": 1 << 20, "max": 5 }, None);
    check_bulks(rawdoc! { "capped": true, "size": 600 }, None);
    // An eviction also frees the document's unique keys.
    let capped = rawdoc! { "capped": true, "size": 800, "max": 7 };
    check_bulks(capped, Some(unique_index()));
}

/// The prediction does not see the entry in flight, which frees the key.
#[test]
fn a_write_that_is_wrongly_expected_to_fail_succeeds() {
    with_cluster(|members| {
        let things = Collection::create(members, "t", rawdoc! {});
        add_index(members, &things, unique_index());
        things.fill(members, (0..3).map(|id| rawdoc! { "_id": id, "u": id }));
        let other = things.write([set(0, rawdoc! { "u": 9 })]);
        let both = rawdoc! { "_id": { "$in": [1, 2] } };
        let statements = vec![
            Kind::UpdateMany.of(both, rawbson!({ "$inc": { "u": -1 } })),
            Kind::UpdateOne.increment(rawdoc! { "_id": 1, "u": 0 }),
        ];
        let bulk = write(things.0.clone(), unordered(&things, statements));
        let (_, outcome) = complete(members, async { tokio::join!(other, bulk) });
        assert_eq!(outcome.expect("it succeeds").modified(), 3);
        assert_eq!(things.values("u"), [9.into(), 0.into(), 1.into()]);
        assert!(things.0.pending_writes.is_idle());
    });
}

fn with_small_budget(test: impl FnOnce(&mut Members)) {
    let memory = MemoryBudget::new(SMALL_BUDGET_BYTES);
    with_cluster_of(node::FEATURE_LEVEL, memory, test);
}

#[test]
fn parallel_update_manys_fit_a_small_budget_in_few_entries() {
    with_small_budget(|members| {
        let text = "x".repeat(100_000);
        let all = ["a", "b", "c", "d", "e"].map(|name| {
            let things = Collection::create(members, name, rawdoc! {});
            for _ in 0..2 {
                things.fill(members, (0..60).map(|_| rawdoc! { "text": text.as_str() }));
            }
            things
        });
        let database = &all[0].0;
        let update = || [Kind::UpdateMany.increment(rawdoc! {})];
        let mut writes = Vec::from_iter(all.iter().map(|it| Box::pin(it.write(update()))));
        let limit = crate::write::pending_bytes_max(database.config.memory) + ENTRY_BYTES_MAX / 2;
        let before = database.applied_index();
        members.tick_until(|members| {
            writes.retain_mut(|write| poll(write.as_mut()).is_pending());
            assert!(database.pending_writes.bytes() <= limit);
            members.skip(Duration::from_millis(10));
            writes.is_empty().then_some(())
        });
        let entries = database.applied_index() - before;
        assert!(entries == all.len() as u64, "{entries}");
        for things in &all {
            assert_eq!(things.values("n"), vec![RawBson::Int32(1); 120]);
        }
    });
}
