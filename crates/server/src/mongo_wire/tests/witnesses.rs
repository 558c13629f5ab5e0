//! Two data members and a witness, compared with the same set of MongoDB 8.0 and its arbiter.

use bson::{Bson, Document, bson, doc};

use super::harness::{TestClient, TestServer};

async fn run(client: &mut TestClient, database: &str, mut command: Document) -> Document {
    command.insert("$db", database);
    client.command(&command).await
}

/// The error code, or 0 for success.
async fn code(client: &mut TestClient, database: &str, command: Document) -> i32 {
    let reply = run(client, database, command).await;
    let error = reply.get_document("writeConcernError").unwrap_or(&reply);
    error.get_i32("code").unwrap_or(0)
}

fn member(reply: &Document, position: usize) -> &Document {
    let members = reply.get_array("members").expect("members");
    members[position].as_document().expect("a member")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_is_an_arbiter_to_clients() {
    let members = TestServer::start_with_witness(|_| {}).await;
    let (mut primary, mut witness) = (members[0].connect().await, members[2].connect().await);

    let arbiters = bson!([members[2].address.as_str()]);
    let hello = run(&mut primary, "admin", doc! {"hello": 1}).await;
    assert_eq!(hello.get("arbiters"), Some(&arbiters), "{hello}");
    assert!(!hello.contains_key("arbiterOnly"), "{hello}");
    let hello = run(&mut witness, "admin", doc! {"hello": 1}).await;
    let flags = ["arbiterOnly", "secondary", "passive", "hidden"].map(|it| hello.get_bool(it).ok());
    assert_eq!(flags, [Some(true), Some(false), None, None], "{hello}");

    let status = run(&mut primary, "admin", doc! {"replSetGetStatus": 1}).await;
    let counts = [
        "votingMembersCount",
        "writableVotingMembersCount",
        "writeMajorityCount",
    ];
    assert_eq!(
        counts.map(|it| status.get_i32(it).ok()),
        [3, 2, 2].map(Some),
        "{status}"
    );
    assert_eq!(
        member(&status, 2).get_i32("state").ok(),
        Some(7),
        "{status}"
    );
    assert!(!member(&status, 2).contains_key("optime"), "{status}");

    for (w, expected) in [
        (bson!(2), 0),
        (bson!(3), 100),
        (bson!("majority"), 0),
        (bson!("verified"), 0),
    ] {
        let insert = doc! {"insert": "c", "documents": [{}], "writeConcern": {"w": &w}};
        assert_eq!(code(&mut primary, "test", insert).await, expected, "{w}");
    }
    let index = doc! {"key": {"a": 1}, "name": "a"};
    let build = doc! {"createIndexes": "c", "indexes": [index], "commitQuorum": "votingMembers"};
    assert_eq!(code(&mut primary, "test", build).await, 0);
    for command in [
        doc! {"cstoreDemoteMember": 1, "member": 3},
        doc! {"cstoreTransferLeadership": 1, "to": 3},
        doc! {"cstoreRemoveMembers": 1, "members": [1, 2]},
    ] {
        assert_eq!(
            code(&mut primary, "admin", command.clone()).await,
            103,
            "{command}"
        );
    }

    rejects_data_commands(&mut witness).await;
    keeps_its_role_in_the_configuration(&mut primary).await;
    for member in members {
        member.stop().await;
    }
}

async fn rejects_data_commands(witness: &mut TestClient) {
    for (database, mut command, expected) in [
        ("test", doc! {"find": "c"}, 13436),
        (
            "test",
            doc! {"find": "c", "readConcern": {"level": "majority"}},
            13436,
        ),
        (
            "test",
            doc! {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}},
            13436,
        ),
        ("test", doc! {"listCollections": 1}, 13436),
        ("test", doc! {"dataSize": "test.c"}, 13436),
        ("test", doc! {"usersInfo": 1}, 13436),
        ("test", doc! {"insert": "c", "documents": [{}]}, 10107),
        ("test", doc! {"drop": "c"}, 10107),
        ("local", doc! {"find": "oplog.rs"}, 13436),
        ("admin", doc! {"cstoreHash": 1}, 13436),
        ("admin", doc! {"cstoreBackup": 1}, 13436),
        ("admin", doc! {"listDatabases": 1}, 13436),
        ("admin", doc! {"replSetStepDown": 60}, 10107),
        ("admin", doc! {"serverStatus": 1}, 0),
        ("admin", doc! {"cstoreStatus": 1}, 0),
    ] {
        command.insert("$readPreference", doc! {"mode": "nearest"});
        assert_eq!(
            code(witness, database, command.clone()).await,
            expected,
            "{command}"
        );
    }
    let counted = run(witness, "local", doc! {"count": "system.replset"}).await;
    assert_eq!(counted.get_i32("n").ok(), Some(1), "{counted}");
}

async fn keeps_its_role_in_the_configuration(primary: &mut TestClient) {
    let reply = run(primary, "admin", doc! {"replSetGetConfig": 1}).await;
    let mut config = reply
        .get_document("config")
        .expect("a configuration")
        .clone();
    config.insert("version", 100);
    assert_eq!(member(&config, 2).get_bool("arbiterOnly").ok(), Some(true));
    for (position, field, value, expected) in [
        (2, "arbiterOnly", Bson::from(false), 103),
        (2, "votes", 0.into(), 93),
        (2, "priority", 5.into(), 103),
        (2, "tags", doc! {"a": "b"}.into(), 103),
        (1, "arbiterOnly", true.into(), 103),
        (2, "priority", 1.into(), 0),
    ] {
        let mut changed = config.clone();
        let members = changed.get_array_mut("members").expect("members");
        members[position]
            .as_document_mut()
            .expect("a member")
            .insert(field, value);
        let code = code(primary, "admin", doc! {"replSetReconfig": changed}).await;
        assert_eq!(code, expected, "{field} of member {position}");
    }
    let reply = run(primary, "admin", doc! {"replSetGetConfig": 1}).await;
    let stored = reply.get_document("config").expect("a configuration");
    assert_eq!(member(stored, 2), member(&config, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_steps_down_only_for_a_data_member() {
    let [first, second, witness] = TestServer::start_with_witness(|_| {}).await;
    let step_down = doc! {"replSetStepDown": 60};
    assert_eq!(
        code(&mut first.connect().await, "admin", step_down.clone()).await,
        0
    );
    assert_ne!(first.server.database.status().role, node::RoleName::Leader);
    first.stop().await;
    let mut views = second.server.database.topology().subscribe();
    drop(views.wait_for(|view| view.is_primary()).await);

    let mut primary = second.connect().await;
    let shutdown = doc! {"shutdown": 1, "timeoutSecs": 1};
    assert_eq!(code(&mut primary, "admin", shutdown).await, 262);
    let transfer = doc! {"cstoreTransferLeadership": 1};
    assert_ne!(code(&mut primary, "admin", transfer).await, 0);
    assert_eq!(code(&mut primary, "admin", step_down).await, 262);
    let insert = doc! {"insert": "c", "documents": [{}]};
    assert_eq!(code(&mut primary, "test", insert).await, 0);
    second.stop().await;
    witness.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_users_a_witness_shows_only_its_status_to_local_clients() {
    let members = TestServer::start_with_witness(|settings| settings.auth = true).await;
    let mut witness = members[2].connect().await;
    for (command, expected) in [
        (doc! {"hello": 1, "saslSupportedMechs": "admin.root"}, 0),
        (doc! {"replSetGetStatus": 1}, 0),
        (doc! {"serverStatus": 1}, 0),
        (doc! {"saslStart": 1, "mechanism": "SCRAM-SHA-256"}, 18),
        (doc! {"createUser": "a", "pwd": "b", "roles": ["root"]}, 13),
        (doc! {"replSetReconfig": {}, "force": true}, 13),
        (doc! {"shutdown": 1}, 13),
        (doc! {"cstoreActivity": 1}, 13),
        (doc! {"setParameter": 1, "logLevel": 1}, 13),
    ] {
        assert_eq!(
            code(&mut witness, "admin", command.clone()).await,
            expected,
            "{command}"
        );
    }
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_that_is_held_at_an_earlier_level_rejects_an_arbiter() {
    let server = TestServer::start_at(node::FEATURE_LEVEL_WITNESS - 1, |_| {}).await;
    let config = doc! {"_id": "cstore", "version": 9, "members": [
        {"_id": 1, "host": &server.address},
        {"_id": 2, "host": "localhost:1", "arbiterOnly": true},
    ]};
    let reply = run(
        &mut server.connect().await,
        "admin",
        doc! {"replSetReconfig": config},
    )
    .await;
    let message = reply.get_str("errmsg").expect("an error");
    assert!(
        message.starts_with("arbiters require feature level 11"),
        "{reply}"
    );
    server.stop().await;
}
