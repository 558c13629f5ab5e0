//! A small wire protocol client for our command line tools: `status`, `import`, `check`, `dev`,
//! `bench`.
//!
//! Commands go to the primary and follow it across failovers. A write through [`Client::write`]
//! carries a session and a transaction number, so a retry after a failover takes effect once.
//!
//! Every connection uses the TLS options and credentials of the connection string ([`Access`]). No
//! error contains a password.
//!
//! It also speaks to MongoDB from 3.6: standalone servers, replica sets and mongos.
//!
//! Unlike a driver, it has no connection pool, compression or background topology monitoring.
#![forbid(unsafe_code)]

mod access;
mod address;
mod backoff;
mod cluster;
mod connection;
mod liveness;
mod log_in;
pub mod message;
pub mod nonblocking;
mod password;
mod read_preference;
mod role_advice;
mod socket;
mod staggered;
mod stream;
mod uri_options;
mod watched_socket;
mod write_concern;

#[cfg(test)]
mod tests;

pub use access::Access;
pub use address::{ConnectionString, ConnectionStringError, Login};
pub use backoff::Backoff;
pub use cluster::Client;
pub use connection::Connection;
pub use liveness::abandon_if_hung;
pub use log_in::Credentials;
pub use password::Password;
pub use read_preference::{ReadMode, ReadOptions, ReadPreference};
pub use socket::connect_timeout;
pub use staggered::Staggered;
pub use stream::Encryption;
pub use uri_options::IgnoredOption;

use bson::RawDocument;

/// A failed connection attempt or command.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ClientError {
    /// Connecting, sending or receiving failed; whether the command had an effect is unknown.
    #[error("{address}: {reason}")]
    Network { address: String, reason: String },
    /// The server's reply violates the wire protocol.
    #[error("{address} does not speak the MongoDB wire protocol: {reason}")]
    Protocol { address: String, reason: String },
    /// The server returned an error.
    #[error("{address}: {message} (code {code})")]
    Command {
        address: String,
        code: i32,
        message: String,
        retryable: bool,
        /// Whether the error has the label `TransientTransactionError`, so that the whole
        /// transaction may be retried.
        transient: bool,
    },
    /// TLS failed, and a retry would fail too.
    #[error("TLS connection to {address} failed: {reason}")]
    Encryption { address: String, reason: String },
    /// One side uses TLS and the other does not.
    #[error("{address} {advice}")]
    TlsMismatch {
        address: String,
        advice: &'static str,
    },
    /// Authentication failed, and a retry would fail too.
    #[error("{address}: authentication failed for {user}: {reason}")]
    LogIn {
        address: String,
        user: String,
        reason: String,
    },
    /// The user lacks a privilege, or the command requires authentication.
    #[error("{address}: {message}{}", role_advice::advice(user.as_deref(), role.as_deref()))]
    Unauthorized {
        address: String,
        user: Option<String>,
        /// A built-in role that would allow the command.
        role: Option<String>,
        message: String,
    },
    /// The member's replica set name differs from the one in the connection string.
    #[error("{address} is a member of replica set {found:?}, not {expected:?}")]
    OtherReplicaSet {
        address: String,
        found: String,
        expected: String,
    },
    /// No member that suits a read preference was found in time.
    #[error("no member for {preference} found among {hosts} within {seconds} s ({last})")]
    NoMember {
        preference: String,
        hosts: String,
        seconds: u64,
        last: String,
    },
    /// No writable primary was found in time.
    #[error(
        "no primary found among {hosts} within {seconds} s (last error: {last}); check that \
         a majority of the voters is running"
    )]
    NoPrimary {
        hosts: String,
        seconds: u64,
        last: String,
    },
}

impl ClientError {
    /// Whether the same command may succeed at another member, or soon at this one.
    pub fn is_retryable(&self) -> bool {
        match self {
            ClientError::Network { .. } => true,
            ClientError::Command { retryable, .. } => *retryable,
            ClientError::Protocol { .. }
            | ClientError::Encryption { .. }
            | ClientError::TlsMismatch { .. }
            | ClientError::LogIn { .. }
            | ClientError::Unauthorized { .. }
            | ClientError::OtherReplicaSet { .. }
            | ClientError::NoMember { .. }
            | ClientError::NoPrimary { .. } => false,
        }
    }

    /// Whether the member is too busy, so that a retry needs a pause and no new connection.
    pub fn is_overload(&self) -> bool {
        matches!(
            self,
            ClientError::Command {
                code: EXCEEDED_TIME_LIMIT,
                ..
            }
        ) && (self.is_retryable() || self.is_transient())
    }

    /// Whether this is an authentication or authorization error, which every member would return.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            ClientError::LogIn { .. } | ClientError::Unauthorized { .. }
        )
    }

    /// Whether the transaction in which this error occurred may be retried.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Network { .. } => true,
            ClientError::Command { transient, .. } => *transient,
            _ => false,
        }
    }
}

const COMMAND_NOT_FOUND: i32 = 59;
/// The code with which a server sheds load.
const EXCEEDED_TIME_LIMIT: i32 = 262;

/// The "not primary" and "node is recovering" codes, after which drivers select another server.
const STATE_CHANGE_CODES: [i32; 8] = [10107, 13435, 13436, 189, 91, 11600, 11602, 10058];

/// The error in a reply, if any: `ok: 0`, or a write concern error.
pub fn reply_error(address: &str, reply: &RawDocument) -> Option<ClientError> {
    let failed = !is_ok(reply);
    let source = match failed {
        true => reply,
        false => reply.get_document("writeConcernError").ok()?,
    };
    let code = integer(source, "code").map_or(0, |code| i32::try_from(code).unwrap_or(0));
    let message = source.get_str("errmsg").unwrap_or("no message").to_owned();
    let has_label = |wanted: &[&str]| {
        reply.get_array("errorLabels").is_ok_and(|labels| {
            let mut labels = labels.into_iter().flatten();
            labels.any(|label| label.as_str().is_some_and(|label| wanted.contains(&label)))
        })
    };
    Some(ClientError::Command {
        address: address.to_owned(),
        code,
        message,
        retryable: has_label(&["RetryableWriteError", "RetryableError"])
            || STATE_CHANGE_CODES.contains(&code),
        transient: has_label(&["TransientTransactionError"]),
    })
}

/// Whether the reply has `ok: 1`, as an integer or a double.
fn is_ok(reply: &RawDocument) -> bool {
    match reply.get("ok") {
        Ok(Some(value)) => {
            value.as_f64() == Some(1.0) || value.as_i32() == Some(1) || value.as_i64() == Some(1)
        }
        _ => false,
    }
}

/// Reads an integer or double field as an integer.
pub fn integer(document: &RawDocument, field: &str) -> Option<i64> {
    let value = document.get(field).ok()??;
    value
        .as_i64()
        .or_else(|| value.as_i32().map(i64::from))
        .or_else(|| value.as_f64().map(|double| double as i64))
}
