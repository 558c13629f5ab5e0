//! The admin port. `reference.rs` checks the names and types of its metrics.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::harness::TestServer;
use crate::admin_http;

/// The whole response to `GET path`.
async fn get(address: &str, path: &str) -> String {
    get_with(address, path, "").await
}

/// Like `get`, with additional request headers.
pub(super) async fn get_with(address: &str, path: &str, head: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{head}\r\n");
    let sent = stream.write_all(request.as_bytes()).await;
    sent.expect("sent");
    let mut response = String::new();
    let received = stream.read_to_string(&mut response).await;
    received.expect("a response in UTF-8");
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_can_require_a_token_but_health_probes_never_do() {
    let ask = |settings: &mut crate::Settings| settings.admin_token = Some("secret".to_owned());
    let server = TestServer::start_with(ask).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(admin_http::serve(
        server.server.diagnostics.clone(),
        listener,
    ));
    for (head, status) in [
        ("", "401"),
        ("Authorization: Bearer wrong\r\n", "401"),
        ("Authorization: Bearer secret\r\n", "200"),
        ("authorization: Bearer secret\r\n", "200"),
    ] {
        let response = get_with(&address, "/metrics", head).await;
        assert_eq!(response.split(' ').nth(1), Some(status), "{head}");
    }
    assert!(get(&address, "/health/live").await.contains("200 OK"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_do_not_delay_a_health_probe() {
    let server = TestServer::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(admin_http::serve(
        server.server.diagnostics.clone(),
        listener,
    ));
    let mut idle = Vec::new();
    // The last round exceeds the connection limit.
    for round in 0..3 {
        for _ in 0..100 {
            idle.push(TcpStream::connect(&address).await.expect("it listens"));
        }
        assert!(get(&address, "/health/live").await.contains("200 OK"));
        // The probe did not wait for this round's connections to time out.
        let first = &mut idle[round * 100];
        first
            .write_all(b"GET /health/live HTTP/1.1\r\n\r\n")
            .await
            .expect("still open");
        assert_eq!(first.read_u8().await.ok(), Some(b'H'));
    }
    server.stop().await;
}
