//! Writes over the wire protocol: reply sizes, counters, generated timestamps and leader changes.

use bson::{Bson, Document, RawDocumentBuf, Timestamp, doc};
use node::{MembershipChange, NodeId, RoleName};
use wire_protocol::frame::MORE_TO_COME;

use super::harness::{TestClient, TestServer};
use super::status;
use crate::mongo_wire::replica_set::changes::change_members;

const EMPTY: Timestamp = Timestamp {
    time: 0,
    increment: 0,
};

async fn run(client: &mut TestClient, mut command: Document) -> Document {
    if !command.contains_key("$db") {
        command.insert("$db", "test");
    }
    client.command(&command).await
}

/// The error code of the command, or else of its first failed statement; 0 on success.
fn code(reply: &Document) -> i32 {
    if let Ok(code) = reply.get_i32("code") {
        return code;
    }
    let errors = reply.get_array("writeErrors").ok();
    let rows = reply.get_document("cursor").ok();
    let rows = rows.and_then(|cursor| cursor.get_array("firstBatch").ok());
    let mut failed = errors.into_iter().chain(rows).flatten();
    let code = failed.find_map(|row| row.as_document()?.get_i32("code").ok());
    code.unwrap_or(0)
}

/// Every duplicate key error repeats its key three times, so the full errors would not fit in a
/// reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_errors_fit_one_reply() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let documents = vec![doc! {"_id": "x".repeat(400)}; 20_000];
    let insert = doc! {"insert": "c", "documents": documents, "ordered": false};
    let reply = run(&mut client, insert).await;
    let errors = reply.get_array("writeErrors").expect("errors");
    assert_eq!(errors.len(), 19_999);
    let text = |at: usize| errors[at].as_document().expect("one").get_str("errmsg");
    assert!(text(0).expect("a text").contains("E11000"));
    assert_eq!(text(19_998).expect("a text"), "");
    let length = RawDocumentBuf::try_from(&reply)
        .expect("a document")
        .as_bytes()
        .len();
    assert!(length < 3 << 20, "{length}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_are_counted_not_commands() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let set = doc! {"q": {"_id": 1}, "u": {"$set": {"a": 1}}};
    for command in [
        doc! {"insert": "c", "documents": [{"_id": 1}, {"_id": 2}, {"_id": 3}]},
        doc! {"update": "c", "updates": [set.clone(), set]},
        doc! {"delete": "c", "deletes": [{"q": {"_id": 3}, "limit": 1}]},
        doc! {"findAndModify": "c", "query": {"_id": 2}, "remove": true},
        doc! {
            "bulkWrite": 1, "nsInfo": [{"ns": "test.c"}], "$db": "admin",
            "ops": [{"insert": 0, "document": {}}, {"delete": 0, "filter": {"_id": 9}}],
        },
    ] {
        assert_eq!(code(&run(&mut client, command).await), 0);
    }
    let status = run(&mut client, doc! {"serverStatus": 1}).await;
    let counted = status.get_document("opcounters").expect("counters");
    for (name, expected) in [("insert", 4), ("update", 2), ("delete", 3)] {
        let count = counted.get(name).expect("a counter");
        let count = count.as_i64().or(count.as_i32().map(i64::from));
        assert_eq!(count, Some(expected), "{name}: {counted}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_timestamps_are_replaced_with_the_current_time_as_in_mongodb() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let update = |id: i32, update: Bson| doc! {"q": {"_id": id}, "u": update, "upsert": true};
    let replacement = || Bson::Document(doc! {"a": EMPTY});
    let documents = [
        doc! {"_id": 1, "a": EMPTY, "b": EMPTY},
        doc! {"_id": 2, "a": 1},
        doc! {"_id": EMPTY, "a": EMPTY},
        doc! {"_id": 9, "in": {"a": EMPTY}, "list": [EMPTY]},
    ];
    let set = Bson::Document(doc! {"$set": {"a": EMPTY}});
    let pipeline = Bson::Array(vec![Bson::Document(doc! {"$set": {"a": EMPTY}})]);
    for command in [
        doc! {"insert": "c", "documents": documents},
        doc! {"update": "c", "updates": [
            update(2, replacement()), update(3, replacement()), update(4, set), update(5, pipeline),
        ]},
        doc! {"findAndModify": "c", "query": {"_id": 6}, "update": replacement(), "upsert": true},
        doc! {"insert": "c", "documents": [{"_id": 7, "a": EMPTY}], "bypassEmptyTsReplacement": true},
    ] {
        let reply = run(&mut client, command).await;
        assert_eq!(code(&reply), 0, "{reply}");
    }
    let found = run(&mut client, doc! {"find": "c", "sort": {"_id": 1}}).await;
    let rows = found
        .get_document("cursor")
        .and_then(|cursor| cursor.get_array("firstBatch"));
    let rows: Vec<&Document> = rows
        .expect("rows")
        .iter()
        .filter_map(Bson::as_document)
        .collect();
    let mut given = std::collections::BTreeSet::new();
    for row in &rows {
        let is_kept = matches!(row.get("_id"), Some(Bson::Int32(4 | 5 | 7)));
        for name in ["a", "b"] {
            if let Ok(time) = row.get_timestamp(name) {
                assert_eq!(time == EMPTY, is_kept, "{row}");
                assert!(
                    is_kept || given.insert((time.time, time.increment)),
                    "{row}"
                );
            }
        }
    }
    assert_eq!(given.len(), 6);
    let nested = rows
        .iter()
        .find(|row| row.get("_id") == Some(&Bson::Int32(9)))
        .expect("there");
    assert_eq!(
        **nested,
        doc! {"_id": 9, "in": {"a": EMPTY}, "list": [EMPTY]}
    );
    assert!(
        rows.iter()
            .any(|row| row.get("_id") == Some(&Bson::Timestamp(EMPTY)))
    );
    server.stop().await;
}

/// A client that reads no reply can detect the change of primary only from the closed connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unacknowledged_write_to_a_deposed_leader_closes_the_connection() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let update = doc! {
        "update": "c", "updates": [{"q": {"k": 1}, "u": {"$set": {"a": 1}}}], "writeConcern": {"w": 0},
        "$db": "test",
    };
    client.send_command(&update, MORE_TO_COME).await;
    assert!(client.is_served().await);
    let term = server.server.database.view().term;
    let deposed = status(RoleName::Follower, term + 1, false);
    server.server.database.topology().update(&deposed);
    client.send_command(&update, MORE_TO_COME).await;
    assert_eq!(client.reply().await, None);
    server.stop().await;
}

/// The deposed leader's state may be stale: its successor may have created the collection, or
/// changed the membership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_does_not_answer_a_write_from_its_own_state() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let own = server.server.database.status().id.0 as i64;
    let entry = |op: &str| doc! {"op": op, "ns": "test.c", "o": {"_id": 1}};
    let commands = [
        (doc! {"applyOps": [entry("d")]}, 0),
        (doc! {"applyOps": [entry("i")]}, 26),
        (doc! {"create": "v", "viewOn": "v", "$db": "test"}, 5),
        (doc! {"cstorePromoteMember": 1, "member": own}, 0),
        (doc! {"cstoreTransferLeadership": 1, "to": own}, 0),
    ];
    let mut answer = async |command: &Document| {
        let mut command = command.clone();
        command.entry("$db".to_owned()).or_insert("admin".into());
        code(&client.command(&command).await)
    };
    for (command, as_leader) in &commands {
        assert_eq!(answer(command).await, *as_leader, "{command}");
    }
    let topology = server.server.database.topology();
    let mut deposed = status(RoleName::Follower, topology.view().term + 1, false);
    deposed.leader = Some(NodeId(2));
    topology.update(&deposed);
    for (command, _) in &commands {
        assert_eq!(answer(command).await, 10107, "{command}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_with_at_cluster_time_never_advances_its_snapshot() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let insert = doc! {"insert": "c", "documents": [{"_id": 1, "n": 0}]};
    let reply = run(&mut client, insert).await;
    let then = reply.get_timestamp("operationTime").expect("a time");
    let increment = || {
        doc! {"update": "c", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}]}
    };
    assert_eq!(code(&run(&mut client, increment()).await), 0);
    let mut first = increment();
    first.extend(doc! {
        "lsid": {"id": bson::Uuid::from_bytes([1; 16])}, "txnNumber": 1_i64, "autocommit": false,
        "startTransaction": true, "readConcern": {"level": "snapshot", "atClusterTime": then},
    });
    assert_eq!(code(&run(&mut client, first).await), 112);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_validator_too_costly_to_parse_in_apply_is_accepted() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    assert_eq!(code(&run(&mut client, doc! {"create": "c"}).await), 0);
    let validator = doc! {"s": {"$regex": r"\p{L}".repeat(2_000)}};
    for mut command in [doc! {"create": "d"}, doc! {"collMod": "c"}] {
        command.insert("validator", &validator);
        assert_eq!(code(&run(&mut client, command).await), 0);
    }
    server.stop().await;
}

/// The replies are those of MongoDB 8.0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_concern_error_names_the_limit_that_expired() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let status = server.server.database.status();
    let mut member = status.member(status.id).expect("it is a member");
    member.addresses.peer = silent.local_addr().expect("bound").to_string();
    member.non_voting = true;
    let change = MembershipChange::AddLearner {
        id: NodeId(status.membership.next_node_id),
        context: member.encode(),
        priority: status.membership.members[&status.id].priority,
        witness: false,
    };
    let added = change_members(&server.server, change).await;
    added.expect("a learner needs no other member");

    let session = doc! {"lsid": {"id": bson::Uuid::new()}, "txnNumber": 1_i64, "autocommit": false};
    let mut insert = doc! {"insert": "c", "documents": [{}], "startTransaction": true};
    insert.extend(session.clone());
    assert_eq!(code(&run(&mut client, insert).await), 0);
    let commit = |fields: Document| {
        let mut commit = doc! {"commitTransaction": 1, "$db": "admin"};
        commit.extend(session.clone().into_iter().chain(fields));
        commit
    };
    // Once the transaction is committed, a retried commit only waits for the write concern.
    assert_eq!(code(&run(&mut client, commit(doc! {})).await), 0);
    for (wtimeout, max_time, expected) in [(0, 50, 50), (60_000, 50, 50), (50, 60_000, 64)] {
        let concern = doc! {"w": 2, "wtimeout": wtimeout};
        let limits = doc! {"writeConcern": concern, "maxTimeMS": max_time};
        let reply = run(&mut client, commit(limits)).await;
        let error = reply.get_document("writeConcernError").expect("an error");
        let info = error.get_document("errInfo").expect("details");
        assert_eq!((code(&reply), code(error)), (0, expected), "{reply}");
        assert_eq!(info.contains_key("wtimeout"), expected == 64, "{reply}");
    }
    server.stop().await;
}
