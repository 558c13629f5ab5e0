//! Compression between transports, and with peers of releases that do not support it.

use bytes::BytesMut;
use splitmix::Random;

use super::*;
use crate::compression::Compressor;
use crate::connection::{Channel, FrameReader};
use crate::frame::{BODY_BYTES_MAX, Kind};
use crate::wire::Purpose;

fn member(id: u64, compression: Compression) -> Node {
    let listener = bind("127.0.0.1:0").expect("a free port");
    start(Config {
        compression,
        ..config(listener, 1, id)
    })
}

fn connect(from: &Node, to: &PeerAddress) {
    from.set_peer(2, to);
    from.wait_for_health(2, "connected", |health| health.connected);
}

/// About 4 KB of JSON, with random numbers and a small vocabulary.
fn order(random: &mut Random) -> Vec<u8> {
    let products = ["desk lamp", "notebook", "USB cable", "kettle", "backpack"];
    let mut text = format!(r#"{{"_id":"{:016x}","items":["#, random.next());
    while text.len() < 4000 {
        text += &format!(
            r#"{{"sku":"SKU-{:06}","name":"{}","quantity":{},"price":{}.{:02},"currency":"EUR"}},"#,
            random.below(1_000_000),
            products[random.index(products.len())],
            random.below(9) + 1,
            random.below(500),
            random.below(100),
        );
    }
    text.into_bytes()
}

fn noise(random: &mut Random) -> Vec<u8> {
    let words = (0..512).map(|_| random.next());
    words.flat_map(u64::to_le_bytes).collect()
}

/// Sends each payload once the previous one has arrived, so that none share a frame.
fn replicate_singly(from: &Node, to: &Node, payloads: impl Iterator<Item = Vec<u8>>) -> PeerHealth {
    for payload in payloads {
        let envelope = append_of(1, 2, payload);
        from.transport.send(GROUP, vec![envelope.clone()]);
        to.recorder.wait_for("the append", |seen| {
            (seen.envelopes.last() == Some(&envelope)).then_some(())
        });
    }
    let count = to.recorder.seen.lock().envelopes.len() as u64;
    from.wait_for_health(2, "the counters", |health| health.messages_sent == count)
}

fn reader_of(stream: TcpStream) -> (Channel, FrameReader) {
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("set");
    let channel = Channel::plain(stream);
    let reader = FrameReader::new(channel.clone(), BytesMut::new(), BODY_BYTES_MAX);
    (channel, reader)
}

#[test]
fn single_documents_compress_to_less_than_a_quarter() {
    let [plain, compressed] = [Compression::Never, Compression::Always].map(|compression| {
        // The receiver's own setting does not matter.
        let (a, b) = (member(1, compression), member(2, Compression::Never));
        connect(&a, &b.address);
        let mut random = Random::new(1);
        replicate_singly(&a, &b, (0..50).map(|_| order(&mut random)))
    });
    assert_eq!(plain.compression_input_bytes, 0);
    assert!(
        compressed.bytes_sent < plain.bytes_sent / 4,
        "{compressed:?}"
    );
    assert!(compressed.compression_input_bytes > 50 * 4000);
    assert!((1..compressed.bytes_sent).contains(&compressed.compression_output_bytes));
}

#[test]
fn auto_compresses_on_a_high_latency_link() {
    let (a, b) = (member(1, Compression::Auto), member(2, Compression::Auto));
    let link = links::Link::with_delay(&b.address, Duration::from_millis(2));
    connect(&a, &link.address);
    a.wait_for_health(2, "a ping", |health| health.round_trip.is_some());
    let health = replicate_singly(&a, &b, [order(&mut Random::new(1))].into_iter());
    assert!(health.compression_input_bytes > 4000);
}

#[test]
fn incompressible_data_pauses_the_stream_and_compressible_data_resumes_it() {
    let (a, b) = (member(1, Compression::Always), member(2, Compression::Auto));
    connect(&a, &b.address);
    let mut random = Random::new(1);
    let paused = replicate_singly(&a, &b, (0..250).map(|_| noise(&mut random)));
    assert!(paused.compression_input_bytes < paused.bytes_sent / 3);
    let resumed = replicate_singly(&a, &b, (0..150).map(|_| order(&mut random)));
    assert!(resumed.compression_input_bytes > paused.compression_input_bytes + 50 * 4000);
}

#[test]
fn a_new_connection_starts_a_new_stream() {
    let (a, b) = (member(1, Compression::Always), member(2, Compression::Auto));
    let link = links::Link::with_delay(&b.address, Duration::ZERO);
    connect(&a, &link.address);
    let document = order(&mut Random::new(1));
    let before = replicate_singly(&a, &b, [document.clone()].into_iter());
    link.reset_connections();
    a.recorder.wait_for("both resets", |seen| {
        (seen.disconnected.len() >= 2).then_some(())
    });
    a.wait_for_health(2, "reconnected", |health| health.connected);
    let after = replicate_singly(&a, &b, [document.repeat(2)].into_iter());
    assert!(after.compression_input_bytes > before.compression_input_bytes);
}

#[test]
fn an_older_acceptor_receives_uncompressed_appends() {
    let listener = bind("127.0.0.1:0").expect("a free port");
    let a = member(1, Compression::Always);
    a.set_peer(
        2,
        &PeerAddress(listener.local_addr().expect("bound").to_string()),
    );
    let mut readers = BTreeMap::new();
    for stream in listener.incoming().take(2) {
        let (channel, mut reader) = reader_of(stream.expect("accepts"));
        let hello = reader.next().expect("a hello").body;
        let hello: wire::Hello = codec::decode_body(Kind::Hello, hello).expect("valid");
        let reply = wire::HelloReply {
            cluster_id: hello.cluster_id.clone(),
            node_id: 2,
            version: 2,
            ..Default::default()
        };
        handshake::send(&channel, Kind::HelloReply, &reply).expect("sent");
        readers.insert(hello.purpose(), reader);
    }
    a.wait_for_health(2, "connected", |health| health.connected);
    let appends = readers.get_mut(&Purpose::Bulk).expect("dialed");
    // The small append is written directly, and the large one goes through the writer thread.
    for bytes in [4000, 100_000] {
        a.transport.send(GROUP, vec![append(1, 2, bytes)]);
        let frame = appends.next().expect("a frame");
        assert_eq!(frame.kind, Kind::Messages);
        assert!(codec::decode_messages(frame.body) == Ok(vec![append(1, 2, bytes)]));
    }
}

/// Opens an append connection to member 2 as member 1.
fn dial_appends(to: &Node) -> (Channel, FrameReader) {
    let (channel, mut reader) = reader_of(TcpStream::connect(&to.address.0).expect("listens"));
    let hello = wire::Hello {
        cluster_id: vec![1; 16].into(),
        node_id: 1,
        version_min: 2,
        version_max: 2,
        expected_node_id: 2,
        purpose: Purpose::Bulk.into(),
        ..Default::default()
    };
    handshake::send(&channel, Kind::Hello, &hello).expect("sent");
    assert_eq!(reader.next().expect("a reply").kind, Kind::HelloReply);
    (channel, reader)
}

#[test]
fn a_corrupt_stream_closes_the_connection() {
    let b = member(2, Compression::Auto);
    let (channel, _reader) = dial_appends(&b);
    let mut buffer = Vec::new();
    frame::encode(&mut buffer, Kind::Compressed, GROUP, |body| {
        body.extend_from_slice(b"\x04\x10\0\0\0not Zstandard");
    });
    channel.write_all(&buffer).expect("sent");
    b.recorder
        .wait_for("the end", |seen| seen.disconnected.first().copied());
    assert!(b.recorder.seen.lock().envelopes.is_empty());
}

#[test]
fn frames_of_one_read_are_not_all_expanded_at_once() {
    let b = member(2, Compression::Auto);
    let (channel, _reader) = dial_appends(&b);
    let (mut compressor, mut body, mut buffer) = (Compressor::default(), Vec::new(), Vec::new());
    codec::encode_messages(&mut body, vec![append(1, 2, frame::BATCH_BYTES_TARGET)]);
    for _ in 0..4 {
        let encoded = compressor.encode(&mut buffer, Kind::Messages, GROUP, &body);
        encoded.expect("compresses");
    }
    channel.write_all(&buffer).expect("sent");
    let deliveries = b.recorder.wait_for("all four", |seen| {
        (seen.envelopes.len() == 4).then_some(seen.deliveries)
    });
    assert_eq!(deliveries, 4);
}

#[test]
fn a_large_reply_is_compressed_if_both_ends_agree() {
    let body = order(&mut Random::new(1)).repeat(5);
    let reversed: Vec<u8> = body.iter().rev().copied().collect();
    for (compression, accepts_compression, expected) in [
        (Compression::Auto, true, Kind::Compressed),
        (Compression::Auto, false, Kind::Reply),
        (Compression::Never, true, Kind::Reply),
    ] {
        let b = member(2, compression);
        let (channel, mut reader) = reader_of(TcpStream::connect(&b.address.0).expect("listens"));
        let request = wire::Request {
            kind: 1,
            body: body.clone().into(),
            accepts_compression,
        };
        handshake::send(&channel, Kind::Request, &request).expect("sent");
        assert_eq!(reader.next().expect("a reply").kind, expected);
        let reply = peer_request(&Security::default(), &b.address, 1, &body, TEST_TIMEOUT);
        assert!(reply.expect("answered") == reversed);
    }
}
