//! Tests of TLS and keyfile authentication, including mixed clusters, older versions and outsiders.

use std::path::PathBuf;

use tempfile::TempDir;
use test_certificates::Authority;
use tls::{Credentials, Encryption};

use super::*;

const HOSTS: &[&str] = &["127.0.0.1"];

struct Files(TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().expect("a temporary directory"))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        use std::os::unix::fs::PermissionsExt;
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("set");
        path
    }

    /// A key file with one secret per letter; each secret is that letter repeated.
    fn secrets(&self, letters: &str) -> KeyFile {
        let path = self.write(&format!("key-{letters}"), &list_of(letters));
        KeyFile::load(&path, Arc::new(|_| ())).expect("right")
    }

    fn certificate(&self, authority: &Authority, owner: &str, is_required: bool) -> Encryption {
        let own = self.write(&format!("{owner}.pem"), &authority.issue(owner, HOSTS));
        let ca = self.write("ca.pem", &authority.pem());
        Encryption {
            credentials: Arc::new(Credentials::load(&own, &ca, Arc::new(|_| ())).expect("right")),
            is_required,
        }
    }
}

fn list_of(letters: &str) -> String {
    let line = |letter: char| format!("- {}\n", letter.to_string().repeat(40));
    letters.chars().map(line).collect()
}

fn with_key_file(key_file: KeyFile) -> Security {
    Security::new(None, Some(key_file)).expect("right")
}

fn with_tls(encryption: Encryption) -> Security {
    Security::new(Some(encryption), None).expect("right")
}

fn node_with(security: &Security, id: u64) -> Node {
    let listener = bind("127.0.0.1:0").expect("a free port");
    secured_node(listener, 1, id, Limits::default(), security.clone())
}

/// Returns the error with which `from` fails to connect to `to`, and asserts that the handler of
/// `to` received nothing.
fn refusal(from: &Node, to: &Node, id: u64) -> String {
    from.set_peer(id, &to.address);
    let health = from.wait_for_health(id, "an error", |health| health.last_error.is_some());
    assert!(!health.connected);
    let seen = to.recorder.seen.lock();
    assert!(seen.introduced.is_empty() && seen.envelopes.is_empty() && seen.joins.is_empty());
    health.last_error.expect("checked")
}

/// Checks that small and large messages, a snapshot, a join and a request all get through.
fn assert_communicates(from: &Node, to: &Node, id: u64, security: &Security) {
    from.set_peer(id, &to.address);
    from.wait_for_health(id, "connected", |health| health.connected);
    let own = from.transport.health();
    assert!(own[&NodeId(id)].last_error.is_none());
    let expected: Vec<Envelope> = (1..=60)
        .map(|round| match round % 6 {
            0 => append(1, id, 400_000),
            1 => append(1, id, 10),
            _ => heartbeat(1, id, round),
        })
        .collect();
    for envelope in &expected {
        from.transport.send(GROUP, vec![envelope.clone()]);
    }
    let received = to.recorder.wait_for("all messages", |seen| {
        (seen.envelopes.len() == expected.len()).then(|| seen.envelopes.clone())
    });
    assert!(
        split(received) == split(expected),
        "order or content differs"
    );

    let (tell, told) = std::sync::mpsc::channel();
    let chunks = (0..5_u8).map(|k| Ok(vec![k; 300_000]));
    from.transport.send_snapshot(
        GROUP,
        NodeId(id),
        snapshot_meta(),
        Box::new(move |_| Ok(Box::new(chunks))),
        Box::new(move |delivered| tell.send(delivered).expect("awaited")),
    );
    assert!(told.recv_timeout(TEST_TIMEOUT).expect("told"));
    assert_eq!(to.recorder.seen.lock().snapshot.len(), 1_500_000);

    let answer = peer_request(security, &to.address, 1, b"abc", TEST_TIMEOUT);
    assert_eq!(answer.expect("answered"), b"cba");
    let request = JoinRequest::fresh([5; 16], Vec::new());
    let reply = request_join(
        security,
        std::slice::from_ref(&to.address),
        &request,
        TEST_TIMEOUT,
    );
    assert!(matches!(reply, Ok(JoinReply::Accepted { .. })));
}

#[test]
fn only_members_with_the_same_key_file_can_connect() {
    let files = Files::new();
    let security = with_key_file(files.secrets("a"));
    let (one, two) = (node_with(&security, 1), node_with(&security, 2));
    assert_communicates(&one, &two, 2, &security);

    let three = node_with(&security, 3);
    let other = node_with(&with_key_file(files.secrets("b")), 1);
    assert_eq!(
        refusal(&other, &three, 3),
        "keyfile authentication failed: the keys do not match (--key-file)"
    );
    let without = node(1, 1);
    let refused = refusal(&without, &three, 3);
    assert!(
        refused.contains("requires keyfile authentication"),
        "{refused}"
    );
    let asked = peer_request(
        &Security::default(),
        &three.address,
        1,
        b"abc",
        TEST_TIMEOUT,
    );
    let refused = asked.expect_err("refused").to_string();
    assert!(
        refused.contains("requires keyfile authentication"),
        "{refused}"
    );
    let request = JoinRequest::fresh([5; 16], Vec::new());
    let patience = Duration::from_millis(300);
    let joined = request_join(
        &Security::default(),
        std::slice::from_ref(&three.address),
        &request,
        patience,
    );
    assert!(joined.is_err());
    assert!(three.recorder.seen.lock().joins.is_empty());
    // A member with a key file also refuses to connect to a peer that has none.
    let refused = refusal(&three, &without, 1);
    assert!(refused.contains("has no key file"), "{refused}");
}

#[test]
fn enforcing_keyfile_authentication_closes_unauthenticated_connections() {
    let files = Files::new();
    let security = with_key_file(files.secrets("a"));
    let with = node_with(&security, 1);
    let without = node(1, 2);
    with.transport.demand_proof(false);
    with.set_peer(2, &without.address);
    without.set_peer(1, &with.address);
    with.wait_for_health(2, "connected", |health| health.connected);
    without.wait_for_health(1, "connected", |health| health.connected);
    // Existing unauthenticated connections are closed, in both directions.
    with.transport.demand_proof(true);
    with.wait_for_health(2, "refused", |health| !health.connected);
    let health = without.wait_for_health(1, "refused", |health| {
        let error = health.last_error.as_ref();
        !health.connected && error.is_some_and(|error| error.contains("requires keyfile"))
    });
    assert!(!health.connected);
    // A wrong secret is refused even while keyfile authentication is not enforced.
    with.transport.demand_proof(false);
    let other = node_with(&with_key_file(files.secrets("b")), 3);
    other.transport.demand_proof(false);
    other.set_peer(1, &with.address);
    let health = other.wait_for_health(1, "an error", |health| health.last_error.is_some());
    assert!(
        health
            .last_error
            .is_some_and(|error| error.contains("keys do not match"))
    );
}

#[test]
fn a_key_is_rotated_without_downtime() {
    let files = Files::new();
    let [first, second] = ["one", "two"].map(|name| {
        let path = files.write(name, &list_of("a"));
        (
            with_key_file(KeyFile::load(&path, Arc::new(|_| ())).expect("right")),
            name,
        )
    });
    let (one, two) = (node_with(&first.0, 1), node_with(&second.0, 2));
    let asks = |expected: bool| {
        for (security, address) in [(&first.0, &two.address), (&second.0, &one.address)] {
            let answer = peer_request(security, address, 1, b"abc", TEST_TIMEOUT);
            assert_eq!(answer.is_ok(), expected, "{answer:?}");
        }
    };
    for (name, letters) in [("one", "ab"), ("two", "ab"), ("one", "b"), ("two", "b")] {
        files.write(name, &list_of(letters));
        asks(true);
    }
    files.write("one", &list_of("c"));
    asks(false);
}

#[test]
fn members_use_tls_when_both_support_it_and_refuse_non_members() {
    let (files, authority) = (Files::new(), Authority::new("ca"));
    let of = |owner, is_required| with_tls(files.certificate(&authority, owner, is_required));
    let required = of("CN=a,O=members", true);
    let allowed = of("CN=b,O=members", false);
    let (one, two) = (node_with(&required, 1), node_with(&allowed, 2));
    assert_communicates(&one, &two, 2, &required);

    // A member that only allows TLS accepts plaintext, and falls back to it when dialing.
    let plain = node(1, 1);
    assert_communicates(&plain, &node_with(&allowed, 3), 3, &Security::default());
    let plain_two = node(1, 2);
    assert_communicates(&node_with(&allowed, 1), &plain_two, 2, &allowed);

    let three = node_with(&required, 3);
    let refused = refusal(&plain, &three, 3);
    assert!(refused.contains("this cluster requires TLS"), "{refused}");
    let four = node(1, 4);
    let refused = refusal(&three, &four, 4);
    assert!(refused.contains("does not accept TLS"), "{refused}");
    let client = node_with(&of("CN=ann,O=people", false), 1);
    let refused = refusal(&client, &three, 3);
    assert!(
        refused.contains("is not a member certificate: O, OU and DC differ"),
        "{refused}"
    );
    let another = Authority::new("another");
    let foreign = with_tls(files.certificate(&another, "CN=c,O=members", false));
    let refused = refusal(&node_with(&foreign, 1), &three, 3);
    assert!(refused.contains("not signed by a trusted CA"), "{refused}");
    assert!(three.recorder.seen.lock().disconnected.is_empty());
}

#[test]
fn a_certificate_without_o_ou_or_dc_requires_a_key_file() {
    let (files, authority) = (Files::new(), Authority::new("ca"));
    let encryption = files.certificate(&authority, "CN=a", true);
    let error = Security::new(Some(encryption.clone()), None).expect_err("refused");
    assert!(
        error.to_string().contains("CN=a has no O, OU or DC"),
        "{error}"
    );
    let both = Security::new(Some(encryption), Some(files.secrets("a"))).expect("told by it");
    assert_communicates(&node_with(&both, 1), &node_with(&both, 2), 2, &both);
}

/// Mocks a version without TLS or keyfile authentication: it answers `Hello`, and closes the
/// connection on unknown input.
fn older_version(id: u64) -> PeerAddress {
    let listener = bind("127.0.0.1:0").expect("a free port");
    let address = PeerAddress(listener.local_addr().expect("bound").to_string());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("accepts");
            std::thread::spawn(move || {
                let mut header = [0; frame::HEADER_BYTES];
                let read = stream.read_exact(&mut header);
                if read.is_err() || header[..4] != *b"cspf" || header[5] > 16 {
                    return;
                }
                assert_eq!(header[5], frame::Kind::Hello as u8);
                let reply = crate::wire::HelloReply {
                    cluster_id: vec![1; 16].into(),
                    node_id: id,
                    version: PROTOCOL_VERSION_MAX,
                    feature_level: 1,
                    accepts_compression: false,
                };
                let mut bytes = Vec::new();
                frame::encode(&mut bytes, frame::Kind::HelloReply, GroupId(0), |body| {
                    codec::encode_body(body, &reply)
                });
                stream.write_all(&bytes).expect("written");
                let _ = stream.read_to_end(&mut Vec::new());
            });
        }
    });
    address
}

#[test]
fn older_versions_are_accepted_until_keyfile_authentication_is_enforced() {
    let (files, authority) = (Files::new(), Authority::new("ca"));
    let encryption = files.certificate(&authority, "CN=a,O=members", false);
    let security = Security::new(Some(encryption), Some(files.secrets("a"))).expect("right");
    let newer = node_with(&security, 1);
    newer.transport.demand_proof(false);
    newer.set_peer(2, &older_version(2));
    let health = newer.wait_for_health(2, "connected", |health| health.connected);
    assert_eq!(health.feature_level, Some(1));
    newer.transport.demand_proof(true);
    newer.wait_for_health(2, "refused", |health| {
        let error = health.last_error.as_ref();
        error.is_some_and(|error| error.contains("has no key file"))
    });
}

#[test]
fn key_files_that_others_can_read_are_refused() {
    use std::os::unix::fs::PermissionsExt;
    let files = Files::new();
    let path = files.write("key", &list_of("a"));
    for mode in [0o640, 0o604, 0o660, 0o777] {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("set");
        let error = KeyFile::load(&path, Arc::new(|_| ())).expect_err("refused");
        let text = error.to_string();
        assert!(
            text.contains(&format!("(mode {mode:03o}): run chmod 600")),
            "{text}"
        );
    }
    let missing = KeyFile::load(&files.0.path().join("none"), Arc::new(|_| ()));
    assert!(matches!(missing, Err(KeyFileError::Unreadable { .. })));
}
