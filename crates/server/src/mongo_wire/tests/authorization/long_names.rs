//! The server limits the size of the names and login messages that it keeps after a command ends.

use std::sync::Arc;

use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};

use super::{Fixture, assert_ok, code, create_user};

const LONG_BYTES: usize = 300_000;

fn first_message(user: &str, nonce: &str) -> Document {
    let payload = Binary {
        subtype: BinarySubtype::Generic,
        bytes: format!("n,,n={user},r={nonce}").into_bytes(),
    };
    doc! {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": payload}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diagnostics_keep_only_the_start_of_a_long_name() {
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let file = Arc::new(
        crate::LogFile::open(log.path(), crate::Rotation::Reopen).expect("the file exists"),
    );
    let mut fixture = Fixture::start_with(|settings| {
        settings.audit_log = Some(file);
        settings.slow_ms = 0;
    })
    .await;
    fixture.set_roles("readWrite@shop").await;
    let long = "€".repeat(LONG_BYTES / 3);
    let namespaces = [doc! {"ns": format!("shop.{long}")}];
    let operations = [doc! {"insert": 0, "document": {}}];
    for command in [
        doc! {"ping": &long, "$db": "admin"},
        doc! {"ping": 1, "$db": &long},
        doc! {"find": &long, "$db": "shop"},
        doc! {"find": &long, "$db": "other"},
        doc! {"getMore": 1_i64, "collection": &long, "$db": "shop"},
        doc! {"explain": {"count": &long}, "$db": "shop"},
        doc! {"bulkWrite": 1, "ops": &operations[..], "nsInfo": &namespaces[..], "$db": "admin"},
        doc! {"createUser": &long, "$db": "shop"},
        doc! {"hello": 1, "client": {"application": {"name": &long}}, "$db": "admin"},
        doc! {"find": "c", "$db": "shop"},
    ] {
        fixture.tester.command(&command).await;
    }
    let top = fixture.root.command(&doc! {"top": 1, "$db": "admin"}).await;
    assert_ok(&top);
    assert!(top.to_string().len() < LONG_BYTES / 10);
    let slow_lines = fixture.server.slow_lines.lock().clone();
    let audit = std::fs::read_to_string(log.path()).expect("the audit log");
    assert!(slow_lines.iter().any(|line| line.contains('€')) && audit.contains('€'));
    for line in slow_lines.iter().map(String::as_str).chain(audit.lines()) {
        assert!(line.len() < LONG_BYTES / 10, "{line:.200}");
    }
    fixture.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_with_a_long_message_or_an_invalid_database_is_rejected() {
    let mut fixture = Fixture::start().await;
    assert_ok(&fixture.root.command(&create_user("a.b", &[])).await);
    let mut anonymous = fixture.server.connect().await;
    let long = "x".repeat(LONG_BYTES);
    for (expected, user, nonce, database) in [
        (0, "a.b", "nonce", "admin"),
        (18, "a.b", &*long, "admin"),
        (18, &*long, "nonce", "admin"),
        (73, "a.b", "nonce", &*long),
        // User `b` in database `admin.a` would have the same `_id` as user `a.b` in `admin`.
        (73, "b", "nonce", "admin.a"),
    ] {
        let mut start = first_message(user, nonce);
        start.insert("db", database);
        let hello = doc! {"hello": 1, "speculativeAuthenticate": &start, "$db": "admin"};
        let reply = anonymous.command(&hello).await;
        assert_eq!(reply.contains_key("speculativeAuthenticate"), expected == 0);
        start.insert("$db", database);
        assert_eq!(code(&anonymous.command(&start).await), expected);
    }
    fixture.server.stop().await;
}
