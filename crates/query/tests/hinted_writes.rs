//! A write does not match documents that its hinted index omits, as in MongoDB 8.0.
#![allow(clippy::unwrap_used)]

use bson::{Document, doc};
use query::Hint;
use state_machine::{Command, CommandError, FEATURE_LEVEL_RESULTS};
use writes::{DeleteStatement, InsertRequest, UpdateStatement, WriteOptions, WritePlanner};

use crate::support::{Database, delete, namespace, raw, update_one};
use crate::write_planning::retryable;

/// Collections with an index that omits the document `a`, and holds `b` and `c`.
fn databases(level: u32) -> impl Iterator<Item = Database> {
    let ignoring_case = doc! { "collation": { "locale": "en", "strength": 2 } };
    let filter = doc! { "s": { "$gt": 0 } };
    let cases = [
        (doc! {}, doc! { "key": { "s": 1 }, "sparse": true }),
        (ignoring_case, doc! { "key": { "s": 1 }, "sparse": true }),
        (
            doc! {},
            doc! { "key": { "x": 1 }, "partialFilterExpression": filter },
        ),
        (doc! {}, doc! { "key": { "s": "2dsphere" } }),
    ];
    cases.into_iter().map(move |(options, mut index)| {
        let mut database = Database::new();
        database.feature_level = level;
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: raw(&options),
        });
        index.insert("name", "some");
        database.create_index(raw(&index)).unwrap();
        let mut documents = vec![raw(&doc! { "_id": "a" })];
        documents.extend(["b", "c"].map(|id| raw(&doc! { "_id": id, "s": [1, 1] })));
        let insert =
            WritePlanner::insert(WriteOptions::new(namespace()), InsertRequest { documents });
        database.write(insert).unwrap();
        database
    })
}

fn hint() -> Option<Hint> {
    Some(Hint::Name("some".to_owned()))
}

/// A hinted update that moves its match out of the index.
fn unset(filter: Document) -> UpdateStatement {
    let change = raw(&doc! { "$unset": { "s": 1 } });
    UpdateStatement {
        hint: hint(),
        ..update_one(&filter, change.into())
    }
}

fn update(statements: Vec<UpdateStatement>) -> WritePlanner {
    WritePlanner::update(WriteOptions::new(namespace()), statements)
}

fn at_both_levels() -> impl Iterator<Item = Database> {
    databases(FEATURE_LEVEL_RESULTS - 1).chain(databases(FEATURE_LEVEL_RESULTS))
}

#[test]
fn a_listed_id_outside_the_index_is_not_matched() {
    for mut database in at_both_levels() {
        for (number, id) in [(1, "a"), (3, "A")] {
            let filter = doc! { "_id": id };
            let removal = DeleteStatement {
                hint: hint(),
                ..delete(&filter, false)
            };
            for write in [
                WritePlanner::update(retryable(number), vec![unset(filter)]),
                WritePlanner::delete(retryable(number + 1), vec![removal]),
            ] {
                let outcome = database.write(write).unwrap();
                assert_eq!((outcome.n(), outcome.errors().count()), (0, 0));
            }
        }
        for multi in [false, true] {
            let upsert = |id| {
                update(vec![UpdateStatement {
                    upsert: true,
                    multi,
                    ..unset(doc! { "_id": id })
                }])
            };
            let outcome = database.write(upsert("a".to_owned())).unwrap();
            let error = outcome.errors().next();
            assert!(
                matches!(error, Some((_, CommandError::DuplicateKey { .. }))),
                "{outcome:?}"
            );
            let outcome = database.write(upsert(multi.to_string())).unwrap();
            assert_eq!(outcome.upserted().count(), 1);
        }
    }
}

#[test]
fn a_statement_sees_the_index_as_earlier_statements_leave_it() {
    for mut database in at_both_levels() {
        let set = raw(&doc! { "$set": { "s": [1, 1] } });
        let mut statements = vec![update_one(&doc! { "_id": "a" }, set.into())];
        statements.extend(vec![unset(doc! {}); 5]);
        let outcome = database.write(update(statements)).unwrap();
        assert_eq!(outcome.n(), 1 + 3);
    }
}

#[test]
fn a_candidate_that_has_left_the_index_is_passed_over() {
    for sort in [None, Some(raw(&doc! { "_id": 1 }))] {
        for mut database in at_both_levels() {
            let take = || {
                update(vec![UpdateStatement {
                    sort: sort.clone(),
                    ..unset(doc! {})
                }])
            };
            let outcome = database.write_with(take(), |database, attempt| {
                if attempt == 0 {
                    assert_eq!(database.write(take()).unwrap().n(), 1);
                }
            });
            assert_eq!(outcome.unwrap().n(), 1);
            assert_eq!(database.write(take()).unwrap().n(), 0);
        }
    }
}

fn hinted(filter: Document, change: Document) -> UpdateStatement {
    UpdateStatement {
        hint: hint(),
        ..update_one(&filter, raw(&change).into())
    }
}

#[test]
fn hinted_statements_share_a_command() {
    for mut database in at_both_levels() {
        let increment = |id| hinted(doc! { "_id": id }, doc! { "$inc": { "n": 1 } });
        let mut statements = Vec::from(["a", "b", "c", "b"].map(increment));
        statements.push(unset(doc! { "_id": "b" }));
        let removals = Vec::from(["c", "a", "b"].map(|id| unset(doc! { "_id": id })));
        for (number, statements, matched) in [(1, statements, 4), (2, removals, 1)] {
            database.entries.clear();
            // Below feature level 9, each searched statement has a command of its own.
            let entries = if database.feature_level < 9 {
                statements.len()
            } else {
                1
            };
            let outcome = database.write(WritePlanner::update(retryable(number), statements));
            assert_eq!(
                (outcome.unwrap().n(), database.entries.len()),
                (matched, entries)
            );
        }
    }
}

#[test]
fn a_geospatial_condition_on_another_field_does_not_lift_the_restriction() {
    for mut database in at_both_levels() {
        let set = raw(&doc! { "$set": { "other": [1, 1] } });
        database
            .write(update(vec![update_one(&doc! { "_id": "a" }, set.into())]))
            .unwrap();
        let within = doc! { "$geoWithin": { "$box": [[0, 0], [2, 2]] } };
        let statement = unset(doc! { "_id": "a", "other": within });
        let outcome = database.write(WritePlanner::update(retryable(1), vec![statement]));
        assert_eq!(outcome.unwrap().n(), 0);
    }
}

#[test]
fn the_conditions_of_the_index_give_no_array_position() {
    for mut database in at_both_levels() {
        let statements = vec![
            hinted(doc! { "_id": "b" }, doc! { "$set": { "l": [1, 2] } }),
            hinted(
                doc! { "l": 2, "$nor": [{ "l": 9 }] },
                doc! { "$set": { "l.$": 3 } },
            ),
            unset(doc! { "l": [1, 3] }),
        ];
        assert_eq!(database.write(update(statements)).unwrap().n(), 3);
    }
}

#[test]
fn a_measurement_that_has_left_the_index_is_passed_over() {
    for level in [FEATURE_LEVEL_RESULTS - 1, FEATURE_LEVEL_RESULTS] {
        let mut database = Database::new();
        database.feature_level = level;
        database.apply(Command::CreateCollection {
            namespace: namespace(),
            options: raw(&doc! { "timeseries": { "timeField": "t", "metaField": "m" } }),
        });
        let index = doc! { "key": { "m.s": 1 }, "name": "some", "sparse": true };
        database.create_index(raw(&index)).unwrap();
        let time = bson::DateTime::from_millis(0);
        let documents = Vec::from([1, 2].map(|s| raw(&doc! { "t": time, "m": { "s": s } })));
        let insert = InsertRequest { documents };
        database
            .write(WritePlanner::insert(WriteOptions::new(namespace()), insert))
            .unwrap();
        let take = |filter| {
            update(vec![UpdateStatement {
                multi: true,
                ..hinted(filter, doc! { "$unset": { "m.s": 1 } })
            }])
        };
        let outcome = database.write_with(take(doc! {}), |database, attempt| {
            if attempt == 0 {
                assert_eq!(database.write(take(doc! { "m.s": 1 })).unwrap().n(), 1);
            }
        });
        assert_eq!(outcome.unwrap().n(), 1);
    }
}

#[test]
fn an_unordered_statement_is_not_overtaken() {
    for mut database in at_both_levels() {
        let set = || {
            update_one(
                &doc! { "_id": "b" },
                raw(&doc! { "$set": { "k": 1, "s": [1, 1] } }).into(),
            )
        };
        database.write(update(vec![set()])).unwrap();
        let mut options = WriteOptions::new(namespace());
        options.ordered = false;
        let statements = vec![unset(doc! { "k": 1 }), unset(doc! { "k": 1 }), set()];
        let outcome = database.write(WritePlanner::update(options, statements));
        assert_eq!(outcome.unwrap().n(), 2);
    }
}

#[test]
fn a_statement_keeps_its_index_when_it_continues_in_another_entry() {
    for mut database in databases(FEATURE_LEVEL_RESULTS) {
        let set = raw(&doc! { "$set": { "s": [1, 1] } });
        database
            .write(update(vec![update_one(&doc! { "_id": "a" }, set.into())]))
            .unwrap();
        let all = UpdateStatement {
            multi: true,
            ..hinted(doc! {}, doc! { "$inc": { "n": 1 } })
        };
        let statements = vec![
            hinted(doc! { "_id": "a" }, doc! { "$set": { "first": 1 } }),
            all,
        ];
        let mut latch = Some(database.latcher()("b".into()));
        let outcome = database.write_with(update(statements), |database, entry| {
            if entry == 1 {
                latch = None;
                database
                    .write(update(vec![unset(doc! { "_id": "c" })]))
                    .unwrap();
            }
        });
        assert_eq!(outcome.unwrap().n(), 1 + 2);
    }
}
