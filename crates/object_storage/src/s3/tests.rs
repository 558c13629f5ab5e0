use std::net::TcpListener;

use super::*;
use crate::settings::Credentials;

/// A store whose endpoint accepts connections and never answers.
fn frozen_store() -> (S3Store, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    let mut settings = Settings {
        credentials: Credentials::Static {
            key_id: "id".into(),
            secret: "secret".into(),
            token: None,
        },
        region: "us-east-1".into(),
        endpoint: Some(endpoint.parse().expect("a URL")),
        sts_endpoint: None,
        ca_bundle: None,
        requests: Default::default(),
    };
    settings.requests.retry_period = Some(Duration::ZERO);
    let store = S3Store::with_stall_timeout(
        "bucket",
        "",
        settings,
        Box::new(|| None),
        Duration::from_millis(50),
    );
    (store.expect("valid settings"), listener)
}

#[test]
fn a_store_that_never_answers_times_out() {
    let (store, _listener) = frozen_store();
    let message = store
        .create("a", vec![0; 100])
        .expect_err("frozen")
        .to_string();
    assert!(
        message.starts_with("cannot write s3://bucket/a: http://127.0.0.1:"),
        "{message}"
    );
    assert!(message.ends_with(": no response for 50ms"), "{message}");
}

#[test]
fn a_store_can_be_used_and_dropped_inside_another_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime").block_on(async {
        let (store, _listener) = frozen_store();
        assert!(matches!(
            store.create("a", Vec::new()),
            Err(Error::Failed { .. })
        ));
    });
}

/// Only classifies the addresses; it makes no request.
#[test]
fn loopback_and_link_local_hosts_bypass_the_proxy() {
    let is_local = |host| transport::is_local(&format!("http://{host}/").parse().expect("a URL"));
    for host in [
        "localhost",
        "127.0.0.2:80",
        "[::1]",
        "[::ffff:127.0.0.1]",
        "169.254.0.1",
        "[fe80::1]",
        "[fd00:ec2::1]",
    ] {
        assert!(is_local(host), "{host}");
    }
    for host in [
        "store.example",
        "localhost.example",
        "10.0.0.1",
        "[fd00::1]",
    ] {
        assert!(!is_local(host), "{host}");
    }
}
