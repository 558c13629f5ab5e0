//! Property: a join that uses a hash table, index probes or cached matches returns the same rows,
//! in the same order, as running one query for each input document. With a sparse index, the
//! matches may instead come in the order of a collection scan, so a `$limit` can select others.

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;
use query::{Interrupt, InterruptReason, QueryError};
use query_language::resources::MemoryPool;

use super::{Work, case_insensitive, create, database, layout, measure, numbered};
use crate::support::{Database, pipeline, raw, rows};

fn value() -> impl Strategy<Value = Bson> {
    let pattern = bson::Regex {
        pattern: "a".try_into().unwrap(),
        options: "".try_into().unwrap(),
    };
    let scalars = vec![
        bson!(1),
        bson!(1.0),
        bson!(2_i64),
        bson!(f64::NAN),
        bson!("a"),
        bson!("A"),
        bson!(null),
        Bson::Undefined,
        Bson::MinKey,
        Bson::RegularExpression(pattern),
    ];
    select(scalars).prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Bson::from),
            inner.prop_map(|value| bson!({ "x": value })),
        ]
    })
}

pub(super) fn documents() -> impl Strategy<Value = Vec<Document>> {
    let document = prop::collection::btree_map(select(vec!["k", "n"]), value(), 0..3);
    let document = document.prop_map(|it| it.into_iter().map(|(k, v)| (k.to_owned(), v)).collect());
    prop::collection::vec(document, 0..14)
}

fn joins(from: &str, field: &str) -> Vec<Vec<Document>> {
    let lookup = |options: Document| {
        let mut lookup = doc! { "from": from, "as": "j" };
        lookup.extend(options);
        doc! { "$lookup": lookup }
    };
    let plain = lookup(doc! { "localField": "k", "foreignField": field });
    let correlated = |condition: Document| {
        lookup(
            doc! { "let": { "v": "$k", "list": ["$k", "$n"] }, "pipeline": [
                { "$match": { "$expr": condition } }, { "$set": { "v": "$$v" } },
            ] },
        )
    };
    let path = format!("${field}");
    let graph = doc! {
        "from": from, "startWith": "$k", "connectFromField": "n", "connectToField": field,
        "as": "j", "depthField": "depth",
    };
    let mut restricted = graph.clone();
    restricted.insert("restrictSearchWithMatch", doc! { "n": { "$ne": 1 } });
    vec![
        vec![plain.clone()],
        vec![plain.clone(), doc! { "$unwind": "$j" }],
        vec![
            plain,
            doc! { "$unwind": "$j" },
            doc! { "$match": { "j._id": { "$gt": 2 } } },
        ],
        vec![lookup(
            doc! { "localField": "k", "foreignField": field, "let": { "v": "$n" }, "pipeline": [
                { "$match": { "_id": { "$gt": 1 }, "$expr": { "$ne": ["$n", "$$v"] } } }, { "$limit": 3 },
            ] },
        )],
        vec![lookup(
            doc! { "localField": "k", "foreignField": field, "pipeline": [{ "$count": "n" }] },
        )],
        vec![lookup(
            doc! { "localField": "k", "foreignField": field, "pipeline": [
                { "$sort": { "n": -1 } }, { "$limit": 2 },
            ] },
        )],
        vec![correlated(doc! { "$eq": ["$$v", &path] })],
        vec![correlated(
            doc! { "$and": [{ "$in": [&path, "$$list"] }, { "$ne": ["$n", 1] }] },
        )],
        vec![doc! { "$graphLookup": graph }],
        vec![doc! { "$graphLookup": restricted }],
    ]
}

/// Runs `join` on `locals`. The rows are returned as bytes, because NaN is not equal to itself.
fn joined(database: &Database, locals: &[Document], join: &[Document]) -> Vec<Vec<u8>> {
    // Without `$literal`, `$documents` would evaluate the values as expressions.
    let mut stages = vec![doc! { "$documents": { "$literal": locals } }];
    stages.extend_from_slice(join);
    let (rows, _) = measure(database, pipeline(&stages));
    rows.iter().map(|row| raw(row).into_bytes()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn an_optimized_join_equals_one_query_per_input_document(
        (locals, foreign) in (documents(), documents()),
        field in select(vec!["k", "k", "k.x", "k.0", "_id"]),
        index in prop::option::of((select(vec![1, -1]), any::<bool>(), select(vec![
            doc! {}, doc! {}, doc! { "unique": true }, doc! { "sparse": true },
        ]))),
        (is_clustered, ignores_case) in any::<(bool, bool)>(),
    ) {
        let mut options = layout(is_clustered);
        // A join on a view runs one query for each document, so it serves as the reference.
        let mut view = doc! { "viewOn": "things", "pipeline": [] };
        if ignores_case && !is_clustered {
            options.insert("collation", case_insensitive());
            view.insert("collation", case_insensitive());
        }
        let mut database = database(&options, numbered(&foreign));
        create(&mut database, "view", &view);
        let locals = [&locals[..], &locals[..]].concat();
        let queried = |database: &Database| {
            let each = |join: &Vec<_>| Vec::from_iter(locals.chunks(1).map(|it| joined(database, it, join)));
            Vec::from_iter(joins("view", field).iter().map(each))
        };
        let is_sparse = index.as_ref().is_some_and(|it| it.2.contains_key("sparse"));
        let scanned = is_sparse.then(|| queried(&database));
        if let Some((sign, is_compound, options)) = index.filter(|_| field != "_id") {
            let mut key = doc! { field: sign };
            if is_compound {
                key.insert("_id", -1);
            }
            let mut index = doc! { "key": key, "name": "index" };
            index.extend(options);
            // With duplicate keys the case runs without the index.
            database.create_index(raw(&index)).ok();
        }
        let planned = queried(&database);
        let expected = planned.iter().zip(scanned.as_ref().unwrap_or(&planned));
        for (join, (planned, scanned)) in joins("things", field).iter().zip(expected) {
            let mut rows = joined(&database, &locals, join).into_iter();
            for (planned, scanned) in planned.iter().zip(scanned) {
                let found = Vec::from_iter(rows.by_ref().take(planned.len()));
                prop_assert!(found == *planned || found == *scanned, "{:?}", join);
            }
            prop_assert!(rows.next().is_none(), "{:?}", join);
        }
    }
}

const DOCUMENTS: i32 = 300;

fn chain() -> Database {
    let documents = (0..DOCUMENTS).map(|id| doc! { "_id": id, "k": id, "n": id + 1, "m": id % 3 });
    database(&doc! {}, documents)
}

fn work_of(database: &Database, join: Document) -> Work {
    let (rows, work) = measure(database, pipeline(&[join]));
    assert_eq!(rows.len(), DOCUMENTS as usize);
    work
}

fn lookup(local: &str, foreign: &str) -> Document {
    doc! { "$lookup": { "from": "things", "localField": local, "foreignField": foreign, "as": "j" } }
}

#[test]
fn an_unindexed_join_reads_the_collection_twice() {
    let correlated = |condition: Document| {
        doc! { "$lookup": {
            "from": "things", "let": { "v": "$n", "list": ["$n"] }, "as": "j",
            "pipeline": [{ "$match": { "$expr": condition } }],
        } }
    };
    for join in [
        lookup("n", "k"),
        correlated(doc! { "$eq": ["$k", "$$v"] }),
        correlated(doc! { "$in": ["$k", "$$list"] }),
        doc! { "$graphLookup": {
            "from": "things", "startWith": "$n", "connectFromField": "n", "connectToField": "k",
            "maxDepth": 3, "as": "j",
        } },
    ] {
        // The join scans the collection twice, and the pipeline scans it once as its input.
        assert_eq!(work_of(&chain(), join).documents, 3 * DOCUMENTS as u64);
    }
}

#[test]
fn an_indexed_join_plans_only_its_first_query() {
    let mut database = chain();
    database
        .create_index(raw(&doc! { "key": { "k": 1 }, "name": "k" }))
        .unwrap();
    for field in ["_id", "k"] {
        let work = work_of(&database, lookup("k", field));
        assert_eq!(
            (work.plans.len(), work.documents),
            (2, 2 * DOCUMENTS as u64)
        );
    }
    assert_eq!(
        work_of(&database, lookup("m", "k")).documents,
        DOCUMENTS as u64 + 3
    );
}

/// The second input is the sample. MongoDB 8.0 returns the same order if the inputs are in a
/// collection, although its query for `{k: 2}` returns the order of the index.
#[test]
fn a_sample_with_null_rules_out_a_sparse_index_and_gives_the_order_of_the_collection() {
    let mut database = database(&doc! {}, (0..4).map(|id| doc! { "_id": id, "k": 2 }));
    let index = doc! { "key": { "k": 1, "_id": -1 }, "name": "k", "sparse": true };
    database.create_index(raw(&index)).unwrap();
    let stages = [
        doc! { "$documents": [{ "k": 0 }, { "k": [1, null] }, { "k": 2 }] },
        lookup("k", "k"),
        doc! { "$project": { "ids": "$j._id" } },
    ];
    let (rows, _) = measure(&database, pipeline(&stages));
    assert_eq!(rows[2], doc! { "ids": [0, 1, 2, 3] });
}

#[test]
fn a_list_with_null_that_rules_out_the_index_gives_all_later_inputs_a_hash_table() {
    for mut index in [
        doc! { "key": { "k": 1 }, "sparse": true },
        doc! { "key": { "k": 1 }, "partialFilterExpression": { "k": { "$gte": 0 } } },
        doc! { "key": { "$**": 1 } },
    ] {
        let documents = (1..DOCUMENTS).map(|id| doc! { "_id": id, "k": id - 100 });
        let mut database = database(&doc! {}, documents.chain([doc! { "_id": 0 }]));
        index.insert("name", "k");
        database.create_index(raw(&index)).unwrap();
        let mut locals = vec![doc! { "k": 0 }, doc! { "k": [1000, null] }];
        for v in 1..20 {
            locals.extend([
                doc! { "v": v },
                doc! { "k": -v },
                doc! { "k": [1000 + v, null] },
            ]);
        }
        let join = doc! {
            "from": "things", "localField": "k", "foreignField": "k", "as": "j",
            "let": { "v": "$v" }, "pipeline": [{ "$set": { "v": "$$v" } }],
        };
        let stages = [doc! { "$documents": locals }, doc! { "$lookup": join }];
        let (rows, work) = measure(&database, pipeline(&stages));
        let matches = rows.iter().map(|row| row.get_array("j").unwrap().len());
        assert_eq!(Vec::from_iter(matches), [1; 59], "{index}");
        assert_eq!(work.documents, 1 + DOCUMENTS as u64, "{index}");
    }
}

#[test]
fn a_filter_on_the_matches_narrows_the_scan_of_a_compound_index() {
    for mut index in [
        doc! { "key": { "k": 1, "m": 1 } },
        doc! { "key": { "k": 1, "m": 1 }, "sparse": true },
    ] {
        let documents = (0..1000).map(|id| doc! { "_id": id, "k": id % 20, "m": id });
        let mut database = database(&doc! {}, documents);
        index.insert("name", "k");
        database.create_index(raw(&index)).unwrap();
        let lists = (2..20).map(|k| doc! { "k": [k, null] });
        let locals = (0..2).map(|k| doc! { "k": k }).chain(lists);
        let stages = [
            doc! { "$documents": Vec::from_iter(locals) },
            lookup("k", "k"),
            doc! { "$unwind": "$j" },
            doc! { "$match": { "j.m": { "$lt": 20 } } },
        ];
        let (rows, work) = measure(&database, pipeline(&stages));
        assert_eq!((rows.len(), work.documents), (20, 20), "{index}");
        assert!(work.keys < 100, "{index}: {work:?}");
    }
}

#[test]
fn a_sub_pipeline_is_parsed_and_planned_once_even_if_it_is_nested() {
    let mut database = chain();
    database
        .create_index(raw(&doc! { "key": { "k": 1 }, "name": "k" }))
        .unwrap();
    let allocations = |branches: usize| {
        let tests = vec![doc! { "$expr": { "$gte": ["$n", "$$v"] } }; branches];
        let inner = doc! { "from": "things", "localField": "m", "foreignField": "k", "as": "i", "pipeline": [
            { "$project": { "_id": 0, "v": "$$v" } },
        ] };
        let join = doc! { "from": "things", "localField": "k", "foreignField": "k", "let": { "v": "$_id" }, "as": "j", "pipeline": [
            { "$match": { "$or": tests } }, { "$lookup": inner }, { "$project": { "_id": 0, "i": 1 } },
        ] };
        let used = allocation_counter::measure(|| {
            let (rows, work) = measure(&database, pipeline(&[doc! { "$lookup": join }]));
            assert!(
                rows.len() == DOCUMENTS as usize && work.plans.len() <= 4,
                "{work:?}"
            );
            for (row, id) in rows.iter().zip(0..) {
                assert_eq!(row.get("j"), Some(&bson!([{ "i": [{ "v": id }] }])));
            }
        });
        used.count_total
    };
    let (short, long) = (allocations(2), allocations(22));
    // Parsing a branch takes more than ten allocations.
    assert!(long - short < 20 * DOCUMENTS as u64 * 2, "{short} {long}");
}

#[test]
fn a_join_fails_only_if_its_query_would() {
    let database = database(
        &doc! {},
        (0..6).map(|id| doc! { "_id": id, "k": 1, "n": id % 3 }),
    );
    let run = |wanted: Bson| {
        // With a constant, the equality rejects a document before the division sees it.
        let test = doc! { "$and": [{ "$divide": [1, "$n"] }, { "$eq": ["$n", "$$v"] }] };
        let join = doc! { "from": "things", "localField": "k", "foreignField": "k", "as": "j",
        "let": { "v": wanted, "id": "$_id" }, "pipeline": [{ "$skip": 1 }, { "$match": { "$expr": test } }] };
        rows(query::aggregate(
            &database.reader().snapshot(),
            pipeline(&[doc! { "$lookup": join }]),
        ))
    };
    for row in run(1.into()).unwrap() {
        assert_eq!(
            row.get("j"),
            Some(&bson!([{ "_id": 1, "k": 1, "n": 1 }, { "_id": 4, "k": 1, "n": 1 }]))
        );
    }
    assert!(run(bson!({ "$subtract": [5, "$_id"] })).is_err());
}

#[test]
fn an_uncorrelated_pipeline_runs_once_unless_it_is_random() {
    let join =
        |stage: Document| doc! { "$lookup": { "from": "things", "pipeline": [stage], "as": "j" } };
    assert_eq!(work_of(&chain(), join(doc! { "$limit": 2 })).plans.len(), 2);
    let random = work_of(&chain(), join(doc! { "$sample": { "size": 1 } }));
    assert_eq!(random.plans.len(), 1 + DOCUMENTS as usize);
}

#[test]
fn a_join_without_memory_fetches_by_id_or_scans() {
    let run = |database: &Database| {
        let pool = MemoryPool::new(0);
        let mut request = pipeline(&[doc! { "$limit": 5 }, lookup("_id", "k")]);
        request.context = request.context.with_memory(pool.clone());
        let (rows, work) = measure(database, request);
        assert!(
            rows.iter()
                .all(|row| row.get_array("j").unwrap().len() == 1)
        );
        assert_eq!(pool.held_bytes(), 0);
        work.documents
    };
    let large = (0..40).map(|id| doc! { "_id": id, "k": id, "text": "x".repeat(50_000) });
    assert_eq!(run(&database(&doc! {}, large)), 5 + 2 * 40 + 4);
    let large_keys = (0..40).map(|id| doc! { "_id": id, "k": [id, format!("{id:50000}")] });
    assert!(run(&database(&doc! {}, large_keys)) > 5 + 5 * 40);
}

#[test]
fn a_join_can_be_interrupted_at_any_check() {
    let database = chain();
    for checks in 0..30 {
        let asked = std::sync::atomic::AtomicU32::new(0);
        let mut request = pipeline(&[lookup("n", "k")]);
        request.interrupt = Interrupt::new(move || {
            let asked = asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            (asked >= checks).then_some(InterruptReason::Killed)
        });
        let outcome = rows(query::aggregate(&database.reader().snapshot(), request));
        assert!(matches!(outcome, Err(QueryError::Interrupted(_))));
    }
}
