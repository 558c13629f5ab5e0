//! The client side of authentication ("Driver Authentication" of mongodb/specifications). It
//! performs no I/O: the caller sends the commands, over a blocking or non-blocking connection.

use std::sync::Arc;

use bson::raw::{RawBsonRef, cstr};
use bson::spec::BinarySubtype;
use bson::{Binary, RawDocument, RawDocumentBuf, rawdoc};
use parking_lot::Mutex;
use platform::{Entropy, OsEntropy};
use wire_protocol::scram::Mechanism;
use wire_protocol::scram::client::{CachedKeys, FinalMessage, FirstMessage, ScramError};

use super::password::Password;
use super::{COMMAND_NOT_FOUND, ClientError, integer};

const NONCE_BYTES: usize = 24;
const AUTHENTICATION_FAILED: i32 = 18;

/// A user and its means of authentication.
pub enum Credentials {
    /// A password, for SCRAM.
    Password {
        /// The user name.
        user: String,
        /// The password.
        password: Password,
        /// The authentication database.
        source: String,
        /// The mechanism and keys from earlier logins, which let later connections skip negotiation
        /// and key derivation.
        learned: Mutex<Learned>,
    },
    /// The TLS client certificate, for X.509 authentication.
    Certificate {
        /// The subject, if the connection string names it.
        user: Option<String>,
    },
}

/// The SCRAM mechanism and keys, cached between logins.
pub struct Learned {
    mechanism: Option<Mechanism>,
    keys: Option<CachedKeys>,
}

impl Learned {
    /// An empty cache, with the mechanism if the user has chosen one.
    pub(super) fn with(mechanism: Option<Mechanism>) -> Self {
        Learned {
            mechanism,
            keys: None,
        }
    }
}

impl Credentials {
    /// The user's display name.
    pub fn name(&self) -> String {
        match self {
            Credentials::Password { user, source, .. } => format!("{user}@{source}"),
            Credentials::Certificate { user: Some(user) } => format!("{user}@$external"),
            Credentials::Certificate { user: None } => "the certificate subject".to_owned(),
        }
    }

    /// The database on which the authentication commands run.
    pub fn database(&self) -> &str {
        match self {
            Credentials::Password { source, .. } => source,
            Credentials::Certificate { .. } => "$external",
        }
    }

    /// Converts the error of an authentication command into a login error, unless it is retryable.
    pub fn refusal(&self, error: ClientError) -> ClientError {
        let ClientError::Command {
            address,
            code,
            message,
            retryable: false,
            ..
        } = error
        else {
            return error;
        };
        let reason = match (code, self) {
            (AUTHENTICATION_FAILED, Credentials::Password { source, .. }) => format!(
                "wrong user name or password, or the authentication database is not {source} \
                 (set authSource=DATABASE)"
            ),
            (AUTHENTICATION_FAILED, Credentials::Certificate { .. }) => {
                "no user matches the certificate subject".to_owned()
            }
            (COMMAND_NOT_FOUND, _) => {
                "the server does not support authentication; remove the user from the \
                 connection string"
                    .to_owned()
            }
            _ => format!("{message} (code {code})"),
        };
        self.failure(address, reason)
    }

    /// A login error that is not retryable.
    pub fn failure(&self, address: String, reason: String) -> ClientError {
        ClientError::LogIn {
            address,
            user: self.name(),
            reason,
        }
    }
}

/// An authentication exchange in progress.
pub struct LogIn {
    credentials: Arc<Credentials>,
    stage: Stage,
}

/// The state of an authentication exchange, named after the last message that the client sent.
enum Stage {
    /// An `isMaster` that asks for the user's mechanisms. Unlike `hello`, every server has it.
    Offers,
    First(FirstMessage),
    Final(FinalMessage),
    /// An empty message, for servers that ignore `skipEmptyExchange`.
    Empty,
    Certificate,
}

impl LogIn {
    /// Starts the exchange and returns its first command.
    pub fn begin(credentials: Arc<Credentials>) -> (LogIn, RawDocumentBuf) {
        let (stage, command) = match &*credentials {
            Credentials::Certificate { user } => {
                let mut command = rawdoc! { "authenticate": 1, "mechanism": "MONGODB-X509" };
                if let Some(user) = user {
                    command.append(cstr!("user"), user.as_str());
                }
                (Stage::Certificate, command)
            }
            Credentials::Password {
                user,
                source,
                learned,
                ..
            } => match learned.lock().mechanism {
                Some(mechanism) => sasl_start(mechanism, user),
                None => {
                    let user = format!("{source}.{user}");
                    (
                        Stage::Offers,
                        rawdoc! { "isMaster": 1, "saslSupportedMechs": user },
                    )
                }
            },
        };
        (LogIn { credentials, stage }, command)
    }

    /// Processes the reply to the last command. Returns the next command, or `None` once
    /// authenticated.
    pub fn next(&mut self, reply: &RawDocument) -> Result<Option<RawDocumentBuf>, ScramError> {
        let Credentials::Password {
            user,
            password,
            learned,
            ..
        } = &*self.credentials
        else {
            return Ok(None);
        };
        let done = reply.get_bool("done").unwrap_or(false);
        let (stage, command) = match &self.stage {
            Stage::Offers => {
                let mechanism = strongest_mechanism(reply);
                learned.lock().mechanism = Some(mechanism);
                sasl_start(mechanism, user)
            }
            Stage::First(message) => {
                let password = message.mechanism().prepare(user, password.reveal());
                let password = password.ok_or(ScramError::Password)?;
                let keys = &mut learned.lock().keys;
                let answer = message.answer(payload(reply)?, &password, keys)?;
                let command = sasl_continue(reply, answer.text())?;
                (Stage::Final(answer), command)
            }
            Stage::Final(message) => {
                message.check(payload(reply)?)?;
                if done {
                    return Ok(None);
                }
                (Stage::Empty, sasl_continue(reply, "")?)
            }
            Stage::Empty if !done => return Err(ScramError::Malformed),
            Stage::Empty | Stage::Certificate => return Ok(None),
        };
        self.stage = stage;
        Ok(Some(command))
    }
}

fn sasl_start(mechanism: Mechanism, user: &str) -> (Stage, RawDocumentBuf) {
    let mut nonce = [0; NONCE_BYTES];
    OsEntropy.fill(&mut nonce);
    let nonce: String = hex::encode(nonce);
    let message = FirstMessage::new(mechanism, user, &nonce);
    let command = rawdoc! {
        "saslStart": 1, "mechanism": mechanism.name(), "payload": binary(&message.text()),
        "options": { "skipEmptyExchange": true },
    };
    (Stage::First(message), command)
}

fn sasl_continue(reply: &RawDocument, text: &str) -> Result<RawDocumentBuf, ScramError> {
    let conversation = integer(reply, "conversationId").ok_or(ScramError::Malformed)?;
    let conversation = i32::try_from(conversation).map_err(|_| ScramError::Malformed)?;
    Ok(rawdoc! { "saslContinue": 1, "conversationId": conversation, "payload": binary(text) })
}

fn binary(text: &str) -> Binary {
    Binary {
        subtype: BinarySubtype::Generic,
        bytes: text.as_bytes().to_vec(),
    }
}

fn payload(reply: &RawDocument) -> Result<&[u8], ScramError> {
    match reply.get("payload") {
        Ok(Some(RawBsonRef::Binary(payload))) => Ok(payload.bytes),
        _ => Err(ScramError::Malformed),
    }
}

/// The strongest mechanism that the server lists for the user. Defaults to SCRAM-SHA-1 if the
/// server lists none, as it does for an unknown user, and MongoDB 3.6 for every user.
fn strongest_mechanism(hello: &RawDocument) -> Mechanism {
    let offered = hello.get_array("saslSupportedMechs");
    let strong = offered.is_ok_and(|offered| {
        let mut offered = offered.into_iter().flatten();
        offered.any(|it| it.as_str() == Some(Mechanism::Sha256.name()))
    });
    match strong {
        true => Mechanism::Sha256,
        false => Mechanism::Sha1,
    }
}
