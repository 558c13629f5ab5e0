//! Property: index plans return the same rows as a collection scan. Covers index unions, seeks over
//! gaps, sorting and skipping on index entries, sort orders from multikey indexes, and index bounds
//! from `$expr` and `$elemMatch`. Collections have many documents but few distinct values, so that
//! runs of equal keys are long enough to seek over.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, bson, doc};
use document::Collation;
use proptest::prelude::*;
use proptest::sample::select;
use query::{CountRequest, DistinctRequest, FindRequest, Hint, Interrupt, ScanDirection};
use query_language::Context;
use query_language::sort::SortSpec;
use state_machine::{Command, Snapshot};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

const PATHS: [&str; 5] = ["a", "b", "c", "m.x", "m.y"];
const COMPARISONS: [&str; 6] = ["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"];

fn scalar() -> BoxedStrategy<Bson> {
    let long = |end: &str| Bson::from(format!("a{}{end}", "p".repeat(2_100)));
    prop_oneof![
        60 => (0..3).prop_map(Bson::Int32),
        12 => select(vec!["a", "ab", "B", "b"]).prop_map(Bson::from),
        8 => select(vec![Bson::Null, Bson::Null, bson!(1.0), bson!(f64::NAN), bson!(true)]),
        1 => select(vec![long("a"), long("b"), long("c")]),
    ]
    .boxed()
}

/// Generates the value of a field; `None` means that the field is missing.
fn field(has_arrays: bool) -> BoxedStrategy<Option<Bson>> {
    let array = prop::collection::vec(scalar(), 0..4).prop_map(Bson::Array);
    let value = match has_arrays {
        true => prop_oneof![scalar(), array].boxed(),
        false => prop_oneof![40 => scalar(), 1 => Just(Bson::Undefined)].boxed(),
    };
    prop::option::weighted(0.9, value).boxed()
}

fn object<const N: usize>(fields: [(&str, Option<Bson>); N]) -> Document {
    let given = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    given.collect()
}

/// Generates a document that can hold an array only at the path `arrays`. `"m[]"` makes `m` an
/// array, `"m.x"` allows an array in `m.x`, and `"m"` does both.
fn document(arrays: &'static str) -> impl Strategy<Value = Document> {
    let member = (field(arrays == "m" || arrays == "m.x"), field(false));
    let member = member.prop_map(|(x, y)| Bson::from(object([("x", x), ("y", y)])));
    let m = match arrays {
        "m" | "m[]" => prop::collection::vec(prop_oneof![9 => member, 1 => scalar()], 0..4)
            .prop_map(Bson::Array)
            .boxed(),
        _ => member.boxed(),
    };
    (field(arrays == "a"), field(arrays == "b"), field(false), m)
        .prop_map(|(a, b, c, m)| object([("a", a), ("b", b), ("c", c), ("m", Some(m))]))
}

fn operators() -> BoxedStrategy<Bson> {
    let list = || prop::collection::vec(scalar(), 1..4);
    prop_oneof![
        4 => scalar().prop_map(|value| bson!({ "$eq": value })),
        4 => (select(&COMPARISONS[..]), scalar()).prop_map(|(name, value)| bson!({ name: value })),
        2 => (scalar(), scalar()).prop_map(|(low, high)| bson!({ "$gte": low, "$lte": high })),
        2 => list().prop_map(|list| bson!({ "$in": list })),
        1 => list().prop_map(|list| bson!({ "$nin": list })),
        2 => list().prop_map(|list| bson!({ "$all": list })),
        1 => Just(bson!({ "$ne": null })),
        1 => select(vec!["number", "double", "string", "null", "array"]).prop_map(|it| bson!({ "$type": it })),
        1 => Just(bson!({ "$mod": [2, 0] })),
        1 => any::<bool>().prop_map(|exists| bson!({ "$exists": exists })),
        1 => select(vec!["b$", "^a.*b", "^a", "^(ab|B)"]).prop_map(|pattern| bson!({ "$regex": pattern })),
    ]
    .boxed()
}

fn expression() -> impl Strategy<Value = Bson> {
    let path = || select(vec!["$a", "$a", "$a", "$b", "$m.x"]);
    let constant = || {
        prop_oneof![
            6 => scalar().prop_map(|value| bson!({ "$literal": value })),
            2 => Just(bson!("$$REMOVE")),
            1 => Just(bson!([1])),
            1 => Just(bson!({ "$add": [1, 1] })),
        ]
    };
    let comparison = (select(&COMPARISONS[..]), path(), constant(), any::<bool>());
    let leaf = prop_oneof![
        5 => comparison.prop_map(|(name, path, value, is_mirrored)| match is_mirrored {
            true => bson!({ name: [value, path] }),
            false => bson!({ name: [path, value] }),
        }),
        1 => (path(), prop::collection::vec(constant(), 0..3))
            .prop_map(|(path, list)| bson!({ "$in": [path, list] })),
    ];
    leaf.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            4 => (select(vec!["$and", "$or"]), prop::collection::vec(inner.clone(), 0..4))
                .prop_map(|(name, operands)| bson!({ name: operands })),
            1 => inner.prop_map(|negated| bson!({ "$not": [negated] })),
        ]
    })
}

fn filter() -> impl Strategy<Value = Document> {
    let leaf = prop_oneof![
        10 => (select(&PATHS[..]), operators()).prop_map(|(path, test)| doc! { path: test }),
        1 => (select(&PATHS[..]), operators(), operators())
            .prop_map(|(path, left, right)| doc! { "$or": [{ path: left }, { path: right }] }),
        1 => (select(&PATHS[..]), operators())
            .prop_map(|(path, test)| doc! { path: { "$elemMatch": test } }),
        2 => (operators(), operators())
            .prop_map(|(x, y)| doc! { "m": { "$elemMatch": { "x": x, "y": y } } }),
        1 => (operators(), operators())
            .prop_map(|(left, right)| doc! { "m": { "$elemMatch": { "$and": [{ "x": left }, { "x": right }] } } }),
        1 => (operators(), operators())
            .prop_map(|(x, y)| doc! { "m": { "$elemMatch": { "x": { "$elemMatch": x }, "y": y } } }),
        2 => (operators(), operators(), operators(), select(&["x", "y"][..])).prop_map(|(x, y, other, name)| {
            doc! { "m": { "$elemMatch": { "$or": [{ "x": x, "y": y }, { name: other }] } } }
        }),
        2 => prop::collection::vec((select(&PATHS[..]), operators()), 1..3).prop_map(|tests| {
            doc! { "$nor": Vec::from_iter(tests.into_iter().map(|(path, test)| doc! { path: test })) }
        }),
        1 => Just(doc! { "m": { "$exists": true } }),
        3 => expression().prop_map(|expression| doc! { "$expr": expression }),
    ];
    let all = prop::collection::vec(leaf.boxed(), 1..3).prop_map(|all| doc! { "$and": all });
    let any = prop::collection::vec(all.clone(), 2..4).prop_map(|any| doc! { "$or": any });
    let both = (all.clone(), any.clone()).prop_map(|(all, any)| doc! { "$and": [all, any] });
    prop_oneof![
        1 => Just(doc! {}),
        2 => (all.clone(), both.clone()).prop_map(|(all, both)| doc! { "$or": [all, both] }),
        6 => all,
        2 => any,
        3 => both,
    ]
}

fn pattern(fields_max: usize) -> impl Strategy<Value = Document> {
    let field = (select(&PATHS[..]), select(vec![1, -1]));
    prop::collection::vec(field, 1..=fields_max).prop_map(|fields| {
        let fields = fields.into_iter();
        fields
            .map(|(path, sign)| (path.to_owned(), Bson::Int32(sign)))
            .collect()
    })
}

fn collation() -> Document {
    doc! { "locale": "en", "strength": 2 }
}

fn request() -> impl Strategy<Value = FindRequest> {
    let window = (select(vec![0, 0, 3, 20]), prop::option::of(1..12u64));
    let sort = prop::option::weighted(0.7, pattern(2));
    (filter(), sort, window, prop::bool::weighted(0.1)).prop_map(
        |(filter, sort, (skip, limit), is_collated)| {
            let collation = is_collated.then(|| Collation::parse(&raw(&collation())).unwrap());
            FindRequest {
                sort: sort.as_ref().map(raw),
                skip,
                limit,
                context: Context::at(0, 1).with_collation(collation.flatten()),
                ..FindRequest::new(namespace(), raw(&filter))
            }
        },
    )
}

fn database(
    documents: &[Document],
    indexes: &[(Document, Document)],
    is_clustered: bool,
) -> Database {
    let mut database = Database::new();
    if is_clustered {
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: raw(&doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } }),
        });
    }
    let numbered = documents.iter().zip(0..).map(|(fields, id): (_, i32)| {
        let mut document = doc! { "_id": id };
        document.extend(fields.clone());
        raw(&document)
    });
    let insert = InsertRequest {
        documents: numbered.collect(),
    };
    let planner = WritePlanner::insert(WriteOptions::new(namespace()), insert);
    database.write(planner).unwrap();
    for (number, (key, options)) in indexes.iter().enumerate() {
        let mut spec = doc! { "key": key, "name": number.to_string() };
        spec.extend(options.clone());
        // A duplicate key pattern is rejected; the case then runs without that index.
        let _ = database.create_index(raw(&spec));
    }
    database
}

fn check(
    snapshot: &Snapshot,
    request: &FindRequest,
    hint: Option<Hint>,
) -> Result<(), TestCaseError> {
    let natural = Some(Hint::Natural(ScanDirection::Forward));
    let find = |request| rows(query::find(snapshot, request)).unwrap();
    let matches = find(FindRequest {
        hint: natural.clone(),
        skip: 0,
        limit: None,
        ..request.clone()
    });
    let found = find(FindRequest {
        hint: hint.clone(),
        ..request.clone()
    });
    let ids = |rows: &[Document]| -> std::collections::BTreeSet<i32> {
        rows.iter().map(|row| row.get_i32("_id").unwrap()).collect()
    };
    prop_assert!(ids(&found).is_subset(&ids(&matches)), "{:?}", hint);
    prop_assert_eq!(ids(&found).len(), found.len(), "a document came twice");

    let sort = SortSpec::parse(&request.sort.clone().unwrap_or_default()).unwrap();
    let sort = sort.with_collation(request.context.collation());
    let key = |row: &Document| sort.key(&raw(row)).unwrap();
    let window = matches.iter().skip(request.skip as usize);
    let window = window.take(request.limit.map_or(usize::MAX, |limit| limit as usize));
    prop_assert!(found.iter().map(key).eq(window.map(key)), "{:?}", hint);

    let projected = find(FindRequest {
        hint: hint.clone(),
        projection: Some(raw(&doc! { "_id": 0, "c": 1 })),
        ..request.clone()
    });
    prop_assert_eq!(projected.len(), found.len(), "covered rows, {:?}", hint);

    let count = CountRequest {
        namespace: namespace(),
        filter: request.filter.clone(),
        skip: 0,
        limit: None,
        hint: hint.clone(),
        context: request.context.clone(),
        interrupt: Interrupt::never(),
    };
    prop_assert_eq!(
        query::count(snapshot, count).unwrap(),
        matches.len() as u64,
        "{:?}",
        hint
    );

    if hint.is_none() {
        let distinct = |hint| {
            let request = DistinctRequest {
                namespace: namespace(),
                key: "b".to_owned(),
                filter: request.filter.clone(),
                hint,
                context: request.context.clone(),
                interrupt: Interrupt::never(),
            };
            query::distinct(snapshot, request)
                .unwrap()
                .into_iter()
                .count()
        };
        prop_assert_eq!(distinct(None), distinct(natural));
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, max_shrink_iters: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn every_access_path_returns_the_same_rows_as_a_collection_scan(
        documents in select(vec!["", "a", "b", "m", "m[]", "m.x"])
            .prop_flat_map(|arrays| prop::collection::vec(document(arrays), 0..200)),
        indexes in prop::collection::vec(prop_oneof![
            7 => (pattern(4), Just(doc! {})),
            2 => (pattern(4), Just(doc! { "sparse": true })),
            1 => (pattern(4), Just(doc! { "collation": collation() })),
            1 => select(vec![
                (doc! { "$**": 1 }, doc! {}),
                (doc! { "m.x.$**": 1 }, doc! {}),
                (doc! { "c": 1, "m.$**": -1 }, doc! {}),
                (doc! { "$**": 1 }, doc! { "wildcardProjection": { "m.y": 0 } }),
            ]),
        ], 1..7),
        requests in prop::collection::vec(request(), 1..25),
        is_clustered: bool,
    ) {
        let snapshot = database(&documents, &indexes, is_clustered).reader().snapshot();
        let collection = snapshot.collection(&namespace());
        let usable = collection.iter().flat_map(|it| it.ready_indexes());
        let usable = usable.filter(|index| !index.sparse && index.kind.is_ordered() && !index.is_primary_key());
        let hints: Vec<_> = usable.map(|index| Some(Hint::Name(index.name.clone()))).collect();
        for request in &requests {
            for hint in hints.iter().chain([&None]) {
                check(&snapshot, request, hint.clone())?;
            }
        }
    }
}
