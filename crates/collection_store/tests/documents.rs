//! Reads, writes and pipelines outside transactions.

use collection_store::{Bson, Collection, Database, Document, Error, Result, doc};
use serde::{Deserialize, Serialize};

use crate::{ids, open};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Item {
    name: String,
    price: i32,
}

fn item(name: &str, price: i32) -> Item {
    let name = name.to_owned();
    Item { name, price }
}

fn shop(database: &Database) -> Result<Collection<Item>> {
    let items = database.collection("items");
    items.insert_many([item("pen", 2), item("book", 12), item("ink", 2)])?;
    Ok(items)
}

#[test]
fn inserts_return_given_and_generated_ids() -> Result<()> {
    let (_directory, database) = open();
    let items = database.collection::<Item>("items");
    let id = items.insert_one(&item("pen", 2))?;
    assert!(matches!(id, Bson::ObjectId(_)));
    assert_eq!(items.find_by_id(id)?, Some(item("pen", 2)));
    let raw = items.with_type::<Document>();
    let given = raw.insert_many([doc! { "_id": 1 }, doc! { "n": 1, "_id": "b" }])?;
    assert_eq!(given, [Bson::Int32(1), Bson::from("b")]);
    assert_eq!(raw.insert_many(Vec::<Document>::new())?, []);
    // An `_id` is a value, never an operator.
    assert_eq!(raw.find_by_id(doc! { "$gt": 0 })?, None);
    Ok(())
}

#[test]
fn find_sorts_skips_limits_and_projects() -> Result<()> {
    let (_directory, database) = open();
    let items = shop(&database)?;
    let sorted = || items.find(doc! {}).sort(doc! { "price": -1, "name": 1 });
    assert_eq!(sorted().skip(1).limit(1).to_vec()?, [item("ink", 2)]);
    assert_eq!(sorted().limit(0).to_vec()?, []);
    let names = sorted().projection::<Document>(doc! { "_id": 0, "name": 1 });
    assert_eq!(names.first()?, Some(doc! { "name": "book" }));
    let ignoring_case = doc! { "locale": "en", "strength": 2 };
    let found = items.find(doc! { "name": "PEN" }).collation(ignoring_case);
    assert_eq!(found.to_vec()?, [item("pen", 2)]);
    assert_eq!(items.find_one(doc! { "price": 3 })?, None);
    assert_eq!(items.count(doc! { "price": 2 })?, 2);
    assert_eq!(items.distinct("price", doc! {})?, [2.into(), 12.into()]);
    assert_eq!(database.collection::<Item>("none").count(doc! {})?, 0);
    Ok(())
}

#[test]
fn a_cursor_streams_from_one_snapshot() -> Result<()> {
    let (_directory, database) = open();
    let numbers = database.collection::<Document>("numbers");
    numbers.insert_many((0..3_000).map(|id| doc! { "_id": id }))?;
    let mut cursor = numbers.find(doc! {}).run()?;
    assert_eq!(cursor.next().transpose()?, Some(doc! { "_id": 0 }));
    assert_eq!(numbers.delete_many(doc! {})?, 3_000);
    let rest = std::thread::spawn(|| cursor.collect::<Result<Vec<_>>>());
    assert_eq!(rest.join().expect("no panic")?.len(), 2_999);
    Ok(())
}

#[test]
fn updates_replacements_and_deletes_report_their_counts() -> Result<()> {
    let (_directory, database) = open();
    let items = shop(&database)?;
    let raise = || doc! { "$inc": { "price": 1 } };
    assert_eq!(items.update_many(doc! { "price": 2 }, raise())?.modified, 2);
    assert_eq!(items.update_one(doc! { "price": 3 }, raise())?.matched, 1);
    let double = vec![doc! { "$set": { "price": { "$multiply": ["$price", 2] } } }];
    items.update_one(doc! { "name": "book" }, double)?;
    let replaced = items.replace_one(doc! { "price": 24 }, &item("map", 5))?;
    assert_eq!((replaced.modified, replaced.upserted_id), (1, None));

    let upsert = items.update(doc! { "name": "cap" }, raise()).upsert();
    let id = upsert.run()?.upserted_id.expect("inserted");
    assert_eq!(items.find_by_id(id)?, Some(item("cap", 1)));
    let upsert = items.replace(doc! { "_id": 7 }, &item("bag", 9)).upsert();
    assert_eq!(upsert.run()?.upserted_id, Some(7.into()));
    assert_eq!(items.delete_one(doc! {})?, 1);
    assert_eq!(items.delete_many(doc! {})?, 4);

    let lists = database.collection::<Document>("lists");
    lists.insert_one(&doc! { "_id": 1, "a": [1, 5] })?;
    let update = lists.update(doc! {}, doc! { "$set": { "a.$[big]": 0 } });
    update.array_filter(doc! { "big": { "$gt": 2 } }).run()?;
    assert_eq!(lists.find_by_id(1)?, Some(doc! { "_id": 1, "a": [1, 0] }));
    Ok(())
}

#[test]
fn find_and_modify_returns_the_old_or_the_new_document() -> Result<()> {
    let (_directory, database) = open();
    let items = shop(&database)?;
    let dearest = || {
        let modify = items.find_and_update(doc! {}, doc! { "$inc": { "price": 1 } });
        modify.sort(doc! { "price": -1 })
    };
    assert_eq!(dearest().run()?, Some(item("book", 12)));
    assert_eq!(dearest().return_new().run()?, Some(item("book", 14)));
    let replace = items.find_and_replace(doc! { "name": "cap" }, &item("cap", 1));
    assert_eq!(replace.upsert().run()?, None);
    let delete = || items.find_and_delete(doc! { "name": "cap" });
    assert!(delete().return_new().run().is_err());
    assert_eq!(delete().run()?, Some(item("cap", 1)));
    assert_eq!(delete().run()?, None);
    Ok(())
}

#[test]
fn pipelines_read_and_write() -> Result<()> {
    let (_directory, database) = open();
    let items = shop(&database)?;
    let group = doc! { "$group": { "_id": "$price", "n": { "$sum": 1 } } };
    let groups = items.aggregate::<Document>([group.clone(), doc! { "$sort": { "_id": 1 } }])?;
    let expected = [doc! { "_id": 2, "n": 2 }, doc! { "_id": 12, "n": 1 }];
    assert_eq!(groups.collect::<Result<Vec<_>>>()?, expected);

    let totals = database.collection::<Document>("totals");
    totals.insert_one(&doc! { "_id": 0 })?;
    let out = items.aggregate::<Document>([group.clone(), doc! { "$out": "totals" }])?;
    assert_eq!((out.count(), ids(&totals)), (0, vec![2, 12]));
    items.delete_many(doc! {})?;
    items.insert_one(&item("map", 5))?;
    items.aggregate::<Document>([group, doc! { "$merge": { "into": "totals" } }])?;
    assert_eq!(ids(&totals), [2, 5, 12]);
    Ok(())
}

#[test]
fn errors_are_typed() -> Result<()> {
    let (_directory, database) = open();
    let raw = database.collection::<Document>("raw");
    let duplicate = raw.insert_many([1, 2, 1, 3].map(|id| doc! { "_id": id }));
    let Err(Error::DuplicateKey { index, key, .. }) = duplicate else {
        panic!("{duplicate:?}");
    };
    assert_eq!((index.as_str(), *key), ("_id_", doc! { "_id": 1 }));
    assert_eq!(ids(&raw), [1, 2]);

    let is_rejected = |error: Option<Error>| matches!(error, Some(Error::Rejected(_)));
    assert!(is_rejected(raw.count(doc! { "$nope": 1 }).err()));
    // An update must not be accepted as a replacement, or the reverse.
    assert!(is_rejected(raw.update_one(doc! {}, doc! { "a": 1 }).err()));
    assert!(is_rejected(raw.update_one(doc! {}, doc! {}).err()));
    let operators = doc! { "$set": { "a": 1 } };
    assert!(is_rejected(raw.replace_one(doc! {}, &operators).err()));
    let huge = doc! { "text": "x".repeat(17 << 20) };
    assert!(is_rejected(raw.insert_one(&huge).err()));
    let unnamed = database.collection::<Document>("");
    assert!(is_rejected(unnamed.insert_one(&doc! {}).err()));

    let mismatch = raw.with_type::<Item>().find_by_id(1);
    assert!(matches!(mismatch, Err(Error::Bson(_))));
    let scalar = raw.with_type::<i32>().insert_one(&1);
    assert!(matches!(scalar, Err(Error::Bson(_))));
    Ok(())
}

#[test]
fn concurrent_writers_lose_nothing() -> Result<()> {
    let (_directory, database) = open();
    let counters = database.collection::<Document>("counters");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..25 {
                    let increment = counters.update(doc! { "_id": 1 }, doc! { "$inc": { "n": 1 } });
                    increment.upsert().run().expect("written");
                    let id = counters.insert_one(&doc! {}).expect("written");
                    assert!(counters.find_by_id(id).expect("readable").is_some());
                }
            });
        }
    });
    assert_eq!(counters.find_by_id(1)?, Some(doc! { "_id": 1, "n": 200 }));
    assert_eq!(counters.count(doc! {})?, 201);
    Ok(())
}

#[test]
fn a_write_that_exceeds_a_log_entry_fails_alone() -> Result<()> {
    let (_directory, database) = open();
    let notes = database.collection::<Document>("notes");
    let dropped = notes.drop_index(&"x".repeat(64 << 20));
    let error = dropped.expect_err("the command is too large");
    assert!(error.to_string().contains("needs a log entry"), "{error}");
    notes.insert_one(&doc! {})?;
    Ok(())
}
