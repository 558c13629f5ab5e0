//! Authentication tests, against a mock server with one user.

use std::time::Duration;

use bson::rawdoc;

use wire_protocol::scram::Mechanism;

use super::super::role_advice::role_for;
use super::super::{Client, ClientError};
use super::{Certificates, GuardedServer, access};

fn client(login: &str, address: &str) -> Client {
    // The timeout is so long that the test hangs if the client wrongly retries an authentication
    // failure.
    let patience = Duration::from_secs(600);
    Client::new(&access(&format!("mongodb://{login}{address}"), patience))
}

#[test]
fn a_user_authenticates_with_the_mechanism_that_the_server_offers() {
    for mechanism in [Mechanism::Sha1, Mechanism::Sha256] {
        for wants_empty_exchange in [false, true] {
            let server = GuardedServer {
                wants_empty_exchange,
                ..GuardedServer::new(mechanism)
            };
            let mut client = client("app:a%20secret@", &server.start());
            let reply = client.run("shop", &rawdoc! { "count": "c" });
            assert!(reply.is_ok(), "{}: {reply:?}", mechanism.name());
        }
    }
}

#[test]
fn tls_connections_trust_only_the_cas_in_the_ca_file() {
    let files = Certificates::new();
    let address = GuardedServer {
        certificates: Some(files.of_server.clone()),
        ..GuardedServer::new(Mechanism::Sha256)
    }
    .start();
    let run = |login: &str, options: String| {
        let mut client = client(login, &format!("{address}/?{options}"));
        client.run("shop", &rawdoc! { "count": "c" })
    };
    let ca = format!("tlsCAFile={}", files.path("ca.pem"));
    run("app:a%20secret@", ca.clone()).expect("let in");
    let own = format!("tlsCertificateKeyFile={}", files.path("app.pem"));
    run("", format!("{ca}&{own}&authMechanism=MONGODB-X509")).expect("let in");
    let foreign = run(
        "app:a%20secret@",
        format!("tlsCAFile={}", files.path("other.pem")),
    );
    let text = foreign.expect_err("not trusted").to_string();
    assert!(text.contains("TLS connection to 127.0.0.1"), "{text}");
    assert!(text.contains("not signed by a trusted CA"), "{text}");
}

#[test]
fn later_connections_skip_mechanism_negotiation() {
    let server = GuardedServer::new(Mechanism::Sha256);
    let uri = format!("mongodb://app:a%20secret@{}", server.start());
    let access = access(&uri, Duration::from_secs(600));
    for _ in 0..2 {
        let mut client = Client::new(&access);
        client
            .run("shop", &rawdoc! { "count": "c" })
            .expect("let in");
    }
    let login = ["saslStart", "saslContinue", "count"];
    let expected = [&["hello", "isMaster"], &login[..], &["hello"], &login].concat();
    assert_eq!(*server.commands.lock(), expected);
}

#[test]
fn a_wrong_password_is_neither_retried_nor_shown_in_the_error() {
    let server = GuardedServer::new(Mechanism::Sha256);
    let address = server.start();
    for login in ["app:wrong@", "other:wrong@"] {
        let error = client(login, &address).run("shop", &rawdoc! { "count": "c" });
        let error = error.expect_err("not let in");
        assert!(matches!(error, ClientError::LogIn { .. }), "{error:?}");
        let (user, _) = login.split_once(':').expect("a password");
        let text = error.to_string();
        assert!(
            text.contains(&format!("authentication failed for {user}@admin")),
            "{text}"
        );
        assert!(
            !text.contains("wrong@") && !format!("{error:?}").contains("wrong@"),
            "{text}"
        );
    }
    assert!(!server.commands.lock().iter().any(|it| it == "count"));
}

#[test]
fn an_error_for_an_unauthenticated_client_explains_how_to_log_in() {
    let address = GuardedServer::new(Mechanism::Sha256).start();
    let error = client("", &address).run("shop", &rawdoc! { "find": "c" });
    let text = error.expect_err("nobody").to_string();
    assert!(
        text.contains("requires authentication. To authenticate, use --uri"),
        "{text}"
    );
}

#[test]
fn an_authorization_error_names_the_missing_role() {
    let address = GuardedServer::new(Mechanism::Sha256).start();
    let mut client = client("app:a%20secret@", &address);
    let error = client.run("admin", &rawdoc! { "cstoreBackup": 1 });
    let text = error.expect_err("not allowed").to_string();
    assert!(text.contains("app@admin lacks the role backup"), "{text}");
}

#[test]
fn a_suggested_role_includes_its_database() {
    let role = |command: &bson::RawDocument, database: &str| role_for(command, database);
    let insert = rawdoc! { "insert": "c", "bypassDocumentValidation": false };
    assert_eq!(role(&insert, "shop").as_deref(), Some("readWrite@shop"));
    let bypass = rawdoc! { "insert": "c", "bypassDocumentValidation": true };
    assert_eq!(role(&bypass, "shop").as_deref(), Some("dbOwner@shop"));
    // No role is suggested for inserts into an internal database.
    assert_eq!(role(&insert, "admin"), None);
}
