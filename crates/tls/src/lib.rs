//! Certificates, keys and trust from PEM files, and encrypted connections made with them.
//!
//! Promises: files are read again when they change, for connections opened from then on; what is
//! wrong with them is named, and the last ones that were right stay in use. Whoever is accepted or
//! dialled has a certificate that an authority in the CA file signed: a member always, a client if
//! it shows one.
//!
//! Assumes: a certificate's owner keeps its key to itself; nothing is asked about revocation.
//!
//! Does not: know sockets or threads ([`Session`] turns bytes into bytes), say what somebody may do.
//!
//! Where to begin: [`Credentials`] for whoever listens, [`ClientTls`] for whoever only dials.
#![forbid(unsafe_code)]

mod certificate;
mod client;
mod credentials;
mod distinguished_name;
mod explain;
mod pem;
mod session;
mod watched;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub use certificate::Subject;
pub use client::{ClientOptions, ClientStream, ClientTls};
pub use credentials::{Credentials, Encryption, Loaded};
pub use explain::explain;
pub use session::Session;
pub use watched::{Tell, Watched};

/// First byte of a TLS connection: the type of the record that opens its handshake (RFC 8446,
/// section 5.1). No peer frame or HTTP request begins with it, but a MongoDB message can.
pub const FIRST_BYTE: u8 = 0x16;

/// Why there is no encrypted connection, or nothing to make one with.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file is not there, or not for this process.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// As given.
        path: PathBuf,
        /// From the system.
        source: std::io::Error,
    },
    /// Its text is damaged, or another format.
    #[error("{path} is not a PEM file ({reason}); expected blocks that begin with -----BEGIN")]
    NotPem {
        /// As given.
        path: PathBuf,
        /// What the reader stumbled on.
        reason: String,
    },
    /// There is no certificate in it.
    #[error(
        "{path} contains no certificate (a block that begins with -----BEGIN CERTIFICATE-----)"
    )]
    NoCertificate {
        /// As given.
        path: PathBuf,
    },
    /// There is no private key in it.
    #[error(
        "{path} contains no private key; concatenate the certificate chain and its key into one file"
    )]
    NoKey {
        /// As given.
        path: PathBuf,
    },
    /// The key is protected by a password.
    #[error(
        "the private key in {path} is encrypted; store it decrypted (openssl pkey) in a file \
         readable only by its owner"
    )]
    EncryptedKey {
        /// As given.
        path: PathBuf,
    },
    /// The key is of no known kind.
    #[error("the private key in {path} cannot be used: {reason}")]
    BadKey {
        /// As given.
        path: PathBuf,
        /// In the library's words.
        reason: String,
    },
    /// The key belongs to another certificate.
    #[error(
        "the private key in {path} does not match its first certificate, {subject}; put the leaf \
         certificate first, then the intermediates"
    )]
    ForeignKey {
        /// As given.
        path: PathBuf,
        /// Of the first certificate.
        subject: String,
    },
    /// The certificate cannot be shown to others.
    #[error("the certificate {subject} in {path} cannot be used: {reason}")]
    BadCertificate {
        /// As given.
        path: PathBuf,
        /// Whose it is.
        subject: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No CA file was given, and the system trust store is empty.
    #[error("no CA certificates found in the system trust store; set tlsCAFile")]
    NoAuthority,
    /// Not a name that a certificate could be for.
    #[error("{host:?} is neither a host name nor an address")]
    BadHost {
        /// As given.
        host: String,
    },
    /// The other side and this one did not agree.
    #[error("TLS handshake with {host} failed: {reason}")]
    Refused {
        /// As dialled.
        host: String,
        /// Says which side refused, and why.
        reason: String,
    },
}
