//! `cstore dump`, and `cstore restore` into a running cluster: everything comes back as it was, and what
//! is damaged or foreign changes nothing.

use std::process::Command;

use bson::{Document, RawDocumentBuf, doc};
use end_to_end::program::{succeeds, text};
use end_to_end::{Cluster, cstore};
use futures_util::TryStreamExt;
use mongodb::{Client, Database};
use sha2::{Digest, Sha256};

/// Collections with options, indexes and some documents.
async fn fill(database: &Database) {
    let people = database.collection::<Document>("people");
    let all: Vec<Document> = (0..3_000)
        .map(|id| doc! { "_id": id, "n": f64::from(id) / 2.0, "text": "ä".repeat(200), "$own.name": id })
        .collect();
    people.insert_many(&all).await.expect("inserted");
    for command in [
        doc! { "createIndexes": "people", "indexes": [{ "key": { "n": 1, "_id": -1 }, "name": "by_n", "unique": true }] },
        doc! { "createSearchIndexes": "people", "indexes": [
            { "definition": { "mappings": { "dynamic": false, "fields": { "n": { "type": "number" } } } } },
            { "name": "v", "type": "vectorSearch", "definition": { "fields": [{ "type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine" }] } },
        ] },
        doc! { "create": "with/blank and slash", "validator": { "n": { "$gte": 0_i64 } } },
        doc! { "create": "many", "viewOn": "people", "pipeline": [{ "$match": { "n": { "$gt": 5 } } }] },
        doc! { "create": "counted", "cstore": { "autoIncrement": { "field": "no" } } },
        doc! { "create": "series", "timeseries": { "timeField": "t", "metaField": "m" } },
        doc! { "insert": "series", "documents": [{ "t": bson::DateTime::MIN, "m": 2 }, { "t": bson::DateTime::MAX, "m": 1 }] },
        doc! { "insert": "counted", "documents": [{ "a": 1 }, { "a": 1 }] },
        doc! { "createIndexes": "counted", "indexes": [{ "key": { "a": 1 }, "name": "a", "prepareUnique": true }] },
    ] {
        database.run_command(command).await.expect("done");
    }
}

/// How many documents a collection has, and the hash of all of them in the order of their ids.
async fn contents(database: &Database, name: &str) -> (i64, String) {
    let collection = database.collection::<RawDocumentBuf>(name);
    let mut found = collection
        .find(doc! {})
        .sort(doc! { "_id": 1 })
        .await
        .expect("read");
    let (mut count, mut hash) = (0, Sha256::new());
    while let Some(document) = found.try_next().await.expect("read on") {
        count += 1;
        hash.update(document.as_bytes());
    }
    let hash = hash.finalize();
    (count, hex::encode(hash))
}

/// Every collection: what is in it, its options, the names of its indexes, and its search indexes.
async fn state(client: &Client, name: &str) -> Vec<Document> {
    let database = client.database(name);
    let listed = database.list_collections().await.expect("listed");
    let listed: Vec<_> = listed.try_collect().await.expect("listed on");
    let mut found = Vec::new();
    for row in listed {
        let options = bson::serialize_to_document(&row.options).expect("a document");
        let (count, hash) = contents(&database, &row.name).await;
        let mut description =
            doc! { "name": &row.name, "options": options, "count": count, "hash": hash };
        if row.info.uuid.is_some() {
            let collection = database.collection::<Document>(&row.name);
            let indexes = collection.list_index_names().await.expect("listed");
            description.insert("indexes", indexes);
            let list = [
                doc! { "$listSearchIndexes": {} },
                doc! { "$project": { "name": 1, "type": 1, "latestDefinition": 1 } },
            ];
            let listed = collection.aggregate(list).await.expect("listed");
            let listed: Vec<Document> = listed.try_collect().await.expect("listed on");
            assert_eq!(listed.len(), if row.name == "people" { 2 } else { 0 });
            description.insert("searchIndexes", listed);
        }
        found.push(description);
    }
    found.sort_by_key(|row| row.get_str("name").map(str::to_owned).ok());
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dumps_come_back_as_they_were_and_damaged_ones_change_nothing() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    fill(&client.database("shop")).await;
    let expected = state(&client, "shop").await;
    let scratch = tempfile::tempdir().expect("a directory");
    let folder = scratch.path().join("folder");
    let archive = scratch.path().join("archive");
    let into_archive = format!("--archive={}", text(&archive));
    let said = cluster
        .cstore(&["dump", "--db", "shop", "--out", text(&folder)])
        .await;
    assert!(said.contains("3,004 documents"), "{said}");
    cluster
        .cstore(&["dump", "--db", "shop", "--gzip", &into_archive])
        .await;
    let refusal = cluster
        .cstore_refuses(&["dump", "--db", "shop", "--out", text(&folder)])
        .await;
    assert!(refusal.contains("already exists"), "{refusal}");
    // A cursor that a dump leaves open would keep old versions forever.
    let status = client
        .database("admin")
        .run_command(doc! { "serverStatus": 1 })
        .await;
    let open = ["metrics", "cursor", "open"]
        .iter()
        .fold(status.expect("reported"), |parent, name| {
            parent.get_document(name).expect("reported").clone()
        });
    assert_eq!(open.get_i64("total").ok(), Some(0));

    let move_it = ["--nsFrom", "shop.*", "--nsTo", "copy.*", "--drop"];
    for from in [&folder, &archive] {
        client.database("copy").drop().await.expect("dropped");
        let restore = [&["restore", "--from", text(from)], &move_it[..]].concat();
        let said = cluster
            .cstore(&[&restore[..], &["--dryRun"]].concat())
            .await;
        assert!(said.contains("nothing was changed"), "{said}");
        let names = client.list_database_names().await.expect("listed");
        assert!(!names.contains(&"copy".to_owned()), "{names:?}");
        cluster.cstore(&restore).await;
        assert_eq!(state(&client, "copy").await, expected, "{}", from.display());
    }

    // Cut off, or something else: refused by its cause, and all stays as it was.
    let whole = std::fs::read(folder.join("shop/people.bson")).expect("it is there");
    let file = |name: &str, bytes: &[u8]| {
        let path = scratch.path().join(name);
        std::fs::write(&path, bytes).expect("writable");
        path
    };
    let packed = std::fs::read(&archive).expect("it is there");
    for (path, cause) in [
        (file("cut.bson", &whole[..whole.len() - 9]), "truncated"),
        (file("cut", &packed[..packed.len() - 9]), "truncated"),
        (file("people.json", b"{\"a\": 1}\n"), "cstore import"),
        (file("table", b"a,b\n1,2\n"), "not a dump"),
        (scratch.path().join("missing"), "No such file"),
    ] {
        let restore = ["restore", "--from", text(&path), "--db", "shop", "--drop"];
        let refusal = cluster.cstore_refuses(&restore).await;
        assert!(
            refusal.contains(cause) && refusal.contains(text(&path)),
            "{refusal}"
        );
        assert_eq!(state(&client, "shop").await, expected, "{cause}");
    }

    // What this server does not have is named before anything is written, or left out by name.
    let capped = r#"{"options":{"capped":true,"size":{"$numberInt":"4096"},"validator":{"$where":"1"}},"indexes":[{"v":2,"key":{"at":"columnstore"},"name":"at_columns"}],"collectionName":"log"}"#;
    std::fs::write(folder.join("shop/log.metadata.json"), capped).expect("writable");
    std::fs::write(folder.join("shop/log.bson"), b"").expect("writable");
    let restore = [
        "restore",
        text(&folder),
        "--nsFrom=shop.*",
        "--nsTo=other.*",
    ];
    let refusal = cluster.cstore_refuses(&restore).await;
    assert!(
        refusal.contains("shop.log: its validator") && refusal.contains("at_columns"),
        "{refusal}"
    );
    let names = client.list_database_names().await.expect("listed");
    assert!(!names.contains(&"other".to_owned()), "{names:?}");
    cluster
        .cstore(&[&restore[..], &["--skip-unsupported"]].concat())
        .await;
    let log = client.database("other").collection::<Document>("log");
    assert_eq!(log.count_documents(doc! {}).await.expect("counted"), 0);
    let other = client.database("other");
    let stats = other.run_command(doc! { "collStats": "log" }).await;
    assert_eq!(stats.expect("it exists").get("capped"), Some(&true.into()));

    // A dump makes no cluster, and a backup does not go into one.
    let directory = scratch.path().join("new");
    let new = [
        "restore",
        "--from",
        text(&folder),
        "--data-dir",
        text(&directory),
    ];
    let refused = Command::new(cstore()).args(new).output().expect("it runs");
    let refusal = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && refusal.contains("running cluster"),
        "{refusal}"
    );
    let backup = scratch.path().join("backup");
    cluster.cstore(&["backup", "--out", text(&backup)]).await;
    let refusal = cluster
        .cstore_refuses(&["restore", "--from", text(&backup)])
        .await;
    assert!(refusal.contains("--data-dir"), "{refusal}");
}

/// `mongodump` reads each document at another moment; only its oplog makes them fit together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oplog_is_applied_before_indexes_and_validators_have_a_say() {
    let cluster = Cluster::start(1).await;
    let dump = tempfile::tempdir().expect("a directory");
    let write = |name: &str, documents: &[Document]| {
        let bytes = documents.iter().flat_map(|it| it.to_vec().expect("BSON"));
        std::fs::write(dump.path().join(name), bytes.collect::<Vec<u8>>()).expect("writable");
    };
    let update = |id: i32, set: Document| {
        doc! { "op": "u", "ns": "shop.seats", "o2": { "_id": id }, "o": { "$v": 2, "diff": { "u": set } } }
    };
    std::fs::create_dir(dump.path().join("shop")).expect("writable");
    let metadata = r#"{"options":{"validator":{"seat":{"$exists":true}}},"indexes":[{"v":2,"key":{"seat":1},"name":"seat_1","unique":true}]}"#;
    std::fs::write(dump.path().join("shop/seats.metadata.json"), metadata).expect("writable");
    write(
        "shop/seats.bson",
        &[
            doc! { "_id": 1, "seat": "a" },
            doc! { "_id": 2, "seat": "a" },
        ],
    );
    write(
        "oplog.bson",
        &[
            update(1, doc! { "seat": "b" }),
            update(2, doc! { "seat": "a" }),
            update(3, doc! { "paid": true }),
            doc! { "op": "d", "ns": "shop.seats", "o": { "_id": 3 } },
        ],
    );
    let restore = ["restore", "--oplogReplay", text(dump.path())];
    // The oplog would be applied to collections that were not asked for.
    for part in [
        &["--db=shop"][..],
        &["--nsExclude=shop.x"],
        &["--nsFrom=shop.*", "--nsTo=copy.*"],
    ] {
        let refusal = cluster.cstore_refuses(&[&restore, part].concat()).await;
        assert!(refusal.contains("cannot be used with"), "{refusal}");
    }
    cluster.cstore(&restore).await;
    let seats = cluster.client().await.database("shop").collection("seats");
    let found = seats.find(doc! {}).await.expect("read");
    let found: Vec<Document> = found.try_collect().await.expect("read on");
    assert_eq!(
        found,
        [
            doc! { "_id": 1, "seat": "b" },
            doc! { "_id": 2, "seat": "a" }
        ]
    );
    let taken = seats.insert_one(doc! { "seat": "a" }).await;
    assert!(taken.expect_err("unique").to_string().contains("E11000"));
}

/// The archive is from `mongodump --oplog` of MongoDB 8.0, and the expected values are that
/// server's. During the dump, `old` had inserts, deletes and updates before and after it was read,
/// and index changes; `new` was created, `dropped` dropped, and `again` dropped and created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oplog_restores_the_time_series_that_changed_during_the_dump() {
    let cluster = Cluster::start(1).await;
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/time_series.archive.gz");
    cluster.cstore(&["restore", "--oplogReplay", archive]).await;
    let database = cluster.client().await.database("d");
    let old = (0..5).chain(9..12).chain(17..48).chain(49..56).collect();
    for (name, filter, ids) in [
        (
            "old",
            doc! { "$expr": { "$eq": ["$v", { "$multiply": ["$_id", 1.5] }] } },
            old,
        ),
        ("old", doc! { "m.k": [1, 2, 3] }, vec![50, 51, 55]),
        ("old", doc! { "extra.x": 1 }, vec![52, 53]),
        ("new", doc! {}, vec![56, 57, 58]),
        ("view", doc! {}, vec![56, 57, 58]),
        ("again", doc! {}, vec![59]),
        ("dropped", doc! {}, vec![]),
        ("plain", doc! {}, vec![0, 1]),
    ] {
        let collection = database.collection::<Document>(name);
        let found = collection
            .find(filter)
            .sort(doc! { "_id": 1 })
            .await
            .expect("read");
        let found = found.map_ok(|it| it.get_i32("_id").expect("a number"));
        assert_eq!(
            found.try_collect::<Vec<_>>().await.expect("read on"),
            ids,
            "{name}"
        );
    }
    for (name, mut keys) in [
        (
            "old",
            vec![
                doc! { "v": 1 },
                doc! { "m.k": 1, "v": -1 },
                doc! { "p": "2dsphere" },
            ],
        ),
        ("new", vec![doc! { "t": -1 }]),
    ] {
        keys.insert(0, doc! { "m": 1, "t": 1 });
        let listed = database.collection::<Document>(name).list_indexes().await;
        let listed = listed.expect("listed").map_ok(|index| index.keys);
        assert_eq!(listed.try_collect::<Vec<_>>().await.expect("read on"), keys);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_pipe_fails_a_dump_but_not_an_export() {
    let cluster = Cluster::start(1).await;
    let collection = cluster.client().await.database("d").collection("c");
    collection.insert_one(doc! {}).await.expect("inserted");
    for (arguments, code) in [("export -d d -c c", 0), ("dump --archive=-", 1)] {
        let (_, pipe) = std::io::pipe().expect("a pipe");
        let mut command = Command::new(cstore());
        command
            .args(arguments.split(' '))
            .args(["--uri", &cluster.uri()]);
        let output = command.stdout(pipe).output().expect("cstore runs");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

/// A dump that consists of a cluster's whole oplog.
async fn dump_oplog(client: &Client) -> tempfile::TempDir {
    let oplog = client
        .database("local")
        .collection::<RawDocumentBuf>("oplog.rs");
    let entries = oplog
        .find(doc! {})
        .await
        .expect("read")
        .map_ok(RawDocumentBuf::into_bytes);
    let bytes = entries.try_concat().await.expect("read on");
    let dump = tempfile::tempdir().expect("a directory");
    std::fs::write(dump.path().join("oplog.bson"), bytes).expect("writable");
    dump
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_dump_gets_its_unique_index_and_a_dumped_oplog() {
    let cluster = Cluster::start(1).await;
    let dump = tempfile::tempdir().expect("a directory");
    let index =
        doc! { "v": 1, "ns": "d.c", "name": "k", "key": { "a": true }, "unique": 1, "safe": true };
    // MongoDB 4.2 logged this while `a` was still an object.
    let change = doc! { "$v": 1, "$set": { "a.b": 5, "z": 2 } };
    let update = doc! { "op": "u", "ns": "d.c", "o2": { "_id": 1 }, "o": change };
    for (file, content) in [
        ("d/c.bson", doc! { "_id": 1, "a": 1 }),
        ("d/system.indexes.bson", index),
        ("local/oplog.rs.bson", update),
    ] {
        let path = dump.path().join(file);
        std::fs::create_dir_all(path.parent().expect("a database")).expect("writable");
        std::fs::write(path, content.to_vec().expect("valid")).expect("writable");
    }
    cluster
        .cstore(&["restore", "--oplogReplay", text(dump.path())])
        .await;
    let restored = cluster.client().await.database("d").collection("c");
    let found = restored.find_one(doc! {}).await.expect("readable");
    assert_eq!(found, Some(doc! { "_id": 1, "a": 1, "z": 2 }));
    let error = restored
        .insert_one(doc! { "a": 1 })
        .await
        .expect_err("a duplicate");
    assert!(error.to_string().contains("E11000"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_indexes_of_an_oplog_keep_their_collations() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let run = async |command| {
        client
            .database("d")
            .run_command(command)
            .await
            .expect("accepted")
    };
    run(doc! { "create": "c", "collation": { "locale": "fr" } }).await;
    run(doc! { "createIndexes": "c", "indexes": [
        { "name": "simple", "key": { "a": 1 }, "collation": { "locale": "simple" } },
        { "name": "inherited", "key": { "b": 1 } },
    ] })
    .await;
    let before = run(doc! { "listIndexes": "c" }).await;
    let dump = dump_oplog(&client).await;
    run(doc! { "drop": "c" }).await;
    cluster
        .cstore(&["restore", "--oplogReplay", text(dump.path())])
        .await;
    assert_eq!(
        run(doc! { "listIndexes": "c" }).await.get("cursor"),
        before.get("cursor")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_series_in_our_own_oplog_fails_the_dump_and_the_restore() {
    let cluster = Cluster::start(1).await;
    let uri = format!("mongodb://{}/?appName=mongodump", cluster.listen(0));
    let client = Client::with_uri_str(uri).await.expect("valid");
    let run = async |database, command| client.database(database).run_command(command).await;
    let read = doc! { "find": "oplog.rs", "oplogReplay": true };
    run(
        "d",
        doc! { "create": "s", "timeseries": { "timeField": "t" } },
    )
    .await
    .expect("created");
    let error = run("local", read.clone()).await.expect_err("incomplete");
    assert!(error.to_string().contains("time series d.s"), "{error}");
    let dump = dump_oplog(&client).await;
    let restore = [
        "restore",
        "--oplogReplay",
        text(dump.path()),
        "--skip-unsupported",
    ];
    let error = cluster.cstore_refuses(&restore[..3]).await;
    assert!(error.contains("the measurements of d.s"), "{error}");
    cluster.cstore(&restore).await;

    run("d", doc! { "drop": "s" }).await.expect("dropped");
    run("local", read).await.expect("nothing is missing");
    let dump = dump_oplog(&client).await;
    cluster
        .cstore(&["restore", "--oplogReplay", text(dump.path())])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oplog_restores_the_final_users_and_roles() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let run = async |command| {
        client
            .database("d")
            .run_command(command)
            .await
            .expect("accepted")
    };
    let (admin, role) = (
        client.database("admin"),
        doc! { "role": "r", "db": "admin" },
    );
    admin
        .run_command(doc! { "createRole": "r", "privileges": [], "roles": [] })
        .await
        .expect("created");
    let user =
        |name| doc! { "createUser": name, "pwd": "p", "mechanisms": ["SCRAM-SHA-1"], "roles": [] };
    run(user("changed")).await;
    run(user("dropped")).await;
    run(doc! { "grantRolesToUser": "changed", "roles": [role] }).await;
    run(doc! { "dropUser": "dropped" }).await;
    let dump = dump_oplog(&client).await;
    // `--drop` must keep this user, because the dump has no list of users.
    run(user("other")).await;
    let before = run(doc! { "usersInfo": 1 }).await;
    run(doc! { "dropUser": "changed" }).await;
    admin
        .run_command(doc! { "dropRole": "r" })
        .await
        .expect("dropped");
    cluster
        .cstore(&["restore", "--drop", "--oplogReplay", text(dump.path())])
        .await;
    assert_eq!(
        run(doc! { "usersInfo": 1 }).await.get("users"),
        before.get("users")
    );
    admin
        .run_command(doc! { "dropRole": "r" })
        .await
        .expect("it exists again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_removes_its_own_user_builds_indexes_and_leaves_no_hashes() {
    let mut cluster = Cluster::start(1).await;
    let user = |name, role| doc! { "createUser": name, "pwd": "p", "roles": [role] };
    let client = cluster.client().await;
    let (admin, data) = (client.database("admin"), client.database("d"));
    admin
        .run_command(user("kept", "root"))
        .await
        .expect("created");
    let index = doc! { "createIndexes": "c", "indexes": [{ "key": { "a": 1 }, "name": "a", "prepareUnique": true }] };
    data.run_command(index).await.expect("created");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let dump = directory.path().join("dump");
    cluster.cstore(&["dump", "--out", text(&dump)]).await;
    admin
        .run_command(user("removed", "root"))
        .await
        .expect("created");
    cluster.kill(0);
    cluster.set_arguments(&["--auth"]);
    cluster.start_member(0);
    cluster.log_in_as("removed", "p");
    cluster.leader().await;
    let uri = cluster.uri().replace("://", "://removed:p@");
    succeeds(&["restore", "--drop", text(&dump), "--uri", &uri]);
    cluster.log_in_as("kept", "p");
    let client = cluster.client().await;
    let names = client
        .database("admin")
        .list_collection_names()
        .await
        .expect("listed");
    assert!(!names.iter().any(|it| it.starts_with("temp")), "{names:?}");
    let restored = client.database("d").collection::<Document>("c");
    assert_eq!(
        restored.list_index_names().await.expect("listed"),
        ["_id_", "a"]
    );
}
