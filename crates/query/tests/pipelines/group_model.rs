//! Property: a `$group` that reads only the first or last index entry of each group
//! (`DISTINCT_SCAN`) returns the same result as one that reads every entry of the index.

use bson::{Bson, Document, bson, doc};
use proptest::prelude::*;
use proptest::sample::select;
use query::{ExplainRequest, ExplainedCommand, Hint, Verbosity};
use state_machine::limits::KEY_BYTES_MAX;

use super::{case_insensitive, database, layout, measure, numbered};
use crate::support::{Database, pipeline, raw};

fn common() -> impl Strategy<Value = Option<Bson>> {
    let values = [
        bson!(1),
        bson!(1.0),
        bson!(2),
        bson!("a"),
        bson!("A"),
        bson!(null),
    ];
    prop::option::weighted(0.85, select(values.to_vec()))
}

fn documents() -> impl Strategy<Value = Vec<Document>> {
    let long = |end: &str| Bson::from("x".repeat(KEY_BYTES_MAX) + end);
    let rare = vec![
        long("a"),
        long("b"),
        long("c"),
        bson!([1, 2]),
        Bson::Undefined,
        bson!({ "x": 1 }),
    ];
    let value = prop_oneof![200 => common(), 1 => select(rare).prop_map(Some)];
    // Repeated documents create runs of equal keys that are long enough to make the scan seek.
    let repeated = (
        prop::collection::vec(value, 3),
        prop_oneof![8 => Just(1), 1 => Just(30)],
    );
    prop::collection::vec(repeated, 0..30).prop_map(|documents| {
        let documents = documents.into_iter().flat_map(|(values, times)| {
            let fields = ["a", "b", "c"].into_iter().zip(values);
            let fields = fields.filter_map(|(name, value)| Some((name.to_owned(), value?)));
            std::iter::repeat_n(fields.collect(), times)
        });
        documents.collect()
    })
}

#[derive(Debug, Clone)]
struct Query {
    filter: Document,
    /// The number of leading index fields to sort by, and the sort direction.
    sort: (usize, i32),
    id: Bson,
    accumulators: Vec<Document>,
}

fn query() -> impl Strategy<Value = Query> {
    let filters = vec![
        doc! { "a": 1 },
        doc! { "a": { "$in": [1, "a", null] } },
        doc! { "a": { "$gte": 1 }, "b": { "$ne": 2 } },
        doc! { "a": { "$in": [1, 2] }, "b": { "$in": [1, 2] } },
        doc! { "b": { "$gte": 1 } },
        doc! { "c": { "$type": "int" } },
        doc! { "_id": { "$mod": [3, 0] } },
    ];
    let ids = vec![
        bson!("$a"),
        bson!("$a"),
        bson!("$b"),
        bson!(null),
        bson!({ "k": "$a" }),
        bson!({ "k": "$b", "l": "$a" }),
    ];
    // On a tie, the document that `$top` picks depends on the plan, so output only its sort fields.
    let value = |name: &str| bson!({ "$ifNull": [name, null] });
    let accumulators = vec![
        doc! { "$first": "$_id" },
        doc! { "$last": "$_id" },
        doc! { "$first": "$b" },
        doc! { "$last": "$c" },
        doc! { "$top": { "sortBy": { "b": 1 }, "output": value("$b") } },
        doc! { "$bottom": { "sortBy": { "b": 1 }, "output": value("$b") } },
        doc! { "$top": { "sortBy": { "b": -1, "c": 1 }, "output": [value("$b"), value("$c")] } },
    ];
    (
        prop_oneof![Just(doc! {}), select(filters)],
        (0..4usize, select(vec![1, -1])),
        select(ids),
        prop::collection::vec(select(accumulators), 0..3),
    )
        .prop_map(|(filter, sort, id, accumulators)| Query {
            filter,
            sort,
            id,
            accumulators,
        })
}

/// Normalizes a value, so that values that compare as equal become identical.
fn canonical(value: &Bson, ignores_case: bool) -> Bson {
    let inner = |value| canonical(value, ignores_case);
    match value {
        Bson::Int32(number) => f64::from(*number).into(),
        Bson::String(text) if ignores_case => text.to_lowercase().into(),
        Bson::Array(members) => members.iter().map(inner).collect(),
        Bson::Document(it) => {
            Bson::Document(it.iter().map(|(k, v)| (k.clone(), inner(v))).collect())
        }
        other => other.clone(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn a_group_over_a_distinct_scan_equals_a_group_over_all_documents(
        documents in documents(),
        signs in prop::collection::vec(select(vec![1, -1]), 1..4),
        options in select(vec![
            doc! {}, doc! {}, doc! {}, doc! { "sparse": true },
            doc! { "partialFilterExpression": { "a": { "$gte": 1 } } },
        ]),
        (is_clustered, ignores_case) in any::<(bool, bool)>(),
        arrays in select(vec!["", "", "a", "b", "c"]),
        queries in prop::collection::vec(query(), 12),
    ) {
        let mut documents = documents;
        for value in documents.iter_mut().step_by(2).filter_map(|it| it.get_mut(arrays)) {
            *value = bson!([value.clone(), 1, "b"]);
        }
        let mut collection = layout(is_clustered);
        let ignores_case = ignores_case && !is_clustered;
        if ignores_case {
            collection.insert("collation", case_insensitive());
        }
        let mut database = database(&collection, numbered(&documents));
        let key = |fields: usize, sign: i32| -> Document {
            let key = ["a", "b", "c"].into_iter().zip(&signs).take(fields);
            key.map(|(name, own)| (name.to_owned(), Bson::Int32(own * sign))).collect()
        };
        let mut index = doc! { "key": key(3, 1), "name": "index" };
        index.extend(options.clone());
        // Parallel arrays cannot be indexed.
        prop_assume!(database.create_index(raw(&index)).is_ok());
        for query in queries {
            let mut stages = vec![doc! { "$match": &query.filter }];
            if query.sort.0 > 0 {
                stages.push(doc! { "$sort": key(query.sort.0, query.sort.1) });
            }
            let mut group = doc! { "_id": &query.id };
            for (number, accumulator) in query.accumulators.iter().enumerate() {
                group.insert(format!("f{number}"), accumulator);
            }
            stages.push(doc! { "$group": group });
            let (found, work) = measure(&database, pipeline(&stages));
            stages.insert(stages.len() - 1, doc! { "$replaceWith": "$$ROOT" });
            let mut plain = pipeline(&stages);
            // Hint the index for the reference run only if it has no options. If a sparse or
            // partial index were used wrongly, both runs would otherwise miss the same documents.
            if work.plans[0].starts_with("DISTINCT_SCAN") && options.is_empty() {
                let name = if work.plans[0].contains("_id") { "_id_" } else { "index" };
                plain.hint = Some(Hint::Name(name.to_owned()));
            }
            let (expected, plain_work) = measure(&database, plain);
            prop_assert!(!plain_work.plans[0].starts_with("DISTINCT_SCAN"));
            let is_long = |it: &Document| it.values().any(|it| it.as_str().is_some_and(|it| it.len() > 9));
            let uses_input_order = |it: &Document| it.contains_key("$first") || it.contains_key("$last");
            if query.sort.0 == 0 && documents.iter().any(is_long) && query.accumulators.iter().any(uses_input_order) {
                // Without a sort, long keys have no defined order.
                continue;
            }
            let [found, expected] = [found, expected].map(|it| canonical(&it.into(), ignores_case));
            prop_assert_eq!(found, expected, "{:?}", stages);
        }
    }
}

/// 20 groups of 200 documents.
fn readings() -> Database {
    let documents = (0..4_000).map(|id| doc! { "_id": id, "a": id % 20, "b": id, "c": id % 3 });
    let mut database = database(&doc! {}, documents);
    let index = doc! { "key": { "a": 1, "b": -1 }, "name": "index" };
    database.create_index(raw(&index)).unwrap();
    database
}

#[test]
fn a_group_fetches_only_the_first_or_last_document_of_each_group() {
    let database = readings();
    let sort = doc! { "$sort": { "a": 1, "b": -1 } };
    let group = |mut fields: Document| {
        fields.insert("_id", "$a");
        doc! { "$group": fields }
    };
    let (first, last) = (doc! { "$first": "$c" }, doc! { "$last": "$c" });
    let bottom = doc! { "$bottom": { "sortBy": { "b": 1 }, "output": "$c" } };
    let range = doc! { "$match": { "a": { "$gte": 10 }, "b": { "$lt": 3_990 } } };
    for (stages, groups, documents) in [
        (vec![group(doc! {})], 20, 20),
        (vec![group(doc! { "x": bottom })], 20, 20),
        (vec![sort.clone(), group(doc! { "x": &first })], 20, 20),
        (vec![sort.clone(), group(doc! { "x": &last })], 20, 20),
        (
            vec![sort.clone(), group(doc! { "x": &first, "y": &last })],
            20,
            40,
        ),
        (vec![range, sort, group(doc! { "x": &first })], 10, 10),
    ] {
        let (rows, work) = measure(&database, pipeline(&stages));
        assert_eq!(work.plans, ["DISTINCT_SCAN { a: 1, b: -1 }"]);
        assert_eq!(
            (rows.len(), work.documents),
            (groups, documents),
            "{stages:?}"
        );
        assert!(work.keys <= 140, "{work:?}");
    }
}

#[test]
fn a_covered_group_tests_regular_expressions() {
    let fields = ["ax", "ay", "bx", "ay"].map(|a| doc! { "a": a });
    let mut database = database(&doc! {}, numbered(&fields));
    let index = doc! { "key": { "a": 1 }, "name": "index" };
    database.create_index(raw(&index)).unwrap();
    let stages = [
        doc! { "$match": { "a": { "$regex": "^a.*x" } } },
        doc! { "$group": { "_id": "$a" } },
    ];
    let (rows, work) = measure(&database, pipeline(&stages));
    assert_eq!(work.plans, ["DISTINCT_SCAN { a: 1 }"]);
    assert_eq!(rows, [doc! { "_id": "ax" }]);
}

#[test]
fn an_unsorted_last_follows_the_collection_order() {
    let stages = [
        doc! { "$group": { "_id": "$a", "x": { "$first": "$b" }, "y": { "$last": "$b" } } },
        doc! { "$sort": { "_id": 1 } },
    ];
    let (rows, _) = measure(&readings(), pipeline(&stages));
    assert_eq!(rows[0], doc! { "_id": 0, "x": 0, "y": 3_980 });
}

#[test]
fn a_count_of_an_exclusion_reads_no_documents() {
    let stages = [
        doc! { "$match": { "a": { "$ne": 2 } } },
        doc! { "$count": "n" },
    ];
    let (rows, work) = measure(&readings(), pipeline(&stages));
    assert_eq!((rows, work.documents), (vec![doc! { "n": 3_800 }], 0));
}

#[test]
fn explain_shows_the_distinct_scan_and_its_work() {
    let request = ExplainRequest {
        explained: ExplainedCommand::Aggregate(
            pipeline(&[doc! { "$group": { "_id": "$a" } }]),
            None,
        ),
        verbosity: Verbosity::ExecutionStats,
    };
    let explained = query::explain(&readings().reader().snapshot(), request).unwrap();
    let explained = crate::support::to_json(&explained.into());
    let statistics = &explained["stages"][0]["$cursor"]["executionStats"];
    assert_eq!(statistics["totalDocsExamined"], 20);
    assert_eq!(
        statistics["executionStages"]["inputStage"]["stage"],
        "DISTINCT_SCAN"
    );
}

#[test]
fn a_limited_sort_moves_before_a_join_and_uses_the_index() {
    let stages = [
        doc! { "$lookup": { "from": "things", "localField": "b", "foreignField": "_id", "as": "j" } },
        doc! { "$sort": { "a": 1, "b": -1 } },
        doc! { "$skip": 10 },
        doc! { "$limit": 5 },
    ];
    let (rows, work) = measure(&readings(), pipeline(&stages));
    assert_eq!(rows[0].get_i32("b").unwrap(), 3_780);
    assert!(work.documents <= 15 + 5, "{work:?}");
}
