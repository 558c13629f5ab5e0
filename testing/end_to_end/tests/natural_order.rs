//! Natural order survives every way of copying a collection.

use std::ops::Range;

use bson::{Document, doc};
use end_to_end::Cluster;
use end_to_end::program::{succeeds, text};
use futures_util::TryStreamExt;
use mongodb::Database;

/// Distinct `_id`s in no particular order.
fn scrambled(positions: Range<i32>) -> Vec<i32> {
    positions.map(|it| (it + 1) * 7_919 % 10_007).collect()
}

async fn insert(database: &Database, name: &str, ids: &[i32], padding: usize) {
    let padding = "x".repeat(padding);
    let documents = ids.iter().map(|id| doc! { "_id": id, "padding": &padding });
    let collection = database.collection::<Document>(name);
    let inserted = collection.insert_many(documents).ordered(false).await;
    inserted.expect("inserted");
}

async fn ids(database: &Database, name: &str) -> Vec<i32> {
    let collection = database.collection::<Document>(name);
    let found = collection.find(doc! {}).projection(doc! { "padding": 0 });
    let found = found.await.expect("a cursor");
    let ids = found.map_ok(|it| it.get_i32("_id").expect("an integer"));
    ids.try_collect().await.expect("readable")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dumps_exports_and_renames_keep_insertion_order() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let (shop, copy) = (client.database("shop"), client.database("copy"));
    // Two log entries and two batches of a restore. The short second one would overtake the first.
    let large = scrambled(0..44);
    insert(&shop, "large", &large, 100 << 10).await;
    let small = scrambled(0..200);
    insert(&shop, "small", &small, 500).await;
    let scratch = tempfile::tempdir().expect("a directory");

    let dump = scratch.path().join("dump");
    cluster.cstore(&["dump", "--out", text(&dump)]).await;
    let restore = ["restore", text(&dump), "--nsFrom=shop.*", "--nsTo=copy.*"];
    cluster.cstore(&restore).await;
    assert_eq!(ids(&copy, "large").await, large);
    assert_eq!(ids(&copy, "small").await, small);

    let file = scratch.path().join("imported.json");
    let export = ["export", "-d", "shop", "-c", "small", "--out", text(&file)];
    cluster.cstore(&export).await;
    let import = ["import", "-d", "copy", "--batch-size=7", text(&file)];
    cluster.cstore(&import).await;
    assert_eq!(ids(&copy, "imported").await, small);

    let rename = doc! { "renameCollection": "copy.imported", "to": "copy.renamed" };
    let renamed = client.database("admin").run_command(rename).await;
    renamed.expect("renamed");
    insert(&copy, "renamed", &[0], 0).await;
    assert_eq!(ids(&copy, "renamed").await, [small, vec![0]].concat());

    // `dbHash` depends on the order only in a capped collection. The values are MongoDB's.
    let documents = [
        doc! { "_id": 3, "a": 1 },
        doc! { "_id": 1 },
        doc! { "_id": 2 },
    ];
    let hashed = client.database("hashed");
    hashed.create_collection("a").await.expect("created");
    hashed
        .collection("b")
        .insert_many(documents.clone())
        .await
        .expect("inserted");
    let reply = hashed
        .run_command(doc! { "dbHash": 1 })
        .await
        .expect("hashed");
    let total = reply.get_str("md5").ok();
    assert_eq!(total, Some("da1539408e520733fd63ce4005932a35"), "{reply}");
    let capped = hashed.create_collection("c").capped(true).size(4096);
    capped.await.expect("created");
    let inserted = hashed.collection("c").insert_many(documents).await;
    inserted.expect("inserted");
    let reply = hashed.run_command(doc! { "dbHash": 1, "collections": ["c"] });
    let reply = reply.await.expect("hashed");
    let total = reply.get_str("md5").ok();
    assert_eq!(total, Some("2877536b3cc825e124a1ad3b8139a338"), "{reply}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_and_a_member_that_joins_it_append_to_the_same_order() {
    let cluster = Cluster::start(1).await;
    let shop = cluster.client().await.database("shop");
    insert(&shop, "items", &scrambled(0..50), 0).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let backup = scratch.path().join("backup");
    cluster.cstore(&["backup", "--out", text(&backup)]).await;

    // The new cluster's log starts after the backup, so the second member needs a snapshot.
    let restored = Cluster::start_prepared(2, &[], |member, directory| {
        if member == 0 {
            let (from, to) = (text(&backup), text(directory));
            succeeds(&["restore", "--from", from, "--data-dir", to]);
        }
    })
    .await;
    let shop = restored.client().await.database("shop");
    insert(&shop, "items", &scrambled(50..60), 0).await;
    for member in 0..restored.size() {
        let shop = restored.direct(member).await.database("shop");
        assert_eq!(ids(&shop, "items").await, scrambled(0..60), "{member}");
    }
}
