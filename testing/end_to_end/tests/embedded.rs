//! An application starts with the embedded library, crashes, and grows into a cluster.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use bson::{Document, doc};
use collection_store::{Database, Error, Index};
use end_to_end::Cluster;

/// Set in the child process: the directory that it writes to.
const DIRECTORY: &str = "CSTORE_TEST_EMBEDDED_DIRECTORY";
const TEST: &str = "embedded::a_killed_application_keeps_its_writes_and_grows_into_a_cluster";
const ORDERS: usize = 300;

/// Writes until it is killed, and prints each acknowledged order.
fn run_application(directory: &Path) -> Result<(), Error> {
    let database = Database::open(directory)?;
    let orders = database.collection::<Document>("orders");
    orders.create_index(Index::new(doc! { "n": 1 }).unique())?;
    for id in 0.. {
        let order = doc! { "_id": id, "n": id, "text": "x".repeat(30_000) };
        if id % 2 == 0 {
            orders.insert_one(&order)?;
        } else {
            database.transaction(|transaction| {
                orders.within(transaction).insert_one(&order)?;
                let invoices = transaction.collection("invoices");
                invoices.insert_one(&doc! { "_id": id })
            })?;
        }
        println!("acknowledged {id}");
    }
    Ok(())
}

/// Kills the application while it writes; returns how many orders it acknowledged.
fn crash_application(directory: &Path) -> u64 {
    let mut child = Command::new(std::env::current_exe().expect("the test's executable"))
        .args(["--exact", TEST, "--nocapture"])
        .env(DIRECTORY, directory)
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let lines = lines.map_while(Result::ok);
    let mut acknowledged = lines.filter(|line| line.contains("acknowledged "));
    let before = acknowledged.by_ref().take(ORDERS).count();
    child.kill().expect("killed");
    child.wait().expect("reaped");
    assert_eq!(before, ORDERS, "the application ended early");
    (before + acknowledged.count()) as u64
}

/// Checks the directory through the library; returns the number of orders.
fn recover(directory: &Path, acknowledged: u64) -> Result<u64, Error> {
    let database = Database::open(directory)?;
    let count = |name, filter| database.collection::<Document>(name).count(filter);
    let known = doc! { "n": { "$lt": acknowledged as i64 } };
    assert_eq!(count("orders", known)?, acknowledged);
    let orders = count("orders", doc! {})?;
    assert!(orders <= acknowledged + 1);
    assert_eq!(count("invoices", doc! {})?, orders / 2, "atomic commits");
    Ok(orders)
}

#[tokio::test]
async fn a_killed_application_keeps_its_writes_and_grows_into_a_cluster() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        return run_application(directory.as_ref()).expect("it writes until it is killed");
    }
    let recovered = std::cell::Cell::new(0);
    let mut cluster = Cluster::start_prepared(1, &[], |_, directory| {
        let acknowledged = crash_application(directory);
        recovered.set(recover(directory, acknowledged).expect("it reopens"));
    })
    .await;
    let orders = |client: mongodb::Client| client.database("main").collection::<Document>("orders");
    let served = orders(cluster.client().await);
    let count = served.count_documents(doc! {}).await.expect("readable");
    assert_eq!(count, recovered.get());
    let duplicate = served.insert_one(doc! { "n": 0 }).await;
    duplicate.expect_err("the unique index holds");
    served.insert_one(doc! { "n": -1 }).await.expect("written");

    // While it is the only member, the library can take the directory back.
    let locked = Database::open(cluster.data_dir(0));
    assert!(matches!(locked, Err(Error::Locked { .. })), "{locked:?}");
    assert!(cluster.stop(0));
    let database = Database::open(cluster.data_dir(0)).expect("a single member");
    let deleted = database
        .collection::<Document>("orders")
        .delete_one(doc! { "n": -1 });
    assert_eq!(deleted.expect("written"), 1);
    drop(database);

    cluster.start_member(0);
    cluster.add_member();
    cluster.add_member();
    cluster.wait_for_voters(3).await;
    let hashes = cluster.hashes().await;
    assert!(hashes.iter().all(|it| *it == hashes[0]), "{hashes:?}");
    cluster.kill(0);
    cluster.leader().await;
    let served = orders(cluster.client().await);
    let count = served.count_documents(doc! {}).await.expect("readable");
    assert_eq!(count, recovered.get());
    let member = Database::open(cluster.data_dir(0));
    assert!(
        matches!(member, Err(Error::ClusterMember { .. })),
        "{member:?}"
    );
}
