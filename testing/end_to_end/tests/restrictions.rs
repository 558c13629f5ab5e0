//! `authenticationRestrictions` survive a dump, and no cluster stores them before all of its members
//! enforce them.

use bson::{Document, doc};
use end_to_end::{Cluster, credential};

fn restricted(mut command: Document, range: &str) -> Document {
    command.insert(
        "authenticationRestrictions",
        [doc! { "clientSource": [range] }].to_vec(),
    );
    command
}

async fn run(cluster: &Cluster, command: Document) -> mongodb::error::Result<Document> {
    let admin = cluster.client().await.database("admin");
    admin.run_command(command).await
}

#[tokio::test]
async fn restrictions_are_restored_from_feature_level_9() {
    let source = Cluster::start(1).await;
    let user = |name, roles: &[&str]| doc! { "createUser": name, "pwd": "p", "roles": roles };
    let role = restricted(
        doc! { "createRole": "far", "privileges": [], "roles": [] },
        "10.0.0.1",
    );
    let near = restricted(user("near", &[]), "127.0.0.0/8");
    let far = restricted(user("far", &[]), "10.0.0.1");
    for command in [&role, &near, &far, &user("heir", &["far"])] {
        run(&source, command.clone()).await.expect("created");
    }
    let directory = tempfile::tempdir().expect("a directory");
    let dump = directory.path().join("dump").display().to_string();
    source.cstore(&["dump", "--out", &dump]).await;

    let held = Cluster::start_with(1, &["--hold-feature-level=8"]).await;
    for command in [role, near] {
        let error = run(&held, command).await.expect_err("too early");
        assert!(error.to_string().contains("feature level 9"), "{error}");
    }
    let error = held.cstore_refuses(&["restore", &dump]).await;
    assert!(error.contains("feature level 9"), "{error}");
    let users = run(&held, doc! { "usersInfo": 1 }).await.expect("listed");
    assert!(users.get_array("users").is_ok_and(Vec::is_empty), "{users}");

    let target = Cluster::start(1).await;
    target.cstore(&["restore", &dump]).await;
    for (name, expected) in [("near", true), ("far", false), ("heir", false)] {
        let client = target.direct_as(0, Some(credential(name, "p"))).await;
        let reply = client
            .database("admin")
            .run_command(doc! { "ping": 1 })
            .await;
        assert_eq!(reply.is_ok(), expected, "{name}: {reply:?}");
    }
}
