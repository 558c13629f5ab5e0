//! Collections, indexes and TTL.

use std::time::Duration;

use collection_store::bson::DateTime;
use collection_store::{CollectionOptions, Database, Document, Error, Index, Options, Result, doc};

use crate::{ids, open, wait_until};

#[test]
fn collections_are_created_listed_and_dropped() -> Result<()> {
    let (_directory, database) = open();
    let options = CollectionOptions::new().validator(doc! { "n": { "$gte": 0 } });
    let checked = database.collection::<Document>("checked");
    checked.create(options)?;
    let invalid = checked.insert_one(&doc! { "n": -1 });
    assert!(matches!(invalid, Err(Error::Validation { .. })));
    let bad = CollectionOptions::new().validator(doc! { "$nope": 1 });
    assert!(database.collection::<Document>("bad").create(bad).is_err());

    let other = database.with_name("other");
    other.collection("implicit").insert_one(&doc! {})?;
    assert_eq!(database.collection_names()?, ["checked"]);
    assert_eq!(other.collection_names()?, ["implicit"]);
    assert_eq!(database.database_names()?, ["main", "other"]);
    assert!(checked.rename("other", "implicit").is_err());
    assert!(checked.rename("a.b", "moved").is_err());
    checked.rename("other", "moved")?;
    assert_eq!(database.database_names()?, ["other"]);
    let checked = other.collection::<Document>("moved");
    assert!(checked.insert_one(&doc! { "n": -1 }).is_err());
    assert!(checked.drop()?);
    assert!(!checked.drop()?);
    assert!(database.collection_names()?.is_empty());
    Ok(())
}

#[test]
fn indexes_are_built_used_listed_and_dropped() -> Result<()> {
    let (_directory, database) = open();
    let people = database.collection::<Document>("people");
    assert!(people.indexes()?.is_empty());
    people.insert_many((0..2_500).map(|id| doc! { "_id": id, "n": -id, "odd": id % 2 }))?;
    let unique = |key| Index::new(key).unique();
    assert_eq!(people.create_index(unique(doc! { "n": 1 }))?, "n_1");
    assert_eq!(people.create_index(unique(doc! { "n": 1 }))?, "n_1");
    let failed = people.create_index(unique(doc! { "odd": 1 }));
    assert!(matches!(failed, Err(Error::DuplicateKey { .. })));
    let duplicate = people.insert_one(&doc! { "n": -7 });
    assert!(matches!(duplicate, Err(Error::DuplicateKey { .. })));
    let first = people.find(doc! {}).hint("n_1").first()?.expect("found");
    assert_eq!(first.get("_id"), Some(&2_499.into()));

    let partial = Index::new(doc! { "odd": 1, "n": -1 }).partial(doc! { "odd": 1 });
    people.create_index(partial.name("odd"))?;
    people.drop_index("n_1")?;
    assert!(people.drop_index("n_1").is_err());
    let indexes = people.indexes()?;
    let names = indexes.iter().map(|it| it.get_str("name").expect("named"));
    assert_eq!(names.collect::<Vec<_>>(), ["_id_", "odd"]);
    Ok(())
}

#[test]
fn a_ttl_index_deletes_expired_documents() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = Options::new().ttl_interval(Duration::from_secs(1));
    let database = Database::open_with(directory.path(), options)?;
    let sessions = database.collection::<Document>("sessions");
    let hour = Duration::from_secs(3_600);
    sessions.create_index(Index::new(doc! { "at": 1 }).expire_after(hour))?;
    let old = doc! { "_id": 1, "at": DateTime::from_millis(0) };
    sessions.insert_many([old, doc! { "_id": 2, "at": DateTime::now() }])?;
    wait_until(|| ids(&sessions) == [2]);
    Ok(())
}

#[test]
fn measurements_of_a_time_series_expire_and_survive_a_restart() -> Result<()> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = || Options::new().ttl_interval(Duration::from_secs(1));
    let database = Database::open_with(directory.path(), options())?;
    let readings = database.collection::<Document>("readings");
    let (fields, hour) = (
        doc! { "timeField": "at", "metaField": "m" },
        Duration::from_secs(3_600),
    );
    readings.create(CollectionOptions::new().time_series(fields, Some(hour)))?;
    let old = (0..1_100).map(|n| doc! { "_id": 1, "m": n % 3, "at": DateTime::from_millis(n) });
    readings.insert_many(old)?;
    readings.insert_one(&doc! { "_id": 2, "m": 1, "at": DateTime::now() })?;
    assert!(readings.insert_one(&doc! { "m": 1 }).is_err());
    // Creation must succeed although these field names are not valid in the key pattern of the
    // index that a time series gets automatically.
    let odd =
        CollectionOptions::new().time_series(doc! { "timeField": "$t", "metaField": "" }, None);
    database.collection::<Document>("odd").create(odd)?;
    drop((readings, database));

    let database = Database::open_with(directory.path(), options())?;
    let readings = database.collection::<Document>("readings");
    wait_until(|| ids(&readings) == [2]);
    Ok(())
}

#[test]
fn a_geospatial_index_finds_the_nearest_document() -> Result<()> {
    let (_directory, database) = open();
    let places = database.collection::<Document>("places");
    places.create_index(Index::new(doc! { "at": "2dsphere" }))?;
    places.insert_one(&doc! { "_id": 1, "at": [20, 0] })?;
    places.insert_one(&doc! { "_id": 2, "at": [10, 0] })?;
    assert!(places.insert_one(&doc! { "at": [0, 91] }).is_err());
    let nearest = places.find_one(doc! { "at": { "$nearSphere": [0, 0] } })?;
    assert_eq!(nearest, Some(doc! { "_id": 2, "at": [10, 0] }));
    Ok(())
}
