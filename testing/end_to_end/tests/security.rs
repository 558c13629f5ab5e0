//! Users of a cluster of real processes, with a real driver: how an open cluster gets them, how soon a change is seen
//! everywhere, what a backup holds of them, and what is written down about them.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bson::{Document, bson, doc};
use end_to_end::load::{self, Load};
use end_to_end::{Cluster, PATIENCE, credential, cstore};
use futures_util::TryStreamExt;
use mongodb::Client;
use mongodb::error::{Error, ErrorKind};

/// Not a word of anything else: it is searched for where no password may be.
const PASSWORD: &str = "Wq7-hedgehog";

fn code(error: &Error) -> Option<i32> {
    match error.kind.as_ref() {
        ErrorKind::Command(refusal) => Some(refusal.code),
        ErrorKind::Authentication { .. } => Some(18),
        _ => None,
    }
}

async fn admin(client: &Client, command: Document) -> Document {
    let said = format!("{:?}", command.keys().next());
    let reply = client.database("admin").run_command(command).await;
    reply.unwrap_or_else(|error| panic!("{said}: {error}"))
}

/// Makes a user of `admin` with [`PASSWORD`] and one role.
async fn create(client: &Client, user: &str, role: &str, database: &str) {
    let roles = bson!([{ "role": role, "db": database }]);
    let command = doc! { "createUser": user, "pwd": PASSWORD, "roles": roles };
    admin(client, command).await;
}

/// A cluster that wants logins, and whose own clients are its `root`.
async fn secured(count: usize, arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(count, &[&["--auth"], arguments].concat()).await;
    create(&cluster.client().await, "root", "root", "admin").await;
    cluster.log_in_as("root", PASSWORD);
    cluster
}

async fn find(client: &Client, database: &str, collection: &str) -> Result<Vec<Document>, Error> {
    let collection = client.database(database).collection::<Document>(collection);
    collection.find(doc! {}).await?.try_collect().await
}

/// Waits until a read is refused, and returns the refusal's code.
async fn refused(client: &Client, database: &str, collection: &str) -> Option<i32> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match find(client, database, collection).await {
            Err(error) => return code(&error),
            Ok(_) => assert!(Instant::now() < deadline, "it is still allowed"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_gets_logins_one_member_after_another_while_a_client_writes() {
    let mut cluster = Cluster::start(3).await;
    let open = cluster.client().await;
    create(&open, "root", "root", "admin").await;
    create(&open, "writer", "readWrite", "load").await;
    cluster.log_in_as("root", PASSWORD);
    cluster.wait_until_whole().await;
    let writer = cluster
        .client_as(Some(credential("writer", PASSWORD)))
        .await;
    let load = Load::start(&writer, 4);
    load.progress(50).await;

    cluster.set_arguments(&["--auth"]);
    for member in 0..cluster.size() {
        cluster.stop(member);
        load.progress(20).await;
        cluster.start_member(member);
        cluster.wait_until_whole().await;
    }
    load.progress(50).await;
    load::verify(&cluster, &writer, load.finish().await).await;

    for member in 0..cluster.size() {
        let stranger = cluster.direct_as(member, None).await;
        let read = find(&stranger, "load", "inserts").await;
        assert_eq!(read.err().as_ref().and_then(code), Some(13));
        let guess = credential("writer", "a guess");
        let guesser = cluster.direct_as(member, Some(guess)).await;
        let read = find(&guesser, "load", "inserts").await;
        assert_eq!(read.err().as_ref().and_then(code), Some(18));
    }
    let other = find(&writer, "admin", "system.users").await;
    assert_eq!(other.err().as_ref().and_then(code), Some(13));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_revoked_is_refused_on_open_connections_to_every_member() {
    let cluster = secured(3, &[]).await;
    let root = cluster.client().await;
    create(&root, "reader", "read", "shop").await;
    let things = root.database("shop").collection("things");
    things.insert_one(doc! { "_id": 1 }).await.expect("inserts");
    let mut open = Vec::new();
    for member in 0..cluster.size() {
        let client = cluster.direct_as(member, Some(credential("reader", PASSWORD)));
        let client = client.await;
        // He is known there as soon as that member has heard of him.
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = find(&client, "shop", "things").await {
            assert!(Instant::now() < deadline, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        open.push(client);
    }
    let role = bson!([{ "role": "read", "db": "shop" }]);
    admin(
        &root,
        doc! { "revokeRolesFromUser": "reader", "roles": role.clone() },
    )
    .await;
    for client in &open {
        assert_eq!(refused(client, "shop", "things").await, Some(13));
    }
    admin(&root, doc! { "grantRolesToUser": "reader", "roles": role }).await;
    admin(&root, doc! { "dropUser": "reader" }).await;
    for client in &open {
        assert_eq!(refused(client, "shop", "things").await, Some(13));
    }
}

/// A member that has just started may lead before it has applied all of its log, and with it the users.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_logs_in_as_soon_as_somebody_leads_is_known() {
    let mut cluster = secured(3, &[]).await;
    let root = cluster.client().await;
    let things = root.database("shop").collection("things");
    // An entry each, and the user behind them all.
    for _ in 0..15 {
        let inserts = (0..100).map(async |n| things.insert_one(doc! { "n": n }).await);
        let inserted = futures_util::future::try_join_all(inserts).await;
        inserted.expect("inserts");
    }
    create(&root, "late", "readWrite", "shop").await;
    for member in 0..cluster.size() {
        cluster.kill(member);
    }
    for member in 0..cluster.size() {
        cluster.start_member(member);
    }
    let late = cluster.client_as(Some(credential("late", PASSWORD))).await;
    let things = late.database("shop").collection("things");
    let inserted = things.insert_one(doc! { "_id": "late" }).await;
    inserted.expect("the password is right");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_read_one_collection_reads_only_that() {
    let cluster = secured(1, &[]).await;
    let root = cluster.client().await;
    for collection in ["orders", "salaries"] {
        let collection = root.database("shop").collection(collection);
        collection
            .insert_one(doc! { "_id": 1 })
            .await
            .expect("inserts");
    }
    let orders = doc! { "db": "shop", "collection": "orders" };
    let privileges = bson!([{ "resource": orders, "actions": ["find"] }]);
    admin(
        &root,
        doc! { "createRole": "clerk", "privileges": privileges, "roles": [] },
    )
    .await;
    create(&root, "clerk", "clerk", "admin").await;

    let clerk = cluster.client_as(Some(credential("clerk", PASSWORD))).await;
    assert_eq!(
        find(&clerk, "shop", "orders").await.expect("reads").len(),
        1
    );
    let refused = find(&clerk, "shop", "salaries").await.err();
    assert_eq!(refused.as_ref().and_then(code), Some(13));
    let shop = clerk.database("shop");
    let orders = shop.collection::<Document>("orders");
    // Nor by way of the one that he may read.
    let joined = doc! { "$lookup": { "from": "salaries", "as": "s", "pipeline": [] } };
    let union = doc! { "$facet": { "all": [{ "$unionWith": "salaries" }] } };
    for stage in [joined, union] {
        let read = orders.aggregate([stage]).await.err();
        assert_eq!(read.as_ref().and_then(code), Some(13));
    }
    let written = orders.insert_one(doc! {}).await.err();
    assert_eq!(written.as_ref().and_then(code), Some(13));
    let listed = doc! { "listCollections": 1, "nameOnly": true, "authorizedCollections": true };
    let listed = shop.run_cursor_command(listed).await.expect("lists");
    let listed: Vec<Document> = listed.try_collect().await.expect("lists on");
    let names = listed.iter().map(|it| it.get_str("name").expect("a name"));
    assert_eq!(names.collect::<Vec<_>>(), ["orders"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_knows_the_same_users_and_passwords() {
    let cluster = Cluster::start(1).await;
    let open = cluster.client().await;
    let things = open.database("shop").collection("things");
    things.insert_one(doc! { "_id": 1 }).await.expect("inserts");
    let privileges =
        bson!([{ "resource": { "db": "shop", "collection": "" }, "actions": ["find"] }]);
    admin(
        &open,
        doc! { "createRole": "clerk", "privileges": privileges, "roles": [] },
    )
    .await;
    create(&open, "clerk", "clerk", "admin").await;
    let file = cluster.data_dir(0).with_extension("backup");
    let path = file.to_str().expect("paths of tests are UTF-8");
    cluster.cstore(&["backup", "--out", path]).await;

    let restore = |_: usize, directory: &Path| {
        let mut command = Command::new(cstore());
        command
            .args(["restore", "--from", path, "--data-dir"])
            .arg(directory);
        let output = command.stdin(Stdio::null()).output().expect("cstore runs");
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(
            said.contains("with their passwords and roles"),
            "{output:?}"
        );
    };
    let new = Cluster::start_prepared(1, &["--auth"], restore).await;
    let clerk = new.client_as(Some(credential("clerk", PASSWORD))).await;
    assert_eq!(
        find(&clerk, "shop", "things").await.expect("reads").len(),
        1
    );
    let guesser = new.client_as(Some(credential("clerk", "a guess"))).await;
    let refused = find(&guesser, "shop", "things").await.err();
    assert_eq!(refused.as_ref().and_then(code), Some(18));
    // Somebody is there: nobody else makes a first user.
    let made = doc! { "createUser": "eve", "pwd": "secret", "roles": ["root"] };
    let nobody = new.client_as(None).await;
    let made = nobody.database("admin").run_command(made).await.err();
    assert_eq!(made.as_ref().and_then(code), Some(13));
}

/// Looks at what runs until the change of a user is among it; all that was seen.
async fn watch_a_change(root: &Client) -> String {
    let (deadline, mut seen) = (Instant::now() + PATIENCE, String::new());
    while !seen.contains("updateUser") {
        assert!(Instant::now() < deadline, "no change was seen: {seen}");
        let all = [doc! { "$currentOp": { "allUsers": true } }];
        let operations = root.database("admin").aggregate(all).await.expect("lists");
        let operations: Vec<Document> = operations.try_collect().await.expect("lists on");
        seen.push_str(&format!("{operations:?}"));
    }
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_refusals_and_changes_are_written_down_and_passwords_nowhere() {
    let place = tempfile::tempdir_in(cstore().parent().expect("a directory")).expect("writable");
    let audit = place.path().join("audit");
    let path = audit.to_str().expect("paths of tests are UTF-8");
    let cluster = secured(1, &["--audit-log", path, "--slow-ms", "-1"]).await;
    let root = cluster.client().await;
    create(&root, "ann", "read", "shop").await;
    let ann = cluster.client_as(Some(credential("ann", PASSWORD))).await;
    let refused = find(&ann, "other", "things").await.err();
    assert_eq!(refused.as_ref().and_then(code), Some(13));
    let wrong = format!("{PASSWORD}, not quite");
    let guesser = cluster.client_as(Some(credential("ann", &wrong))).await;
    let refused = find(&guesser, "shop", "things").await.err();
    assert_eq!(refused.as_ref().and_then(code), Some(18));

    admin(&root, doc! { "updateUser": "ann", "pwd": PASSWORD }).await;
    let changes = async {
        loop {
            admin(&root, doc! { "updateUser": "ann", "pwd": PASSWORD }).await;
        }
    };
    let seen = tokio::select! {
        seen = watch_a_change(&root) => seen,
        () = changes => unreachable!("it never ends"),
    };
    let weak = doc! { "updateUser": "ann", "pwd": PASSWORD, "roles": ["no such role"] };
    let failed = root.database("admin").run_command(weak).await.err();
    assert_eq!(failed.as_ref().and_then(code), Some(31));

    let (audited, log) = (
        std::fs::read_to_string(&audit).expect("readable"),
        cluster.log(0),
    );
    assert!(
        log.contains("updateUser"),
        "slow commands are logged: {log}"
    );
    for (name, text) in [
        ("currentOp", &seen),
        ("the audit log", &audited),
        ("the log", &log),
    ] {
        assert!(!text.contains(PASSWORD), "{name} has the password: {text}");
    }
    let lines = audited
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line of JSON"));
    let lines: Vec<serde_json::Value> = lines.collect();
    let has = |event: &str, ok: bool, field: &str, value: &str| {
        let is = |line: &&serde_json::Value| {
            line["event"] == event && line["ok"] == ok && line[field] == value
        };
        assert!(
            lines.iter().any(|line| is(&line)),
            "{event} {value}: {audited}"
        );
    };
    has("login", true, "user", "ann@admin");
    has("login", false, "user", "ann@admin");
    has("refusal", false, "ns", "other.things");
    has("change", true, "command", "createUser");
    has("change", true, "command", "updateUser");
    has("change", false, "command", "updateUser");
}
