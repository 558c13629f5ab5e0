//! TLS clients, plaintext clients, and clients with untrusted certificates.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bson::{Document, doc};
use tempfile::TempDir;
use test_certificates::Authority;
use tls::{ClientOptions, ClientTls, Credentials, Encryption};
use wire_protocol::frame;

use super::admin_port::get_with;
use super::harness::TestServer;

struct Files {
    directory: TempDir,
    authority: Authority,
}

impl Files {
    fn new() -> Files {
        let authority = Authority::new("ca");
        let files = Files {
            directory: tempfile::tempdir().expect("a temporary directory"),
            authority,
        };
        files.write("ca.pem", &files.authority.pem());
        let own = files.authority.issue("CN=a,O=members", &["localhost"]);
        files.write("own.pem", &own);
        files
    }

    fn write(&self, name: &str, text: &str) -> std::path::PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }

    fn encryption(&self, is_required: bool) -> Encryption {
        let path = |name| self.directory.path().join(name);
        let tell = Arc::new(|_: &str| ());
        let credentials = Credentials::load(&path("own.pem"), &path("ca.pem"), tell);
        Encryption {
            credentials: Arc::new(credentials.expect("right")),
            is_required,
        }
    }

    /// Starts a server on which TLS is optional or required.
    async fn server(&self, is_required: bool) -> TestServer {
        let encryption = self.encryption(is_required);
        TestServer::start_with(|settings| settings.encryption = Some(encryption)).await
    }

    fn client(&self, certificate: Option<&str>) -> ClientTls {
        let options = ClientOptions {
            ca_file: Some(self.directory.path().join("ca.pem")),
            certificate_key_file: certificate.map(|text| self.write("client.pem", text)),
            ..ClientOptions::default()
        };
        ClientTls::load(&options).expect("right")
    }
}

/// Runs commands in order over one TLS connection.
async fn converse(
    address: &str,
    client: ClientTls,
    commands: Vec<Document>,
) -> Result<Vec<Document>, String> {
    let address = address.to_owned();
    let talk = move || {
        let socket = std::net::TcpStream::connect(address).expect("it listens");
        let mut stream = client
            .connect("localhost", socket)
            .map_err(|error| error.to_string())?;
        let mut ask = |command: &Document| -> io::Result<Document> {
            let (mut body, mut message) = (Vec::new(), Vec::new());
            command.to_writer(&mut body).expect("a document");
            frame::write_message(&mut message, 1, 0, 0, &body);
            stream.write_all(&message)?;
            let mut reply = vec![0; 4];
            stream.read_exact(&mut reply)?;
            let length = i32::from_le_bytes(reply[..].try_into().expect("four bytes"));
            reply.resize(length as usize, 0);
            stream.read_exact(&mut reply[4..])?;
            let parsed = frame::parse_message(&reply).expect("a message");
            Ok(Document::from_reader(parsed.body).expect("sound BSON"))
        };
        let replies: io::Result<Vec<Document>> = commands.iter().map(&mut ask).collect();
        replies.map_err(|error| tls::explain(&error))
    };
    let talking = tokio::task::spawn_blocking(talk);
    talking.await.expect("no panic")
}

fn ping() -> Document {
    doc! {"ping": 1, "$db": "admin"}
}

fn is_ok(reply: &Document) -> bool {
    reply.get_f64("ok").ok() == Some(1.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn optional_tls_serves_both_plaintext_and_tls_clients() {
    let files = Files::new();
    let server = files.server(false).await;
    assert!(server.connect().await.is_served().await);
    let text = "x".repeat(3_000_000);
    let commands = vec![
        doc! {"insert": "c", "documents": [{"_id": 1, "text": &text}], "$db": "d"},
        doc! {"find": "c", "$db": "d"},
        ping(),
    ];
    let replies = converse(&server.address, files.client(None), commands).await;
    let replies = replies.expect("served");
    assert!(replies.iter().all(is_ok), "{:?}", replies[0]);
    let cursor = replies[1].get_document("cursor").expect("a cursor");
    let first = &cursor.get_array("firstBatch").expect("documents")[0];
    let found = first.as_document().expect("a document");
    assert!(found.get_str("text").ok() == Some(&*text));
    assert!(
        server
            .slow_lines
            .lock()
            .iter()
            .all(|line| !line.contains("rejected"))
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn required_tls_rejects_plaintext_and_bad_certificates_but_serves_valid_ones() {
    let files = Files::new();
    let server = files.server(true).await;
    let mut plain = server.connect().await;
    plain.send_command(&ping(), 0).await;
    assert_eq!(plain.reply().await, None);
    let told = server.slow_lines.lock().concat();
    assert!(
        told.contains("rejected connection from 127.0.0.1:"),
        "{told}"
    );
    assert!(told.contains("requires TLS"), "{told}");

    let refused = async |certificate: String| {
        let client = files.client(Some(&certificate));
        let answer = converse(&server.address, client, vec![ping()]).await;
        answer.expect_err("refused")
    };
    let foreign = Authority::new("other").issue("CN=ann", &[]);
    assert_eq!(
        refused(foreign).await,
        "rejected by the peer: our certificate is not signed by a CA that it trusts"
    );
    let expired = files.authority.issue_expired("CN=ann", &[]);
    assert_eq!(
        refused(expired).await,
        "rejected by the peer: our certificate has expired according to its clock"
    );
    let known = files.authority.issue("CN=ann,OU=people", &[]);
    let replies = converse(&server.address, files.client(Some(&known)), vec![ping()]).await;
    assert!(is_ok(&replies.expect("served")[0]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_is_presented_to_new_connections() {
    let files = Files::new();
    let server = files.server(true).await;
    let client = files.client(None);
    let address = server.address.clone();
    let shown = move || {
        let socket = std::net::TcpStream::connect(&address).expect("it listens");
        let stream = client.connect("localhost", socket).expect("trusted");
        stream.conn.peer_certificates().expect("shown")[0].to_vec()
    };
    let first = shown.clone();
    let first = tokio::task::spawn_blocking(first).await.expect("no panic");
    let renewed = files.authority.issue("CN=a,O=members", &["localhost"]);
    files.write("own.pem", &renewed);
    let second = tokio::task::spawn_blocking(shown).await.expect("no panic");
    assert!(first != second);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rotate_certificates_reports_invalid_files_and_loads_valid_ones() {
    let files = Files::new();
    let server = files.server(false).await;
    let mut client = server.connect().await;
    let rotate = doc! {"rotateCertificates": 1, "$db": "admin"};
    let path = files.write("own.pem", "half a file");
    let reply = client.command(&rotate).await;
    assert_eq!(reply.get_i32("code").ok(), Some(140), "{reply}");
    let replies = converse(&server.address, files.client(None), vec![ping()]).await;
    assert!(is_ok(&replies.expect("the previous certificate works")[0]));

    let renewed = files
        .authority
        .issue("CN=renewed,O=members", &["localhost"]);
    std::fs::write(path, renewed).expect("written");
    assert!(is_ok(&client.command(&rotate).await));
    let encryption = server
        .server
        .settings
        .encryption
        .as_ref()
        .expect("it has TLS");
    let loaded = encryption.credentials.current();
    assert!(loaded.subject.as_str().contains("CN=renewed"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_certificate_authenticates_the_user_named_by_its_subject() {
    let files = Files::new();
    let server = files.server(false).await;
    let certificate = files.authority.issue("CN=ann,OU=shop,O=clients", &["ann"]);
    let log_in = |user: &str| {
        doc! {"authenticate": 1, "mechanism": "MONGODB-X509", "user": user, "$db": "$external"}
    };
    let subject = "CN=ann,OU=shop,O=clients";
    let create =
        doc! {"createUser": subject, "roles": [{"role": "read", "db": "shop"}], "$db": "$external"};
    let status = doc! {"connectionStatus": 1, "$db": "admin"};
    let commands = vec![
        log_in(subject),
        create,
        log_in("CN=bob"),
        log_in(subject),
        status,
        doc! {"updateUser": subject, "authenticationRestrictions": [{"clientSource": ["10.0.0.1"]}], "$db": "$external"},
        log_in(subject),
    ];
    let client = files.client(Some(&certificate));
    let replies = converse(&server.address, client, commands)
        .await
        .expect("served");
    let code = |reply: &Document| reply.get_i32("code").unwrap_or(0);
    let codes: Vec<i32> = replies.iter().map(code).collect();
    assert_eq!(codes, [18, 0, 18, 0, 0, 0, 18], "{replies:?}");
    assert!(replies[4].to_string().contains("CN=ann"), "{}", replies[4]);
    let without = converse(&server.address, files.client(None), vec![log_in(subject)]).await;
    assert_eq!(code(&without.expect("served")[0]), 18);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_message_whose_length_looks_like_a_tls_record_is_plain() {
    let files = Files::new();
    let padded = |bytes| doc! {"ping": 1, "comment": "x".repeat(bytes), "$db": "admin"};
    let overhead = 21 + padded(0).to_vec().expect("a document").len();
    for is_required in [false, true] {
        let server = files.server(is_required).await;
        for length in [0x116, 0x316, 0x1_0316, 0x3_0316] {
            let mut client = server.connect().await;
            client.send_command(&padded(length - overhead), 0).await;
            let served = client.reply().await.as_ref().map(is_ok);
            assert_eq!(served, (!is_required).then_some(true), "{length:#x}");
        }
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_port_offers_tls_and_can_require_it() {
    const TOKEN: &str = "Authorization: Bearer secret\r\n";
    let files = Files::new();
    for (is_required, plain_status) in [(false, "200"), (true, "403")] {
        let server = TestServer::start_with(|settings| {
            settings.encryption = Some(files.encryption(true));
            settings.admin_token = Some("secret".to_owned());
            settings.admin_require_tls = is_required;
        })
        .await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(crate::admin_http::serve(
            server.server.diagnostics.clone(),
            listener,
        ));
        for (header, status) in [(TOKEN, "200"), ("", "401")] {
            let socket = std::net::TcpStream::connect(&address).expect("it listens");
            let mut stream = files
                .client(None)
                .connect("localhost", socket)
                .expect("trusted");
            write!(stream, "GET /metrics HTTP/1.1\r\n{header}\r\n").expect("sent");
            let response = io::read_to_string(stream).expect("a complete response");
            assert_eq!(response.split(' ').nth(1), Some(status));
        }
        for (path, status) in [
            ("/metrics", plain_status),
            ("/", plain_status),
            ("/health/live", "200"),
        ] {
            let response = get_with(&address, path, TOKEN).await;
            assert_eq!(response.split(' ').nth(1), Some(status), "{path}");
        }
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subject_authenticates_under_mongodbs_spelling_and_the_legacy_one() {
    let files = Files::new();
    let server = files.server(false).await;
    for (subject, user) in [
        ("CN=Jürgen,O=clients", r"CN=J\C3\BCrgen,O=clients"),
        ("CN=Jörg,O=clients", "CN=Jörg,O=clients"),
    ] {
        let client = files.client(Some(&files.authority.issue(subject, &["client"])));
        let commands = vec![
            doc! {"createUser": user, "roles": [], "$db": "$external"},
            doc! {"authenticate": 1, "mechanism": "MONGODB-X509", "$db": "$external"},
        ];
        let replies = converse(&server.address, client, commands)
            .await
            .expect("served");
        assert_eq!(replies[1].get_str("user").ok(), Some(user), "{replies:?}");
    }
    server.stop().await;
}
