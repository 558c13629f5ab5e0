//! Client-visible rules of updates: which updates are rejected before anything is written, and what
//! `findAndModify` returns.

use bson::{Document, RawBson, doc};
use query::FindRequest;
use state_machine::CommandError;
use writes::{
    FindAndModifyOperation, FindAndModifyRequest, InsertRequest, StatementOutcome, UpdateStatement,
    WriteOptions, WritePlanner,
};

use crate::support::{Database, namespace, raw};

fn statement(filter: Document, update: Document) -> UpdateStatement {
    UpdateStatement {
        filter: raw(&filter),
        update: RawBson::Document(raw(&update)),
        array_filters: Vec::new(),
        multi: false,
        upsert: true,
        hint: None,
        sort: None,
        collation: None,
    }
}

#[test]
fn a_pattern_that_backtracks_is_proposed_from_feature_level_7_on() {
    let pattern = doc! { "$regex": "^(?!a)" };
    let statements = [
        statement(
            doc! { "_id": 1, "s": &pattern },
            doc! { "$set": { "a": 1 } },
        ),
        statement(
            doc! { "_id": 1 },
            doc! { "$pull": { "a": { "b": { "$elemMatch": { "c": &pattern } } } } },
        ),
    ];
    for (feature_level, commands) in [(6, 0), (7, 1)] {
        for statement in statements.clone() {
            let mut database = Database::new();
            database.feature_level = feature_level;
            let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
            assert_eq!(
                database.write(planner).expect("a valid document").n(),
                commands
            );
            assert_eq!(database.entries.len() as u64, commands);
        }
    }
}

#[test]
fn an_invalid_update_is_rejected_without_being_proposed() {
    let expression = doc! { "$expr": { "$eq": ["$a", 1] } };
    let set = doc! { "$set": { "a": 1 } };
    let deep = vec!["a"; 100_000].join(".");
    let in_member = UpdateStatement {
        array_filters: vec![raw(&expression)],
        ..statement(doc! {}, doc! { "$set": { "a.$[e]": 1 } })
    };
    let cases = [
        (statement(expression.clone(), set.clone()), 224),
        (
            statement(doc! { "$and": [expression.clone()] }, set.clone()),
            224,
        ),
        (
            statement(doc! {}, doc! { "$pull": { "a": expression } }),
            224,
        ),
        (in_member, 224),
        (
            statement(doc! {}, doc! { "$rename": { "a": "b\0c" } }),
            9_867_600,
        ),
        (statement(doc! {}, doc! { "$set": { &deep: 1 } }), 15),
        (statement(doc! {}, doc! { "$unset": { &deep: 1 } }), 15),
    ];
    for (statement, code) in cases {
        let mut database = Database::new();
        let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![statement]);
        let outcome = database.write(planner).expect("the statement fails alone");
        let [StatementOutcome::Failed(CommandError::Document(error))] = &outcome.statements[..]
        else {
            panic!("{outcome:?}");
        };
        assert_eq!(error.kind.code(), code, "{error}");
        assert!(database.entries.is_empty());
    }
}

#[test]
fn positional_update_and_projection_select_the_same_array_element() {
    let mut database = Database::new();
    let documents = vec![raw(&doc! { "_id": 1, "a": [5, 6], "b": [9] })];
    let insert = WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
    database.write(insert).expect("a valid document");
    let request = FindAndModifyRequest {
        filter: raw(&doc! { "a": 6, "b.0": 9 }),
        sort: None,
        projection: Some(raw(&doc! { "a.$": 1 })),
        operation: FindAndModifyOperation::Update {
            update: RawBson::Document(raw(&doc! { "$set": { "a.$": 7 } })),
            array_filters: Vec::new(),
            upsert: false,
            return_new: false,
        },
        hint: None,
        collation: None,
    };
    let planner = WritePlanner::find_and_modify(WriteOptions::new(namespace()), request);
    let value = database.write(planner).expect("a valid update").value;
    assert_eq!(value, Some(raw(&doc! { "_id": 1, "a": [6] })));
    let everything = FindRequest::new(namespace(), raw(&doc! {}));
    let stored = crate::support::rows(query::find(&database.reader().snapshot(), everything));
    let expected = doc! { "_id": 1, "a": [5, 7], "b": [9] };
    assert_eq!(stored.expect("it is readable"), [expected]);
}
