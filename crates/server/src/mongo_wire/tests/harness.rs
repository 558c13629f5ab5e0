//! A test server in a temporary directory, and a raw wire protocol client.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use database::topology::Kind;
use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use node::{Addresses, MemoryBudget, Node, NodeConfig, Platform, StartMode};
use parking_lot::Mutex;
use platform::{OsClock, OsDisk, OsEntropy};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use wire_protocol::frame::{self, HEADER_BYTES, Header};

use crate::mongo_wire::Server;
use crate::program_log::{Levels, LogFormat, ProgramLog};
use crate::settings::Settings;

pub(super) struct TestServer {
    pub server: Arc<Server>,
    /// All lines of the server log, including slow operations.
    pub slow_lines: Arc<Mutex<Vec<String>>>,
    pub address: String,
    _directory: TempDir,
}

impl TestServer {
    /// Starts a single-member cluster, and waits until its membership is settled.
    pub(super) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// Like `start`, with modified settings.
    pub(super) async fn start_with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::start_at(node::FEATURE_LEVEL, change).await
    }

    /// Like `start_with`, held at a feature level.
    pub(super) async fn start_at(level: u32, change: impl FnOnce(&mut Settings)) -> Self {
        let started = Self::found_with(level, change).await;
        // Once the member's addresses are recorded, the membership no longer changes by itself.
        let node = started.server.database.node().clone();
        let quiet = tokio::task::spawn_blocking(move || {
            node.wait_until(Duration::from_secs(60), |status| {
                let own = status.member(status.id).unwrap_or_default();
                status.settled && !own.addresses.client.is_empty()
            })
        });
        assert!(quiet.await.expect("no panic"), "the founder is recorded");
        started
    }

    /// Like `start`, but returns as soon as the member leads, before it announces its feature
    /// level.
    pub(super) async fn found() -> Self {
        Self::found_with(node::FEATURE_LEVEL, |_| {}).await
    }

    /// Starts a member as `mongod --replSet` does.
    pub(super) async fn start_uninitiated() -> Self {
        let configure = |config: &mut NodeConfig| config.start_mode = StartMode::ReplicaSet;
        Self::launch(configure, |_| {}, Kind::Uninitiated).await
    }

    /// Starts three members that reach each other: the leader, a secondary and a witness.
    pub(super) async fn start_with_witness(change: fn(&mut Settings)) -> [Self; 3] {
        Self::start_three(|_| {}, change).await
    }

    /// Like `start_with_witness`, for a long test that needs the first member to stay the leader
    /// even if a busy machine delays it.
    pub(super) async fn start_with_stable_leader() -> [Self; 3] {
        let tolerate_delays = |config: &mut NodeConfig| {
            config.election_ticks_min *= 100;
            config.election_ticks_max *= 100;
            config.health_checks = false;
        };
        Self::start_three(tolerate_delays, |_| {}).await
    }

    async fn start_three(change_node: fn(&mut NodeConfig), change: fn(&mut Settings)) -> [Self; 3] {
        let mut members: Vec<TestServer> = Vec::new();
        let mut join = Vec::new();
        for kind in [Kind::Primary, Kind::Secondary, Kind::Witness] {
            let port = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let peer = port.local_addr().expect("bound").to_string();
            let configure = |config: &mut NodeConfig| {
                drop(port);
                (config.peer_listen, config.advertise.peer) = (peer.clone(), peer.clone());
                (config.join, config.witness) = (join.clone(), kind == Kind::Witness);
                config.priority = u32::from(kind != Kind::Witness);
                change_node(config);
            };
            let member = Self::launch(configure, change, kind).await;
            crate::mongo_wire::replica_set::peer_requests::answer_members(&member.server);
            members.push(member);
            join.push(peer);
        }
        let mut views = members[0].server.database.topology().subscribe();
        let complete = views.wait_for(|view| view.is_primary() && view.arbiters.len() == 1);
        complete.await.expect("the server lives");
        members.try_into().ok().expect("three members")
    }

    async fn found_with(level: u32, change: impl FnOnce(&mut Settings)) -> Self {
        Self::launch(|config| config.feature_level = level, change, Kind::Primary).await
    }

    /// Starts a member, and waits until it has the role `kind`.
    async fn launch(
        configure: impl FnOnce(&mut NodeConfig),
        change: impl FnOnce(&mut Settings),
        kind: Kind,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let mut settings = Settings {
            data_dir: directory.path().join("data"),
            listen: listener.local_addr().expect("bound"),
            advertise: address.clone(),
            peer_advertise: "127.0.0.1:0".to_owned(),
            admin_advertise: "127.0.0.1:0".to_owned(),
            encryption: None,
            replica_set: "cstore".to_owned(),
            enable_test_commands: true,
            connections_max: 20_000,
            overload_queue: 1_000,
            overload_delay: Duration::from_secs(1),
            election_timeout_ms: 150,
            heartbeat_ms: 50,
            memory: MemoryBudget::default(),
            slow_ms: 100,
            auth: false,
            mechanisms: crate::Mechanisms::default(),
            sources: node::Sources::Any,
            audit_log: None,
            admin_token: None,
            admin_require_tls: false,
            strict_transactions: false,
            allow_forced_reconfig: false,
            horizons: Vec::new(),
            search_memory_bytes: node::search_memory_default(None),
            ttl_period: Duration::from_secs(60),
            exposures: Vec::new(),
            uniform_flags: Default::default(),
            backup_wal_interval: Duration::from_secs(10),
            argv: Vec::new(),
            mongod: None,
        };
        change(&mut settings);
        let advertise = Addresses {
            client: address.clone(),
            peer: "127.0.0.1:1".to_owned(),
            admin: "127.0.0.1:2".to_owned(),
        };
        let mut config = NodeConfig::new(
            settings.data_dir.clone(),
            "127.0.0.1:0".to_owned(),
            advertise,
        );
        configure(&mut config);
        let node = tokio::task::spawn_blocking(move || {
            let platform = Platform {
                disk: OsDisk,
                clock: OsClock::new(),
                entropy: Arc::new(OsEntropy),
            };
            Node::start(config, platform)
        });
        let node = node.await.expect("no panic").expect("the node starts");
        let slow_lines = Arc::new(Mutex::new(Vec::new()));
        let lines = slow_lines.clone();
        let log = ProgramLog::new(LogFormat::Text, Levels::default(), move |_, line| {
            lines.lock().push(line.to_owned());
        });
        let server = Server::new(node, settings, log);
        tokio::spawn(crate::mongo_wire::listener::accept(
            server.clone(),
            listener.into(),
        ));
        let mut views = server.database.topology().subscribe();
        let ready = views.wait_for(|view| view.kind == kind);
        ready.await.expect("the server lives");
        TestServer {
            server,
            slow_lines,
            address,
            _directory: directory,
        }
    }

    pub(super) async fn connect(&self) -> TestClient {
        let stream = TcpStream::connect(&self.address)
            .await
            .expect("the server listens");
        TestClient {
            stream,
            next_request: 1,
        }
    }

    pub(super) async fn stop(self) {
        let node = self.server.database.node().clone();
        let stopped = tokio::task::spawn_blocking(move || node.stop());
        stopped.await.expect("no panic");
    }
}

pub(super) struct TestClient {
    pub stream: TcpStream,
    next_request: i32,
}

impl TestClient {
    /// Authenticates to `admin` with SCRAM-SHA-256, and returns the server's last reply.
    pub(super) async fn log_in(&mut self, user: &str, password: &str) -> Document {
        let finish = self.start_login(user, password).await;
        self.command(&finish).await
    }

    /// Runs `saslStart`, and returns the command that completes the login.
    pub(super) async fn start_login(&mut self, user: &str, password: &str) -> Document {
        let payload = |text: String| Binary {
            subtype: BinarySubtype::Generic,
            bytes: text.into_bytes(),
        };
        let first = format!("n={user},r=nonce");
        let start = doc! {
            "saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": payload(format!("n,,{first}")),
            "options": {"skipEmptyExchange": true}, "$db": "admin",
        };
        let reply = self.command(&start).await;
        let challenge = reply.get_binary_generic("payload").expect("a challenge");
        let challenge = String::from_utf8(challenge.clone()).expect("text");
        let mut parts = challenge.split(',').map(|part| &part[2..]);
        let (nonce, salt) = (parts.next().expect("r"), parts.next().expect("s"));
        let iterations = parts.next().expect("i").parse().expect("a number");
        let salt = BASE64.decode(salt).expect("base64");
        let salted: [u8; 32] =
            pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), &salt, iterations);
        let mac = |key: &[u8], text: &str| {
            let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("any length");
            mac.update(text.as_bytes());
            mac.finalize().into_bytes()
        };
        let client_key = mac(&salted, "Client Key");
        let last = format!("c=biws,r={nonce}");
        let signature = mac(
            &Sha256::digest(client_key),
            &format!("{first},{challenge},{last}"),
        );
        let proof: Vec<u8> = client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        doc! {
            "saslContinue": 1, "conversationId": reply.get_i32("conversationId").expect("a number"),
            "payload": payload(format!("{last},p={}", BASE64.encode(proof))), "$db": "admin",
        }
    }

    /// Sends a command in one message and reads its reply.
    pub(super) async fn command(&mut self, command: &Document) -> Document {
        self.send_command(command, 0).await;
        self.reply().await.expect("a reply")
    }

    pub(super) async fn send_command(&mut self, command: &Document, flags: u32) {
        let mut body = Vec::new();
        command.to_writer(&mut body).expect("a document");
        let mut message = Vec::new();
        frame::write_message(&mut message, self.next_request, 0, flags, &body);
        self.next_request += 1;
        self.send(&message).await;
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) {
        // The server may have closed the connection, but its reply can still be read.
        let _ = self.stream.write_all(bytes).await;
    }

    /// The next reply; `None` when the server closed the connection.
    pub(super) async fn reply(&mut self) -> Option<Document> {
        self.message().await.map(|(_, document)| document)
    }

    /// The next reply with its flags.
    pub(super) async fn message(&mut self) -> Option<(u32, Document)> {
        let mut header = [0; HEADER_BYTES];
        self.stream.read_exact(&mut header).await.ok()?;
        let length = i32::from_le_bytes(header[..4].try_into().expect("four bytes")) as usize;
        let mut message = header.to_vec();
        message.resize(length, 0);
        self.stream
            .read_exact(&mut message[HEADER_BYTES..])
            .await
            .ok()?;
        if Header::parse(&message).is_err() {
            // OP_REPLY has 20 more bytes before the document.
            let document =
                Document::from_reader(&message[HEADER_BYTES + 20..]).expect("sound BSON");
            return Some((0, document));
        }
        let parsed = frame::parse_message(&message).expect("a sound message");
        Some((
            parsed.flags,
            Document::from_reader(parsed.body).expect("sound BSON"),
        ))
    }

    /// Whether this connection still answers.
    pub(super) async fn is_served(&mut self) -> bool {
        self.command(&doc! {"ping": 1, "$db": "admin"})
            .await
            .get_f64("ok")
            .ok()
            == Some(1.0)
    }
}
