//! The commands that an overloaded server rejects, and those that it still serves.

use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use bson::{Bson, Document, Uuid, doc};
use database::ClientId;
use wire_protocol::frame::MORE_TO_COME;

use super::harness::{TestClient, TestServer};
use crate::command_entry::Class;
use crate::diagnostics::Counters;
use crate::mongo_wire::overload::{ClientLoad, LIGHT_CLIENT_COMMANDS, Overload, TURNS, Ticket};
use crate::mongo_wire::standing_queue::INTERVALS;

/// Long enough that shedding does not end during a test.
const DELAY: Duration = Duration::from_secs(3_600);
const READ_LABELS: &[&str] = &["SystemOverloadedError", "RetryableError"];
const WRITE_LABELS: &[&str] = &[
    "SystemOverloadedError",
    "RetryableError",
    "RetryableWriteError",
    "NoWritesPerformed",
];

/// Gives the queue of `class` a history of overload, and returns the running commands that fill it.
fn fill<'a>(overload: &'a Overload, class: Class, client: &'a ClientLoad) -> Vec<Ticket<'a>> {
    let queue = if class.reads_documents() {
        &overload.reads
    } else {
        &overload.writes
    };
    let arrived = Instant::now();
    for interval in 0..=INTERVALS {
        queue.record(
            LIGHT_CLIENT_COMMANDS,
            arrived,
            arrived + DELAY * (2 + interval),
        );
    }
    let mut tickets = Vec::new();
    for _ in 0..LIGHT_CLIENT_COMMANDS {
        let mut ticket = overload.arrive(class, client).expect("counted");
        ticket.start(|| true).expect("within the client's minimum");
        tickets.push(ticket);
    }
    tickets
}

fn session() -> Document {
    doc! {"lsid": {"id": bson::Binary::from(Uuid::new())}, "txnNumber": 1_i64}
}

fn with(mut command: Document, fields: &Document) -> Document {
    command.extend(fields.clone());
    command
}

fn insert(id: i32) -> Document {
    doc! {"insert": "c", "documents": [{"_id": id}], "$db": "d"}
}

async fn served(connection: &mut TestClient, command: &Document) -> Document {
    let reply = connection.command(command).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{command}: {reply}");
    assert!(!reply.contains_key("writeErrors"), "{command}: {reply}");
    reply
}

#[test]
fn overload_spares_light_clients_and_the_other_queue() {
    let (heavy, light) = (ClientLoad::default(), ClientLoad::default());
    let overload = Overload::new(1, DELAY);
    let _running = fill(&overload, Class::Query, &heavy);
    for (class, client, starts) in [
        (Class::Query, &heavy, false),
        (Class::Query, &light, true),
        (Class::Insert, &heavy, true),
    ] {
        let mut ticket = overload.arrive(class, client).expect("counted");
        assert_eq!(ticket.start(|| true).is_ok(), starts, "{class:?}");
    }
    let disabled = Overload::new(0, DELAY);
    assert!(disabled.arrive(Class::Query, &heavy).is_none());
}

#[test]
fn a_lagging_runtime_starts_few_commands_per_round() {
    let client = ClientLoad::default();
    let overload = Overload::new(1, DELAY);
    let ticket = overload.arrive(Class::Query, &client).expect("counted");
    let mut context = Context::from_waker(Waker::noop());
    for (lag, expected) in [(DELAY, [3, 2, 1, 0]), (Duration::ZERO, [0; 4])] {
        overload.observe_lag(lag);
        let mut waiting: Vec<_> = (0..3 * TURNS)
            .map(|_| Box::pin(overload.pace(&ticket)))
            .collect();
        for rounds_left in expected {
            waiting.retain_mut(|turn| turn.as_mut().poll(&mut context).is_pending());
            assert_eq!(waiting.len(), rounds_left * TURNS);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_login_does_not_join_the_queue() {
    let test = TestServer::start_with(|settings| settings.auth = true).await;
    let server = test.server.clone();
    let mut connection = test.connect().await;
    let client = server.clients.get(ClientId {
        address: [127, 0, 0, 1].into(),
        user: None,
    });
    let overload = &server.overload;
    let ticket = overload
        .arrive(Class::Query, &client.load)
        .expect("counted");
    overload.observe_lag(DELAY);
    // With every turn taken, a queued command would get no reply.
    let mut turns: Vec<_> = (0..TURNS)
        .map(|_| Box::pin(overload.pace(&ticket)))
        .collect();
    let mut context = Context::from_waker(Waker::noop());
    turns.retain_mut(|turn| turn.as_mut().poll(&mut context).is_pending());
    let reply = connection.command(&doc! {"find": "c", "$db": "d"}).await;
    assert_eq!(reply.get_i32("code").ok(), Some(13), "{reply}");
    test.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overload_rejects_only_new_retryable_work_and_without_an_effect() {
    let test = TestServer::start_with(|settings| {
        settings.overload_queue = 1;
        settings.overload_delay = DELAY;
    })
    .await;
    let server = test.server.clone();
    let mut connection = test.connect().await;
    let start = doc! {"startTransaction": true};
    let transaction = || with(session(), &doc! {"autocommit": false});
    let open = transaction();
    served(&mut connection, &insert(1)).await;
    served(&mut connection, &with(with(insert(2), &open), &start)).await;
    let find = doc! {"find": "c", "batchSize": 0, "$db": "d"};
    let found = served(&mut connection, &find).await;
    let cursor = found.get_document("cursor").expect("a cursor");
    let cursor = cursor.get_i64("id").expect("an id");

    let client = server.clients.get(ClientId {
        address: [127, 0, 0, 1].into(),
        user: None,
    });
    let running = [Class::Query, Class::Insert].map(|it| fill(&server.overload, it, &client.load));
    let bulk = doc! {"bulkWrite": 1, "ops": [{"insert": 0, "document": {}}], "nsInfo": [{"ns": "d.c"}], "$db": "admin"};
    let rejected: [(Document, &[&str]); 4] = [
        (find, READ_LABELS),
        (with(insert(10), &session()), WRITE_LABELS),
        (with(bulk, &session()), WRITE_LABELS),
        (
            with(with(insert(11), &transaction()), &start),
            &["TransientTransactionError"],
        ),
    ];
    for (command, expected) in &rejected {
        let reply = connection.command(command).await;
        assert_eq!(reply.get_i32("code").ok(), Some(262), "{command}: {reply}");
        let labels = reply.get_array("errorLabels").expect("labels");
        let labels: Vec<&str> = labels.iter().filter_map(Bson::as_str).collect();
        assert_eq!(labels, *expected);
        assert!(!reply.contains_key("topologyVersion"));
    }
    connection
        .send_command(&with(insert(3), &session()), MORE_TO_COME)
        .await;
    for command in [
        doc! {"hello": 1, "$db": "admin"},
        doc! {"getMore": cursor, "collection": "c", "$db": "d"},
        with(insert(4), &open),
        with(doc! {"commitTransaction": 1, "$db": "admin"}, &open),
        insert(5),
        doc! {"aggregate": 1, "pipeline": [{"$currentOp": {}}], "cursor": {}, "$db": "admin"},
        doc! {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}, "$db": "d"},
        doc! {"aggregate": "c", "pipeline": [{"$out": "copy"}], "cursor": {}, "$db": "d"},
    ] {
        served(&mut connection, &command).await;
    }
    assert_eq!(
        Counters::read(&server.diagnostics.counters.overload_rejections),
        4
    );

    drop(running);
    let counted = served(&mut connection, &doc! {"count": "c", "$db": "d"}).await;
    assert_eq!(counted.get_i32("n").ok(), Some(5), "{counted}");
    for (command, _) in &rejected {
        served(&mut connection, command).await;
    }
    test.stop().await;
}
