//! The order of unsorted reads, in ordinary and in clustered collections.

use collection_store::{
    Collection, CollectionOptions, Database, Document, Index, Isolation, Result, doc,
};

use crate::open;

fn found(collection: &Collection<Document>, filter: Document) -> Result<Vec<i32>> {
    let id = |it: &Document| it.get_i32("_id").expect("an integer");
    Ok(collection.find(filter).to_vec()?.iter().map(id).collect())
}

fn documents<const N: usize>(ids: [i32; N]) -> [Document; N] {
    ids.map(|id| doc! { "_id": id, "key": id, "group": id % 2 })
}

#[test]
fn both_layouts_keep_their_order_through_updates_and_reopening() -> Result<()> {
    let (directory, database) = open();
    let clustered = CollectionOptions::new().clustered();
    database.collection::<Document>("by_id").create(clustered)?;
    for name in ["plain", "by_id"] {
        let collection = database.collection::<Document>(name);
        collection.insert_many(documents([5, 2, 9, 1, 4]))?;
        collection.create_index(Index::new(doc! { "key": 1 }).unique())?;
        collection.create_index(Index::new(doc! { "group": 1 }))?;
        collection.update_one(doc! { "_id": 5 }, doc! { "$set": { "key": 50 } })?;
        collection.delete_one(doc! { "_id": 4 })?;
    }
    database.close()?;

    let database = Database::open(directory.path())?;
    for (name, all, odd) in [
        ("plain", [5, 2, 9, 1, 3], [5, 9, 1, 3]),
        ("by_id", [1, 2, 3, 5, 9], [1, 3, 5, 9]),
    ] {
        let collection = database.collection::<Document>(name);
        collection.insert_many(documents([3]))?;
        assert_eq!(found(&collection, doc! {})?, all, "{name}");
        assert_eq!(found(&collection, doc! { "group": 1 })?, odd, "{name}");
        collection.delete_one(doc! {})?;
        assert_eq!(found(&collection, doc! {})?, all[1..], "{name}");
    }
    Ok(())
}

#[test]
fn a_transaction_appends_at_commit_and_a_savepoint_restores_positions() -> Result<()> {
    let (_directory, database) = open();
    let outside = database.collection::<Document>("items");
    outside.create_index(Index::new(doc! { "key": 1 }).unique())?;
    outside.insert_many(documents([5, 2, 9]))?;

    let transaction = database.begin(Isolation::Snapshot)?;
    let inside = outside.within(&transaction);
    inside.insert_many(documents([8, 1]))?;
    inside.update_one(doc! { "_id": 5 }, doc! { "$set": { "key": 50 } })?;
    inside.delete_one(doc! { "_id": 2 })?;
    inside.insert_many(documents([2]))?;
    let savepoint = transaction.savepoint()?;
    inside.delete_many(doc! { "_id": { "$in": [8, 9] } })?;
    inside.insert_many(documents([9, 8]))?;
    assert_eq!(found(&inside, doc! {})?, [5, 1, 2, 9, 8]);
    transaction.rollback_to(&savepoint)?;
    outside.insert_many(documents([7]))?;
    assert_eq!(found(&inside, doc! {})?, [5, 9, 8, 1, 2]);
    transaction.commit()?;
    assert_eq!(found(&outside, doc! {})?, [5, 9, 7, 8, 1, 2]);
    Ok(())
}

#[test]
fn out_and_merge_keep_the_order_of_their_input_across_batches() -> Result<()> {
    let (_directory, database) = open();
    let source = database.collection::<Document>("source");
    source.insert_many((0..1_100).map(|id| doc! { "_id": id }))?;
    let descending: Vec<i32> = (0..1_100).rev().collect();
    for (name, stage) in [("out", "$out"), ("merged", "$merge")] {
        let pipeline = [doc! { "$sort": { "_id": -1 } }, doc! { stage: name }];
        assert_eq!(source.aggregate::<Document>(pipeline)?.count(), 0);
        assert_eq!(found(&database.collection(name), doc! {})?, descending);
    }
    Ok(())
}
