//! `replSetReconfig` with `force` on real processes that have lost their majority.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use end_to_end::{Cluster, PATIENCE, credential};
use mongodb::Client;
use mongodb::error::ErrorKind;

use crate::full_disk::SmallDisk;

const ALLOW: &str = "--allow-forced-reconfig";
const PASSWORD: &str = "a long password";

fn seat(cluster: &Cluster, member: usize, fields: Document) -> Document {
    let mut seat = doc! { "_id": 10 + member as i32, "host": cluster.listen(member) };
    seat.extend(fields);
    seat
}

/// The reply, or `code` and `errmsg` of the error. Repeats the command while a survivor has not
/// noticed that its leader is dead.
async fn force(client: &Client, members: &[Document]) -> Document {
    let config = doc! { "_id": "cstore", "version": 7, "members": members };
    let command = doc! { "replSetReconfig": config, "force": true };
    let deadline = Instant::now() + PATIENCE;
    loop {
        let reply = match client.database("admin").run_command(command.clone()).await {
            Ok(reply) => reply,
            Err(error) => match *error.kind {
                ErrorKind::Command(error) => doc! { "code": error.code, "errmsg": error.message },
                other => doc! { "code": -1, "errmsg": other.to_string() },
            },
        };
        if !reply.to_string().contains("in contact with the primary") {
            return reply;
        }
        assert!(Instant::now() < deadline, "{reply}");
    }
}

fn assert_fails(reply: &Document, code: i32, words: &str) {
    assert_eq!(reply.get_i32("code").ok(), Some(code), "{reply}");
    assert!(reply.to_string().contains(words), "{reply}");
}

fn assert_warns(reply: &Document) {
    let warning = reply.get_str("warning").unwrap_or_default();
    assert!(warning.contains("writes may be lost"), "{reply}");
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition().await {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Kills `members`, and waits until `survivors` know no primary.
async fn lose(cluster: &mut Cluster, members: &[usize], survivors: &[usize]) {
    members.iter().for_each(|member| cluster.kill(*member));
    for survivor in survivors {
        until("the primary is still known", async || {
            let hello = cluster.command(*survivor, doc! { "hello": 1 }).await;
            hello.is_ok_and(|hello| !hello.contains_key("primary"))
        })
        .await;
    }
}

async fn insert(client: &Client, ids: std::ops::Range<i32>) {
    let orders = client.database("shop").collection("orders");
    let inserted = orders.insert_many(ids.map(|id| doc! { "_id": id })).await;
    inserted.expect("acknowledged");
}

async fn count(client: &Client) -> u64 {
    let orders = client.database("shop").collection::<Document>("orders");
    orders.count_documents(doc! {}).await.expect("readable")
}

async fn config(cluster: &Cluster, member: usize) -> Document {
    let reply = cluster.command(member, doc! { "replSetGetConfig": 1 });
    let reply = reply.await.expect("a member");
    reply.get_document("config").expect("present").clone()
}

fn column(config: &Document, field: &str) -> Vec<Bson> {
    let members = config.get_array("members").expect("members").iter();
    let values = members.filter_map(|member| member.as_document()?.get(field).cloned());
    values.collect()
}

/// Waits until `primary` is the primary, and lists `count` hosts and arbiters.
async fn await_voters(cluster: &Cluster, primary: usize, count: usize) {
    until("the new cluster is incomplete", async || {
        let hello = cluster.command(primary, doc! { "hello": 1 }).await;
        let hello = hello.unwrap_or_default();
        let listed =
            ["hosts", "passives", "arbiters"].map(|it| hello.get_array(it).map_or(0, Vec::len));
        hello.get_bool("isWritablePrimary").unwrap_or(false)
            && listed.iter().sum::<usize>() == count
    })
    .await;
}

async fn assert_fenced(cluster: &mut Cluster, member: usize) {
    assert!(!cluster.wait_for_end(member).await.success());
    let log = cluster.log(member);
    assert!(log.contains("this member is fenced"), "{log}");
    assert!(cluster.data_dir(member).join("engine/CURRENT").exists());
}

fn directories(repository: &Path) -> usize {
    std::fs::read_dir(repository).expect("readable").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_survivor_takes_the_newer_log_of_another_and_keeps_users_and_drivers() {
    let repository = tempfile::tempdir().expect("a directory");
    let backup_to = format!("--backup-to={}", repository.path().display());
    let arguments = ["--auth", &backup_to, "--backup-wal-interval=1s"];
    let mut cluster = Cluster::start_with(4, &arguments).await;
    let user =
        |name: &str, role: &str| doc! { "createUser": name, "pwd": PASSWORD, "roles": [role] };
    let admin = cluster.client().await.database("admin");
    admin
        .run_command(user("root", "root"))
        .await
        .expect("first");
    cluster.log_in_as("root", PASSWORD);
    let client = cluster.client().await;
    let mut create = user("writer", "readWriteAnyDatabase");
    create.insert("writeConcern", doc! { "w": 4 });
    let admin = client.database("admin");
    admin.run_command(create).await.expect("on every member");
    until("no backup", async || directories(repository.path()) == 1).await;
    assert!(cluster.stop(3));
    insert(&client, 0..100).await;
    let before = config(&cluster, 2).await;
    lose(&mut cluster, &[0, 1], &[2]).await;
    cluster.set_member_arguments(3, &[ALLOW]);
    cluster.start_member(3);

    let tagged = seat(&cluster, 2, doc! { "priority": 0, "tags": { "dc": "x" } });
    let members = [tagged.clone(), seat(&cluster, 3, doc! {})];
    assert_fails(
        &force(&cluster.direct(2).await, &members).await,
        10107,
        ALLOW,
    );
    let writer = cluster.direct_as(3, Some(credential("writer", PASSWORD)));
    assert_fails(&force(&writer.await, &members).await, 13, "");
    let operator = cluster.direct(3).await;
    let unlisted = [seat(&cluster, 2, doc! {})];
    assert_fails(&force(&operator, &unlisted).await, 74, "maps to this node");
    let with_lost = [seat(&cluster, 0, doc! {}), members[1].clone()];
    assert_fails(
        &force(&operator, &with_lost).await,
        103,
        "no majority either",
    );

    assert_warns(&force(&operator, &members).await);
    await_voters(&cluster, 3, 2).await;
    insert(&client, 100..101).await;
    assert_eq!(count(&client).await, 101);
    assert!(cluster.log(3).contains("writes may be lost"));
    assert!(cluster.data_dir(2).join("former-1/engine").exists());
    let after = config(&cluster, 3).await;
    assert_eq!(column(&after, "_id"), [12.into(), 13.into()]);
    assert_eq!(column(&after, "priority"), [0.0.into(), 1.0.into()]);
    assert_eq!(Some(&column(&after, "tags")[0]), tagged.get("tags"));
    assert_eq!(after.get_i32("version").ok(), Some(10_007));
    assert_eq!(after.get("settings"), before.get("settings"));

    cluster.start_member(0);
    assert_fenced(&mut cluster, 0).await;
    until("the new cluster has no backups of its own", async || {
        directories(repository.path()) == 2
    })
    .await;
    until("the old cluster's backups are not fenced", async || {
        let directories = std::fs::read_dir(repository.path()).expect("readable");
        let marked = directories.filter(|it| {
            it.as_ref()
                .is_ok_and(|it| it.path().join("replaced").exists())
        });
        marked.count() == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_commands_at_once_yield_one_cluster_which_fences_the_old_majority() {
    let mut cluster = Cluster::start_with(5, &[ALLOW]).await;
    let client = cluster.client().await;
    insert(&client, 0..10).await;
    lose(&mut cluster, &[0, 1, 2], &[3, 4]).await;

    let (one, other) = (cluster.direct(3).await, cluster.direct(4).await);
    let [first, second] = [3, 4].map(|member| [seat(&cluster, member, doc! {})]);
    let (first, second) = tokio::join!(force(&one, &first), force(&other, &second));
    let (winner, loser, won, lost) = match first.contains_key("warning") {
        true => (3, 4, first, second),
        false => (4, 3, second, first),
    };
    assert_warns(&won);
    assert!(lost.contains_key("code"), "{lost}");
    assert_fenced(&mut cluster, loser).await;
    await_voters(&cluster, winner, 1).await;

    (0..3).for_each(|member| cluster.start_member(member));
    for member in 0..3 {
        assert_fenced(&mut cluster, member).await;
    }
    insert(&cluster.direct(winner).await, 10..11).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_member_with_priority_0_continues_with_the_log_of_a_witness() {
    let mut cluster = Cluster::start_with(1, &[ALLOW]).await;
    // With priority 0 it is not elected, although it forms a majority with the witness.
    let stale = cluster.add_member_with(&["--priority", "0"]);
    let witness = cluster.add_member_with(&["--witness"]);
    cluster.wait_for_voters(3).await;
    let client = cluster.client().await;
    insert(&client, 0..1).await;
    cluster.kill(stale);
    insert(&client, 1..100).await;
    lose(&mut cluster, &[0], &[witness]).await;
    cluster.start_member(stale);

    let arbiter = seat(&cluster, witness, doc! { "arbiterOnly": true });
    let members = [seat(&cluster, stale, doc! {}), arbiter];
    let reply = force(&cluster.direct(witness).await, &members).await;
    assert_fails(&reply, 10107, "this member is a witness");
    assert_warns(&force(&cluster.direct(stale).await, &members).await);
    await_voters(&cluster, stale, 2).await;
    insert(&client, 100..101).await;
    assert_eq!(count(&client).await, 101);
    let roles = column(&config(&cluster, stale).await, "arbiterOnly");
    assert_eq!(roles, [false.into(), true.into()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_may_not_lead_passes_the_command_to_one_without_the_flag() {
    let mut cluster = Cluster::start(3).await;
    let asked = cluster.add_member_with(&[ALLOW]);
    cluster.wait_for_voters(4).await;
    let client = cluster.client().await;
    insert(&client, 0..10).await;
    lose(&mut cluster, &[0, 1], &[2, asked]).await;

    let passive = seat(&cluster, asked, doc! { "priority": 0 });
    let members = [seat(&cluster, 2, doc! {}), passive];
    assert_warns(&force(&cluster.direct(asked).await, &members).await);
    await_voters(&cluster, 2, 2).await;
    assert_eq!(count(&client).await, 10);
    assert!(cluster.data_dir(asked).join("former-1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_majority_is_fenced_after_two_reconfigurations_and_its_writes_can_be_kept() {
    let mut cluster = Cluster::start_with(3, &[ALLOW]).await;
    insert(&cluster.client().await, 0..1).await;
    lose(&mut cluster, &[0, 1], &[2]).await;
    let alone = [seat(&cluster, 2, doc! {})];
    assert_warns(&force(&cluster.direct(2).await, &alone).await);
    await_voters(&cluster, 2, 1).await;
    let added = cluster.add_member_through(&[2]);
    await_voters(&cluster, 2, 2).await;
    lose(&mut cluster, &[added], &[2]).await;
    assert_warns(&force(&cluster.direct(2).await, &alone).await);
    await_voters(&cluster, 2, 1).await;

    cluster.kill(2);
    (0..2).for_each(|member| cluster.start_member(member));
    let old_primary = cluster.leader_among(&[0, 1]).await;
    insert(&cluster.direct(old_primary).await, 1..5).await;
    // A member that cannot record the fence reports that, and tries again.
    let obstacle = cluster.data_dir(0).join("succession.new");
    std::fs::create_dir(&obstacle).expect("writable");
    cluster.start_member(2);
    until("the failure is not logged", async || {
        cluster.log(0).contains("cannot record that")
    })
    .await;
    std::fs::remove_dir(&obstacle).expect("empty");
    for member in 0..2 {
        assert_fenced(&mut cluster, member).await;
    }

    cluster.kill(2);
    for member in 0..2 {
        std::fs::remove_file(cluster.data_dir(member).join("succession")).expect("present");
        cluster.start_member(member);
    }
    let old_primary = cluster.leader_among(&[0, 1]).await;
    assert_eq!(count(&cluster.direct(old_primary).await).await, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_without_space_for_the_newer_log_changes_nothing() {
    let mut cluster = Cluster::start_with(4, &[ALLOW]).await;
    let client = cluster.client().await;
    assert!(cluster.stop(3));
    let (data_dir, copy) = (
        cluster.data_dir(3).to_owned(),
        tempfile::tempdir().expect("a directory"),
    );
    let copy_all = |from: &Path, to: &Path| {
        let copied = Command::new("cp")
            .arg("-a")
            .arg(from.join("."))
            .arg(to)
            .status();
        assert!(copied.expect("cp runs").success());
    };
    copy_all(&data_dir, copy.path());
    let disk = match SmallDisk::mount(&data_dir, 400) {
        Ok(disk) => disk,
        Err(reason) => return test_support::skip(reason),
    };
    copy_all(copy.path(), &data_dir);
    let orders = client.database("shop").collection("orders");
    for _ in 0..40 {
        let order = doc! { "text": "x".repeat(1 << 20) };
        orders.insert_one(order).await.expect("acknowledged");
    }
    lose(&mut cluster, &[0, 1], &[2]).await;
    cluster.start_member(3);
    let operator = cluster.direct(3).await;
    config(&cluster, 3).await;
    disk.leave(70);

    let members = [2, 3].map(|member| seat(&cluster, member, doc! {}));
    assert_fails(&force(&operator, &members).await, 14031, "more disk space");
    assert!(!data_dir.join("succession.wal").exists());
    disk.make_room();
    assert_warns(&force(&operator, &members).await);
    await_voters(&cluster, 3, 2).await;
    assert_eq!(count(&client).await, 40);
    cluster.kill(3);
}

/// A voter would fetch the witness's log by itself, before the command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_learner_copies_the_log_of_a_witness() {
    let mut cluster = Cluster::start_with(2, &[ALLOW]).await;
    let witness = cluster.add_member_with(&["--witness"]);
    cluster.wait_for_voters(3).await;
    let client = cluster.client().await;
    let learner = cluster.add_member_with(&["--learner"]);
    let everywhere =
        doc! { "insert": "orders", "documents": [{ "_id": 0 }], "writeConcern": { "w": 3 } };
    until("the learner has not joined", async || {
        column(&config(&cluster, 0).await, "host").len() == 4
    })
    .await;
    let reply = client.database("shop").run_command(everywhere).await;
    assert!(!reply.expect("written").contains_key("writeConcernError"));
    assert!(cluster.stop(learner));
    // From here on, no write is acknowledged without the witness.
    assert!(cluster.stop(1));
    insert(&client, 1..100).await;
    lose(&mut cluster, &[0], &[witness]).await;
    cluster.start_member(learner);

    let arbiter = seat(&cluster, witness, doc! { "arbiterOnly": true });
    let members = [seat(&cluster, learner, doc! {}), arbiter];
    let reply = force(&cluster.direct(learner).await, &members).await;
    let source = format!("({}) up to entry", cluster.listen(witness));
    assert!(reply.to_string().contains(&source), "{reply}");
    await_voters(&cluster, learner, 2).await;
    assert_eq!(count(&client).await, 100);
}
