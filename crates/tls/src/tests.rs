//! Tests of loading PEM files, and of connections in memory and over loopback.

mod setups;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use parking_lot::Mutex;
use tempfile::TempDir;
use test_certificates::Authority;

use crate::*;

const HOSTS: &[&str] = &["localhost", "127.0.0.1"];

/// A directory of PEM files, and the reload errors reported for them.
struct Files {
    directory: TempDir,
    told: Arc<Mutex<Vec<String>>>,
}

impl Files {
    fn new() -> Files {
        Files {
            directory: tempfile::tempdir().expect("a temporary directory"),
            told: Arc::default(),
        }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }

    fn load(&self, own: &str, authorities: &str) -> Result<Credentials, TlsError> {
        let (own, ca) = (
            self.write("own.pem", own),
            self.write("ca.pem", authorities),
        );
        let told = Arc::clone(&self.told);
        Credentials::load(
            &own,
            &ca,
            Arc::new(move |what| told.lock().push(what.to_owned())),
        )
    }

    fn refusal(&self, own: &str, authorities: &str) -> String {
        match self.load(own, authorities) {
            Ok(_) => panic!("it was accepted"),
            Err(error) => error.to_string(),
        }
    }
}

/// Exchanges records between two sessions until the handshake completes.
fn handshake(one: &mut Session, other: &mut Session) -> Result<(), String> {
    let mut plain = BytesMut::new();
    // Extra rounds deliver each side's last flight and any resulting alert.
    for _ in 0..4 {
        for forward in [true, false] {
            let (from, to) = match forward {
                true => (&mut *one, &mut *other),
                false => (&mut *other, &mut *one),
            };
            let mut wire = Vec::new();
            from.seal(b"", &mut wire);
            let mut rest = &wire[..];
            while !rest.is_empty() {
                to.receive(&mut rest, &mut plain)
                    .map_err(|error| explain(&error))?;
            }
        }
    }
    assert!(!one.is_handshaking() && !other.is_handshaking() && plain.is_empty());
    Ok(())
}

fn members(one: &Credentials, other: &Credentials, host: &str) -> Result<[Session; 2], String> {
    let (one, other) = (one.current(), other.current());
    let mut dialler = Session::dial(one.to_members.clone(), host).expect("a host");
    let mut acceptor = Session::accept(other.members.clone()).expect("configured");
    handshake(&mut dialler, &mut acceptor)?;
    Ok([dialler, acceptor])
}

#[test]
fn a_chain_is_valid_until_its_earliest_expiry() {
    let (files, authority) = (Files::new(), Authority::new("ca"));
    let (valid, expired) = (
        authority.issue("CN=a,O=members", HOSTS),
        authority.issue_expired("CN=b,O=members", HOSTS),
    );
    let ends = |text: &str| {
        let path = files.write("chain.pem", text);
        let chain = pem::read_certificates(&path).expect("certificates");
        certificate::valid_until_s(&chain).expect("readable")
    };
    let start_of_2002 = 1_009_843_200;
    assert_eq!(ends(&expired), start_of_2002);
    assert_eq!(ends(&(valid.clone() + &expired)), start_of_2002);
    assert!(ends(&valid) > start_of_2002);
}

#[test]
fn members_authenticate_each_other_and_exchange_encrypted_data() {
    let (files, authority) = (Files::new(), Authority::new("ca"));
    let own = authority.issue("CN=a,O=members", HOSTS);
    let credentials = files.load(&own, &authority.pem()).expect("right");
    let [mut one, mut other] = members(&credentials, &credentials, "localhost").expect("agree");
    assert_eq!(one.peer(), other.peer());
    assert_eq!(other.peer().expect("shown").as_str(), "CN=a,O=members");
    assert!(one.binding().is_some() && one.binding() == other.binding());

    let said: Vec<u8> = (0..3_000_000_u32).map(|k| k as u8).collect();
    let (mut wire, mut heard) = (Vec::new(), BytesMut::new());
    one.seal(&said, &mut wire);
    assert!(
        !wire.windows(64).any(|window| window == &said[..64]),
        "it can be read on the way"
    );
    let mut rest = &wire[..];
    while !rest.is_empty() {
        other.receive(&mut rest, &mut heard).expect("whole");
    }
    assert!(heard == said);
}

#[test]
fn a_failed_handshake_reports_its_cause() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let files = [Files::new(), Files::new()];
    let own = ours.issue("CN=a,O=members", HOSTS);
    let right = files[0].load(&own, &ours.pem()).expect("right");
    let foreign = theirs.issue("CN=a,O=members", HOSTS);
    let foreign = files[1]
        .load(&foreign, &theirs.pem())
        .expect("right in itself");
    let refused = |one, other, host| members(one, other, host).err().expect("refused");
    assert_eq!(
        refused(&foreign, &right, "localhost"),
        "its certificate is not signed by a trusted CA"
    );
    assert_eq!(
        refused(&right, &right, "db1.example"),
        "its certificate is for localhost, 127.0.0.1, not for db1.example"
    );
    // A client without a certificate cannot connect as a member.
    let options = ClientOptions {
        ca_file: Some(files[0].directory.path().join("ca.pem")),
        ..ClientOptions::default()
    };
    let client = ClientTls::load(&options).expect("right");
    let mut client = Session::dial(client.config(), "localhost").expect("a host");
    let mut member = Session::accept(right.current().members.clone()).expect("configured");
    assert_eq!(
        handshake(&mut client, &mut member).expect_err("refused"),
        "the peer presented no certificate"
    );
}

#[test]
fn an_invalid_pem_file_is_rejected_with_the_cause() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let own = ca.issue("CN=a,O=members", HOSTS);
    let (certificate, key) = own.split_at(own.find("-----BEGIN PRIVATE").expect("a key"));
    let other = ca.issue("CN=b,O=members", HOSTS);
    let (other_certificate, _) = other.split_at(other.find("-----BEGIN PRIVATE").expect("a key"));
    for (own, authorities, expected) in [
        (
            "hello",
            ca.pem(),
            "own.pem is not a PEM file (no PEM block found)",
        ),
        (key, ca.pem(), "own.pem contains no certificate"),
        (certificate, ca.pem(), "own.pem contains no private key"),
        (&certificate[..200], ca.pem(), "own.pem is not a PEM file"),
        (
            &format!("{other_certificate}{key}"),
            ca.pem(),
            "does not match its first certificate, CN=b,O=members",
        ),
        (
            &format!(
                "{certificate}{}",
                key.replace("PRIVATE", "ENCRYPTED PRIVATE")
            ),
            ca.pem(),
            "own.pem is encrypted",
        ),
        (
            &ca.issue_expired("CN=old", HOSTS),
            ca.pem(),
            "the certificate CN=old in",
        ),
        (
            &ca.issue_expired("CN=old", HOSTS),
            ca.pem(),
            "it has expired",
        ),
        (
            &own,
            Authority::new("another").pem(),
            "own.pem cannot be used: it is not signed by a trusted CA",
        ),
        (&own, String::new(), "ca.pem is not a PEM file"),
    ] {
        let refusal = files.refusal(own, &authorities);
        assert!(refusal.contains(expected), "{refusal}\nlacks: {expected}");
    }
    let missing = files.directory.path().join("missing.pem");
    let error = Credentials::load(&missing, &missing, Arc::new(|_| ()));
    let error = error.expect_err("refused").to_string();
    assert!(
        error.contains("cannot read") && error.contains("missing.pem"),
        "{error}"
    );
}

#[test]
fn changed_files_apply_to_new_connections_and_invalid_ones_are_ignored() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let first = ca.issue("CN=first,O=members", HOSTS);
    let credentials = files.load(&first, &ca.pem()).expect("right");
    let [mut before, mut still] = members(&credentials, &credentials, "localhost").expect("agree");

    files.write("own.pem", &ca.issue("CN=second,O=members", HOSTS));
    assert_eq!(
        credentials.current().subject.as_str(),
        "CN=second,O=members"
    );
    files.write("own.pem", &first[..300]);
    for _ in 0..3 {
        assert_eq!(
            credentials.current().subject.as_str(),
            "CN=second,O=members"
        );
    }
    let told = files.told.lock().clone();
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(
        told[0].contains("own.pem") && told[0].contains("stays in use"),
        "{told:?}"
    );
    files.write("own.pem", &first);
    assert_eq!(credentials.current().subject.as_str(), "CN=first,O=members");

    // The connection established before the reloads still works.
    let (mut wire, mut heard) = (Vec::new(), BytesMut::new());
    before.seal(b"still here", &mut wire);
    still.receive(&mut &wire[..], &mut heard).expect("read");
    assert_eq!(heard, "still here");
}

#[test]
fn a_renewed_certificate_is_used_once_it_becomes_valid() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let member = files.load(&ca.issue("CN=old,O=members", HOSTS), &ca.pem());
    let path = |name| files.directory.path().join(name);
    let standalone = Credentials::load_for(
        Peers::None,
        &path("own.pem"),
        Trust::File(path("ca.pem")),
        Arc::new(|_| {}),
    );
    let mut waiting = vec![member.expect("valid"), standalone.expect("valid")];

    // Allow for rounding: a certificate's validity period has a resolution of one second.
    let earliest = SystemTime::now() + Duration::from_secs(1);
    let start = earliest + Duration::from_secs(1);
    files.write(
        "own.pem",
        &ca.issue_valid_from("CN=new,O=members", HOSTS, start),
    );
    while !waiting.is_empty() {
        waiting.retain(|credentials| {
            let is_old = credentials.current().subject.as_str() == "CN=old,O=members";
            assert!(is_old || SystemTime::now() > earliest, "used too early");
            is_old
        });
        assert!(
            SystemTime::now() < start + Duration::from_secs(60),
            "never used"
        );
        thread::sleep(Duration::from_millis(10));
    }
    assert!(files.told.lock().len() <= 1, "logged once");
}

#[test]
fn a_subject_is_written_as_mongodb_writes_it() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    for owner in [
        "CN=ann,OU=people,O=Example,C=CH",
        "emailAddress=ann@example.org,CN=ann",
        "CN=Zoë",
    ] {
        let credentials = files
            .load(&ca.issue(owner, HOSTS), &ca.pem())
            .expect("right");
        let escaped = owner.replace('ë', r"\C3\AB");
        assert_eq!(
            credentials.current().subject.user_names(),
            [&escaped, owner]
        );
    }
    let subject = |owner: &str| {
        let credentials = files
            .load(&ca.issue(owner, HOSTS), &ca.pem())
            .expect("right");
        credentials.current().subject.clone()
    };
    let (a, b, ann) = (
        subject("CN=a,OU=members,O=X"),
        subject("CN=b,OU=members,O=X"),
        subject("CN=ann,OU=people,O=X"),
    );
    assert!(a.is_of_group(&b) && !a.is_of_group(&ann) && a.names_group());
    assert!(!subject("CN=a").names_group());
}

/// Echoes one client's message in upper case, and returns the subject of its certificate.
fn echo_once(credentials: &Credentials) -> (u16, thread::JoinHandle<Option<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let config = credentials.current().clients.clone();
    let serving = thread::spawn(move || {
        let (mut socket, _) = listener.accept().expect("a client");
        let mut session = Session::accept(config).expect("configured");
        let (mut plain, mut wire) = (BytesMut::new(), Vec::new());
        while plain.len() < 5 {
            let read = session.receive(&mut socket, &mut plain);
            wire.clear();
            session.seal(b"", &mut wire);
            socket.write_all(&wire).ok()?;
            if read.ok()? == 0 {
                return None;
            }
        }
        wire.clear();
        session.seal(&plain.to_ascii_uppercase(), &mut wire);
        socket.write_all(&wire).expect("written");
        session.peer().map(|subject| subject.as_str().to_owned())
    });
    (port, serving)
}

#[test]
fn client_options_control_server_certificate_verification() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let own = ca.issue("CN=a,O=members", &["localhost"]);
    let credentials = files.load(&own, &ca.pem()).expect("right");
    let ann = files.write("ann.pem", &ca.issue("CN=ann,OU=people", &[]));
    let other_ca = files.write("other.pem", &Authority::new("other").pem());
    let ca_file = Some(files.directory.path().join("ca.pem"));
    let ask = |options: ClientOptions, host: &str| -> Result<Option<String>, String> {
        let (port, serving) = echo_once(&credentials);
        let client = ClientTls::load(&options).map_err(|error| error.to_string())?;
        let socket = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        let mut stream = client
            .connect(host, socket)
            .map_err(|error| error.to_string())?;
        stream.write_all(b"hello").expect("written");
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).expect("answered");
        assert_eq!(&answer, b"HELLO");
        Ok(serving.join().expect("served"))
    };
    let checked = ClientOptions {
        ca_file,
        ..ClientOptions::default()
    };
    assert_eq!(ask(checked.clone(), "localhost"), Ok(None));
    let known = ClientOptions {
        certificate_key_file: Some(ann),
        ..checked.clone()
    };
    assert_eq!(
        ask(known, "localhost"),
        Ok(Some("CN=ann,OU=people".to_owned()))
    );
    assert_eq!(
        ask(checked.clone(), "127.0.0.1"),
        Err("TLS handshake with 127.0.0.1 failed: its certificate is for localhost, not for 127.0.0.1".to_owned())
    );
    let any_host = ClientOptions {
        allow_invalid_hostnames: true,
        ..checked.clone()
    };
    assert_eq!(ask(any_host.clone(), "127.0.0.1"), Ok(None));
    let foreign = ClientOptions {
        ca_file: Some(other_ca),
        ..any_host
    };
    let refused = ask(foreign.clone(), "localhost").expect_err("somebody else's");
    assert!(
        refused.ends_with("is not signed by a trusted CA"),
        "{refused}"
    );
    let anybody = ClientOptions {
        allow_invalid_certificates: true,
        ..foreign
    };
    assert_eq!(ask(anybody, "127.0.0.1"), Ok(None));
}
