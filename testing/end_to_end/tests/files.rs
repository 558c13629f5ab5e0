//! `cstore import` and `cstore export` with a real cluster: what becomes of collections, whole or not at all.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use bson::{Document, doc};
use end_to_end::{Cluster, cstore};
use futures_util::TryStreamExt;
use mongodb::Collection;

async fn contents(collection: &Collection<Document>) -> Vec<Document> {
    let found = collection.find(doc! {}).sort(doc! { "_id": 1 }).await;
    let found = found.expect("it can be read").try_collect().await;
    found.expect("it can be read on")
}

fn file(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).expect("writable");
    path.to_str().expect("UTF-8").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run runs it"]
async fn files_go_in_whole_or_not_at_all_and_come_out_as_they_were() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let people = client.database("shop").collection::<Document>("people");
    let scratch = tempfile::tempdir().expect("a directory");
    let path = |name: &str, text: &str| file(scratch.path(), name, text);

    let sound = path("people.csv", "_id,zip,n\n1,08001,1\n2,50667,0.5\n");
    let said = cluster.cstore(&["import", &sound, "-d", "shop"]).await;
    assert!(
        said.starts_with("2 documents imported into shop.people"),
        "{said}"
    );
    let stored = vec![
        doc! { "_id": 1, "zip": "08001", "n": 1 },
        doc! { "_id": 2, "zip": "50667", "n": 0.5 },
    ];
    assert_eq!(contents(&people).await, stored);

    // The last of many lines is damaged: nothing was dropped, nothing written.
    let lines: String = (10..30_000).map(|id| format!("{id},x,1\n")).collect();
    let damaged = path("PEOPLE.CSV", &format!("_id,zip,n\n{lines}30000,\"x,1\n"));
    let import = ["import", &damaged, "-d", "shop", "-c", "people", "--drop"];
    let refusal = cluster.cstore_refuses(&import).await;
    assert!(
        refusal.contains("line 29992, column 7") && refusal.contains("unterminated"),
        "{refusal}"
    );
    assert_eq!(contents(&people).await, stored);

    // By the names that mongoimport's users know, in each of its modes.
    let change = path(
        "change",
        "{\"_id\":1,\"m\":1}\n{\"_id\":1,\"m\":2}\n{\"_id\":3,\"m\":3}\n",
    );
    let with = |mode| {
        let flags = [
            "import",
            "--db=shop",
            "--collection=people",
            "--mode",
            mode,
            "--file",
            &change,
        ];
        flags.map(str::to_owned)
    };
    for (mode, expected) in [
        (
            "merge",
            vec![
                doc! { "_id": 1, "zip": "08001", "n": 1, "m": 2 },
                stored[1].clone(),
                doc! { "_id": 3, "m": 3 },
            ],
        ),
        (
            "upsert",
            vec![
                doc! { "_id": 1, "m": 2 },
                stored[1].clone(),
                doc! { "_id": 3, "m": 3 },
            ],
        ),
        ("delete", vec![stored[1].clone()]),
    ] {
        cluster
            .cstore(&with(mode).each_ref().map(String::as_str))
            .await;
        assert_eq!(contents(&people).await, expected, "{mode}");
    }
    let stopped = ["import", &change, "-d=shop", "-c=people", "--stopOnError"];
    let refusal = cluster.cstore_refuses(&stopped).await;
    assert!(
        refusal.contains("1 document was rejected") && refusal.contains("E11000"),
        "{refusal}"
    );
    let expected = [doc! { "_id": 1, "m": 1 }, stored[1].clone()];
    assert_eq!(contents(&people).await, expected);

    // Out to a file, and in again through a pipe.
    let many: Vec<Document> = (0..3000)
        .map(|id| doc! { "_id": id, "long": 5_i64, "text": "ä".repeat(2000) })
        .collect();
    let big = client.database("shop").collection::<Document>("big");
    big.insert_many(&many).await.expect("inserted");
    let out = scratch.path().join("big.json");
    let out = out.to_str().expect("UTF-8");
    let export = [
        "export",
        "-d=shop",
        "-c=big",
        "--jsonFormat=canonical",
        "--jsonArray",
        "-o",
        out,
    ];
    cluster.cstore(&export).await;
    let mut import = Command::new(cstore())
        .args([
            "import",
            "--db=shop",
            "--collection=again",
            "--uri",
            &cluster.uri(),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("cstore runs");
    let exported = std::fs::read(out).expect("it was written");
    import
        .stdin
        .take()
        .expect("piped")
        .write_all(&exported)
        .expect("it is read");
    assert!(import.wait().expect("it ends").success());
    let again = client.database("shop").collection::<Document>("again");
    assert_eq!(contents(&again).await, many);

    let rows = [
        "export",
        "-d=shop",
        "-c=big",
        "--type=csv",
        "-f=_id,long",
        "-q={\"_id\":{\"$lt\":9}}",
        "--sort={\"_id\":-1}",
        "--limit=2",
    ];
    assert_eq!(cluster.cstore(&rows).await, "_id,long\n8,5\n7,5\n");
    // What was there stays, when an export fails.
    let missing = [
        "export",
        "-d=shop",
        "-c=missing",
        "--assertExists",
        "-o",
        out,
    ];
    let refusal = cluster.cstore_refuses(&missing).await;
    assert!(refusal.contains("shop.missing does not exist"), "{refusal}");
    assert_eq!(std::fs::read(out).expect("still there"), exported);
}
