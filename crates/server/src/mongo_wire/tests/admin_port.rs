//! The admin port. `tests/metrics.txt` lists the names and types of all metrics, because dashboards
//! rely on them. Set `CSTORE_ACCEPT=1` to update the list, and review the diff.

use std::collections::BTreeSet;
use std::path::Path;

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

/// `NAME KIND` of each metric, in order. Every sample must belong to the preceding `# TYPE` line.
fn described(metrics: &str) -> String {
    let mut list = String::new();
    let mut names = BTreeSet::new();
    let mut last = "";
    for line in metrics.lines() {
        if let Some(metric) = line.strip_prefix("# TYPE ") {
            last = metric.split(' ').next().expect("a name");
            assert!(names.insert(last), "{last} is described twice");
            list.push_str(&format!("{metric}\n"));
        } else if !line.starts_with('#') {
            let (sample, value) = line.rsplit_once(' ').expect("a value");
            assert!(sample.starts_with(last), "{line} after {last}");
            assert!(value.parse::<f64>().is_ok(), "{line}");
        }
    }
    list
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_keep_their_names_and_kinds() {
    let server = TestServer::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(admin_http::serve(
        server.server.diagnostics.clone(),
        listener,
    ));
    let ready = get(&address, "/health/ready").await;
    assert!(ready.starts_with("HTTP/1.1 200 OK"), "{ready}");
    let response = get(&address, "/metrics").await;
    let (_, metrics) = response.split_once("\r\n\r\n").expect("a head and a body");
    let list = described(metrics);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/mongo_wire/tests/metrics.txt");
    if std::env::var_os("CSTORE_ACCEPT").is_some() {
        std::fs::write(&path, &list).expect("writable");
    } else {
        let expected = std::fs::read_to_string(&path).expect("the list");
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
        let (now, before) = (lines(&list), lines(&expected));
        let gone: Vec<_> = before.difference(&now).collect();
        let new: Vec<_> = now.difference(&before).collect();
        assert_eq!(list, expected, "gone: {gone:?}, new: {new:?}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_can_ask_for_a_token_and_health_never_does() {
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
