//! Batch execution returns the interpreter's bytes, errors and examined counts, whether its columns
//! are extracted, cached or patched.
//!
//! `BATCH_SEED` is the first seed and `BATCH_CASES` the number of seeds. Each seed makes one
//! collection and several queries.
#![allow(clippy::unwrap_used)]

mod grammar;

use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bson::{Bson, Document, RawBson, doc};
use query::{InterruptReason, QueryError, ReadableState};
use splitmix::Random;
use state_machine::{
    Catalog, CollectionCounts, Command, DerivedCache, EntryScan, Namespace, Slice, Snapshot,
    StorageFault,
};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::parallel_model::{Client, Mode, Query};
use crate::support::{Database, delete, namespace, raw, update_one};
use grammar::Grammar;

const CASES_DEFAULT: u64 = 6;
const QUERIES_PER_CASE: u64 = 24;
/// Finding the collection's first and last key reads two entries.
const PROBED_ENTRIES: u64 = 2;

/// A snapshot that counts the entries of its range reads, and can hide its cache.
#[derive(Clone)]
struct Counted {
    snapshot: Snapshot,
    has_cache: bool,
    read: Arc<AtomicU64>,
}

impl Counted {
    fn of(database: &Database, has_cache: bool) -> Counted {
        Counted {
            snapshot: database.reader().snapshot(),
            has_cache,
            read: Arc::default(),
        }
    }

    /// The result of a query, the documents that it reports as examined, and the entries it scanned.
    fn run(&self, query: &Query) -> (Vec<Result<Vec<u8>, String>>, u64, u64) {
        let client = Client::new(Mode::Busy, u64::MAX);
        let rows = client.run_forward(self, query);
        (rows, Client::examined(&client), self.read.swap(0, Relaxed))
    }
}

impl ReadableState for Counted {
    fn as_of(&self) -> u64 {
        self.snapshot.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.snapshot.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        self.snapshot.get_key(key)
    }

    fn derived_cache(&self) -> Option<&dyn DerivedCache> {
        self.snapshot.derived_cache().filter(|_| self.has_cache)
    }

    fn records_differing(&self, id: u32, records: Range<u64>, other: u64) -> Option<Vec<u64>> {
        self.snapshot.records_differing(id, records, other)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let read = self.read.clone();
        Box::new(self.snapshot.range(from, to).inspect(move |_| {
            read.fetch_add(1, Relaxed);
        }))
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.snapshot.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

fn insert(database: &mut Database, documents: impl IntoIterator<Item = Document>) {
    let documents = documents.into_iter().map(|it| raw(&it)).collect();
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    database.write(planner).unwrap();
}

fn remove(database: &mut Database, filter: &Document) {
    let planner = WritePlanner::delete(WriteOptions::new(namespace()), vec![delete(filter, true)]);
    database.write(planner).unwrap();
}

fn update(database: &mut Database, id: i32, change: &Document) {
    let statement = update_one(&doc! { "_id": id }, RawBson::Document(raw(change)));
    let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
    database.write(planner).unwrap();
}

/// `{_id, k: _id % 5, v: _id}`.
fn numbered(count: i32) -> Database {
    let mut database = Database::new();
    insert(
        &mut database,
        (0..count).map(|id| doc! { "_id": id, "k": id % 5, "v": id }),
    );
    database
}

fn grouped(mut stages: Vec<Document>, group: Document) -> Query {
    stages.push(doc! { "$group": group });
    Query::Aggregate(stages)
}

/// The same query with an accumulator that only the interpreter runs.
fn interpreted(mut stages: Vec<Document>, mut group: Document) -> Query {
    group.insert("extra", doc! { "$mergeObjects": { "$literal": {} } });
    stages.extend([doc! { "$group": group }, doc! { "$unset": "extra" }]);
    Query::Aggregate(stages)
}

/// Whether a pipeline ends in a `$group` that reads no field.
fn only_counts(query: &Query) -> bool {
    fn has_path(value: &Bson) -> bool {
        match value {
            Bson::String(text) => text.starts_with('$'),
            Bson::Array(values) => values.iter().any(has_path),
            Bson::Document(fields) => fields.values().any(has_path),
            _ => false,
        }
    }
    matches!(query, Query::Aggregate(stages) if stages.last().is_some_and(|it| !it.values().any(has_path)))
}

fn sums() -> Document {
    doc! { "_id": "$k", "sum": { "$sum": { "$multiply": ["$v", 0.1] } }, "last": { "$last": "$v" } }
}

fn finding(filter: Document, sort: Option<Document>, limit: Option<u64>) -> Query {
    Query::Find {
        filter,
        sort,
        projection: None,
        skip: 0,
        limit,
    }
}

/// Replaces, deletes and inserts a few documents.
fn change(database: &mut Database, grammar: &mut Grammar, next_id: &mut i32, rarity: u64) {
    for _ in 0..grammar.0.below(12) {
        let id = 6 * grammar.0.below(550) as i32;
        match grammar.0.below(4) {
            0 => remove(database, &doc! { "_id": id }),
            1 => {
                *next_id += 1;
                insert(database, [grammar.document(*next_id, rarity)]);
            }
            2 => update(database, id, &doc! { "$set": { "unused": *next_id } }),
            _ => update(database, id, &grammar.document(id, rarity)),
        }
    }
}

/// Returns the number of queries that needed no scan once their columns were cached.
fn check_seed(seed: u64) -> u64 {
    let mut grammar = Grammar(Random::new(seed));
    let mut database = Database::new();
    if seed % 3 == 2 {
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: raw(&doc! { "collation": { "locale": "en", "strength": 2 } }),
        });
    }
    // Four segments with few documents each, some of which have an unusual value.
    let rarity = [u64::MAX, 1_000][seed as usize % 2];
    let document = |id| match id % 6 {
        0 => grammar.document(id, rarity),
        _ => doc! { "_id": id },
    };
    insert(&mut database, (0..3_300).map(document));
    remove(&mut database, &doc! { "i": { "$exists": false } });
    let mut cached_queries = 0;
    let mut next_id = 3_300;
    for number in 0..QUERIES_PER_CASE {
        let (query, oracle) = match number % 8 {
            0 => (Query::Count(grammar.filter(2, false), None), None),
            1 => (finding(grammar.filter(2, false), None, None), None),
            2 => (
                finding(grammar.filter(0, false), Some(grammar.sort()), Some(7)),
                None,
            ),
            _ => {
                let (stages, group) = grammar.pipeline();
                (
                    grouped(stages.clone(), group.clone()),
                    Some(interpreted(stages, group)),
                )
            }
        };
        let states = |database: &Database| {
            let plain = Counted::of(database, false);
            let expected = plain.run(oracle.as_ref().unwrap_or(&query));
            (plain, Counted::of(database, true), expected)
        };
        let (plain, before, expected_before) = states(&database);
        change(&mut database, &mut grammar, &mut next_id, rarity);
        let (_, after, expected_after) = states(&database);
        for (state, (expected, examined, _), round) in [
            (&plain, &expected_before, "rows"),
            (&before, &expected_before, "cold"),
            (&before, &expected_before, "warm"),
            (&after, &expected_after, "patched"),
            (&after, &expected_after, "hot"),
            (&before, &expected_before, "older"),
        ] {
            let (rows, counted, read) = state.run(&query);
            let case = format!("BATCH_SEED={seed} BATCH_CASES=1, {round}: {query:?}");
            let shown = |it: &Result<Vec<u8>, String>| {
                it.as_ref()
                    .map(|it| Document::from_reader(&it[..]).ok())
                    .map_err(Clone::clone)
            };
            let differing = rows
                .iter()
                .zip(expected)
                .find(|(row, wanted)| row != wanted);
            assert_eq!(
                differing.map(|(row, wanted)| (shown(row), shown(wanted))),
                None,
                "{case}"
            );
            assert_eq!(rows.len(), expected.len(), "{case}");
            // A mere count can read keys alone, which the oracle's extra accumulator prevents.
            let examined = if counted == 0 && only_counts(&query) {
                0
            } else {
                *examined
            };
            // Rows are read ahead of a stage that fails.
            assert!(
                counted == examined || expected.iter().any(Result::is_err),
                "{case}: {counted} examined instead of {examined}"
            );
            cached_queries += u64::from(round == "patched" && read == PROBED_ENTRIES);
        }
    }
    cached_queries
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn batches_give_the_results_of_the_interpreter() {
    let asked = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, cases) = (asked("BATCH_SEED", 0), asked("BATCH_CASES", CASES_DEFAULT));
    let cached: u64 = (first..first + cases).map(check_seed).sum();
    let queries = cases * QUERIES_PER_CASE;
    assert!(
        cases < CASES_DEFAULT || 3 * cached > queries,
        "only {cached} of {queries} ran on vectors"
    );
}

#[test]
fn only_many_writes_invalidate_a_segment_and_no_snapshot_sees_another_version() {
    let mut database = numbered(3_500);
    let (query, oracle) = (grouped(vec![], sums()), interpreted(vec![], sums()));
    let mut states = vec![Counted::of(&database, true)];
    assert_eq!(states[0].run(&query).2, 3_500 + PROBED_ENTRIES);
    assert_eq!(states[0].run(&query).2, PROBED_ENTRIES);
    type Write<'a> = &'a dyn Fn(&mut Database);
    let writes: [(Write<'_>, u64); 7] = [
        (&|it| update(it, 1_500, &doc! { "$inc": { "v": 9 } }), 0),
        (
            &|it| update(it, 1_502, &doc! { "$set": { "k": "text" } }),
            0,
        ),
        (&|it| update(it, 1_502, &doc! { "$set": { "other": 1 } }), 0),
        (&|it| remove(it, &doc! { "_id": 1_501 }), 0),
        (&|it| insert(it, [doc! { "_id": -1, "k": 9, "v": 2.5 }]), 0),
        (&|it| remove(it, &doc! { "_id": { "$in": [0, 1] } }), 0),
        (
            &|it| remove(it, &doc! { "_id": { "$gte": 2_100, "$lt": 2_400 } }),
            1_024 - 300,
        ),
    ];
    for (write, scanned) in writes {
        write(&mut database);
        states.push(Counted::of(&database, true));
        assert_eq!(
            states.last().unwrap().run(&query).2,
            scanned + PROBED_ENTRIES
        );
        for state in states.iter().chain(states.iter().rev()) {
            assert!(
                state.run(&query).0 == state.run(&oracle).0,
                "as of {}",
                state.as_of()
            );
        }
        assert_eq!(states.last().unwrap().run(&query).2, PROBED_ENTRIES);
    }
}

#[test]
fn a_filter_extracts_only_what_the_previous_query_has_read_too() {
    let mut database = numbered(3_000);
    let query = finding(doc! { "v": { "$in": [5, 2_900] } }, None, None);
    let reads = |database: &Database| {
        let (rows, examined, read) = Counted::of(database, true).run(&query);
        assert_eq!((rows.len(), examined), (2, 3_000));
        read
    };
    assert_eq!(
        [0; 3].map(|_| reads(&database)),
        [3_000, 3_000 + PROBED_ENTRIES, PROBED_ENTRIES]
    );
    remove(&mut database, &doc! { "_id": 2_999 });
    insert(&mut database, [doc! { "_id": 2_999 }]);
    assert_eq!(reads(&database), PROBED_ENTRIES);
    (2_100..2_400).for_each(|id| update(&mut database, id, &doc! { "$set": { "k": 7 } }));
    let last_segment = 3_000 - 2_047 + PROBED_ENTRIES;
    assert_eq!(
        [0; 3].map(|_| reads(&database)),
        [last_segment, last_segment, PROBED_ENTRIES]
    );
}

#[test]
fn workers_evaluate_segments_and_a_suspended_cursor_continues() {
    let expected = Counted::of(&numbered(9_000), false)
        .run(&interpreted(vec![], sums()))
        .0;
    for mode in [Mode::Inline, Mode::Threads] {
        let (state, client) = (
            Counted::of(&numbered(9_000), true),
            Client::new(mode, 1_000),
        );
        assert!(client.run_forward(&state, &grouped(vec![], sums())) == expected);
        assert!(client.spawned() > 0 && Client::examined(&client) == 9_000);
        client.suspend();

        let query = finding(doc! { "v": { "$mod": [100, 0] } }, None, None);
        let first = client.run_forward(&state, &query);
        for _ in 0..2 {
            let rows = client.run_forward_with(&state, &query, |rows| {
                if rows % 45 == 0 {
                    client.suspend();
                }
            });
            assert!(rows == first && rows.len() == 90);
        }
    }
}

#[test]
fn a_kill_interrupts_cached_segments() {
    let (state, client) = (
        Counted::of(&numbered(3_000), true),
        Client::new(Mode::Busy, u64::MAX),
    );
    let query = finding(doc! { "v": { "$in": [5, 2_900] } }, None, None);
    (0..2).for_each(|_| drop(state.run(&query)));
    let rows = client.run_forward_with(&state, &query, |_| client.kill());
    let killed = QueryError::Interrupted(InterruptReason::Killed).to_string();
    assert_eq!(rows[1..], [Err(killed.clone())]);
    assert_eq!(
        client.run_forward(&state, &grouped(vec![], sums())),
        [Err(killed)]
    );
}

#[test]
fn what_exceeds_the_memory_of_a_batch_is_left_to_the_interpreter() {
    let mut database = Database::new();
    let list: Vec<i32> = (0..30).collect();
    let document =
        |id| doc! { "_id": id, "k": id % 3, "a": &list, "b": &list, "text": "x".repeat(500) };
    insert(&mut database, (0..300).map(document));
    let state = Counted::of(&database, true);
    let products = vec![
        doc! { "$unwind": "$a" },
        doc! { "$match": { "k": 0 } },
        doc! { "$unwind": "$b" },
    ];
    let long = doc! { "$concat": [{ "$toString": "$_id" }, { "$concat": vec!["$text"; 70] }] };
    let cases = [
        (
            products,
            doc! { "_id": "$k", "sum": { "$sum": { "$multiply": ["$a", "$b"] } } },
        ),
        (vec![], doc! { "_id": "$k", "longest": { "$max": long } }),
        (
            vec![doc! { "$unwind": "$a" }],
            doc! { "_id": { "i": "$_id", "a": "$a" }, "text": { "$push": "$text" } },
        ),
    ];
    for (stages, group) in cases {
        for pool_bytes in [1 << 30, 2 << 20] {
            let run = |query: Query| {
                let (client, mut rows) = (
                    Client::with_memory(Mode::Busy, u64::MAX, pool_bytes),
                    Vec::new(),
                );
                let allocated =
                    allocation_counter::measure(|| rows = client.run_forward(&state, &query));
                (rows, allocated.bytes_max)
            };
            let (expected, plain_bytes) = run(interpreted(stages.clone(), group.clone()));
            let (rows, bytes) = run(grouped(stages.clone(), group.clone()));
            assert!(rows == expected, "{group}");
            assert!(
                bytes < plain_bytes + (pool_bytes as u64).min(12 << 20),
                "{bytes} for {group}"
            );
        }
    }
}

#[test]
fn a_field_of_large_values_is_not_copied_into_the_cache() {
    for (large_every, is_cached) in [(1, false), (100, true)] {
        let mut database = Database::new();
        let length = |id: usize| [1, 4_000][usize::from(id.is_multiple_of(large_every))];
        let document = |id: usize| doc! { "_id": id as i32, "text": "x".repeat(length(id)) };
        insert(&mut database, (0..300).map(document));
        let state = Counted::of(&database, true);
        let group = doc! { "_id": null, "bytes": { "$sum": { "$strLenBytes": "$text" } } };
        let (expected, ..) = state.run(&interpreted(vec![], group.clone()));
        let query = grouped(vec![], group);
        assert_eq!(state.run(&query).0, expected);
        let (rows, _, read) = state.run(&query);
        assert_eq!(rows, expected);
        assert_eq!(read < 300, is_cached, "{read}");
    }
}
