//! A mock server that requires authentication and has one user, with MongoDB's variant of SCRAM.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bson::raw::RawBsonRef;
use bson::{Binary, RawDocument, RawDocumentBuf, rawdoc};
use parking_lot::Mutex;
use test_certificates::Authority;
use wire_protocol::scram::Mechanism;

use super::serve_each;

const SALT: &[u8] = b"a salt of any length";
const ITERATIONS: u32 = 4096;

/// The mock's configuration. Its user is `app` in the database `admin`.
#[derive(Clone)]
pub(crate) struct GuardedServer {
    pub password: &'static str,
    pub mechanism: Mechanism,
    /// Whether the server ignores `skipEmptyExchange` and expects a final empty message.
    pub wants_empty_exchange: bool,
    /// The server's TLS certificates; `None` for plaintext connections.
    pub certificates: Option<Arc<tls::Loaded>>,
    /// The names of the received commands, in order per connection.
    pub commands: Arc<Mutex<Vec<String>>>,
}

impl GuardedServer {
    pub fn new(mechanism: Mechanism) -> GuardedServer {
        GuardedServer {
            password: "a secret",
            mechanism,
            wants_empty_exchange: false,
            certificates: None,
            commands: Arc::default(),
        }
    }

    /// Starts the server and returns its address.
    pub fn start(&self) -> String {
        let server = self.clone();
        serve_each(self.certificates.clone(), move || {
            let mut session = Session {
                server: server.clone(),
                dialogue: Dialogue::default(),
                logged_in: false,
            };
            move |command: &RawDocument| Some(session.answer(command))
        })
    }
}

/// Certificate files. `ca.pem` has signed the certificates of a server at 127.0.0.1 and of the
/// client in `app.pem`; `other.pem` is an unrelated CA.
pub(crate) struct Certificates {
    directory: tempfile::TempDir,
    pub of_server: Arc<tls::Loaded>,
}

impl Certificates {
    pub fn new() -> Certificates {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: String| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let authority = Authority::new("ours");
        let ca = write("ca.pem", authority.pem());
        let server = write("server.pem", authority.issue("CN=server", &["127.0.0.1"]));
        write("app.pem", authority.issue("CN=app", &[]));
        write("other.pem", Authority::new("theirs").pem());
        let loaded = tls::Credentials::load(&server, &ca, Arc::new(|_| {}));
        Certificates {
            of_server: loaded.expect("sound files").current(),
            directory,
        }
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }
}

/// The server's state for one connection.
struct Session {
    server: GuardedServer,
    dialogue: Dialogue,
    logged_in: bool,
}

/// The SCRAM messages so far, which both sides sign.
#[derive(Default)]
struct Dialogue {
    client_first: String,
    server_first: String,
}

impl Session {
    fn answer(&mut self, command: &RawDocument) -> RawDocumentBuf {
        let name = command.into_iter().flatten().next().expect("a command").0;
        self.server.commands.lock().push(name.to_string());
        match name.as_str() {
            "hello" | "isMaster" => self.hello(command),
            "saslStart" => self.begin(command),
            "saslContinue" => self.sasl_continue(command),
            "authenticate" => {
                assert_eq!(command.get_str("$db").ok(), Some("$external"));
                assert_eq!(command.get_str("mechanism").ok(), Some("MONGODB-X509"));
                self.logged_in = self.server.certificates.is_some();
                rawdoc! { "dbname": "$external", "user": "CN=app", "ok": 1.0 }
            }
            _ if !self.logged_in => refusal(13, "Command requires authentication"),
            "cstoreBackup" => refusal(13, "not authorized on admin to execute the command"),
            _ => rawdoc! { "n": 1, "ok": 1.0 },
        }
    }

    fn hello(&self, command: &RawDocument) -> RawDocumentBuf {
        let mut reply = rawdoc! { "isWritablePrimary": true, "setName": "cstore", "ok": 1.0 };
        if command.get_str("saslSupportedMechs").ok() == Some("admin.app") {
            let mechanisms = [self.server.mechanism.name().to_owned()];
            reply.append(
                bson::raw::cstr!("saslSupportedMechs"),
                bson::RawArrayBuf::from_iter(mechanisms),
            );
        }
        reply
    }

    fn begin(&mut self, command: &RawDocument) -> RawDocumentBuf {
        assert_eq!(command.get_str("$db").ok(), Some("admin"));
        let first = payload(command);
        let bare = first.strip_prefix("n,,").expect("no channel binding");
        let Some(nonce) = bare.strip_prefix("n=app,r=") else {
            return refusal(18, "Authentication failed.");
        };
        assert_eq!(
            command.get_str("mechanism").ok(),
            Some(self.server.mechanism.name())
        );
        self.dialogue = Dialogue {
            client_first: bare.to_owned(),
            server_first: format!("r={nonce}more,s={},i={ITERATIONS}", BASE64.encode(SALT)),
        };
        sasl_reply(&self.dialogue.server_first, false)
    }

    fn sasl_continue(&mut self, command: &RawDocument) -> RawDocumentBuf {
        let text = payload(command);
        if self.logged_in {
            assert_eq!(text, "", "the exchange is over");
            return sasl_reply("", true);
        }
        let (unproven, proof) = text.rsplit_once(",p=").expect("a proof");
        let Dialogue {
            client_first,
            server_first,
        } = &self.dialogue;
        let signed = format!("{client_first},{server_first},{unproven}");
        let mechanism = self.server.mechanism;
        let password = mechanism.prepare("app", self.server.password);
        let keys = mechanism.derive_keys(&password.expect("a sound one"), SALT, ITERATIONS);
        let proof = BASE64.decode(proof).expect("base64");
        if !mechanism.verify_proof(&keys.stored_key, &signed, &proof) {
            return refusal(18, "Authentication failed.");
        }
        self.logged_in = true;
        let signature = BASE64.encode(mechanism.hmac(&keys.server_key, signed.as_bytes()));
        sasl_reply(&format!("v={signature}"), !self.server.wants_empty_exchange)
    }
}

fn payload(command: &RawDocument) -> String {
    match command.get("payload") {
        Ok(Some(RawBsonRef::Binary(payload))) => {
            String::from_utf8(payload.bytes.to_vec()).expect("text")
        }
        other => panic!("a payload was expected, not {other:?}"),
    }
}

fn sasl_reply(text: &str, done: bool) -> RawDocumentBuf {
    let payload = Binary {
        subtype: bson::spec::BinarySubtype::Generic,
        bytes: text.as_bytes().to_vec(),
    };
    rawdoc! { "conversationId": 1, "done": done, "payload": payload, "ok": 1.0 }
}

fn refusal(code: i32, message: &str) -> RawDocumentBuf {
    rawdoc! { "ok": 0.0, "code": code, "errmsg": message }
}
