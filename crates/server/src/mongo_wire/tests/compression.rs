//! Compressor negotiation, the choice of a reply's compressor, and the limit on the decompression
//! ratio before authentication.

use bson::{Document, bson, doc};
use tokio::io::AsyncReadExt;
use wire_protocol::compression::{self, Compressor};
use wire_protocol::frame::{self, HEADER_BYTES, Header};

use super::harness::{TestClient, TestServer};

/// Returns the reply and its compressor; `None` if the server closes the connection.
pub(super) async fn compressed_command(
    client: &mut TestClient,
    compressor: Compressor,
    command: &Document,
) -> Option<(Compressor, Document)> {
    let (mut plain, mut request) = (Vec::new(), Vec::new());
    frame::write_message(&mut plain, 1, 0, 0, &command.to_vec().expect("BSON"));
    compression::compress(&mut request, compressor, &plain, 1, 0);
    client.send(&request).await;
    let mut reply = vec![0; HEADER_BYTES];
    client.stream.read_exact(&mut reply).await.ok()?;
    let header = Header::parse(&reply).expect("a header");
    assert_eq!(header.opcode, frame::OP_COMPRESSED);
    reply.resize(header.length, 0);
    let rest = client.stream.read_exact(&mut reply[HEADER_BYTES..]).await;
    rest.expect("a complete reply");
    compression::expand(header, &reply, &mut plain).expect("valid data");
    let body = frame::parse_message(&plain).expect("a message").body;
    let declared = compression::declared(header, &reply).expect("valid");
    Some((
        declared.compressor,
        Document::from_reader(body).expect("BSON"),
    ))
}

/// The expected values are MongoDB 8.0's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hello_lists_common_compressors_and_replies_follow_the_request() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for (asked, common) in [
        (
            bson!(["zlib", "zstd", "snappy"]),
            Some(bson!(["zlib", "zstd", "snappy"])),
        ),
        (bson!([]), None),
        (bson!(["noop", "lzma"]), None),
        (bson!(["noop", "zlib"]), Some(bson!(["zlib"]))),
    ] {
        let hello = doc! {"hello": 1, "compression": asked, "$db": "admin"};
        assert_eq!(client.command(&hello).await.remove("compression"), common);
    }
    // A reply uses the request's compressor, although the last `hello` negotiated only zlib.
    for compressor in Compressor::ALL {
        let ping = doc! {"ping": 1, "$db": "admin"};
        let reply = compressed_command(&mut client, compressor, &ping).await;
        let (used, reply) = reply.expect("a reply");
        assert_eq!((used, reply.get_f64("ok").ok()), (compressor, Some(1.0)));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_authenticated_clients_may_exceed_the_expansion_of_snappy() {
    let server = TestServer::start_with(|settings| settings.auth = true).await;
    let mut user = server.connect().await;
    user.command(&doc! {"createUser": "ann", "pwd": "secret", "roles": ["root"], "$db": "admin"})
        .await;
    user.log_in("ann", "secret").await;
    let ping = |bytes| doc! {"ping": 1, "comment": "x".repeat(bytes), "$db": "admin"};
    let (small, large) = (ping(10_000), ping(100_000));
    for compressor in Compressor::ALL {
        let mut anonymous = server.connect().await;
        assert!(
            compressed_command(&mut anonymous, compressor, &small)
                .await
                .is_some()
        );
        let reply = compressed_command(&mut anonymous, compressor, &large).await;
        assert_eq!(reply.is_some(), compressor == Compressor::Snappy);
        assert!(
            compressed_command(&mut user, compressor, &large)
                .await
                .is_some()
        );
    }
    server.stop().await;
}
