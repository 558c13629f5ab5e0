//! Running operations are reported by `currentOp`, and can be killed.

use std::time::Duration;

use bson::{Bson, Document, doc};
use database::ClientId;

use super::harness::{TestClient, TestServer};
use crate::limits::CLIENT_THREADS_MAX;

/// Timeout for operations that should finish immediately.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A pipeline that is busy for much longer than a test.
fn endless() -> Document {
    let all = doc! {"$lookup": {"from": "c", "pipeline": [], "as": "all"}};
    let unwound = doc! {"$unwind": "$all"};
    let stages = [
        all.clone(),
        unwound.clone(),
        all.clone(),
        unwound.clone(),
        all,
        unwound,
    ];
    let counted = doc! {"$group": {"_id": null, "n": {"$sum": 1}}};
    let pipeline: Vec<Document> = stages.into_iter().chain([counted]).collect();
    doc! {"aggregate": "c", "pipeline": pipeline, "cursor": {}, "comment": "endless", "$db": "test"}
}

async fn filled() -> (TestServer, TestClient) {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let documents: Vec<Document> = (0..1_000).map(|id| doc! {"_id": id}).collect();
    client
        .command(&doc! {"insert": "c", "documents": documents, "$db": "test"})
        .await;
    (server, client)
}

/// Waits until the `endless` pipeline has a plan, and returns its `currentOp` row.
async fn found(client: &mut TestClient) -> Document {
    let asked = doc! {"currentOp": 1, "command.comment": "endless", "$db": "admin"};
    poll_current_op(client, &asked, |rows| match rows.first() {
        Some(Bson::Document(row)) if row.contains_key("planSummary") => Some(row.clone()),
        _ => None,
    })
    .await
}

/// Polls `currentOp` until `look` returns a value.
async fn poll_current_op<T>(
    client: &mut TestClient,
    asked: &Document,
    look: impl Fn(&bson::Array) -> Option<T>,
) -> T {
    let asking = async {
        loop {
            let reply = client.command(asked).await;
            if let Some(found) = look(reply.get_array("inprog").expect("rows")) {
                return found;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, asking)
        .await
        .expect("what was looked for comes in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn current_op_lists_a_running_command_and_kill_op_interrupts_it() {
    let (server, mut client) = filled().await;
    let mut busy = server.connect().await;
    busy.send_command(&endless(), 0).await;
    let row = found(&mut client).await;
    assert_eq!(row.get_str("op").ok(), Some("command"));
    assert_eq!(row.get_str("ns").ok(), Some("test.c"));
    assert_eq!(row.get_str("planSummary").ok(), Some("COLLSCAN"));
    assert_eq!(row.get_bool("active").ok(), Some(true));
    assert!(
        row.get_i64("microsecs_running")
            .is_ok_and(|micros| micros > 0)
    );
    assert!(row.get_i64("secs_running").is_ok());
    let command = row.get_document("command").expect("the command");
    assert_eq!(command.get_str("aggregate").ok(), Some("c"));

    let id = row.get_i32("opid").expect("a number");
    let kill = doc! {"killOp": 1, "op": id, "$db": "admin"};
    let reply = client.command(&kill).await;
    assert_eq!(reply.get_str("info").ok(), Some("attempting to kill op"));
    let stopped = tokio::time::timeout(WAIT_TIMEOUT, busy.reply());
    let reply = stopped.await.expect("it stops").expect("a reply");
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    // The connection stays usable, and killing the stale id has no effect.
    client.command(&kill).await;
    let count = doc! {"count": "c", "query": {"_id": 1}, "$db": "test"};
    let reply = busy.command(&count).await;
    assert_eq!(reply.get_i32("n").ok(), Some(1));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn killing_a_get_more_closes_its_cursor() {
    let (server, mut client) = filled().await;
    let mut busy = server.connect().await;
    let mut slow = endless();
    slow.insert("cursor", doc! {"batchSize": 0});
    let reply = busy.command(&slow).await;
    let cursor = reply.get_document("cursor").expect("a cursor");
    let more = doc! {
        "getMore": cursor.get_i64("id").expect("open"), "collection": "c",
        "comment": "endless", "$db": "test",
    };
    busy.send_command(&more, 0).await;
    let row = found(&mut client).await;
    assert_eq!(row.get_str("op").ok(), Some("getmore"));
    assert_eq!(row.get_str("ns").ok(), Some("test.c"));
    let id = row.get_i32("opid").expect("a number");
    client
        .command(&doc! {"killOp": 1, "op": id, "$db": "admin"})
        .await;
    let stopped = tokio::time::timeout(WAIT_TIMEOUT, busy.reply());
    let reply = stopped.await.expect("it stops").expect("a reply");
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    let reply = busy.command(&more).await;
    assert_eq!(reply.get_i32("code").ok(), Some(43), "{reply}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_op_lists_idle_connections_on_request_until_they_close() {
    let (server, mut client) = filled().await;
    let mut other = server.connect().await;
    other.command(&doc! {"ping": 1, "$db": "admin"}).await;
    let idle = |all: bool| doc! {"currentOp": 1, "$all": all, "active": false, "$db": "admin"};
    let rows = |reply: &Document| reply.get_array("inprog").expect("rows").len();
    assert_eq!(rows(&client.command(&idle(true)).await), 1);
    assert_eq!(rows(&client.command(&idle(false)).await), 0);
    drop(other);
    poll_current_op(&mut client, &idle(true), |rows| {
        rows.is_empty().then_some(())
    })
    .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn an_index_build_shows_its_progress_and_an_estimate() {
    let (server, mut client) = filled().await;
    let documents: Vec<Document> = (1_000..5_000).map(|id| doc! {"_id": id}).collect();
    let insert = doc! {"insert": "c", "documents": documents, "$db": "test"};
    client.command(&insert).await;
    let mut builder = server.connect().await;
    // A build may finish between two polls, so rebuild the index in a loop.
    let building = async {
        loop {
            let index = doc! {"key": {"a": 1}, "name": "a"};
            let create = doc! {"createIndexes": "c", "indexes": [index], "$db": "test"};
            builder.command(&create).await;
            let drop = doc! {"dropIndexes": "c", "index": "a", "$db": "test"};
            builder.command(&drop).await;
        }
    };
    let asked = doc! {"currentOp": 1, "secs_remaining": {"$gte": 0}, "$db": "admin"};
    let row = tokio::select! {
        () = building => unreachable!("it never ends"),
        row = poll_current_op(&mut client, &asked, |rows| rows.first()?.as_document().cloned()) => row,
    };
    let progress = row.get_document("progress").expect("it is reported");
    assert_eq!(progress.get_i64("total").ok(), Some(5_000), "{row}");
    let done = progress.get_i64("done").expect("a number");
    assert!((1_000..=5_000).contains(&done), "{row}");
    server.stop().await;
}

/// A command that needs a newer feature level must work even before the cluster's first member has
/// announced its level.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_accepts_commands_before_its_feature_level_is_announced() {
    let server = TestServer::found().await;
    let mut client = server.connect().await;
    let index = doc! { "key": { "at": 1 }, "name": "at_1", "expireAfterSeconds": 5 };
    let create = doc! { "createIndexes": "c", "indexes": [index], "$db": "test" };
    let reply = client.command(&create).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    server.stop().await;
}

/// Makes `command` a statement of this session's transaction.
fn within(mut command: Document, session: u8, is_first: bool) -> Document {
    let id = bson::Uuid::from_bytes([session; 16]);
    command.extend(doc! {"lsid": {"id": id}, "txnNumber": 1_i64, "autocommit": false});
    if is_first {
        command.insert("startTransaction", true);
    }
    command
}

async fn killed(client: &mut TestClient, row: &Document, busy: &mut TestClient) -> Document {
    let id = row.get_i32("opid").expect("a number");
    let kill = doc! {"killOp": 1, "op": id, "$db": "admin"};
    client.command(&kill).await;
    let stopped = tokio::time::timeout(WAIT_TIMEOUT, busy.reply());
    stopped.await.expect("it stops").expect("a reply")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn killing_a_statement_aborts_its_transaction() {
    let (server, mut client) = filled().await;
    let mut busy = server.connect().await;
    let insert = doc! {"insert": "c", "documents": [{"_id": "mine"}], "$db": "test"};
    busy.command(&within(insert.clone(), 1, true)).await;
    let idle = within(doc! {"find": "c", "limit": 1, "$db": "test"}, 2, true);
    client.command(&idle).await;
    busy.send_command(&within(endless(), 1, false), 0).await;
    let row = found(&mut client).await;
    let asked = doc! {"serverStatus": 1, "$db": "admin"};
    let status = client.command(&asked).await;
    let asked = doc! {"currentOp": 1, "type": "idleSession", "$db": "admin"};
    let sessions = client.command(&asked).await;
    let reply = killed(&mut client, &row, &mut busy).await;
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    assert!(!reply.contains_key("errorLabels"), "{reply}");
    // The transaction's locks are released, and its writes are discarded.
    let reply = client.command(&insert).await;
    assert_eq!(reply.get_i32("n").ok(), Some(1), "{reply}");
    let commit = within(doc! {"commitTransaction": 1, "$db": "admin"}, 1, false);
    let reply = busy.command(&commit).await;
    assert_eq!(reply.get_i32("code").ok(), Some(251), "{reply}");

    let session = row.get_document("lsid").expect("a session");
    assert_eq!(session, &doc! {"id": bson::Uuid::from_bytes([1; 16])});
    let about = row.get_document("transaction").expect("a transaction");
    let parameters = about.get_document("parameters").expect("what it is");
    assert_eq!(parameters, &doc! {"txnNumber": 1_i64, "autocommit": false});
    assert_eq!(about.get_i64("documentsWritten").ok(), Some(1));
    let time = |name: &str| about.get_i64(name).expect("a time");
    assert!(time("timeActiveMicros") > 0);
    let sum = time("timeActiveMicros") + time("timeInactiveMicros");
    assert_eq!(sum, time("timeOpenMicros"));
    let expected = doc! {
        "currentActive": 1_i64, "currentInactive": 1_i64, "currentOpen": 2_i64,
        "totalAborted": 0_i64, "totalCommitted": 0_i64, "totalStarted": 2_i64,
    };
    assert_eq!(status.get_document("transactions").ok(), Some(&expected));
    let sessions = sessions.get_array("inprog").expect("rows");
    assert_eq!(sessions.len(), 1, "{sessions:?}");
    server.stop().await;
}

/// Without the kill, the write would wait for the transaction's whole lifetime.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_write_that_waits_for_a_transaction_can_be_killed() {
    let (server, mut client) = filled().await;
    let increment = |comment: &str| {
        let update = doc! {"q": {"_id": 1}, "u": {"$inc": {"n": 1}}};
        doc! {"update": "c", "updates": [update], "comment": comment, "$db": "test"}
    };
    let first = within(increment("first"), 1, true);
    client.command(&first).await;
    let mut busy = server.connect().await;
    busy.send_command(&increment("waiting"), 0).await;
    let asked = doc! {"currentOp": 1, "command.comment": "waiting", "$db": "admin"};
    let row = poll_current_op(&mut client, &asked, |rows| {
        rows.first()?.as_document().cloned()
    })
    .await;
    let reply = killed(&mut client, &row, &mut busy).await;
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    let commit = within(doc! {"commitTransaction": 1, "$db": "admin"}, 1, false);
    let reply = client.command(&commit).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    let found = doc! {"find": "c", "filter": {"_id": 1}, "$db": "test"};
    let reply = client.command(&found).await;
    let rows = reply.get_document("cursor").expect("a cursor");
    let rows = rows.get_array("firstBatch").expect("rows");
    assert_eq!(rows[0], Bson::Document(doc! {"_id": 1, "n": 1}));
    server.stop().await;
}

/// A fail point delays each insert. A kill that arrives too late has no effect, so the test
/// retries.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_killed_transaction_gets_no_transient_error_label() {
    let (server, mut client) = filled().await;
    let slow = doc! {"failCommands": ["insert"], "blockConnection": true, "blockTimeMS": 100};
    let block = doc! {
        "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": slow, "$db": "admin",
    };
    client.command(&block).await;
    let mut busy = server.connect().await;
    let asked = doc! {"currentOp": 1, "command.insert": "c", "$db": "admin"};
    let killing = async {
        for session in 1.. {
            let mine = doc! {"_id": format!("of session {session}")};
            let insert = doc! {"insert": "c", "documents": [mine], "$db": "test"};
            busy.send_command(&within(insert, session, true), 0).await;
            let running = client.command(&asked).await;
            let rows = running.get_array("inprog").expect("rows");
            let reply = match rows.first() {
                Some(Bson::Document(row)) => killed(&mut client, row, &mut busy).await,
                _ => busy.reply().await.expect("a reply"),
            };
            if reply.contains_key("code") {
                return reply;
            }
        }
        unreachable!("there are more sessions than this takes")
    };
    let reply = tokio::time::timeout(WAIT_TIMEOUT, killing).await;
    let reply = reply.expect("one kill comes in time");
    assert_eq!(reply.get_i32("code").ok(), Some(11601), "{reply}");
    assert!(!reply.contains_key("errorLabels"), "{reply}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_disconnect_interrupts_a_read_but_not_a_write() {
    let (server, mut client) = filled().await;
    let mut merge = endless();
    let pipeline = merge.get_array_mut("pipeline").expect("a pipeline");
    pipeline.push(doc! {"$merge": "target"}.into());
    let mut writer = server.connect().await;
    writer.send_command(&merge, 0).await;
    let write = found(&mut client).await.get_i32("opid").expect("an id");
    drop(writer);

    let mut reader = server.connect().await;
    reader.send_command(&endless(), 0).await;
    let asked = doc! {"currentOp": 1, "command.comment": "endless", "$db": "admin"};
    poll_current_op(&mut client, &asked, |rows| (rows.len() == 2).then_some(())).await;
    // The server must detect the disconnect even behind unread bytes, such as a TLS close alert.
    reader.send(b"bye").await;
    drop(reader);
    poll_current_op(&mut client, &asked, |rows| (rows.len() == 1).then_some(())).await;
    assert_eq!(found(&mut client).await.get_i32("opid").ok(), Some(write));
    client
        .command(&doc! {"killOp": 1, "op": write, "$db": "admin"})
        .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_client_at_its_thread_limit_does_not_delay_another() {
    let (server, mut other) = filled().await;
    other
        .command(&doc! {"createUser": "ann", "pwd": "secret", "roles": ["root"], "$db": "admin"})
        .await;
    assert_eq!(
        other.log_in("ann", "secret").await.get_bool("done").ok(),
        Some(true)
    );
    let anonymous = ClientId {
        address: [127, 0, 0, 1].into(),
        user: None,
    };
    let greedy = server.server.clients.get(anonymous);
    greedy.query_threads.forget_permits(CLIENT_THREADS_MAX - 1);
    let mut busy = [server.connect().await, server.connect().await];
    for connection in &mut busy {
        connection.send_command(&endless(), 0).await;
    }
    let asked = doc! {"currentOp": 1, "command.comment": "endless", "planSummary": {"$exists": true}, "$db": "admin"};
    let mut killed = None;
    for _ in &busy {
        let running = poll_current_op(&mut other, &asked, |rows| {
            let ids = rows
                .iter()
                .filter_map(|row| row.as_document()?.get_i32("opid").ok());
            let ids: Vec<i32> = ids.filter(|id| Some(*id) != killed).collect();
            (!ids.is_empty()).then_some(ids)
        })
        .await;
        assert_eq!(
            (running.len(), greedy.query_threads.available_permits()),
            (1, 0)
        );
        killed = Some(running[0]);
        other
            .command(&doc! {"killOp": 1, "op": killed, "$db": "admin"})
            .await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_client_at_its_thread_limit_can_write_and_kill_its_queries() {
    let (server, mut client) = filled().await;
    let limits = server.server.clients.get(ClientId {
        address: [127, 0, 0, 1].into(),
        user: None,
    });
    limits.query_threads.forget_permits(CLIENT_THREADS_MAX - 1);
    let mut busy = server.connect().await;
    busy.send_command(&endless(), 0).await;
    let recovery = async {
        let id = found(&mut client).await.get_i32("opid").expect("an id");
        let insert = doc! {"insert": "other", "documents": [{}], "$db": "test"};
        assert_eq!(client.command(&insert).await.get_i32("n").ok(), Some(1));
        limits.other_threads.forget_permits(CLIENT_THREADS_MAX);
        assert!(client.is_served().await);
        client
            .command(&doc! {"killOp": 1, "op": id, "$db": "admin"})
            .await;
        busy.reply().await.expect("a reply")
    };
    let reply = tokio::time::timeout(WAIT_TIMEOUT, recovery)
        .await
        .expect("not blocked");
    assert_eq!(reply.get_i32("code").ok(), Some(11601));
    server.stop().await;
}
