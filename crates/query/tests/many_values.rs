//! Reads and updates with very many values or `$or` branches. Their cost must grow about linearly:
//! with a quadratic algorithm, these tests would take hours.
#![allow(clippy::unwrap_used)]

use bson::{Bson, Document, doc};
use query::{CountRequest, DistinctRequest, FindRequest, Interrupt};
use writes::{InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, pipeline, raw, rows};

const SIZE: i32 = 20_000;

fn database() -> Database {
    let mut database = Database::new();
    let documents = (0..SIZE)
        .map(|id| raw(&doc! {"_id": id, "k": id, "a": id % 7, "b": id}))
        .collect();
    let insert = InsertRequest { documents };
    let options = WriteOptions::new(namespace());
    database
        .write(WritePlanner::insert(options, insert))
        .unwrap();
    for (name, key) in [("k", doc! {"k": 1}), ("a_b", doc! {"a": 1, "b": -1})] {
        let index = raw(&doc! {"key": key, "name": name});
        database.create_index(index).unwrap();
    }
    database
}

#[test]
fn filters_with_twenty_thousand_values_or_branches_complete() {
    let mut database = database();
    let snapshot = database.reader().snapshot();
    // Half of these values exist in the collection.
    let values: Vec<i32> = (0..SIZE).map(|value| value * 2).collect();
    let half = SIZE as usize / 2;
    let in_k = || doc! {"k": {"$in": &values}};
    let in_two = doc! {"a": {"$in": [1, 2]}, "b": {"$in": &values}};
    let of_two = (0..SIZE).filter(|id| id % 2 == 0 && [1, 2].contains(&(id % 7)));
    let branches = |branch: fn(i32) -> Document| -> Document {
        let branches = values.iter().map(|value| Bson::from(branch(*value)));
        doc! {"$or": branches.collect::<Vec<Bson>>()}
    };
    for (filter, expected) in [
        (in_k(), half),
        (doc! {"_id": {"$in": &values}}, half),
        (in_two, of_two.count()),
        (branches(|value| doc! {"k": value}), half),
        (branches(|value| doc! {"a": value % 7, "b": value}), half),
        (
            doc! {"$and": [branches(|value| doc! {"k": value}), {"b": {"$in": &values}}]},
            half,
        ),
    ] {
        let found = query::find(&snapshot, FindRequest::new(namespace(), raw(&filter)));
        assert_eq!(found.unwrap().map(Result::unwrap).count(), expected);
    }
    let count = query::count(
        &snapshot,
        CountRequest {
            namespace: namespace(),
            filter: raw(&in_k()),
            skip: 0,
            limit: None,
            hint: None,
            context: query_language::Context::none(),
            interrupt: Interrupt::never(),
        },
    );
    assert_eq!(count.unwrap(), half as u64);
    let distinct = query::distinct(
        &snapshot,
        DistinctRequest {
            namespace: namespace(),
            key: "k".to_owned(),
            filter: raw(&in_k()),
            hint: None,
            context: query_language::Context::none(),
            interrupt: Interrupt::never(),
        },
    );
    assert_eq!(distinct.unwrap().into_iter().count(), half);
    let update = UpdateStatement {
        multi: true,
        ..crate::support::update_one(
            &branches(|value| doc! {"k": value}),
            raw(&doc! {"$inc": {"n": 1}}).into(),
        )
    };
    let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![update]);
    assert_eq!(database.write(planner).unwrap().modified(), half as u64);
}

#[test]
fn lookup_joins_on_an_array_of_twenty_thousand_values() {
    let mut database = database();
    let list = raw(&doc! {"_id": -1, "l": (0..SIZE).collect::<Vec<i32>>()});
    let insert = InsertRequest {
        documents: vec![list],
    };
    let options = WriteOptions::new(namespace());
    database
        .write(WritePlanner::insert(options, insert))
        .unwrap();
    let stages = [
        doc! {"$match": {"_id": -1}},
        doc! {"$lookup": {"from": "things", "localField": "l", "foreignField": "k", "as": "f"}},
        doc! {"$project": {"n": {"$size": "$f"}}},
    ];
    let found = rows(query::aggregate(
        &database.reader().snapshot(),
        pipeline(&stages),
    ))
    .unwrap();
    assert_eq!(found, [doc! {"_id": -1, "n": SIZE}]);
}
