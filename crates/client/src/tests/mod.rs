//! Tests of the client against a scripted mock server.

use std::io::Write;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};
use wire_protocol::frame;

use super::stream::Stream;
use super::*;

mod addresses;
mod guarded_server;
mod hung_members;
mod logins;
mod other_servers;
mod uri_options;

pub(crate) use guarded_server::{Certificates, GuardedServer};

/// Answers every command on every connection with `answer(command)`; `None` closes the connection.
fn serve(
    answer: impl Fn(&RawDocument) -> Option<RawDocumentBuf> + Send + Sync + 'static,
) -> String {
    let answer = Arc::new(answer);
    serve_each(None, move || {
        let answer = answer.clone();
        move |command: &RawDocument| answer(command)
    })
}

/// Like `serve`, but creates a new `answer` for each connection, and uses TLS if `certificates` is
/// given.
fn serve_each<A: FnMut(&RawDocument) -> Option<RawDocumentBuf> + Send + 'static>(
    certificates: Option<Arc<tls::Loaded>>,
    new_answer: impl Fn() -> A + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
    let address = listener.local_addr().expect("has one").to_string();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut answer = new_answer();
            let encryption = certificates.as_deref().map(Encryption::accept);
            std::thread::spawn(move || {
                // The handshake fails if the client rejects the certificate.
                if let Ok(stream) = Stream::new(socket, encryption, Duration::MAX) {
                    converse(stream, &mut answer);
                }
            });
        }
    });
    address
}

fn converse(mut stream: Stream, answer: &mut dyn FnMut(&RawDocument) -> Option<RawDocumentBuf>) {
    let mut request = Vec::new();
    while frame::read_message(&mut stream, &mut request).is_ok() {
        let (header, body) = frame::parse_reply(&request).expect("an OP_MSG");
        let Some(reply) = answer(RawDocument::from_bytes(body).expect("sound")) else {
            return;
        };
        let mut buffer = Vec::new();
        frame::write_message(&mut buffer, 1, header.request_id, 0, reply.as_bytes());
        if stream.write_all(&buffer).is_err() {
            return;
        }
    }
}

/// The connection settings for a connection string.
pub(crate) fn access(connection_string: &str, patience: Duration) -> Access {
    let uri: ConnectionString = connection_string.parse().expect("sound");
    let nobody = |user: &str| panic!("no password for {user}");
    Access::new::<tls::TlsError>(&uri, patience, nobody).expect("readable certificates")
}

fn client_with(address: &str, patience: Duration) -> Client {
    let connection_string = format!("mongodb://{address}/test?replicaSet=cstore");
    Client::new(&access(&connection_string, patience))
}

fn client(address: &str) -> Client {
    client_with(address, Duration::from_secs(5))
}

#[test]
fn commands_follow_the_primary_that_a_member_names() {
    let primary = serve(|command| {
        Some(match command.get_i32("hello") {
            Ok(_) => rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 },
            Err(_) => rawdoc! { "n": 1, "db": command.get_str("$db").expect("sent"), "ok": 1.0 },
        })
    });
    let named = primary.clone();
    let secondary = serve(move |_| {
        Some(
            rawdoc! { "isWritablePrimary": false, "setName": "cstore", "hosts": [named.clone()], "primary": named.clone(), "ok": 1.0 },
        )
    });
    let reply = client(&secondary)
        .run("shop", &rawdoc! { "count": "c" })
        .expect("answered");
    assert_eq!(reply.get_str("db").expect("given"), "shop");
}

#[test]
fn an_arbiter_is_the_last_choice_for_diagnostics_and_gets_no_login() {
    let arbiter_beside = |listed: String| {
        serve(move |command| {
            assert!(command.get_i32("hello").is_ok(), "{command:?}");
            Some(rawdoc! { "arbiterOnly": true, "hosts": [listed.clone()], "ok": 1.0 })
        })
    };
    let chosen = |uri: String| {
        let client = Client::new(&access(&uri, Duration::from_secs(5)));
        client
            .any_member()
            .expect("one answers")
            .address()
            .to_owned()
    };
    let secondary = serve(|_| Some(rawdoc! { "secondary": true, "ok": 1.0 }));
    let arbiter = arbiter_beside(secondary.clone());
    assert_eq!(chosen(format!("mongodb://{arbiter}")), secondary);
    assert_eq!(
        chosen(format!("mongodb://{arbiter}/?directConnection=true")),
        arbiter
    );
    let alone = arbiter_beside(serve(|_| None));
    assert_eq!(chosen(format!("mongodb://{alone}")), alone);
    let with_login = format!("mongodb://user:password@{alone}");
    let failed = Client::new(&access(&with_login, Duration::from_secs(5))).any_member();
    assert!(matches!(failed, Err(ClientError::Network { .. })));
    assert_eq!(
        chosen(format!("{with_login}/?directConnection=true")),
        alone
    );
}

#[test]
fn a_write_keeps_its_txn_number_across_network_and_not_primary_retries() {
    let calls = std::sync::Mutex::new(Vec::new());
    let address = serve(move |command| {
        if command.get_i32("hello").is_ok() {
            return Some(rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 });
        }
        let mut calls = calls.lock().expect("no panics");
        calls.push((
            command.get_i64("txnNumber").expect("sent"),
            command.get_document("lsid").expect("sent").to_owned(),
        ));
        match calls.len() {
            1 => None,
            2 => Some(
                rawdoc! { "ok": 0.0, "code": 10107, "errmsg": "not primary", "errorLabels": ["RetryableWriteError"] },
            ),
            _ => {
                assert!(calls.iter().all(|call| *call == calls[0]));
                Some(rawdoc! { "n": 1, "ok": 1.0 })
            }
        }
    });
    let documents = [rawdoc! { "_id": 1 }];
    let reply = client(&address)
        .write(
            "d",
            &rawdoc! { "insert": "c" },
            Some(("documents", &documents)),
        )
        .expect("done");
    assert_eq!(integer(&reply, "n"), Some(1));
}

#[test]
fn overload_is_retried_on_the_same_connection_unless_it_ends_a_transaction() {
    for (label, is_retried) in [
        ("RetryableError", true),
        ("TransientTransactionError", false),
    ] {
        let address = serve_each(None, move || {
            let mut rejection = Some(rawdoc! { "ok": 0.0, "code": 262, "errorLabels": [label] });
            move |_: &RawDocument| rejection.take().or_else(|| Some(rawdoc! { "ok": 1.0 }))
        });
        let timeout = Duration::from_secs(60);
        let mut connection = Connection::open(&address, None, timeout, timeout).expect("connects");
        let outcome = connection.run("d", rawdoc! { "find": "c" });
        assert_eq!(outcome.is_ok(), is_retried, "{label}");
    }
}

#[test]
fn a_retry_does_not_report_the_effect_of_the_first_attempt_as_a_failure() {
    const EXISTS: i32 = 51003;
    // The first attempt fails with the code `first`, or loses its reply if that is `None`. The
    // retry fails because the user exists.
    let create = |first: Option<i32>| {
        let first = std::sync::Mutex::new(Some(first));
        let address = serve(move |command| {
            if command.get_i32("hello").is_ok() {
                return Some(rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 });
            }
            let code = first
                .lock()
                .expect("no panics")
                .take()
                .unwrap_or(Some(EXISTS))?;
            Some(rawdoc! { "ok": 0.0, "code": code, "errmsg": "failed" })
        });
        let created = client(&address).run_once("admin", &rawdoc! { "createUser": "a" }, EXISTS);
        created.map_err(|error| error.to_string())
    };
    assert_eq!(create(Some(11602)), Ok(()));
    for (first, is_uncertain) in [(Some(EXISTS), false), (Some(10107), false), (None, true)] {
        let error = create(first).expect_err("the user may have existed before");
        assert!(error.contains("51003"), "{error}");
        assert_eq!(
            error.contains("may have succeeded"),
            is_uncertain,
            "{error}"
        );
    }
}

#[test]
fn non_retryable_errors_are_not_retried() {
    let address = serve(|command| {
        Some(match command.get_i32("hello") {
            Ok(_) => rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 },
            Err(_) => rawdoc! { "ok": 0.0, "code": 59, "errmsg": "no such command: 'x'" },
        })
    });
    let error = client(&address)
        .run("d", &rawdoc! { "x": 1 })
        .expect_err("fails");
    assert!(
        error.to_string().contains("no such command: 'x' (code 59)"),
        "{error}"
    );
}

#[test]
fn a_refused_connection_is_reported_with_its_address() {
    let nobody = loopback_ports::reserve_address();
    let error = client_with(&nobody, Duration::ZERO)
        .run("d", &rawdoc! { "ping": 1 })
        .expect_err("nobody");
    let text = error.to_string();
    assert!(
        text.contains(&nobody) && text.contains("connection refused"),
        "{text}"
    );
}

#[test]
fn an_http_reply_is_a_protocol_error() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
    let address = listener.local_addr().expect("has one").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
        }
    });
    let error = Connection::open(
        &address,
        None,
        Duration::from_secs(1),
        Duration::from_secs(1),
    )
    .and_then(|mut connection| connection.hello())
    .expect_err("not MongoDB");
    assert!(matches!(error, ClientError::Protocol { .. }), "{error}");
}

#[test]
fn a_member_of_another_replica_set_is_not_used() {
    let address =
        serve(|_| Some(rawdoc! { "isWritablePrimary": true, "setName": "other", "ok": 1.0 }));
    let error = client_with(&address, Duration::ZERO)
        .run("d", &rawdoc! { "ping": 1 })
        .expect_err("not ours");
    assert!(
        error
            .to_string()
            .contains("replica set \"other\", not \"cstore\""),
        "{error}"
    );
}

#[test]
fn a_secondary_of_another_replica_set_serves_only_diagnostics() {
    for (name, is_used) in [("cstore", true), ("other", false)] {
        let hello = rawdoc! { "secondary": true, "setName": name, "ok": 1.0 };
        let address = serve(move |_| Some(hello.clone()));
        let client = client(&address);
        assert_eq!(client.secondary().expect("no login").is_some(), is_used);
        assert!(client.any_member().is_ok());
        let limit = Duration::from_secs(5);
        let access = access("mongodb://127.0.0.1/?replicaSet=cstore", limit);
        assert_eq!(access.enter(&address, limit, limit).is_ok(), is_used);
    }
}

#[test]
fn reads_go_to_the_member_that_the_connection_string_prefers() {
    let member = |role: &str, zone: &str, seconds: i64, hosts: &[&str]| {
        let written = bson::DateTime::from_millis(seconds * 1000);
        let hello = bson::doc! {
            role: true, "tags": { "zone": zone, "disk": "ssd" }, "passives": hosts,
            "lastWrite": { "lastWriteDate": written }, "setName": "cstore", "ok": 1.0,
        };
        serve(move |_| RawDocumentBuf::try_from(&hello).ok())
    };
    let stale = member("secondary", "b", 0, &[]);
    let fresh = member("secondary", "c", 99, &[]);
    let primary = member("isWritablePrimary", "a", 100, &[&stale, &fresh]);
    for (options, avoided, expected) in [
        ("secondary", None, Some(&stale)),
        ("secondary", Some(&*stale), Some(&fresh)),
        ("secondary&TAGS=zone:b", Some(&*stale), Some(&stale)),
        ("secondary&maxStalenessSeconds=90", None, Some(&fresh)),
        ("secondary&TAGS=disk:ssd,zone:c", None, Some(&fresh)),
        (
            "secondary&TAGS=zone:x&TAGS=zone:c&TAGS=",
            None,
            Some(&fresh),
        ),
        ("secondary&TAGS=zone:a", None, None),
        ("secondary&directConnection=true", None, Some(&primary)),
        ("secondaryPreferred&TAGS=zone:x", None, Some(&primary)),
        ("primaryPreferred&TAGS=zone:c", None, Some(&primary)),
        ("nearest&TAGS=zone:a", None, Some(&primary)),
    ] {
        let options = options.replace("TAGS", "readPreferenceTags");
        let uri = format!("mongodb://{primary}/?readPreference={options}");
        let access = access(&uri, Duration::ZERO);
        let preference = access
            .reads
            .resolve(None, ReadMode::Primary)
            .expect("valid");
        match Client::new(&access).select(&preference, avoided) {
            Ok(found) => assert_eq!(Some(&found.address().to_owned()), expected, "{options}"),
            Err(error) => assert!(expected.is_none() && error.to_string().contains(&options)),
        }
    }
}

#[test]
fn only_a_retryable_write_is_repeated_after_a_reply_timeout() {
    for is_write in [false, true] {
        let (_release, held) = std::sync::mpsc::channel::<()>();
        let held = parking_lot::Mutex::new(Some(held));
        let address = serve(move |command| {
            if command.get_i32("hello").is_err() {
                // The first attempt is not answered until the test ends.
                let first = held.lock().take();
                if let Some(first) = first {
                    first.recv().ok();
                }
            }
            Some(rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 })
        });
        let mut client = client_with(&address, Duration::from_millis(500))
            .with_reply_timeout(Duration::from_secs(1));
        let outcome = if is_write {
            client.write("d", &rawdoc! { "insert": "c" }, None)
        } else {
            client.run("d", &rawdoc! { "drop": "c" })
        };
        assert_eq!(outcome.is_ok(), is_write);
    }
}
