//! The sessions that a user can list and kill under `--auth`. The expected results are MongoDB
//! 8.0's.

use bson::spec::BinarySubtype;
use bson::{Binary, Document, Uuid, doc};
use sha2::{Digest, Sha256};

use super::harness::{TestClient, TestServer};

fn code(reply: &Document) -> i32 {
    reply.get_i32("code").unwrap_or(0)
}

async fn cursor(client: &mut TestClient, command: Document) -> Document {
    let reply = client.command(&command).await;
    assert_eq!(code(&reply), 0, "{command}: {reply}");
    reply.get_document("cursor").expect("a cursor").clone()
}

/// A server, and connections of the users `root` and `ann`.
async fn start() -> (TestServer, [TestClient; 2]) {
    let server = TestServer::start_with(|settings| settings.auth = true).await;
    let mut clients = [server.connect().await, server.connect().await];
    for (at, name, role) in [(0, "root", "root"), (1, "ann", "readAnyDatabase")] {
        let create = doc! {"createUser": name, "pwd": name, "roles": [role], "mechanisms": ["SCRAM-SHA-256"], "$db": "admin"};
        assert_eq!(code(&clients[0].command(&create).await), 0);
        assert_eq!(code(&clients[at].log_in(name, name).await), 0);
    }
    let insert = doc! {"insert": "c", "documents": [{}, {}], "$db": "shop"};
    assert_eq!(code(&clients[0].command(&insert).await), 0);
    (server, clients)
}

/// Opens a cursor and then a transaction in a session. Returns a command that continues each.
async fn open(client: &mut TestClient, id: Uuid, number: i64) -> [Document; 2] {
    let mut find = doc! {"find": "c", "batchSize": 1, "lsid": {"id": id}, "$db": "shop"};
    let opened = cursor(client, find.clone()).await;
    let more =
        doc! {"getMore": opened.get("id"), "collection": "c", "lsid": {"id": id}, "$db": "shop"};
    find.extend(doc! {"txnNumber": number, "autocommit": false});
    let mut first = find.clone();
    first.insert("startTransaction", true);
    cursor(client, first).await;
    [more, find]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_op_lists_the_idle_transactions_of_its_user() {
    let (server, mut clients) = start().await;
    for (number, client) in (1..).zip(&mut clients) {
        open(client, Uuid::new(), number).await;
    }
    for (user, all_users, numbers) in [
        (0, false, vec![1_i64]),
        (1, false, vec![2]),
        (0, true, vec![1, 2]),
    ] {
        let pipeline = vec![
            doc! {"$currentOp": {"allUsers": all_users}},
            doc! {"$match": {"type": "idleSession"}},
            doc! {"$group": {"_id": 0, "numbers": {"$push": "$transaction.parameters.txnNumber"}}},
        ];
        let command = doc! {"aggregate": 1, "pipeline": pipeline, "cursor": {}, "$db": "admin"};
        let rows = cursor(&mut clients[user], command).await;
        assert_eq!(
            rows.get("firstBatch"),
            Some(&bson::bson!([{"_id": 0, "numbers": numbers}]))
        );
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_selected_sessions_are_killed() {
    const ALL: &str = "killAllSessions";
    const PATTERN: &str = "killAllSessionsByPattern";
    let (server, mut clients) = start().await;
    let id = Uuid::new();
    let uid = Binary {
        subtype: BinarySubtype::Generic,
        bytes: Sha256::digest("ann@admin").to_vec(),
    };
    let (none, root, ann, both) = ([false; 2], [true, false], [false, true], [true; 2]);
    let cases = [
        (doc! {ALL: [{"user": "ann", "db": "admin"}]}, 0, ann),
        (doc! {ALL: [{"user": "no", "db": "admin"}]}, 0, none),
        (doc! {ALL: [{"user": "ann"}]}, 40414, none),
        (doc! {ALL: []}, 0, both),
        (doc! {PATTERN: [{"uid": &uid}]}, 0, ann),
        (doc! {PATTERN: [{"lsid": {"id": id, "uid": &uid}}]}, 0, ann),
        (doc! {PATTERN: [{"x": 1}]}, 40415, none),
        (doc! {PATTERN: [{}]}, 0, both),
        (doc! {"killSessions": []}, 0, root),
    ];
    for (number, (mut kill, expected, killed)) in (1..).zip(cases) {
        let mut next = Vec::new();
        for client in &mut clients {
            next.push(open(client, id, number).await);
        }
        kill.insert("$db", "admin");
        assert_eq!(code(&clients[0].command(&kill).await), expected, "{kill}");
        for ((client, [more, find]), killed) in clients.iter_mut().zip(next).zip(killed) {
            let codes = [
                code(&client.command(&more).await),
                code(&client.command(&find).await),
            ];
            assert_eq!(codes, if killed { [43, 251] } else { [0, 0] }, "{kill}");
        }
    }
    server.stop().await;
}
