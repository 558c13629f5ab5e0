use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;
use crate::settings::Credentials;

/// A store whose endpoint accepts connections and never answers.
fn frozen_store() -> (S3Store, TcpListener) {
    local_store(Duration::ZERO, Duration::from_millis(50))
}

fn local_store(retry_period: Duration, stall_timeout: Duration) -> (S3Store, TcpListener) {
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
    settings.requests.retry_period = Some(retry_period);
    let store =
        S3Store::with_stall_timeout("bucket", "", settings, Box::new(|| None), stall_timeout);
    (store.expect("valid settings"), listener)
}

/// Serves an empty bucket, in which the first PUT of the key `a` fails. A rival's intent is in the
/// next listing only. Reports each PUT of the key, with the numbers of listings and intents.
fn fail_first_put(listener: &TcpListener, puts: &std::sync::mpsc::Sender<(u32, usize)>) {
    let (mut intents, mut listings, mut has_failed) = (BTreeSet::new(), 0, false);
    for stream in listener.incoming().flatten() {
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        reader
            .read_exact(&mut vec![0; length.unwrap_or(0)])
            .expect("a body");
        let words: Vec<_> = head[0].split(' ').collect();
        let (status, body) = match (words[0], words[1].trim_start_matches("/bucket/")) {
            ("PUT", "a") => {
                puts.send((listings, intents.len())).expect("awaited");
                if std::mem::replace(&mut has_failed, true) {
                    (200, String::new())
                } else {
                    (409, "<Code>OperationAborted</Code>".to_owned())
                }
            }
            ("HEAD", _) => (404, String::new()),
            ("GET", "a") => (404, "<Code>NoSuchKey</Code>".to_owned()),
            ("PUT", key) => {
                intents.insert(key.to_owned());
                (200, String::new())
            }
            ("DELETE", key) => {
                intents.remove(key);
                (204, String::new())
            }
            _ => {
                listings += 1;
                let rival = (listings == 2).then(|| format!("{}-a/rival", key::RESERVED_PREFIX));
                let rest = "<Size>6</Size><LastModified>2020-01-01T00:00:00Z</LastModified>";
                let entry = |key| format!("<Contents><Key>{key}</Key>{rest}</Contents>");
                let all: String = intents.iter().chain(&rival).map(entry).collect();
                (200, format!("<ListBucketResult>{all}</ListBucketResult>"))
            }
        };
        let head = format!("HTTP/1.1 {status} X\r\netag: 1\r\nconnection: close\r\n");
        let reply = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
        (&stream).write_all(reply.as_bytes()).ok();
    }
}

#[test]
fn a_patient_writer_repeats_a_failed_put_despite_its_own_intent_but_yields_to_a_rival() {
    let minute = Duration::from_secs(60);
    for (period, created, expected) in [
        (Duration::ZERO, None, vec![(1, 1)]),
        (minute, Some(true), vec![(1, 1), (3, 2)]),
    ] {
        let (store, listener) = local_store(period, minute);
        store
            .support
            .has_conditional_put
            .set(false)
            .expect("unknown");
        let (sender, puts) = std::sync::mpsc::channel();
        std::thread::spawn(move || fail_first_put(&listener, &sender));
        assert_eq!(store.create("a", vec![1]).ok(), created);
        assert_eq!(puts.try_iter().collect::<Vec<_>>(), expected);
    }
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
