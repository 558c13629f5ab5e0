//! A rolling upgrade from the last release's binary, a rollback and a second upgrade, all under a
//! write load, as `docs/operations/upgrades.md` describes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use end_to_end::load::{Load, verify};
use end_to_end::{Cluster, PATIENCE, cstore};
use futures_util::TryStreamExt;
use mongodb::{Client, Database};

const ARGUMENTS: &[&str] = &[
    // A member that misses a few MiB of writes needs a snapshot.
    "--log-retained-entries=5",
    "--log-segment-kib=256",
    "--memtable-kib=1024",
    // The test chooses the leader, also on a busy machine.
    "--election-timeout-ms=10000",
];
const MEMBERS: usize = 3;
/// Enough for an `updateMany` and an `$out` of several log entries.
const DOCUMENTS: i32 = 2_400;
const GROUPS: i32 = 8;
const SNAPSHOT_ATTEMPTS_MAX: usize = 5;

#[derive(Debug, Clone, Copy)]
enum Version {
    Previous,
    /// The binary under test, held at the previous one's feature level.
    Held,
    Current,
}

struct Upgrade {
    cluster: Cluster,
    client: Client,
    load: Load,
    previous: PathBuf,
    previous_level: i64,
    /// The databases that [`change_schema`] has filled.
    databases: Vec<Database>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release's binary in CSTORE_PREVIOUS"]
async fn a_cluster_is_upgraded_rolled_back_and_upgraded_again() {
    let previous = std::env::var_os("CSTORE_PREVIOUS").expect("CSTORE_PREVIOUS is set");
    let mut upgrade = Upgrade::start(previous.into()).await;
    upgrade.work_under(0).await;

    upgrade.restart(0, Version::Held).await;
    upgrade.work_under(0).await;
    upgrade.send_snapshot(0, 1, Version::Previous).await;
    upgrade.work_under(1).await;
    upgrade.send_snapshot(1, 0, Version::Held).await;
    upgrade.check().await;
    upgrade.restart(1, Version::Held).await;
    upgrade.work_under(2).await;
    upgrade.restart(2, Version::Held).await;
    upgrade.work_under(0).await;
    assert_eq!(upgrade.level().await, upgrade.previous_level);

    // After a kill, the previous binary also replays a WAL that the current one has written.
    upgrade.cluster.kill(2);
    upgrade.start_member(2, Version::Previous).await;
    upgrade.restart(1, Version::Previous).await;
    upgrade.restart(0, Version::Previous).await;
    upgrade.work_under(2).await;
    upgrade.check().await;

    for member in 0..MEMBERS {
        assert_eq!(upgrade.level().await, upgrade.previous_level);
        upgrade.restart(member, Version::Current).await;
    }
    let level = upgrade.wait_for_highest_level().await;
    upgrade.work_under(1).await;
    if level > upgrade.previous_level {
        upgrade.verify_rollback_is_refused(0).await;
    }
    upgrade.finish().await;
}

impl Upgrade {
    async fn start(previous: PathBuf) -> Upgrade {
        let cluster = Cluster::start_program(&previous, MEMBERS, ARGUMENTS).await;
        let client = cluster.client().await;
        let mut upgrade = Upgrade {
            load: Load::start(&client, 2),
            cluster,
            client,
            previous,
            previous_level: 0,
            databases: Vec::new(),
        };
        upgrade.previous_level = upgrade.wait_for_highest_level().await;
        upgrade
    }

    async fn status(&self) -> Document {
        let leader = self.cluster.leader().await;
        let status = self.cluster.command(leader, doc! { "cstoreStatus": 1 });
        status.await.expect("the leader answers")
    }

    async fn level(&self) -> i64 {
        let level = self.status().await.get_i64("feature_level");
        level.expect("the cluster's level")
    }

    /// Waits until the cluster uses the highest level that a member announces, and returns it.
    async fn wait_for_highest_level(&self) -> i64 {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.status().await;
            let members = status.get_array("members").expect("members").iter();
            let levels = members.filter_map(|it| it.as_document()?.get_i64("feature_level").ok());
            let highest = levels.max().expect("the members' levels");
            if status.get_i64("feature_level").ok() == Some(highest) {
                return highest;
            }
            assert!(Instant::now() < deadline, "the level stays low: {status}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn select(&mut self, member: usize, version: Version) {
        let hold = format!("--hold-feature-level={}", self.previous_level);
        let (program, arguments): (&Path, &[&str]) = match version {
            Version::Previous => (&self.previous, &[]),
            Version::Held => (cstore(), &[&hold]),
            Version::Current => (cstore(), &[]),
        };
        self.cluster.set_program(program);
        self.cluster.set_member_arguments(member, arguments);
    }

    async fn start_member(&mut self, member: usize, version: Version) {
        println!("starting member {member}: {version:?}");
        self.select(member, version);
        self.cluster.start_member(member);
        self.cluster.wait_until_connected().await;
        self.cluster.wait_until_whole().await;
        self.load.progress(20).await;
    }

    async fn restart(&mut self, member: usize, version: Version) {
        assert!(self.cluster.stop(member), "{}", self.cluster.log(member));
        self.load.progress(20).await;
        self.start_member(member, version).await;
    }

    async fn transfer_leadership(&self, member: usize) {
        let transfer = ["member", "transfer-leader", self.cluster.listen(member)];
        self.cluster.cstore(&transfer).await;
        self.cluster.leader_among(&[member]).await;
        self.load.progress(20).await;
    }

    async fn work_under(&mut self, leader: usize) {
        println!("changing the schema under leader {leader}");
        self.transfer_leadership(leader).await;
        let name = format!("round_{}", self.databases.len());
        let database = self.cluster.direct(leader).await.database(&name);
        change_schema(&database).await;
        self.databases.push(self.client.database(&name));
    }

    /// Keeps `receiver` stopped until it can catch up only from a snapshot of `sender`.
    async fn send_snapshot(&mut self, sender: usize, receiver: usize, version: Version) {
        let current = self.cluster.data_dir(receiver).join("engine/CURRENT");
        let generation = || std::fs::read(&current).expect("readable");
        let padding = self.client.database("padding").collection("padding");
        let third = (0..MEMBERS).find(|member| ![sender, receiver].contains(member));
        let third = third.expect("there are three members");
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            // A leader retains its WAL for members that it has heard from lately, so the sender
            // is elected after the receiver has stopped.
            self.transfer_leadership(third).await;
            assert!(self.cluster.stop(receiver), "it stops cleanly");
            self.transfer_leadership(sender).await;
            let before = generation();
            for number in 0..20 {
                let document = doc! { "n": number, "text": "x".repeat(256 << 10) };
                let replace = padding.replace_one(doc! { "_id": 1 }, document);
                replace.upsert(true).await.expect("it is written");
            }
            self.start_member(receiver, version).await;
            if generation() != before && self.cluster.leader().await == sender {
                return;
            }
        }
        panic!("no snapshot was sent:\n{}", self.cluster.log(receiver));
    }

    /// Compares the members with `cstore check` of both versions.
    async fn check(&mut self) {
        for program in [&self.previous, cstore()] {
            self.cluster.set_program(program);
            let report = self.cluster.cstore(&["check"]).await;
            assert!(report.contains("identical on 3 members"), "{report}");
        }
    }

    async fn verify_rollback_is_refused(&mut self, member: usize) {
        assert!(self.cluster.stop(member), "it stops cleanly");
        let before = files(self.cluster.data_dir(member));
        let logged = self.cluster.log(member).len();
        self.select(member, Version::Previous);
        self.cluster.start_member(member);
        let exit = self.cluster.wait_for_end(member).await;
        let log = self.cluster.log(member).split_off(logged);
        println!("the previous binary refuses the directory: {log}");
        assert!(exit.code().is_some_and(|code| code != 0), "{exit}: {log}");
        let names_the_cause = log.contains("feature level") || log.contains("format");
        assert!(names_the_cause && !log.contains("corrupt"), "{log}");
        let after = files(self.cluster.data_dir(member));
        let paths = before.keys().chain(after.keys());
        let changed: Vec<_> = paths
            .filter(|it| before.get(*it) != after.get(*it))
            .collect();
        assert!(changed.is_empty(), "{changed:?}");
        self.start_member(member, Version::Current).await;
    }

    async fn finish(self) {
        verify(&self.cluster, &self.client, self.load.finish().await).await;
        for database in &self.databases {
            verify_schema(database).await;
        }
        let report = self.cluster.cstore(&["check"]).await;
        assert!(report.contains("identical on 3 members"), "{report}");
    }
}

/// The contents of all files below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).expect("readable"));
        }
    }
    found
}

/// Runs the operations that take several log entries, or whose entries differ between levels.
async fn change_schema(database: &Database) {
    let run = async |command: Document| {
        let reply = database.run_command(command.clone()).await;
        reply.unwrap_or_else(|error| panic!("{command}: {error}"))
    };
    let items = database.collection::<Document>("items");
    let documents = (0..DOCUMENTS).map(|id| doc! { "_id": id, "k": id, "g": id % GROUPS, "n": 0 });
    items.insert_many(documents).await.expect("it inserts");
    run(doc! { "createIndexes": "items", "indexes": [
        { "key": { "k": 1 }, "name": "k", "unique": true },
        { "key": { "g": 1, "n": 1 }, "name": "g_n" },
        { "key": { "n": 1 }, "name": "dropped" },
    ] })
    .await;
    let duplicates = doc! { "key": { "g": 1 }, "name": "failed", "unique": true };
    let build = database.run_command(doc! { "createIndexes": "items", "indexes": [duplicates] });
    let error = build.await.expect_err("g has duplicates");
    assert!(error.to_string().contains("E11000"), "{error}");
    run(doc! { "dropIndexes": "items", "index": "dropped" }).await;
    run(doc! { "collMod": "items", "validator": { "k": { "$gte": 0 } } }).await;

    let updated = items
        .update_many(doc! {}, doc! { "$inc": { "n": 1 } })
        .await;
    assert_eq!(
        updated.expect("it updates").modified_count,
        DOCUMENTS as u64
    );
    let last = items.find_one_and_delete(doc! {}).sort(doc! { "k": -1 });
    let last = last.await.expect("it deletes").expect("a document");
    assert_eq!(last.get("k"), Some(&Bson::Int32(DOCUMENTS - 1)));

    let mut session = database.client().start_session().await.expect("a session");
    session.start_transaction().await.expect("it starts");
    let update = items.update_many(doc! { "k": { "$lt": 10 } }, doc! { "$inc": { "n": 1 } });
    update.session(&mut session).await.expect("it updates");
    let ledger = database.collection("ledger");
    let insert = ledger.insert_one(doc! { "_id": 1, "n": 10 });
    insert.session(&mut session).await.expect("it inserts");
    session.commit_transaction().await.expect("it commits");

    run(doc! { "createIndexes": "staged", "indexes": [{ "key": { "k": -1 }, "name": "k" }] }).await;
    run(doc! { "aggregate": "items", "pipeline": [{ "$out": "staged" }], "cursor": {} }).await;
    let merge = [
        doc! { "$group": { "_id": "$g", "n": { "$sum": "$n" } } },
        doc! { "$merge": "totals" },
    ];
    items.aggregate(merge).await.expect("it merges");
    let name = database.name();
    let rename =
        doc! { "renameCollection": format!("{name}.staged"), "to": format!("{name}.copy") };
    let admin = database.client().database("admin");
    admin.run_command(rename).await.expect("it renames");
    verify_schema(database).await;
}

/// Asserts that a database is as [`change_schema`] has left it.
async fn verify_schema(database: &Database) {
    let (count, sum) = (DOCUMENTS - 1, DOCUMENTS - 1 + 10);
    let expected = [
        ("copy", count, sum, &["_id_", "k"][..]),
        ("items", count, sum, &["_id_", "g_n", "k"]),
        ("ledger", 1, 10, &["_id_"]),
        ("totals", GROUPS, sum, &["_id_"]),
    ];
    let mut names = database.list_collection_names().await.expect("it lists");
    names.sort();
    assert_eq!(names, expected.map(|(name, ..)| name));
    for (name, count, sum, indexes) in expected {
        let collection = database.collection::<Document>(name);
        let group = doc! { "_id": name, "count": { "$sum": 1 }, "sum": { "$sum": "$n" } };
        let totals = collection.aggregate([doc! { "$group": group }]).await;
        let totals = totals
            .expect("it reads")
            .try_next()
            .await
            .expect("it reads");
        assert_eq!(
            totals,
            Some(doc! { "_id": name, "count": count, "sum": sum })
        );
        let mut names = collection.list_index_names().await.expect("it lists");
        names.sort();
        assert_eq!(names, indexes, "{}", collection.namespace());
    }
}
