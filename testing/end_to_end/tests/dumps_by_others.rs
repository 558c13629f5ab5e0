//! `cstore restore` on dumps that `cstore dump` does not write: those with old definitions, or with
//! an oplog that changes the catalog.

use std::process::Command;

use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use end_to_end::program::text;
use end_to_end::{Cluster, cstore};
use futures_util::TryStreamExt;
use mongodb::Database;

const REPLAY: &str = "--oplogReplay";
const SKIP: &str = "--skip-unsupported";

/// A dump of the database `d`.
struct Dump(tempfile::TempDir);

impl Dump {
    fn new() -> Dump {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(directory.path().join("d")).expect("writable");
        Dump(directory)
    }

    fn file(self, name: &str, documents: &[Document]) -> Dump {
        let bytes = documents.iter().flat_map(|it| it.to_vec().expect("BSON"));
        std::fs::write(self.0.path().join(name), Vec::from_iter(bytes)).expect("writable");
        self
    }

    fn collection(self, name: &str, metadata: &str, documents: &[Document]) -> Dump {
        let path = self.0.path().join(format!("d/{name}.metadata.json"));
        std::fs::write(path, metadata).expect("writable");
        self.file(&format!("d/{name}.bson"), documents)
    }

    /// Checks the exit code, and returns the messages.
    async fn restore(&self, cluster: &Cluster, flags: &[&str], code: i32) -> String {
        let arguments = [&["restore", text(self.0.path())], flags].concat();
        let output = cluster.run_cstore(&arguments).await;
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{flags:?}: {messages}");
        messages
    }
}

fn numbered(ids: &[i32]) -> Vec<Document> {
    ids.iter().map(|id| doc! { "_id": id }).collect()
}

fn command(object: Document) -> Document {
    doc! { "op": "c", "ns": "d.$cmd", "o": object }
}

fn insert(collection: &str, id: i32) -> Document {
    doc! { "op": "i", "ns": format!("d.{collection}"), "o": { "_id": id } }
}

fn uuid(byte: u8) -> Binary {
    Binary {
        subtype: BinarySubtype::Uuid,
        bytes: vec![byte; 16],
    }
}

/// Assigns an entry to the collection whose UUID repeats `byte`.
fn of(byte: u8, mut entry: Document) -> Document {
    entry.insert("ui", uuid(byte));
    entry
}

fn create(byte: u8, name: &str) -> Document {
    of(byte, command(doc! { "create": name }))
}

fn rename(byte: u8, from: &str, to: &str) -> Document {
    let object = doc! { "renameCollection": format!("d.{from}"), "to": format!("d.{to}") };
    of(byte, command(object))
}

fn metadata(byte: u8) -> String {
    format!(r#"{{"uuid":"{}"}}"#, hex::encode([byte; 16]))
}

async fn ids(database: &Database, name: &str) -> Vec<i32> {
    let collection = database.collection::<Document>(name);
    let found = collection.find(doc! {}).sort(doc! { "_id": 1 }).await;
    let found = found
        .expect("read")
        .map_ok(|it| it.get_i32("_id").expect("a number"));
    found.try_collect().await.expect("read on")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_that_the_dump_already_has_loses_nothing() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let rotation = |replaces: bool, log: &str, archive: &str| {
        let rename = doc! { "renameCollection": "d.log", "to": "d.arch", "dropTarget": replaces };
        let mut entries = vec![
            insert("log", 2),
            of(1, command(rename)),
            of(2, command(doc! { "create": "log" })),
            insert("log", 3),
            insert("arch", 4),
        ];
        if replaces {
            entries.insert(0, insert("arch", 0));
        }
        Dump::new()
            .collection("log", log, &numbered(&[3]))
            .collection("arch", archive, &numbered(&[1, 2]))
            .file("oplog.bson", &entries)
    };
    for replaces in [false, true] {
        for log in [&metadata(2), "{}"] {
            let dump = rotation(replaces, log, &metadata(1));
            dump.restore(&cluster, &[REPLAY, "--drop"], 0).await;
            assert_eq!(ids(&database, "log").await, [3]);
            assert_eq!(ids(&database, "arch").await, [1, 2, 4]);
        }
    }
    // Without UUIDs, nothing says which of the two collections was renamed.
    database.drop().await.expect("dropped");
    rotation(false, "{}", "{}")
        .restore(&cluster, &[REPLAY], 1)
        .await;
    assert_eq!(ids(&database, "arch").await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_that_was_read_after_its_rename_is_reported() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let new = |name, id| of(2, insert(name, id));
    let drop = |name: &str| command(doc! { "drop": name });
    let away = rename(1, "log", "arch");
    let recreated = [away.clone(), create(2, "log"), new("log", 7), new("log", 8)];
    let then = |more: &[Document]| [&recreated[..], more].concat();
    let nested = [away.clone(), command(doc! { "applyOps": &recreated[1..] })];
    let swapped = [away.clone(), rename(2, "next", "log")];
    let copied = [&[create(2, "next"), new("next", 7)], &swapped[..]].concat();
    let third = [create(3, "log"), of(3, insert("log", 9))];
    let twice = then(&[&[rename(2, "log", "old")], &third[..]].concat());
    let moved_on = then(&[rename(1, "arch", "old")]);
    let dropped = then(&[drop("arch")]);
    let replaced = doc! { "renameCollection": "d.log", "to": "d.arch", "dropTarget": true };
    let replaced = then(&[of(2, command(replaced))]);
    let emptied = then(&[command(doc! { "dropDatabase": 1 })]);
    let temporary = [create(1, "log"), of(1, insert("log", 1)), away.clone()];
    let same_ids = vec![doc! { "_id": 7, "old": 1 }, doc! { "_id": 8, "old": 1 }];
    let (lost, doubt) = (Some("next collection"), Some("the oplog renames d.log"));
    // The oplog, the dumped `log` and `next`, the report, and the renamed collection's documents.
    let cases: [(&[Document], _, &[i32], _, &[i32]); 17] = [
        (&recreated, numbered(&[7]), &[], lost, &[]),
        (&recreated, numbered(&[7, 8]), &[], lost, &[]),
        (&nested, numbered(&[7, 8]), &[], lost, &[]),
        (&twice, numbered(&[7, 8]), &[], lost, &[]),
        (&twice, numbered(&[9]), &[], lost, &[]),
        (&moved_on, numbered(&[7]), &[], lost, &[]),
        (&recreated, Vec::new(), &[], doubt, &[]),
        (&recreated, numbered(&[1, 2]), &[], doubt, &[1, 2]),
        (&recreated, numbered(&[1, 8]), &[], doubt, &[1, 8]),
        (&recreated, same_ids, &[], doubt, &[7, 8]),
        (&copied, numbered(&[7]), &[], doubt, &[7]),
        (&swapped, numbered(&[7, 8]), &[7, 8], doubt, &[7, 8]),
        (&twice, numbered(&[7, 9]), &[], doubt, &[7, 9]),
        (&dropped, numbered(&[7]), &[], None, &[]),
        (&replaced, numbered(&[7]), &[], None, &[7, 8]),
        (&emptied, numbered(&[7]), &[], None, &[]),
        (&temporary, Vec::new(), &[], None, &[1]),
    ];
    for (number, (entries, log, next, report, archived)) in cases.into_iter().enumerate() {
        let mut dump = Dump::new().collection("log", &metadata(1), &log);
        if !next.is_empty() {
            dump = dump.collection("next", &metadata(2), &numbered(next));
        }
        let dump = dump.file("oplog.bson", entries);
        let code = i32::from(report == lost);
        let messages = dump.restore(&cluster, &[REPLAY], code).await;
        for text in [lost, doubt] {
            let is_shown = text.is_some_and(|text| messages.contains(text));
            assert_eq!(is_shown, text == report, "case {number}: {messages}");
        }
        if report != lost {
            assert_eq!(ids(&database, "arch").await, archived, "case {number}");
        }
        database.drop().await.expect("dropped");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_that_returned_to_its_name_before_the_listing_is_kept() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let (away, back) = (|| rename(1, "y", "x"), || rename(1, "x", "y"));
    let detour = || rename(1, "x", "z");
    let home = || rename(1, "z", "y");
    let (x, arrival) = (|| create(2, "x"), || rename(2, "w", "x"));
    for entries in [
        vec![away(), back(), x()],
        vec![away(), insert("x", 1), back(), x()],
        vec![away(), back(), away(), back(), x()],
        vec![away(), back(), arrival()],
        vec![create(1, "y"), away(), back(), x()],
        vec![away(), detour(), home(), x()],
        vec![away(), detour(), x(), home()],
        vec![away(), detour(), arrival(), home()],
        vec![away(), back(), x(), rename(1, "y", "z"), home()],
        vec![
            away(),
            detour(),
            arrival(),
            rename(2, "x", "w"),
            home(),
            arrival(),
        ],
    ] {
        let entries = [entries, vec![insert("x", 3), insert("y", 4)]].concat();
        let dump = Dump::new()
            .collection("y", &metadata(1), &numbered(&[1]))
            .collection("x", &metadata(2), &numbered(&[2]))
            .file("oplog.bson", &entries);
        dump.restore(&cluster, &[REPLAY], 0).await;
        assert_eq!(ids(&database, "x").await, [2, 3], "{entries:?}");
        assert_eq!(ids(&database, "y").await, [1, 4], "{entries:?}");
        let names = database.list_collection_names().await.expect("listed");
        assert_eq!(names.len(), 2, "{entries:?}");
        database.drop().await.expect("dropped");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_that_is_dumped_as_empty_between_renames_fails_only_if_it_had_documents() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let add = |name, id| of(1, insert(name, id));
    let delete = |name: &str, id: i32| {
        of(
            1,
            doc! { "op": "d", "ns": format!("d.{name}"), "o": { "_id": id } },
        )
    };
    let update = of(
        1,
        doc! { "op": "u", "ns": "d.x", "o": { "$set": { "a": 1 } }, "o2": { "_id": 1.0 } },
    );
    // The writes under the first and the second name, and the documents, if none is missing.
    for (first, second, expected) in [
        (vec![], vec![], Some(vec![])),
        (vec![], vec![add("y", 1)], Some(vec![1])),
        (vec![add("x", 1), delete("x", 1)], vec![], Some(vec![])),
        (
            vec![add("x", 1)],
            vec![delete("y", 1), add("y", 1)],
            Some(vec![1]),
        ),
        (vec![add("x", 1)], vec![], None),
        (vec![update.clone()], vec![delete("y", 1)], Some(vec![])),
        (vec![update], vec![], None),
        (vec![add("x", 1)], vec![add("y", 2), delete("y", 2)], None),
        (vec![add("x", 1), add("x", 2)], vec![delete("y", 1)], None),
    ] {
        let (arrival, departure) = (rename(1, "x", "y"), rename(1, "y", "z"));
        let entries = [
            vec![create(1, "x")],
            first,
            vec![arrival],
            second,
            vec![departure],
        ]
        .concat();
        let dump = Dump::new()
            .collection("y", &metadata(1), &[])
            .file("oplog.bson", &entries);
        let code = i32::from(expected.is_none());
        dump.restore(&cluster, &[REPLAY], code).await;
        if let Some(expected) = expected {
            assert_eq!(ids(&database, "z").await, expected, "{entries:?}");
        }
        database.drop().await.expect("dropped");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_that_the_dump_lacks_is_reported() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let replace = |byte, name: &str| {
        let to = format!("d.{name}");
        let object = doc! { "renameCollection": "d.x", "to": to, "dropTarget": uuid(byte) };
        of(9, command(object))
    };
    let drop = |name: &str| command(doc! { "drop": name });
    let (old, result, unknown) = (metadata(1), metadata(9), "{}".to_owned());
    // The metadata of the dumped `y`, the oplog, and whether a collection is missing.
    for (y, entries, is_missing) in [
        (&old, vec![replace(1, "y")], true),
        (&old, vec![replace(1, "y"), insert("y", 2)], true),
        (&old, vec![replace(1, "y"), rename(9, "y", "z")], true),
        (&old, vec![rename(1, "y", "z"), replace(1, "z")], true),
        (&old, vec![create(2, "z"), replace(2, "z")], true),
        (&old, vec![replace(1, "y"), drop("y")], false),
        (&result, vec![replace(1, "y")], false),
        (&result, vec![create(1, "y"), replace(1, "y")], false),
        (&unknown, vec![replace(1, "y")], false),
        (&unknown, vec![create(1, "y"), replace(1, "y")], false),
    ] {
        let dump = Dump::new()
            .collection("y", y, &numbered(&[1]))
            .file("oplog.bson", &entries);
        let code = i32::from(is_missing);
        let messages = dump.restore(&cluster, &[REPLAY], code).await;
        let is_reported = messages.contains("renames from d.x");
        assert_eq!(is_reported, is_missing, "{entries:?}: {messages}");
        database.drop().await.expect("dropped");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_converted_index_rejects_no_document() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let documents = [
        doc! { "_id": 1, "t": "a", "language": "klingon", "g": "here" },
        doc! { "_id": 2 },
    ];
    for index in [
        r#""key":{"_fts":"text","_ftsx":1},"weights":{"t":1},"textIndexVersion":1"#,
        r#""key":{"g":"2dsphere"}"#,
    ] {
        let metadata = format!(r#"{{"indexes":[{{"v":1,"name":"old",{index}}}]}}"#);
        let dump = Dump::new().collection("c", &metadata, &documents);
        dump.restore(&cluster, &["--dryRun", SKIP], 0).await;
        for (flags, code) in [
            (&[][..], 1),
            (&["--drop"], 1),
            (&[SKIP], 0),
            (&[SKIP, "--drop"], 0),
        ] {
            database.drop().await.expect("dropped");
            let messages = dump.restore(&cluster, flags, code).await;
            assert!(
                messages.contains("the index old was not built"),
                "{messages}"
            );
            assert_eq!(ids(&database, "c").await, [1, 2], "{flags:?}");
        }
        let dump = dump.file("d/c.bson", &documents[1..]);
        dump.restore(&cluster, &["--drop"], 0).await;
        let names = database
            .collection::<Document>("c")
            .list_index_names()
            .await;
        assert_eq!(names.expect("listed"), ["_id_", "old"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_functions_are_skipped_below_feature_level_11() {
    let entries = [
        command(doc! { "create": "system.js" }),
        insert("system.js", 2),
        command(doc! { "createIndexes": "system.js", "name": "k", "key": { "k": 1 } }),
        insert("c", 2),
    ];
    for (arguments, is_stored) in [(&["--hold-feature-level=10"][..], false), (&[], true)] {
        let cluster = Cluster::start_with(1, arguments).await;
        let database = cluster.client().await.database("d");
        let mut dump = Dump::new()
            .collection("c", "{}", &numbered(&[1]))
            .file("oplog.bson", &entries);
        for functions in [&[2][..], &[1, 2]] {
            let messages = dump.restore(&cluster, &[REPLAY, "--drop"], 0).await;
            assert_eq!(
                messages.contains("skipped d.system.js"),
                !is_stored,
                "{messages}"
            );
            assert_eq!(ids(&database, "c").await, [1, 2]);
            assert_eq!(ids(&database, "system.js").await == functions, is_stored);
            dump = dump.collection("system.js", "{}", &numbered(&[1]));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_skips_forbidden_functions_but_no_other_hidden_collection() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let actions = [
        "createCollection",
        "insert",
        "update",
        "remove",
        "bypassDocumentValidation",
    ];
    for command in [
        doc! { "createRole": "only_c", "roles": [], "privileges": [
            { "resource": { "db": "d", "collection": "c" }, "actions": &actions[..] },
            { "resource": { "cluster": true }, "actions": ["applyOps"] },
        ] },
        doc! { "createUser": "app", "pwd": "p", "roles": ["only_c"] },
        doc! { "createUser": "root", "pwd": "p", "roles": ["root"] },
    ] {
        client
            .database("admin")
            .run_command(command)
            .await
            .expect("created");
    }
    let hidden = client.database("d").collection("hidden");
    hidden
        .insert_one(doc! { "_id": 1 })
        .await
        .expect("inserted");
    cluster.kill(0);
    cluster.set_arguments(&["--auth"]);
    cluster.start_member(0);
    cluster.log_in_as("root", "p");
    cluster.leader().await;
    let restore = |dump: &Dump| {
        let uri = cluster.uri().replace("://", "://app:p@");
        let output =
            end_to_end::program::run(&["restore", REPLAY, text(dump.0.path()), "--uri", &uri]);
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let dump = Dump::new()
        .collection("c", "{}", &numbered(&[1]))
        .collection("system.js", "{}", &numbered(&[1]))
        .file("oplog.bson", &[insert("system.js", 2), insert("c", 2)]);
    let (is_done, messages) = restore(&dump);
    assert!(
        is_done && messages.contains("skipped d.system.js"),
        "{messages}"
    );
    assert_eq!(
        ids(&cluster.client().await.database("d"), "c").await,
        [1, 2]
    );
    let delete = doc! { "op": "d", "ns": "d.hidden", "o": { "_id": 1 } };
    let (is_done, messages) = restore(&Dump::new().file("oplog.bson", &[delete]));
    assert!(!is_done && messages.contains("authorized"), "{messages}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_index_and_dropped_views_do_not_stop_the_other_changes() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let view = |kind: &str, name: &str, source: &str| {
        let id = format!("d.{name}");
        doc! { "op": kind, "ns": "d.system.views", "o2": { "_id": &id }, "o": { "_id": &id, "viewOn": source, "pipeline": [] } }
    };
    let entries = [
        command(
            doc! { "collMod": "c", "validator": { "a": 1 }, "index": { "name": "k", "hidden": true } },
        ),
        view("i", "deleted", "c"),
        view("i", "dropped", "c"),
        view("d", "deleted", "c"),
        command(doc! { "drop": "system.views" }),
        view("i", "changed", "other"),
        view("u", "changed", "c"),
    ];
    let dump = Dump::new()
        .collection(
            "c",
            r#"{"indexes":[{"name":"k","key":{"a":1}}]}"#,
            &numbered(&[1]),
        )
        .file(
            "d/system.indexes.bson",
            &[doc! { "name": "nameless", "key": { "b": 1 } }],
        )
        .file("d/bare.bson", &[])
        .file("oplog.bson", &entries);
    let messages = dump
        .restore(&cluster, &[REPLAY, "--noIndexRestore"], 0)
        .await;
    assert!(messages.contains("without the field ns"), "{messages}");
    let mut names = database.list_collection_names().await.expect("listed");
    names.sort();
    assert_eq!(names, ["bare", "c", "changed"]);
    assert_eq!(ids(&database, "changed").await, [1]);
    let invalid = database.collection("c").insert_one(doc! { "a": 2 }).await;
    assert!(invalid.expect_err("validated").to_string().contains("121"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mongorestore_adds_to_a_time_series_with_a_warning() {
    let cluster = Cluster::start(1).await;
    let database = cluster.client().await.database("d");
    let measurement = |id: i32| doc! { "_id": id, "t": bson::DateTime::from_millis(0) };
    let create = doc! { "create": "s", "timeseries": { "timeField": "t" } };
    database.run_command(create).await.expect("created");
    let metadata = r#"{"cstoreTimeSeries":{"timeseries":{"timeField":"t"}}}"#;
    let dump = Dump::new().collection("s", metadata, &[measurement(1)]);
    database
        .collection("s")
        .insert_one(measurement(2))
        .await
        .expect("inserted");
    let mut tool = Command::new(cstore());
    std::os::unix::process::CommandExt::arg0(&mut tool, "mongorestore");
    let output = tool
        .args(["--uri", &cluster.uri(), text(dump.0.path())])
        .output()
        .expect("it runs");
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && messages.contains("existing time series d.s"),
        "{messages}"
    );
    assert_eq!(ids(&database, "s").await, [1, 2]);
}
