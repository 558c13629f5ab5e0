//! Permanent non-voting members, tags and tagged write concerns, as operators and drivers see them.
//! The expected replies are those of MongoDB 8.0 for the same configuration.

use bson::{Bson, Document, bson, doc};
use end_to_end::Cluster;
use end_to_end::load::{Load, verify};
use mongodb::error::{ErrorKind, WriteFailure};
use mongodb::options::{Acknowledgment, WriteConcern};

/// Starts a non-voting member and waits until it serves reads.
async fn add_non_voter(cluster: &mut Cluster, arguments: &[&str]) -> usize {
    let member = cluster.add_member_with(&[&["--learner"], arguments].concat());
    let peer = cluster.peer_listen(member).to_owned();
    let said = cluster.cstore(&["member", "add", "--learner", &peer]).await;
    assert!(
        said.contains("serves reads as a non-voting member"),
        "{said}"
    );
    member
}

async fn admin(cluster: &Cluster, member: usize, command: &str) -> Document {
    let reply = cluster.command(member, doc! { command: 1 }).await;
    reply.expect("the member answers")
}

/// The values of `field` in the leader's replica set configuration, in order of member id.
async fn configured(cluster: &Cluster, field: &str) -> Bson {
    let reply = admin(cluster, cluster.leader().await, "replSetGetConfig").await;
    let config = reply.get_document("config").expect("a configuration");
    let members = config.get_array("members").expect("members").iter();
    let values = members.filter_map(|member| member.as_document()?.get(field).cloned());
    Bson::Array(values.collect())
}

/// Inserts with a write concern on member 0; the code of the write concern error, if any.
async fn insert(cluster: &Cluster, id: i32, w: Bson, wtimeout: i32) -> Option<i32> {
    let command = doc! {
        "insert": "c", "documents": [{ "_id": id }], "writeConcern": { "w": w, "wtimeout": wtimeout },
    };
    let reply = cluster
        .direct(0)
        .await
        .database("d")
        .run_command(command)
        .await;
    let reply = reply.expect("the write itself succeeds");
    reply
        .get_document("writeConcernError")
        .ok()?
        .get_i32("code")
        .ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_voting_members_are_listed_serve_reads_and_count_for_write_concerns() {
    let modes = [
        "--write-concern-mode=two=region:2",
        "--write-concern-mode=three=region:3",
    ];
    let mut cluster = Cluster::start(1).await;
    let us = add_non_voter(&mut cluster, &[&["--tag=region=us"], &modes[..]].concat()).await;
    let ap = add_non_voter(&mut cluster, &["--tag=region=ap,use=backup", "--hidden"]).await;
    assert_eq!(insert(&cluster, 0, bson!("three"), 0).await, Some(100));
    let status = cluster.cstore(&["status"]).await;
    assert!(
        status.contains("write concern mode three (region:3) cannot be met"),
        "{status}"
    );
    cluster.stop(0);
    cluster.set_member_arguments(0, &["--tag=region=eu"]);
    cluster.start_member(0);
    while !admin(&cluster, cluster.leader().await, "hello")
        .await
        .contains_key("tags")
    {}

    let hello = admin(&cluster, us, "hello").await;
    for (field, expected) in [
        ("hosts", Some(bson!([cluster.listen(0)]))),
        ("passives", Some(bson!([cluster.listen(us)]))),
        ("secondary", Some(bson!(true))),
        ("passive", Some(bson!(true))),
        ("hidden", None),
        ("tags", Some(bson!({ "region": "us" }))),
    ] {
        assert_eq!(hello.get(field), expected.as_ref(), "{field}");
    }
    assert_eq!(
        admin(&cluster, ap, "hello").await.get_bool("hidden").ok(),
        Some(true)
    );
    assert_eq!(configured(&cluster, "votes").await, bson!([1, 0, 0]));
    assert_eq!(
        configured(&cluster, "priority").await,
        bson!([1.0, 0.0, 0.0])
    );
    assert_eq!(
        configured(&cluster, "hidden").await,
        bson!([false, false, true])
    );
    let status = cluster.cstore(&["status"]).await;
    for expected in [
        "region=ap,use=backup",
        "losing region eu would lose the quorum",
    ] {
        assert!(status.contains(expected), "{status}");
    }

    for (id, w, code) in [
        (1, bson!("three"), None),
        (2, bson!({ "region": 3 }), None),
        (3, bson!(3), None),
        (4, bson!("nope"), Some(79)),
        (5, bson!({ "region": 4 }), Some(100)),
        (6, bson!({ "zone": 1 }), Some(4)),
    ] {
        assert_eq!(insert(&cluster, id, w, 0).await, code, "write {id}");
        let level = if code.is_none() {
            "local"
        } else {
            "linearizable"
        };
        let find = doc! { "find": "c", "filter": { "_id": id }, "readConcern": { "level": level } };
        let reply = cluster
            .direct(ap)
            .await
            .database("d")
            .run_command(find)
            .await;
        let reply = reply.expect("a non-voting member serves reads");
        let cursor = reply.get_document("cursor").expect("a cursor");
        assert_eq!(cursor.get("firstBatch"), Some(&bson!([{ "_id": id }])));
    }
    let ready = cluster.http_get(us, "/health/ready").expect("an answer");
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");

    // A stalled member holds up only the write concerns that need it.
    cluster.pause(ap);
    assert_eq!(insert(&cluster, 7, bson!("two"), 0).await, None);
    let default = doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": "three", "wtimeout": 50 },
    "writeConcern": { "w": 1 } };
    cluster.command(0, default).await.expect("the mode exists");
    let collection = cluster.direct(0).await.database("d").collection("c");
    let error = collection
        .insert_one(doc! {})
        .await
        .expect_err("ap is stalled");
    let ErrorKind::Write(WriteFailure::WriteConcernError(error)) = *error.kind else {
        panic!("{error}");
    };
    assert_eq!(error.code, 64);
    cluster.resume(ap);
    let three = WriteConcern::builder()
        .w(Acknowledgment::Custom("three".to_owned()))
        .build();
    collection
        .insert_one(doc! {})
        .write_concern(three)
        .await
        .expect("ap is back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_demoted_and_promoted_under_load() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let load = Load::start(&client, 4);
    load.progress(50).await;
    let demoted = cluster.leader().await;
    let address = cluster.listen(demoted).to_owned();
    let said = cluster.cstore(&["member", "demote", &address]).await;
    assert!(
        said.contains("is now non-voting; the cluster now has 2 voters"),
        "{said}"
    );

    // The role is the cluster's: it survives a restart without the flag.
    cluster.stop(demoted);
    let said = cluster
        .cstore_refuses(&["member", "promote", &address])
        .await;
    assert!(
        said.contains("is unreachable and cannot be promoted"),
        "{said}"
    );
    cluster.start_member(demoted);
    cluster
        .cstore(&["member", "add", "--learner", &address])
        .await;
    load.progress(50).await;
    let said = cluster.cstore(&["member", "demote", &address]).await;
    assert!(said.contains("is already non-voting"), "{said}");
    let said = cluster
        .cstore_refuses(&["member", "transfer-leader", &address])
        .await;
    assert!(
        said.contains("is non-voting and cannot become leader"),
        "{said}"
    );
    let written = load.finish().await;
    verify(&cluster, &client, written).await;
    cluster.cstore(&["member", "promote", &address]).await;
    assert_eq!(configured(&cluster, "votes").await, bson!([1, 1, 1]));

    let leader = cluster.leader().await;
    cluster.kill((leader + 1) % 3);
    for member in [leader, (leader + 2) % 3] {
        let said = cluster
            .cstore_refuses(&["member", "demote", cluster.listen(member)])
            .await;
        assert!(said.contains("the cluster would lose its quorum"), "{said}");
    }
    assert_eq!(configured(&cluster, "votes").await, bson!([1, 1, 1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_would_leave_no_voter_or_cannot_be_stored_is_refused() {
    let mut cluster = Cluster::start(1).await;
    let said = cluster.cstore_refuses(&["member", "demote", "1"]).await;
    assert!(said.contains("member 1 is the only voter"), "{said}");
    for (arguments, expected) in [
        (
            &["--tag=region"][..],
            "--tag \"region\": expected NAME=VALUE",
        ),
        (&["--tag=a=1", "--tag=a=2"], "\"a\" is given more than once"),
        (
            &["--write-concern-mode=majority=a:1"],
            "choose another name",
        ),
        (
            &["--hidden", "--priority=2"],
            "a hidden member must have priority 0",
        ),
    ] {
        let member = cluster.add_member_with(arguments);
        assert!(!cluster.wait_for_end(member).await.success());
        assert!(
            cluster.log(member).contains(expected),
            "{}",
            cluster.log(member)
        );
        assert!(!cluster.data_dir(member).exists());
    }
    assert_eq!(configured(&cluster, "votes").await, bson!([1]));
}
