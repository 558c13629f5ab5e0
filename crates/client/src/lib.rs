//! A small client of the wire protocol, for the command line's own use: `status`, `import`,
//! `check`, `dev`, `bench`.
//!
//! Promises: commands go to the primary and follow it when it changes; a write made through
//! [`Client::write`] carries a session and a transaction number, so that a repetition after a
//! fail-over has its effect once.
//!
//! Every connection is encrypted and logged in as the connection string says ([`Access`]). No
//! error holds a password.
//!
//! Does not: pool connections, compress, watch the topology in the background. Users have drivers
//! for that.
#![forbid(unsafe_code)]

mod access;
mod address;
mod cluster;
mod connection;
mod log_in;
pub mod message;
pub mod nonblocking;
mod password;
mod rights;
mod socket;
mod stream;

#[cfg(test)]
mod tests;

pub use access::Access;
pub use address::{ConnectionString, ConnectionStringError, Login};
pub use cluster::Client;
pub use connection::Connection;
pub use log_in::Credentials;
pub use password::Password;
pub use socket::connect_timeout;
pub use stream::Encryption;

use bson::RawDocument;

/// Why a command has no useful answer.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ClientError {
    /// Connecting, sending or receiving failed; whether the command had an effect is unknown.
    #[error("{address}: {reason}")]
    Network { address: String, reason: String },
    /// The server answered with something that is not the wire protocol.
    #[error("{address} does not speak the MongoDB wire protocol: {reason}")]
    Protocol { address: String, reason: String },
    /// The server answered that the command failed.
    #[error("{address}: {message} (code {code})")]
    Command {
        address: String,
        code: i32,
        message: String,
        retryable: bool,
        /// The whole transaction may be run again.
        transient: bool,
    },
    /// The two sides cannot agree on an encrypted connection; nor will they at the next try.
    #[error("TLS connection to {address} failed: {reason}")]
    Encryption { address: String, reason: String },
    /// One side uses TLS and the other does not.
    #[error("{address} {advice}")]
    TlsMismatch {
        address: String,
        advice: &'static str,
    },
    /// The server does not let the user in; it will not at the next try either.
    #[error("{address}: authentication failed for {user}: {reason}")]
    LogIn {
        address: String,
        user: String,
        reason: String,
    },
    /// The server refuses the command to this user, or to anybody who has not logged in.
    #[error("{address}: {message}{}", rights::advice(user.as_deref(), role.as_deref()))]
    Unauthorized {
        address: String,
        user: Option<String>,
        /// One that would have allowed it.
        role: Option<String>,
        message: String,
    },
    /// The member bears another name than the connection string asks for.
    #[error("{address} is a member of replica set {found:?}, not {expected:?}")]
    OtherReplicaSet {
        address: String,
        found: String,
        expected: String,
    },
    /// No member that takes writes was found in time.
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
            | ClientError::NoPrimary { .. } => false,
        }
    }

    /// Whether the cluster refuses this user: no other member will answer differently.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            ClientError::LogIn { .. } | ClientError::Unauthorized { .. }
        )
    }

    /// Whether the transaction that it happened in may be run again.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Network { .. } => true,
            ClientError::Command { transient, .. } => *transient,
            _ => false,
        }
    }
}

/// Codes that say "not here, not now": drivers choose another server after them.
const STATE_CHANGE_CODES: [i32; 8] = [10107, 13435, 13436, 189, 91, 11600, 11602, 10058];

/// The error a reply stands for, if it is one: `ok: 0`, or a write-concern error.
fn reply_error(address: &str, reply: &RawDocument) -> Option<ClientError> {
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

/// Whether the reply says `ok: 1`, in whichever numeric type.
fn is_ok(reply: &RawDocument) -> bool {
    match reply.get("ok") {
        Ok(Some(value)) => {
            value.as_f64() == Some(1.0) || value.as_i32() == Some(1) || value.as_i64() == Some(1)
        }
        _ => false,
    }
}

/// A field as an integer, in whichever numeric type it came.
pub fn integer(document: &RawDocument, field: &str) -> Option<i64> {
    let value = document.get(field).ok()??;
    value
        .as_i64()
        .or_else(|| value.as_i32().map(i64::from))
        .or_else(|| value.as_f64().map(|double| double as i64))
}
