//! Authentication failures, revocation, and isolation between users.

use bson::{Document, doc};

use super::harness::{TestClient, TestServer};

pub(super) async fn start() -> (TestServer, TestClient) {
    let server = TestServer::start_with(|settings| settings.auth = true).await;
    let mut root = server.connect().await;
    let create = doc! {"createUser": "root", "pwd": "secret", "roles": ["root"], "$db": "admin"};
    succeed(&mut root, &create).await;
    assert_eq!(code(&root.log_in("root", "secret").await), 0);
    (server, root)
}

pub(super) fn code(reply: &Document) -> i32 {
    reply.get_i32("code").unwrap_or(0)
}

pub(super) async fn succeed(client: &mut TestClient, command: &Document) -> Document {
    let reply = client.command(command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    reply
}

/// Creates a user who may read and write in `shop`, and returns a client logged in as that user.
async fn writer(server: &TestServer, root: &mut TestClient, name: &str) -> TestClient {
    let roles = bson::bson!([{"role": "readWrite", "db": "shop"}]);
    let create = doc! {"createUser": name, "pwd": name, "roles": roles, "$db": "admin"};
    succeed(root, &create).await;
    let mut client = server.connect().await;
    assert_eq!(code(&client.log_in(name, name).await), 0);
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_passwords_and_unknown_users_are_answered_alike() {
    let (server, _root) = start().await;
    let mut client = server.connect().await;
    let mut wrong = client.log_in("root", "wrong").await;
    let mut unknown = client.log_in("nobody", "wrong").await;
    for reply in [&mut wrong, &mut unknown] {
        reply.remove("$clusterTime");
        reply.remove("operationTime");
    }
    assert_eq!(code(&wrong), 18);
    assert_eq!(wrong, unknown);
    assert_eq!(
        code(&client.log_in("root", "secret").await),
        0,
        "it may try again"
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_began_with_the_old_password_fails() {
    let (server, mut root) = start().await;
    let mut client = writer(&server, &mut root, "ann").await;
    let finish = client.start_login("ann", "ann").await;
    succeed(
        &mut root,
        &doc! {"updateUser": "ann", "pwd": "new", "$db": "admin"},
    )
    .await;
    assert_eq!(code(&client.command(&finish).await), 18);

    let finish = client.start_login("ann", "new").await;
    succeed(&mut root, &doc! {"dropUser": "ann", "$db": "admin"}).await;
    writer(&server, &mut root, "ann").await;
    assert_eq!(code(&client.command(&finish).await), 18);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_applies_to_open_connections_and_cursors() {
    let (server, mut root) = start().await;
    let mut client = writer(&server, &mut root, "ann").await;
    let find = doc! {"find": "c", "$db": "shop"};
    succeed(&mut client, &find).await;
    let insert = doc! {"insert": "c", "documents": [{}, {}, {}], "$db": "shop"};
    succeed(&mut client, &insert).await;
    let reply = succeed(
        &mut client,
        &doc! {"find": "c", "batchSize": 1, "$db": "shop"},
    )
    .await;
    let cursor = reply
        .get_document("cursor")
        .and_then(|it| it.get_i64("id"))
        .expect("an id");
    let role = bson::bson!([{"role": "readWrite", "db": "shop"}]);
    let revoke = doc! {"revokeRolesFromUser": "ann", "roles": role, "$db": "admin"};
    succeed(&mut root, &revoke).await;
    assert_eq!(code(&client.command(&find).await), 13);
    let more = doc! {"getMore": cursor, "collection": "c", "$db": "shop"};
    assert_eq!(code(&client.command(&more).await), 13);
    succeed(&mut root, &doc! {"dropUser": "ann", "$db": "admin"}).await;
    let again = writer(&server, &mut root, "ann").await;
    drop(again);
    assert_eq!(
        code(&client.command(&find).await),
        13,
        "another of the same name"
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_sessions_and_transactions_are_private_to_their_user() {
    let (server, mut root) = start().await;
    let mut ann = writer(&server, &mut root, "ann").await;
    let mut bob = writer(&server, &mut root, "bob").await;
    let documents: Vec<Document> = (0..3).map(|id| doc! {"_id": id}).collect();
    succeed(
        &mut ann,
        &doc! {"insert": "c", "documents": documents, "$db": "shop"},
    )
    .await;
    let session = doc! {"id": bson::Uuid::from_bytes([7; 16])};
    let find = doc! {"find": "c", "batchSize": 1, "lsid": session.clone(), "$db": "shop"};
    let reply = succeed(&mut ann, &find).await;
    let cursor = reply
        .get_document("cursor")
        .and_then(|it| it.get_i64("id"))
        .expect("an id");
    let more = doc! {"getMore": cursor, "collection": "c", "lsid": session.clone(), "$db": "shop"};
    assert_eq!(code(&bob.command(&more).await), 13);
    let kill = doc! {"killCursors": "c", "cursors": [cursor], "$db": "shop"};
    assert_eq!(code(&bob.command(&kill).await), 13);
    succeed(
        &mut bob,
        &doc! {"killSessions": [session.clone()], "$db": "shop"},
    )
    .await;
    succeed(&mut ann, &more).await;
    let begin = doc! {
        "insert": "c", "documents": [{"_id": "new"}], "lsid": session.clone(), "txnNumber": 1_i64,
        "autocommit": false, "startTransaction": true, "$db": "shop",
    };
    succeed(&mut ann, &begin).await;
    let commit = doc! {
        "commitTransaction": 1, "lsid": session.clone(), "txnNumber": 1_i64, "autocommit": false,
        "$db": "admin",
    };
    assert_eq!(
        code(&bob.command(&commit).await),
        251,
        "he has no such transaction"
    );
    succeed(&mut ann, &commit).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_and_replayed_sasl_messages_fail_only_their_conversation() {
    let (server, _root) = start().await;
    let mut client = server.connect().await;
    let binary = |bytes: &[u8]| bson::Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: bytes.to_vec(),
    };
    let begin = |bytes: &[u8]| {
        doc! {
            "saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": binary(bytes), "$db": "admin",
        }
    };
    for cut in [
        &b""[..],
        b"n,,",
        b"n,,n=root",
        b"p=tls-unique,,n=root,r=x",
        b"\xff\0",
    ] {
        assert_eq!(code(&client.command(&begin(cut)).await), 18, "{cut:?}");
    }
    let reply = succeed(&mut client, &begin(b"n,,n=root,r=x")).await;
    let id = reply.get_i32("conversationId").expect("a number");
    let sasl_continue = |bytes: &[u8]| {
        doc! {"saslContinue": 1, "conversationId": id, "payload": binary(bytes), "$db": "admin"}
    };
    assert_eq!(
        code(&client.command(&sasl_continue(b"c=biws,r=x,p=AAAA")).await),
        18
    );
    assert_eq!(
        code(&client.command(&sasl_continue(b"c=biws,r=x,p=AAAA")).await),
        17,
        "it has ended"
    );
    assert_eq!(
        code(&client.command(&doc! {"find": "c", "$db": "shop"}).await),
        13
    );
    assert_eq!(code(&client.log_in("root", "secret").await), 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn speculative_authentication_is_skipped_if_the_user_lacks_the_mechanism() {
    let (server, mut root) = start().await;
    let mechanisms = bson::bson!(["SCRAM-SHA-1"]);
    let create = doc! {
        "createUser": "old", "pwd": "secret", "roles": [], "mechanisms": mechanisms, "$db": "admin",
    };
    succeed(&mut root, &create).await;
    let mut client = server.connect().await;
    for (user, mechanism, begins) in [
        ("old", "SCRAM-SHA-1", true),
        ("old", "SCRAM-SHA-256", false),
        ("root", "SCRAM-SHA-256", true),
        ("nobody", "SCRAM-SHA-256", true),
    ] {
        let payload = bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes: format!("n,,n={user},r=abc").into_bytes(),
        };
        let first =
            doc! {"saslStart": 1, "mechanism": mechanism, "payload": payload, "db": "admin"};
        let hello = doc! {"hello": 1, "speculativeAuthenticate": first, "$db": "admin"};
        let reply = succeed(&mut client, &hello).await;
        let has_begun = reply.contains_key("speculativeAuthenticate");
        assert_eq!(has_begun, begins, "{user} {mechanism}: {reply}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_mechanism_is_not_offered_stored_or_accepted() {
    let only = |settings: &mut crate::Settings| {
        settings.mechanisms = "SCRAM-SHA-1".parse().expect("known");
    };
    let server = TestServer::start_with(only).await;
    let mut client = server.connect().await;
    let mut create = doc! {"createUser": "ann", "pwd": "p", "roles": [], "$db": "admin"};
    succeed(&mut client, &create).await;
    let sha_1 = bson::bson!(["SCRAM-SHA-1"]);
    let stored = doc! {"usersInfo": 1, "filter": {"mechanisms": &sha_1}, "$db": "admin"};
    let stored = succeed(&mut client, &stored).await;
    assert_eq!(stored.get_array("users").expect("a list").len(), 1);
    create.extend(doc! {"createUser": "bob", "mechanisms": ["SCRAM-SHA-256"]});
    assert_eq!(code(&client.command(&create).await), 2);

    let payload = bson::Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: b"n,,n=bob,r=x".to_vec(),
    };
    let start =
        doc! {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": payload, "$db": "admin"};
    assert_eq!(code(&client.command(&start).await), 334);
    let hello = doc! {
        "hello": 1, "saslSupportedMechs": "admin.bob", "speculativeAuthenticate": start, "$db": "admin",
    };
    let hello = succeed(&mut client, &hello).await;
    assert_eq!(hello.get("saslSupportedMechs"), Some(&sha_1));
    assert!(!hello.contains_key("speculativeAuthenticate"));
    let x509 = doc! {"authenticate": 1, "mechanism": "MONGODB-X509", "$db": "$external"};
    assert_eq!(code(&client.command(&x509).await), 334);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_logins_are_logged_and_a_success_does_not_end_their_delay() {
    let (server, mut root) = start().await;
    let mut client = server.connect().await;
    for _ in 0..6 {
        assert_eq!(code(&client.log_in("root", "outdated").await), 18);
        assert_eq!(
            code(&server.connect().await.log_in("root", "secret").await),
            0
        );
    }
    // A lower bound on a timer holds on any machine.
    let last_step = client.start_login("root", "outdated").await;
    let began = std::time::Instant::now();
    assert_eq!(code(&client.command(&last_step).await), 18);
    assert!(began.elapsed().as_millis() >= 800);

    let log = succeed(&mut root, &doc! {"getLog": "global", "$db": "admin"}).await;
    let log = log.to_string();
    assert_eq!(
        log.matches("authentication failed from 127.0.0.1:").count(),
        7,
        "{log}"
    );
    assert!(
        log.contains("root@admin") && !log.contains("outdated"),
        "{log}"
    );
}
