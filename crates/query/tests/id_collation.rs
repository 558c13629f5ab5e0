//! Writes by `_id` in a collection whose default collation ignores case.
#![allow(clippy::unwrap_used)]

use bson::{Document, doc};
use query::FindRequest;
use state_machine::Command;
use writes::{InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, rows, update_one};

fn database() -> Database {
    let mut database = Database::new();
    database.apply(Command::CreateCollection {
        namespace: namespace(),
        options: raw(&doc! { "collation": { "locale": "en", "strength": 2 } }),
    });
    let documents = ["a", "B", "c"].map(|id| raw(&doc! { "_id": id })).to_vec();
    database
        .write(WritePlanner::insert(
            WriteOptions::new(namespace()),
            InsertRequest { documents },
        ))
        .unwrap();
    database.entries.clear();
    database
}

fn increment(filter: Document, upsert: bool, multi: bool) -> UpdateStatement {
    UpdateStatement {
        upsert,
        multi,
        ..update_one(&filter, raw(&doc! { "$inc": { "n": 1 } }).into())
    }
}

fn update(database: &mut Database, statements: Vec<UpdateStatement>) -> u64 {
    database
        .write(WritePlanner::update(
            WriteOptions::new(namespace()),
            statements,
        ))
        .unwrap()
        .n()
}

fn sorted(database: &Database) -> Vec<Document> {
    let request = FindRequest {
        sort: Some(raw(&doc! { "_id": 1 })),
        ..FindRequest::new(namespace(), raw(&doc! {}))
    };
    rows(query::find(&database.reader().snapshot(), request)).unwrap()
}

#[test]
fn statements_find_an_id_in_any_spelling() {
    let mut database = database();
    let statements = vec![
        increment(doc! { "_id": "d" }, true, false),
        increment(doc! { "_id": "D" }, true, false),
        increment(doc! { "_id": "A" }, true, true),
        increment(doc! { "_id": { "$in": ["a", "A", "b"] } }, false, true),
        increment(doc! { "_id": "b", "n": 7 }, false, false),
    ];
    assert_eq!(update(&mut database, statements), 5);
    let remove = vec![delete(&doc! { "_id": "C" }, false)];
    database
        .write(WritePlanner::delete(WriteOptions::new(namespace()), remove))
        .unwrap();
    assert_eq!(
        sorted(&database),
        [
            doc! { "_id": "a", "n": 2 },
            doc! { "_id": "B", "n": 1 },
            doc! { "_id": "d", "n": 2 }
        ]
    );
}

/// This matters because the leader locks documents by the `_id`s that an entry names.
#[test]
fn an_entry_names_the_stored_spelling_of_the_id() {
    let mut database = database();
    for id in ["a", "A"] {
        update(
            &mut database,
            vec![increment(doc! { "_id": id }, false, false)],
        );
    }
    let candidates = database.entries.iter().map(|it| it.candidates);
    // The stored spelling needs no search.
    assert_eq!(Vec::from_iter(candidates), [0, 0, 1]);
    assert_eq!(sorted(&database)[0], doc! { "_id": "a", "n": 2 });
}

#[test]
fn an_upsert_that_loses_a_race_updates_the_winner() {
    for multi in [false, true] {
        let mut database = database();
        let statement = UpdateStatement {
            collation: Some(raw(&doc! { "locale": "en", "strength": 2 })),
            ..increment(doc! { "_id": "E" }, true, multi)
        };
        let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
        let race = |database: &mut Database, proposed| {
            if proposed == 0 {
                update(database, vec![increment(doc! { "_id": "e" }, true, false)]);
            }
        };
        database.write_with(planner, race).unwrap();
        assert_eq!(sorted(&database)[3..], [doc! { "_id": "e", "n": 2 }]);
    }
}
