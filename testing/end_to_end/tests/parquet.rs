//! Parquet export and import with a real cluster, and every format in a MinIO bucket.

use std::io::Write;
use std::process::{Command, Stdio};

use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, doc};
use end_to_end::{Cluster, cstore};
use futures_util::TryStreamExt;
use mongodb::Database;
use test_support::Minio;

async fn contents(database: &Database, collection: &str) -> Vec<Document> {
    let collection = database.collection::<Document>(collection);
    let found = collection.find(doc! {}).sort(doc! { "_id": 1 }).await;
    let found = found.expect("a cursor").try_collect().await;
    found.expect("all batches")
}

/// Fills `shop.orders` with more documents than the first batch of a cursor holds.
async fn shop(cluster: &Cluster) -> (Database, Vec<Document>) {
    let order = |id: i32| {
        let mixed: Bson = if id % 2 == 0 { id.into() } else { "x".into() };
        doc! {
            "_id": id,
            "customer": ObjectId::new(),
            "at": DateTime::from_millis(id.into()),
            "lines": [{ "sku": "a", "count": 5_i64 }],
            "mixed": mixed,
        }
    };
    let orders: Vec<Document> = (0..300).map(order).collect();
    let shop = cluster.client().await.database("shop");
    let collection = shop.collection::<Document>("orders");
    collection.insert_many(&orders).await.expect("inserted");
    (shop, orders)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_survives_a_parquet_file() {
    let cluster = Cluster::start(1).await;
    let (shop, orders) = shop(&cluster).await;
    let scratch = tempfile::tempdir().expect("a directory");
    let path = scratch.path().join("copy.parquet");
    let path = path.to_str().expect("UTF-8");
    let export = ["export", "-d=shop", "-c=orders", "--type=parquet"];
    let export_with = |flags: &[&'static str]| [&export[..], &["--out", path], flags].concat();

    let done = cluster.run_cstore(&export_with(&[])).await;
    let notices = String::from_utf8_lossy(&done.stderr);
    let notice = "field \"mixed\" is stored as JSON text: it has mixed types (int and string)";
    assert!(
        done.status.success() && notices.contains(notice),
        "{notices}"
    );
    cluster.cstore(&["import", path, "-d=shop"]).await;
    assert_eq!(contents(&shop, "copy").await, orders);

    // From standard output to standard input, where only the magic number identifies the format.
    let piped = cluster.run_cstore(&export).await.stdout;
    let mut import = Command::new(cstore())
        .args(["import", "-d=shop", "-c=piped", "--uri", &cluster.uri()])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("cstore runs");
    let mut input = import.stdin.take().expect("piped");
    input.write_all(&piped).expect("cstore reads it");
    drop(input);
    assert!(import.wait().expect("cstore exits").success());
    assert_eq!(contents(&shop, "piped").await, orders);

    // A truncated file is rejected before the collection is dropped.
    std::fs::write(path, &piped[..piped.len() / 2]).expect("writable");
    let replace = ["import", path, "-d=shop", "--drop"];
    let error = cluster.cstore_refuses(&replace).await;
    assert!(error.contains("truncated"), "{error}");
    assert_eq!(contents(&shop, "copy").await, orders);

    let selection = [
        "--query={\"_id\":{\"$lt\":9}}",
        "--sort={\"_id\":-1}",
        "--skip=1",
        "--limit=2",
        "--fields=lines.sku",
    ];
    cluster.cstore(&export_with(&selection)).await;
    cluster.cstore(&replace).await;
    let expected = [6, 7].map(|id| doc! { "_id": id, "lines": [{ "sku": "a" }] });
    assert_eq!(contents(&shop, "copy").await, expected);
    let delete = ["import", path, "-d=shop", "-c=piped", "--mode=delete"];
    cluster.cstore(&delete).await;
    let remaining = [&orders[..6], &orders[8..]].concat();
    assert_eq!(contents(&shop, "piped").await, remaining);

    // A failure leaves the previous file, and nothing beside it.
    let before = std::fs::read(path).expect("readable");
    let error = cluster.cstore_refuses(&export_with(&["--pretty"])).await;
    assert!(error.contains("--pretty does not apply"), "{error}");
    let failed = Command::new(cstore())
        .args(export_with(&[]))
        .args(["--uri", &cluster.uri()])
        .env("TMPDIR", scratch.path().join("missing"))
        .output()
        .expect("cstore runs");
    let error = String::from_utf8_lossy(&failed.stderr);
    assert!(
        !failed.status.success() && error.contains("set TMPDIR"),
        "{error}"
    );
    assert_eq!(std::fs::read(path).expect("readable"), before);
    assert_eq!(scratch.path().read_dir().expect("readable").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_format_is_exported_to_a_bucket_and_imported_from_it() {
    let Some(minio) = Minio::start() else {
        return;
    };
    let cluster = Cluster::start(1).await;
    let (shop, orders) = shop(&cluster).await;
    let credentials = format!(
        "--s3-credentials-file={}",
        minio.credentials_file().display()
    );
    let export = ["export", "-d=shop", "-c=orders", &credentials, "--out"];
    let ids: Vec<Document> = (0..300).map(|id| doc! { "_id": id }).collect();
    for (format, flag, expected) in [
        ("parquet", "--quiet", &orders),
        ("json", "--json-format=canonical", &orders),
        ("csv", "--fields=_id", &ids),
        ("tsv", "--fields=_id", &ids),
    ] {
        let url = minio.url(&format!("exports/from_{format}.{format}"));
        let flags = [url.as_str(), "--type", format, flag];
        cluster.cstore(&[&export[..], &flags].concat()).await;
        cluster
            .cstore(&["import", &url, "-d=shop", &credentials])
            .await;
        let imported = contents(&shop, &format!("from_{format}")).await;
        assert_eq!(&imported, expected, "{format}");
    }

    // This export fails after it has started its upload.
    let url = minio.url("exports/failed.parquet");
    let failed = Command::new(cstore())
        .args(export)
        .args([&url, "--type=parquet", "--uri", &cluster.uri()])
        .env("TMPDIR", "/dev/null/missing")
        .output()
        .expect("cstore runs");
    let error = String::from_utf8_lossy(&failed.stderr);
    assert!(
        !failed.status.success() && error.contains("set TMPDIR"),
        "{error}"
    );
    let error = cluster
        .cstore_refuses(&["import", &url, &credentials])
        .await;
    assert!(error.contains("failed.parquet does not exist"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_path_that_resembles_a_url_is_a_path_if_its_directory_exists() {
    let cluster = Cluster::start(1).await;
    let scratch = tempfile::tempdir().expect("a directory");
    for (directory, path, expected) in [
        ("a:", "a://x.json", "a:// is not supported"),
        ("s3:", "s3:/x.json", "use s3://BUCKET/PREFIX"),
    ] {
        let import = || {
            let mut command = Command::new(cstore());
            command.args(["import", path, "-d=shop", "--uri", &cluster.uri()]);
            command.current_dir(&scratch).output().expect("cstore runs")
        };
        let error = String::from_utf8(import().stderr).expect("UTF-8");
        assert!(error.contains(expected), "{error}");
        std::fs::create_dir(scratch.path().join(directory)).expect("created");
        std::fs::write(scratch.path().join(path), "{}").expect("written");
        assert!(import().status.success(), "{path}");
    }
    let shop = cluster.client().await.database("shop");
    assert_eq!(contents(&shop, "x").await.len(), 2);
}
