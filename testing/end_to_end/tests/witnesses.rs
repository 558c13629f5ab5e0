//! Two data members and a witness survive the loss of any one of them. The release step
//! `witnesses` does the same with three drivers and a linearizability check.

use std::time::{Duration, Instant};

use bson::{Bson, doc};
use end_to_end::load::{Load, verify};
use end_to_end::{Cluster, PATIENCE};

/// Waits until the member votes under an id above `former_id`, and returns that id.
async fn voter_id(cluster: &Cluster, member: usize, former_id: i64) -> i64 {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.leader().await;
        let status = cluster.command(leader, doc! { "cstoreStatus": 1 }).await;
        let status = status.expect("the leader reports its status");
        let members = status.get_array("members").expect("it lists the members");
        let id = members
            .iter()
            .filter_map(Bson::as_document)
            .filter(|it| it.get_str("listen").ok() == Some(cluster.listen(member)))
            .filter(|it| it.get_bool("voter").unwrap_or(false))
            .find_map(|it| it.get_i64("id").ok().filter(|id| *id > former_id));
        if let Some(id) = id {
            return id;
        }
        assert!(Instant::now() < deadline, "{member} has no vote: {status}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_while_each_member_is_destroyed_and_replaced() {
    let mut cluster = Cluster::start(2).await;
    let witness = cluster.add_member_with(&["--witness"]);
    voter_id(&cluster, witness, 0).await;
    let client = cluster.client().await;
    let load = Load::start(&client, 2);

    // The witness returns empty at its old address, and the data members at new ones.
    for member in [witness, 0, 1] {
        let id = voter_id(&cluster, member, 0).await;
        if member != witness {
            let transfer = ["member", "transfer-leader", &id.to_string()];
            cluster.cstore(&transfer).await;
        }
        load.progress(20).await;
        cluster.kill(member);
        std::fs::remove_dir_all(cluster.data_dir(member)).expect("the directory exists");
        load.progress(20).await;
        if member == witness {
            cluster.start_member(member);
            voter_id(&cluster, member, id).await;
        } else {
            let successor = cluster.add_member();
            voter_id(&cluster, successor, id).await;
            cluster.cstore(&["member", "remove", &id.to_string()]).await;
        }
    }

    let hello = cluster.command(witness, doc! { "hello": 1 }).await;
    let hello = hello.expect("a witness answers hello");
    assert_eq!(hello.get_bool("arbiterOnly").ok(), Some(true), "{hello}");
    // The data members are a majority, and only they have hashes to compare.
    cluster.kill(witness);
    load.progress(20).await;
    verify(&cluster, &client, load.finish().await).await;
}
