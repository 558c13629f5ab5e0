//! Property: with any set of indexes, a find returns the same rows as filtering and sorting all
//! documents.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document, RawBsonRef, bson, doc};
use document::path::{LeafArrays, Path};
use document::{Collation, key_encoding};
use proptest::prelude::*;
use query::{CountRequest, DistinctRequest, FindRequest, Hint, Interrupt, QueryError};
use query_language::Context;
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use state_machine::{Command, IndexKind, Snapshot};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

fn scalar() -> impl Strategy<Value = Bson> {
    prop_oneof![
        6 => (0..6i32).prop_map(Bson::Int32),
        1 => (0..6i64).prop_map(Bson::Int64),
        2 => (0..12i32).prop_map(|half| Bson::Double(f64::from(half) / 2.0)),
        1 => Just(Bson::Null),
        1 => Just(Bson::Boolean(true)),
        1 => Just(Bson::Double(f64::NAN)),
        2 => prop_oneof![Just("a"), Just("ab"), Just("b"), Just(""), Just("A"), Just("Ab")].prop_map(Bson::from),
    ]
}

/// A field's value: a scalar, an embedded document, or an array of either.
fn value() -> impl Strategy<Value = Bson> {
    let name = prop_oneof![6 => Just("x"), 6 => Just("y"), 1 => Just("1")];
    let embedded = prop::collection::vec((name, scalar()), 0..3)
        .prop_map(|fields| {
            Bson::Document(
                fields
                    .into_iter()
                    .map(|(name, value)| (name.to_owned(), value))
                    .collect(),
            )
        })
        .boxed();
    let member = prop_oneof![3 => scalar(), 2 => embedded.clone()];
    prop_oneof![
        6 => scalar(),
        2 => embedded,
        2 => prop::collection::vec(member, 0..4).prop_map(Bson::Array),
    ]
}

fn fields() -> impl Strategy<Value = Document> {
    let name = prop_oneof![Just("a"), Just("b"), Just("c")];
    prop::collection::btree_map(name, value(), 0..4).prop_map(|fields: BTreeMap<&str, Bson>| {
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    })
}

/// Scalars only, so that indexes are not multikey and bounds are intersected.
fn plain_fields() -> impl Strategy<Value = Document> {
    let name = prop_oneof![Just("a"), Just("b"), Just("c")];
    prop::collection::btree_map(name, scalar(), 0..4).prop_map(|fields: BTreeMap<&str, Bson>| {
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    })
}

fn focused_fields(focus: Focus) -> BoxedStrategy<Document> {
    let number = 0..10i32;
    let numbers = prop::collection::vec(number.clone(), 1..4);
    let pair = (number.clone(), number.clone()).prop_map(|(x, y)| bson!({ "x": x, "y": y }));
    let pairs = prop::collection::vec(pair.clone().boxed(), 1..4);
    let plain = (number.clone(), number.clone()).prop_map(|(a, b)| doc! { "a": a, "b": b });
    match focus {
        Focus::Anything => prop_oneof![fields(), plain_fields()].boxed(),
        Focus::TwoFields => prop_oneof![
            plain,
            (numbers.clone(), number.clone()).prop_map(|(a, b)| doc! { "a": a, "b": b }),
            (number, numbers).prop_map(|(a, b)| doc! { "a": a, "b": b }),
        ]
        .boxed(),
        Focus::AcrossTypes => {
            let members = prop::collection::vec(of_any_type(), 0..3).prop_map(Bson::Array);
            let value = prop_oneof![8 => of_any_type(), 1 => members];
            value.prop_map(|a| doc! { "a": a }).boxed()
        }
        Focus::BelowOneField => prop_oneof![
            pair.prop_map(|a| doc! { "a": a }),
            pairs.prop_map(|a| doc! { "a": a }),
        ]
        .boxed(),
    }
}

/// The set of paths that a case uses. A small set makes it likely that the filter, the sort, the
/// indexes and the arrays involve the same paths.
#[derive(Debug, Clone, Copy)]
enum Focus {
    Anything,
    TwoFields,
    BelowOneField,
    /// One field, with disjunctions whose ranges join at the boundary between two types.
    AcrossTypes,
}

fn path(focus: Focus) -> BoxedStrategy<&'static str> {
    match focus {
        Focus::Anything => prop_oneof![
            6 => Just("a"), 6 => Just("b"), 4 => Just("c"), 2 => Just("a.x"), 2 => Just("a.y"),
            1 => Just("a.0"), 1 => Just("a.1"), 1 => Just("_id")
        ]
        .boxed(),
        Focus::AcrossTypes => Just("a").boxed(),
        Focus::TwoFields => prop_oneof![Just("a"), Just("b")].boxed(),
        Focus::BelowOneField => prop_oneof![Just("a.x"), Just("a.y")].boxed(),
    }
}

fn direction() -> impl Strategy<Value = i32> {
    prop_oneof![Just(1), Just(-1)]
}

/// A condition on small numbers only, so that it often matches the stored values.
fn close_condition() -> impl Strategy<Value = Bson> {
    let comparison = prop_oneof![Just("$gt"), Just("$gte"), Just("$lt"), Just("$lte")];
    let list = prop::collection::vec(0..10i32, 1..4);
    prop_oneof![
        2 => (0..10i32).prop_map(Bson::Int32),
        4 => (comparison, 0..10i32).prop_map(|(operator, value)| bson!({ operator: value })),
        2 => (0..9i32, 1..6i32).prop_map(|(low, width)| bson!({ "$gt": low, "$lt": low + width })),
        1 => list.prop_map(|list| bson!({ "$in": list })),
        1 => prop::collection::vec(0..4i32, 1..4).prop_map(|list| bson!({ "$all": list })),
        1 => (0..10i32).prop_map(|value| bson!({ "$ne": value })),
    ]
}

fn condition(focus: Focus) -> BoxedStrategy<Bson> {
    match focus {
        Focus::Anything | Focus::AcrossTypes => any_condition().boxed(),
        Focus::TwoFields | Focus::BelowOneField => close_condition().boxed(),
    }
}

fn any_condition() -> impl Strategy<Value = Bson> {
    let comparison = prop_oneof![
        Just("$eq"),
        Just("$ne"),
        Just("$gt"),
        Just("$gte"),
        Just("$lt"),
        Just("$lte")
    ];
    let list = prop::collection::vec(value(), 0..4).boxed();
    prop_oneof![
        3 => value(),
        6 => (comparison.clone(), value()).prop_map(|(operator, value)| Bson::Document(doc! { operator: value })),
        3 => (scalar(), scalar()).prop_map(|(low, high)| bson!({ "$gte": low, "$lt": high })),
        2 => (scalar(), scalar()).prop_map(|(low, high)| bson!({ "$gt": low, "$lte": high })),
        2 => list.clone().prop_map(|list| bson!({ "$in": list })),
        1 => list.prop_map(|list| bson!({ "$nin": list })),
        1 => any::<bool>().prop_map(|exists| bson!({ "$exists": exists })),
        1 => Just(bson!({ "$regex": "^a" })),
        1 => (comparison, scalar()).prop_map(|(operator, value)| bson!({ "$not": { operator: value } })),
    ]
}

/// Values of each type, with the types in ascending order.
fn types() -> Vec<Vec<Bson>> {
    let subtype = bson::spec::BinarySubtype::Generic;
    let binary = |bytes| Bson::from(bson::Binary { subtype, bytes });
    let id = |byte| Bson::from(bson::oid::ObjectId::from_bytes([byte; 12]));
    let date = |ms| Bson::from(bson::DateTime::from_millis(ms));
    vec![
        vec![Bson::Null],
        vec![bson!(1), bson!(f64::INFINITY)],
        vec![bson!(""), bson!("a"), bson!("B")],
        vec![
            bson!({}),
            bson!({ "x": 1 }),
            bson!({ "x": "B" }),
            bson!({ "y": true }),
        ],
        vec![bson!([]), bson!([1]), bson!([true])],
        vec![binary(vec![]), binary(vec![1])],
        vec![id(0), id(1)],
        vec![bson!(false), bson!(true)],
        vec![date(i64::MIN), date(1)],
    ]
}

fn of_any_type() -> impl Strategy<Value = Bson> {
    prop::sample::select(types().concat())
}

/// A disjunction of the high values of one type and the low values of the next, which may follow
/// a whole type.
fn across_types() -> impl Strategy<Value = Document> {
    let range = |position: usize, operators: &'static [&str]| {
        let value = prop::sample::select(types().swap_remove(position));
        (prop::sample::select(operators), value).prop_map(|(operator, value)| match operator {
            "$type" => doc! { "a": { "$type": value.element_type() as i32 } },
            _ => doc! { "a": { operator: value } },
        })
    };
    let ends = (0..types().len() - 2, prop::bool::weighted(0.3));
    ends.prop_flat_map(move |(first, has_middle)| {
        let mut ranges = vec![range(first, &["$gt", "$gte", "$type", "$eq"])];
        ranges.extend(has_middle.then(|| range(first + 1, &["$type"])));
        ranges.push(range(first + ranges.len(), &["$lt", "$lte", "$type"]));
        ranges.prop_map(|ranges| doc! { "$or": ranges })
    })
}

fn filter(focus: Focus) -> BoxedStrategy<Document> {
    if let Focus::AcrossTypes = focus {
        return across_types().boxed();
    }
    let conjunction = prop::collection::vec((path(focus), condition(focus)), 0..3)
        .prop_map(|conditions| {
            conditions
                .into_iter()
                .map(|(path, condition)| (path.to_owned(), condition))
                .collect::<Document>()
        })
        .boxed();
    prop_oneof![
        6 => conjunction.clone(),
        1 => (conjunction.clone(), conjunction.clone()).prop_map(|(l, r)| doc! { "$and": [l, r] }),
        1 => (conjunction.clone(), conjunction.clone()).prop_map(|(l, r)| doc! { "$or": [l, r] }),
        1 => (conjunction.clone(), conjunction).prop_map(|(l, r)| doc! { "$nor": [l, r] }),
    ]
    .boxed()
}

/// Generates a `partialFilterExpression`.
fn partial_filter(focus: Focus) -> impl Strategy<Value = Document> {
    let comparison = prop_oneof![Just("$gt"), Just("$gte"), Just("$lt"), Just("$lte")];
    let condition = prop_oneof![
        2 => Just(bson!({ "$exists": true })),
        3 => (comparison, 0..6i32).prop_map(|(operator, value)| bson!({ operator: value })),
        1 => scalar(),
        2 => prop::collection::vec(0..4i32, 1..3).prop_map(|list| bson!({ "$all": list })),
        1 => prop::collection::vec(value(), 1..3).prop_map(|list| bson!({ "$all": list })),
    ];
    prop::collection::vec((path(focus), condition), 1..3).prop_map(|conditions| {
        conditions
            .into_iter()
            .map(|(path, condition)| (path.to_owned(), condition))
            .collect()
    })
}

fn pattern(focus: Focus) -> impl Strategy<Value = Document> {
    prop::collection::vec((path(focus), direction()), 1..4).prop_map(|fields| {
        fields
            .into_iter()
            .map(|(path, direction)| (path.to_owned(), Bson::Int32(direction)))
            .collect()
    })
}

#[derive(Debug, Clone)]
struct Case {
    documents: Vec<Document>,
    /// The key pattern and the options of each index.
    indexes: Vec<(Document, Document)>,
    finds: Vec<(Document, Option<Document>, u64, Option<u64>)>,
    /// Whether the finds use a case-insensitive collation.
    collated: bool,
    /// If not empty, a long prefix for every `_id` and for the field values (see [`long_case`]).
    prefix: String,
    /// Whether the collection's default collation, and so its `_id_` index, is case-insensitive.
    has_default_collation: bool,
}

/// A case whose strings and small integers are turned into strings that share a long prefix. The
/// prefix lengths put some keys just below, and others just above, the size at which index keys are
/// shortened (`KEY_BYTES_MAX`).
fn long_case() -> impl Strategy<Value = Case> {
    let bytes = prop_oneof![Just(1_020), 2_036..2_048usize, Just(2_100)];
    (case(), bytes, any::<bool>(), prop::bool::weighted(0.1)).prop_map(
        |(mut case, bytes, is_unique, has_default_collation)| {
            // Collating long strings is slow, so most cases use no collation.
            if !has_default_collation {
                case.collated = false;
                for (_, options) in &mut case.indexes {
                    options.remove("collation");
                }
            }
            let prefix = "p".repeat(bytes);
            let filters = case.finds.iter_mut().map(|find| &mut find.0);
            let options = case.indexes.iter_mut().map(|index| &mut index.1);
            let partial =
                options.filter_map(|it| it.get_document_mut("partialFilterExpression").ok());
            for document in case.documents.iter_mut().chain(filters).chain(partial) {
                lengthen_fields(document, &prefix);
            }
            if let Some((_, options)) = case.indexes.first_mut().filter(|_| is_unique) {
                options.insert("unique", true);
            }
            Case {
                prefix,
                has_default_collation,
                ..case
            }
        },
    )
}

fn lengthen_fields(document: &mut Document, prefix: &str) {
    for (name, value) in document.iter_mut() {
        match name.as_str() {
            "$regex" => *value = Bson::from("^pp"),
            _ => lengthen(value, prefix),
        }
    }
}

fn lengthen(value: &mut Bson, prefix: &str) {
    match value {
        Bson::String(text) => text.insert_str(0, prefix),
        Bson::Int32(number) => *value = Bson::from(format!("{prefix}{number}")),
        Bson::Array(members) => members.iter_mut().for_each(|it| lengthen(it, prefix)),
        Bson::Document(fields) => lengthen_fields(fields, prefix),
        _ => {}
    }
}

fn case() -> impl Strategy<Value = Case> {
    let focus = prop_oneof![
        2 => Just(Focus::Anything), 1 => Just(Focus::TwoFields), 1 => Just(Focus::BelowOneField)
    ];
    focus.prop_flat_map(case_about)
}

fn case_about(focus: Focus) -> impl Strategy<Value = Case> {
    let documents = prop_oneof![
        2 => prop::collection::vec(focused_fields(focus), 0..25),
        1 => prop::collection::vec(plain_fields(), 0..25),
    ];
    let index = (
        pattern(focus),
        prop_oneof![
            4 => Just(doc! {}),
            1 => Just(doc! { "sparse": true }),
            2 => Just(doc! { "collation": { "locale": "en", "strength": 2 } }),
            2 => partial_filter(focus).prop_map(|filter| doc! { "partialFilterExpression": filter }),
        ],
    );
    // Some indexes get one hashed field.
    let index = (index, prop::option::weighted(0.15, 0..3usize)).prop_map(
        |((mut key, options), hashed): ((Document, Document), Option<usize>)| {
            let fields = key.len();
            if let Some(position) = hashed
                && let Some((_, direction)) = key.iter_mut().nth(position % fields)
            {
                *direction = Bson::from("hashed");
            }
            (key, options)
        },
    );
    // A few indexes are wildcard indexes instead.
    let wildcard = prop_oneof![
        Just(doc! { "$**": 1 }),
        Just(doc! { "$**": -1 }),
        Just(doc! { "a.$**": 1 }),
    ];
    let collated = prop_oneof![
        2 => Just(doc! {}),
        1 => Just(doc! { "collation": { "locale": "en", "strength": 2 } }),
    ];
    let compound = prop::sample::select(vec![
        (doc! { "b": 1, "a.$**": 1 }, doc! {}),
        (doc! { "b": -1, "a.$**": -1, "c": 1 }, doc! {}),
        (doc! { "a.$**": 1, "b": -1 }, doc! {}),
        (doc! { "a.x": 1, "a.y.$**": 1 }, doc! {}),
        (
            doc! { "a": 1, "$**": 1 },
            doc! { "wildcardProjection": { "a": 0 } },
        ),
        (
            doc! { "c": 1, "a": -1, "$**": 1 },
            doc! { "wildcardProjection": { "b": 1 } },
        ),
        (
            doc! { "b": 1, "a.$**": 1 },
            doc! { "partialFilterExpression": { "b": { "$gt": 2 } } },
        ),
    ]);
    let compound = (compound, collated.clone()).prop_map(|((key, mut options), collation)| {
        options.extend(collation);
        (key, options)
    });
    let wildcards = if let Focus::AcrossTypes = focus {
        12
    } else {
        1
    };
    let index = prop_oneof![6 => index, wildcards => (wildcard, collated), 2 => compound];
    let skip = prop_oneof![3 => Just(0), 1 => 0..5u64];
    let find = (
        filter(focus),
        prop::option::of(pattern(focus)),
        skip,
        prop::option::of(1..6u64),
    );
    (
        documents,
        prop::collection::vec(index, 0..4),
        prop::collection::vec(find, 1..8),
        prop_oneof![2 => Just(false), 1 => Just(true)],
    )
        .prop_map(|(documents, indexes, finds, collated)| Case {
            documents,
            indexes,
            finds,
            collated,
            prefix: String::new(),
            has_default_collation: false,
        })
}

fn database(case: &Case) -> (Database, Vec<Document>) {
    let mut database = Database::new();
    if case.has_default_collation {
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: raw(&doc! { "collation": { "locale": "en", "strength": 2 } }),
        });
    }
    // Create half of the indexes before inserting the documents, and build the rest afterwards.
    let (before, after) = case.indexes.split_at(case.indexes.len() / 2);
    // A duplicate key pattern or parallel arrays fail; the case then runs without that index.
    let create = |database: &mut Database, number: usize, (key, options): &(Document, Document)| {
        let name = format!("index_{number}");
        let mut spec = doc! { "key": key.clone(), "name": name };
        spec.extend(options.clone());
        let _ = database.create_index(raw(&spec));
    };
    for (number, index) in before.iter().enumerate() {
        create(&mut database, number, index);
    }
    let mut stored = Vec::new();
    for (id, fields) in case.documents.iter().enumerate() {
        let mut document = doc! { "_id": id as i32, "n": id as i32 };
        if !case.prefix.is_empty() {
            lengthen_fields(&mut document, &case.prefix);
            document.insert("n", id as i32);
        }
        document.extend(fields.clone());
        let request = InsertRequest {
            documents: vec![raw(&document)],
        };
        let outcome = database
            .write(WritePlanner::insert(
                WriteOptions::new(namespace()),
                request,
            ))
            .unwrap();
        if outcome.n() == 1 {
            stored.push(document);
        }
    }
    for (number, index) in after.iter().enumerate() {
        create(&mut database, number + before.len(), index);
    }
    (database, stored)
}

/// The evaluation context of a request, with a case-insensitive collation if `collated`.
fn context(collated: bool) -> Context {
    let english = doc! { "locale": "en", "strength": 2 };
    let collation = collated.then(|| Collation::parse(&raw(&english)).unwrap());
    Context::at(0, 1).with_collation(collation.flatten())
}

fn sort_spec(sort: &Option<Document>, collated: bool) -> SortSpec {
    let sort = SortSpec::parse(&raw(&sort.clone().unwrap_or_default())).unwrap();
    sort.with_collation(context(collated).collation())
}

fn find_request(
    find: &(Document, Option<Document>, u64, Option<u64>),
    collated: bool,
) -> FindRequest {
    let (filter, sort, skip, limit) = find;
    FindRequest {
        context: context(collated),
        sort: sort.as_ref().map(raw),
        skip: *skip,
        limit: *limit,
        ..FindRequest::new(namespace(), raw(filter))
    }
}

/// Whether every document has a sort key. Sorting on parallel arrays is an error, and whether a
/// query reaches such a document depends on its plan.
fn is_sortable(stored: &[Document], sort: &Option<Document>) -> bool {
    let sort = sort_spec(sort, false);
    stored
        .iter()
        .all(|document| sort.key(&raw(document)).is_ok())
}

/// Compares `found` with the model's result. The two may differ only among rows that tie in the
/// sort.
fn check(
    stored: &[Document],
    find: &(Document, Option<Document>, u64, Option<u64>),
    found: &[Document],
    collated: bool,
) -> Result<(), TestCaseError> {
    let (filter, sort, skip, limit) = find;
    let parsed = Filter::parse_in(&raw(filter), &context(collated)).unwrap();
    let mut expected: Vec<&Document> = stored
        .iter()
        .filter(|document| parsed.matches(&raw(document)))
        .collect();
    let identify = |document: &Document| document.get_i32("n").unwrap();
    let matching: Vec<i32> = expected.iter().map(|document| identify(document)).collect();
    for document in found {
        prop_assert!(
            matching.contains(&identify(document)),
            "{document} does not match"
        );
        let is_same = |stored: &Document| {
            identify(stored) == identify(document) && raw(stored) == raw(document)
        };
        prop_assert!(stored.iter().any(is_same));
    }
    let mut ids: Vec<i32> = found.iter().map(identify).collect();
    ids.sort_unstable();
    ids.dedup();
    prop_assert_eq!(ids.len(), found.len(), "a document came twice");
    let sort = sort_spec(sort, collated);
    let key = |document: &Document| sort.key(&raw(document)).unwrap();
    expected.sort_by_key(|document| key(document));
    let keys: Vec<Vec<u8>> = expected.iter().map(|document| key(document)).collect();
    let window = keys
        .iter()
        .skip(*skip as usize)
        .take(limit.map_or(usize::MAX, |limit| limit as usize));
    let found_keys: Vec<Vec<u8>> = found.iter().map(key).collect();
    prop_assert_eq!(found_keys, window.cloned().collect::<Vec<_>>());
    Ok(())
}

/// Checks that `distinct` returns the documents' values, even if it reads them from an index.
fn check_distinct(
    snapshot: &Snapshot,
    stored: &[Document],
    filter: &Document,
    collated: bool,
) -> Result<(), TestCaseError> {
    let context = context(collated);
    let parsed = Filter::parse_in(&raw(filter), &context).unwrap();
    for key in ["a", "b", "a.x"] {
        let request = DistinctRequest {
            namespace: namespace(),
            key: key.to_owned(),
            filter: raw(filter),
            hint: None,
            context: context.clone(),
            interrupt: Interrupt::never(),
        };
        let key_of = |value: RawBsonRef<'_>| {
            let seen = document::collation::collated(context.collation(), value);
            key_encoding::id_key(seen.as_ref())
        };
        let encoded = |values: &bson::RawArray| -> BTreeSet<Vec<u8>> {
            let values = values.into_iter().map(Result::unwrap);
            values.map(key_of).collect()
        };
        let found = encoded(&query::distinct(snapshot, request).unwrap());
        let mut expected = BTreeSet::new();
        for document in stored {
            let document = raw(document);
            if parsed.matches(&document) {
                Path::parse(key).any(&document, LeafArrays::Whole, &mut |value| {
                    match value {
                        None => {}
                        Some(RawBsonRef::Array(members)) => expected.extend(encoded(members)),
                        Some(value) => {
                            expected.insert(key_of(value));
                        }
                    }
                    false
                });
            }
        }
        prop_assert_eq!(found, expected, "distinct {}", key);
    }
    Ok(())
}

fn check_case(case: &Case) -> Result<(), TestCaseError> {
    let (database, stored) = database(case);
    let snapshot = database.reader().snapshot();
    let verified = snapshot.verify_indexes(&namespace()).unwrap();
    prop_assert!(verified.is_none_or(|it| it.is_sound()));
    let indexes: Vec<(String, bool)> = snapshot
        .collection(&namespace())
        .into_iter()
        .flat_map(|collection| collection.ready_indexes())
        .filter(|index| !index.sparse && index.partial.is_none())
        .map(|it| (it.name.clone(), matches!(it.kind, IndexKind::Wildcard(_))))
        .collect();
    // Run each find twice, so that the second run can use the plan cache.
    for find in case.finds.iter().chain(&case.finds) {
        let request = find_request(find, case.collated);
        let found = match rows(query::find(&snapshot, request.clone())) {
            Ok(found) => found,
            // Skip an invalid filter or sort, and a sort that fails on parallel arrays.
            Err(QueryError::Command(_)) => continue,
            Err(other) => panic!("{other}"),
        };
        if !is_sortable(&stored, &find.1) {
            continue;
        }
        check(&stored, find, &found, case.collated)?;
        for (name, is_wildcard) in &indexes {
            let hinted = FindRequest {
                hint: Some(Hint::Name(name.clone())),
                ..request.clone()
            };
            match rows(query::find(&snapshot, hinted)) {
                // A wildcard index cannot serve every filter, so the hint may be rejected.
                Err(QueryError::Command(_)) if *is_wildcard => {}
                found => check(&stored, find, &found.unwrap(), case.collated)?,
            }
        }
        let count = query::count(
            &snapshot,
            CountRequest {
                namespace: namespace(),
                filter: raw(&find.0),
                skip: find.2,
                limit: find.3,
                hint: None,
                context: context(case.collated),
                interrupt: Interrupt::never(),
            },
        );
        prop_assert_eq!(count.unwrap(), found.len() as u64);
        check_distinct(&snapshot, &stored, &find.0, case.collated)?;
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow; .ci/run runs it"]
    fn find_equals_filter_and_sort(case in case()) {
        check_case(&case)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn ranges_across_types_give_the_same_rows(case in case_about(Focus::AcrossTypes)) {
        check_case(&case)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, max_shrink_iters: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn long_keys_give_the_same_rows(case in long_case()) {
        check_case(&case)?;
    }
}
