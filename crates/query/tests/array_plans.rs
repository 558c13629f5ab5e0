//! The number of keys and documents that queries examine when they use multikey indexes.
#![allow(clippy::unwrap_used)]

use bson::{Document, doc};
use query::{ExplainRequest, ExplainedCommand, FindRequest, Hint, Verbosity};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

fn with_index(key: Document, feature_level: u32) -> Database {
    let document = |n: i32| {
        let tags = if n % 100 == 0 {
            vec!["common", "rare"]
        } else {
            vec!["common"]
        };
        let mut document = doc! { "_id": n, "tags": tags, "at": n, "name": format!("n{n}"), "items": [{ "qty": n }, { "qty": -n }] };
        if n % 200 == 0 {
            document.insert("extra", doc! { "x": 1, "y": 2 });
        }
        raw(&document)
    };
    let mut database = Database::new();
    database.feature_level = feature_level;
    let documents = (0..2_000).map(document).collect();
    database
        .write(WritePlanner::insert(
            WriteOptions::new(namespace()),
            InsertRequest { documents },
        ))
        .unwrap();
    database
        .create_index(raw(&doc! { "key": key, "name": "i" }))
        .unwrap();
    database
}

/// Explains a find, and returns the numbers of rows returned, keys examined and documents examined.
fn work(database: &Database, find: FindRequest) -> [i32; 3] {
    let request = ExplainRequest {
        explained: ExplainedCommand::Find(find),
        verbosity: Verbosity::ExecutionStats,
    };
    let explained = query::explain(&database.reader().snapshot(), request).unwrap();
    let statistics = explained.get_document("executionStats").unwrap();
    ["nReturned", "totalKeysExamined", "totalDocsExamined"]
        .map(|it| statistics.get_i32(it).unwrap())
}

fn find(filter: Document) -> FindRequest {
    FindRequest::new(namespace(), raw(&filter))
}

#[test]
fn a_sorted_page_examines_only_its_rows_once_multikey_paths_are_known() {
    let page = || FindRequest {
        sort: Some(raw(&doc! { "at": -1 })),
        limit: Some(20),
        ..find(doc! { "tags": "common", "at": { "$gt": 5, "$lt": 1_000 } })
    };
    let mut database = with_index(doc! { "tags": 1, "at": -1 }, 8);
    assert!(work(&database, page())[1] > 900);
    database.feature_level = 9;
    while let Some(step) = database.reader().array_scan_command() {
        database.apply(step);
    }
    assert_eq!(work(&database, page()), [20, 20, 20]);
}

#[test]
fn a_multikey_index_provides_the_order_of_ids_without_knowing_its_array_paths() {
    let database = with_index(doc! { "tags": 1, "_id": 1 }, 8);
    let page = FindRequest {
        sort: Some(raw(&doc! { "_id": -1 })),
        limit: Some(3),
        ..find(doc! { "tags": "rare" })
    };
    assert_eq!(work(&database, page), [3, 3, 3]);
}

#[test]
fn all_scans_its_rarest_value_regardless_of_operand_order() {
    let database = with_index(doc! { "tags": 1 }, 9);
    for tags in [["common", "rare"], ["rare", "common"]] {
        for hint in [None, Some(Hint::Name("i".to_owned()))] {
            let request = FindRequest {
                hint,
                ..find(doc! { "tags": { "$all": &tags[..] } })
            };
            assert_eq!(work(&database, request), [20, 20, 20]);
        }
    }
}

#[test]
fn a_multikey_index_covers_scalar_fields_and_intersects_elem_match_bounds() {
    let database = with_index(doc! { "items.qty": 1, "name": 1 }, 9);
    let within = doc! { "items": { "$elemMatch": { "qty": { "$gte": 900, "$lt": 910 } } } };
    assert_eq!(work(&database, find(within)), [10, 10, 10]);
    let names = FindRequest {
        projection: Some(raw(&doc! { "_id": 0, "name": 1 })),
        ..find(doc! { "items.qty": { "$in": [7, -7, 8] } })
    };
    assert_eq!(work(&database, names), [2, 3, 0]);
}

#[test]
fn a_wildcard_index_distinguishes_dotted_and_empty_names_from_paths() {
    let mut database = with_index(doc! { "$**": 1 }, 9);
    let odd =
        doc! { "_id": -1, "": { "a": 1, "b": 1 }, "b": 2, "extra.x": 7, "c.x": 1, "c": { "x": 2 } };
    let documents = vec![raw(&odd)];
    database
        .write(WritePlanner::insert(
            WriteOptions::new(namespace()),
            InsertRequest { documents },
        ))
        .unwrap();
    for (filter, matches) in [
        (doc! { "": { "$exists": true } }, 1),
        (doc! { ".a": 1 }, 1),
        (doc! { "extra.x": 7 }, 0),
        (doc! { "a": 1 }, 0),
        (doc! { "b": { "$gt": 0 } }, 1),
        (doc! { "c.x": { "$gt": 0 } }, 1),
    ] {
        assert_eq!(
            work(&database, find(filter.clone()))[0],
            matches,
            "{filter}"
        );
    }
}

#[test]
fn an_ordered_multikey_scan_applies_skip_without_fetching_documents() {
    let database = with_index(doc! { "at": 1, "tags": 1 }, 9);
    let page = FindRequest {
        sort: Some(raw(&doc! { "at": -1 })),
        skip: 10,
        limit: Some(2),
        ..find(doc! { "at": { "$gte": 0 }, "tags": { "$in": ["rare", "none"] } })
    };
    let [returned, _, documents] = work(&database, page);
    assert_eq!([returned, documents], [2, 2]);
}

#[test]
fn a_union_sorts_index_keys_and_fetches_only_the_returned_documents() {
    let database = with_index(doc! { "tags": 1, "name": 1, "at": 1 }, 9);
    let page = FindRequest {
        sort: Some(raw(&doc! { "at": -1 })),
        skip: 1,
        limit: Some(3),
        ..find(
            doc! { "$or": [{ "tags": "rare" }, { "tags": "common", "name": { "$in": ["n1900", "n1850"] } }] },
        )
    };
    assert_eq!(work(&database, page.clone()), [3, 22, 3]);
    let found = rows(query::find(&database.reader().snapshot(), page)).unwrap();
    let ids: Vec<i32> = found.iter().map(|it| it.get_i32("_id").unwrap()).collect();
    assert_eq!(ids, [1_850, 1_800, 1_700]);
}

#[test]
fn a_wildcard_index_with_arrays_elsewhere_serves_ranges_and_presence() {
    let database = with_index(doc! { "$**": 1 }, 9);
    assert_eq!(
        work(&database, find(doc! { "at": { "$gte": 900, "$lt": 910 } })),
        [10, 10, 10]
    );
    assert_eq!(
        work(&database, find(doc! { "extra": { "$exists": true } })),
        [10, 20, 10]
    );
    assert_eq!(
        work(&database, find(doc! { "extra.x": { "$ne": null } })),
        [10, 10, 10]
    );
}
