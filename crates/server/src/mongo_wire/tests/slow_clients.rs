//! Clients that send or read slowly neither delay others nor exceed the message budget.

use std::time::Duration;

use bson::{Document, doc};
use database::ClientId;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};
use wire_protocol::compression::{self, Compressor};
use wire_protocol::frame;

use super::harness::{TestClient, TestServer};
use crate::mongo_wire::budget::Reservation;

/// Shorter than the timeout that disconnects a stalled client.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
const MIB: usize = 1 << 20;

async fn until(condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(WAIT_TIMEOUT, polling)
        .await
        .expect("the condition holds");
}

/// Reserves all but about `free` bytes of the transfer pool, the memory for messages that are being
/// sent or received.
fn shrink_transfer_pool(server: &TestServer, free: usize) -> Reservation {
    let budget = &server.server.budget;
    let (mut spared, mut taken) = Default::default();
    assert!(budget.try_grow(&mut spared, free));
    let mut bytes = 0;
    while budget.try_grow(&mut taken, bytes) {
        bytes += 4096;
    }
    taken
}

fn document(id: i32, bytes: usize) -> Document {
    doc! {"_id": id, "text": "0123456".repeat(bytes / 7)}
}

fn insert_message(document: &Document) -> Vec<u8> {
    let command = doc! {"insert": "c", "documents": [document], "$db": "test"};
    let mut message = Vec::new();
    frame::write_message(&mut message, 1, 0, 0, &command.to_vec().expect("BSON"));
    message
}

fn compressed(compressor: Compressor, message: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    compression::compress(&mut compressed, compressor, message, 1, 0);
    compressed
}

fn find(id: i32) -> Document {
    doc! {"find": "c", "filter": {"_id": id}, "$db": "test"}
}

fn batch(reply: &Document) -> Vec<&Document> {
    let rows = reply
        .get_document("cursor")
        .and_then(|it| it.get_array("firstBatch"));
    rows.expect("a batch")
        .iter()
        .filter_map(|row| row.as_document())
        .collect()
}

/// Sends the rest of an insert of `document` and reads the document back.
async fn finish_insert(client: &mut TestClient, rest: &[u8], document: &Document) {
    let served = async {
        client.send(rest).await;
        assert_eq!(
            client.reply().await.expect("a reply").get_i32("n").ok(),
            Some(1)
        );
        client
            .command(&find(document.get_i32("_id").expect("an id")))
            .await
    };
    let reply = timeout(WAIT_TIMEOUT, served).await.expect("not blocked");
    assert!(batch(&reply) == [document]);
}

async fn round_trip(server: &TestServer, document: &Document) {
    finish_insert(
        &mut server.connect().await,
        &insert_message(document),
        document,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_that_claim_huge_messages_reserve_nothing() {
    let server = TestServer::start().await;
    let mut header = Vec::new();
    frame::write_header(&mut header, 47_000_000, 1, 0, frame::OP_MSG);
    let mut stalled = Vec::new();
    for _ in 0..12 {
        let mut client = server.connect().await;
        assert!(client.is_served().await);
        client.send(&header).await;
        stalled.push(client);
    }
    round_trip(&server, &document(0, MIB)).await;
    until(|| server.server.budget.taken() == 0).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_senders_are_spooled_and_can_finish() {
    let server = TestServer::start().await;
    let taken = shrink_transfer_pool(&server, MIB);
    let limit = server.server.budget.taken() + MIB;
    let mut slow = Vec::new();
    for id in 1..5 {
        let (mut client, document) = (server.connect().await, document(id, MIB - 1_000));
        let mut message = insert_message(&document);
        let rest = message.split_off(message.len() - 1);
        client.send(&message).await;
        slow.push((client, rest, document));
    }
    until(|| server.server.database.spool().used_bytes() > 2 * MIB as u64).await;
    assert!(server.server.budget.taken() <= limit);
    round_trip(&server, &document(0, 2 * MIB)).await;
    for (mut client, rest, document) in slow {
        finish_insert(&mut client, &rest, &document).await;
    }
    drop(taken);
    until(|| server.server.budget.taken() == 0 && server.server.database.spool().used_bytes() == 0)
        .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_replies_are_spooled_and_can_be_read_later() {
    let server = TestServer::start().await;
    // The reply must be larger than the socket buffers.
    let large = document(1, 15 * MIB);
    round_trip(&server, &large).await;
    until(|| server.server.budget.taken() == 0).await;
    let _taken = shrink_transfer_pool(&server, 0);
    let limit = server.server.budget.taken();
    // Simulate the other connections of a large driver pool, which are also spooling to disk.
    let client = server.server.clients.get(ClientId {
        address: [127, 0, 0, 1].into(),
        user: None,
    });
    let _others: Vec<_> = (0..1_000)
        .map(|_| client.try_spool_permit(MIB).expect("allowed"))
        .collect();
    let mut slow = server.connect().await;
    slow.send_command(&find(1), 0).await;
    until(|| server.server.database.spool().used_bytes() > 0).await;
    assert_eq!(server.server.budget.taken(), limit);
    round_trip(&server, &document(0, MIB)).await;
    assert!(batch(&slow.reply().await.expect("a reply")) == [&large]);
    until(|| server.server.database.spool().used_bytes() == 0).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compressed_message_is_charged_at_its_expanded_size() {
    let server = TestServer::start().await;
    let mut admin = server.connect().await;
    for (id, compressor) in (0..).zip(Compressor::ALL) {
        // The `fsync` lock blocks the insert, so its message stays in memory.
        admin
            .command(&doc! {"fsync": 1, "lock": true, "$db": "admin"})
            .await;
        let mut client = server.connect().await;
        client
            .send(&compressed(compressor, &insert_message(&document(id, MIB))))
            .await;
        until(|| server.server.budget.taken() >= MIB).await;
        admin
            .command(&doc! {"fsyncUnlock": 1, "$db": "admin"})
            .await;
        until(|| server.server.budget.taken() == 0).await;
        assert!(batch(&admin.command(&find(id)).await) == [&document(id, MIB)]);
        until(|| server.server.budget.taken() == 0).await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_memory_or_spool_messages_arrive_and_single_batches_are_complete() {
    let server = TestServer::start().await;
    let spill = server.server.settings.data_dir.join(node::SPILL_DIRECTORY);
    std::fs::write(spill, "not a directory").expect("written");
    let _taken = shrink_transfer_pool(&server, 0);
    for id in 0..3 {
        round_trip(&server, &document(id, MIB / 4)).await;
    }
    let mut client = server.connect().await;
    for (single, rows) in [(false, 1), (true, 3)] {
        let find = doc! {"find": "c", "singleBatch": single, "$db": "test"};
        assert_eq!(batch(&client.command(&find).await).len(), rows);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_clients_use_neither_spool_nor_execution_pool() {
    let server = TestServer::start_with(|settings| settings.auth = true).await;
    let mut user = server.connect().await;
    user.command(&doc! {"createUser": "ann", "pwd": "secret", "roles": ["root"], "$db": "admin"})
        .await;
    user.log_in("ann", "secret").await;
    let _taken = shrink_transfer_pool(&server, 0);
    let document = document(0, MIB);
    let message = insert_message(&document);
    for message in [&message, &compressed(Compressor::Snappy, &message)] {
        let mut stranger = server.connect().await;
        stranger.send(message).await;
        assert_eq!(stranger.reply().await, None);
    }
    finish_insert(&mut user, &message, &document).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_message_larger_than_an_idle_buffer_is_charged() {
    let server = TestServer::start().await;
    let (mut client, document) = (server.connect().await, document(0, 20_000));
    let message = insert_message(&document);
    let (start, rest) = message.split_at(message.len() - 1);
    client.send(start).await;
    until(|| server.server.budget.taken() == message.len()).await;
    finish_insert(&mut client, rest, &document).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_writes_of_any_size_survive_a_half_close() {
    for free in [8 * MIB, 100_000, 0] {
        let server = TestServer::start().await;
        let _taken = shrink_transfer_pool(&server, free);
        let sizes = [10, 16_000, 16_400, 10, 70_000, MIB, 30_000, 10];
        let documents: Vec<_> = (0..)
            .zip(sizes)
            .map(|(id, bytes)| document(id, bytes))
            .collect();
        let messages: Vec<_> = documents.iter().map(insert_message).collect();
        let mut writer = server.connect().await;
        writer.send(&messages.concat()).await;
        writer.stream.shutdown().await.expect("half-closed");
        while writer.reply().await.is_some() {}
        let all = doc! {"find": "c", "singleBatch": true, "$db": "test"};
        let reply = server.connect().await.command(&all).await;
        assert!(batch(&reply).into_iter().eq(&documents), "{free}");
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_address_cannot_take_every_connection() {
    let server = TestServer::start_with(|settings| settings.connections_max = 16).await;
    for _ in 0..2 {
        let mut open = Vec::new();
        for count in 1..=16 {
            let mut client = server.connect().await;
            client.send_command(&find(0), 0).await;
            assert_eq!(client.reply().await.is_some(), count < 16);
            open.push(client);
        }
        drop(open);
        until(|| server.server.diagnostics.connections_open() == 0).await;
    }
    assert!(
        server
            .slow_lines
            .lock()
            .concat()
            .contains("--connections-max")
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_message_does_not_hold_its_memory_through_a_long_wait() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let hello = client.command(&doc! {"hello": 1, "$db": "admin"}).await;
    let watch =
        doc! {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}, "$db": "test"};
    let opened = client.command(&watch).await;
    let cursor = opened.get_document("cursor").expect("a cursor").get("id");
    for mut command in [
        doc! {"hello": 1, "topologyVersion": hello.get("topologyVersion"), "maxAwaitTimeMS": 600_000},
        doc! {"getMore": cursor, "collection": "c", "maxTimeMS": 600_000},
    ] {
        command.extend(doc! {"comment": "x".repeat(MIB), "$db": "test"});
        let reply = timeout(WAIT_TIMEOUT, client.command(&command)).await;
        let reply = reply.expect("the wait ends early");
        assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
        until(|| server.server.budget.taken() == 0).await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_small_rows_arrive_in_order_with_and_without_transfer_memory() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let sizes = [40_000, 10, 3 * MIB, 3 * MIB, 20_000, 3 * MIB, 70_000, 10];
    let documents = Vec::from_iter((0..).zip(sizes).map(|(id, bytes)| document(id, bytes)));
    let insert = doc! {"insert": "c", "documents": documents.clone(), "$db": "test"};
    assert_eq!(client.command(&insert).await.get_i32("n").ok(), Some(8));
    let all = doc! {"find": "c", "singleBatch": true, "$db": "test"};
    assert!(
        batch(&client.command(&all).await)
            .into_iter()
            .eq(&documents)
    );
    let packed =
        super::compression::compressed_command(&mut client, Compressor::Snappy, &all).await;
    assert!(
        batch(&packed.expect("a reply").1)
            .into_iter()
            .eq(&documents)
    );

    until(|| server.server.budget.taken() == 0).await;
    let _taken = shrink_transfer_pool(&server, MIB);
    assert!(
        batch(&client.command(&all).await)
            .into_iter()
            .eq(&documents)
    );
    server.stop().await;
}
