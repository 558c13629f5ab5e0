//! Loads certificates, keys and CAs from PEM files, and provides TLS sessions that use them.
//!
//! Changed files are reloaded for new connections. Invalid files are reported, and the last valid
//! ones stay in use. Every member, and every client that presents a certificate, is verified
//! against the CA file, or else the system trust store.
//!
//! Private keys are assumed to stay secret; revocation is not checked.
//!
//! The crate has no threads, does no authorization, and [`Session`] does no socket I/O.
//!
//! Start with [`Credentials`] for servers, and [`ClientTls`] for clients.
#![forbid(unsafe_code)]

mod certificate;
mod client;
mod credentials;
mod distinguished_name;
mod explain;
mod pem;
mod presented;
mod session;
mod trust;
mod version_1;
mod watched;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub use certificate::Subject;
pub use client::{ClientOptions, ClientStream, ClientTls};
pub use credentials::{Credentials, Encryption, Loaded, Peers};
pub use explain::explain;
pub use session::Session;
pub use trust::Trust;
pub use watched::{Tell, Watched};

/// First byte of a TLS connection: the type of the record that opens its handshake (RFC 8446,
/// section 5.1). No peer frame or HTTP request begins with it, but a MongoDB message can.
pub const FIRST_BYTE: u8 = 0x16;

/// A TLS configuration or handshake error.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file is missing or inaccessible.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The OS error.
        source: std::io::Error,
    },
    /// The file is not valid PEM.
    #[error("{path} is not a PEM file ({reason}); expected blocks that begin with -----BEGIN")]
    NotPem {
        /// The file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
    /// The file contains no certificate.
    #[error(
        "{path} contains no certificate (a block that begins with -----BEGIN CERTIFICATE-----)"
    )]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The file contains no private key.
    #[error(
        "{path} contains no private key; concatenate the certificate chain and its key into one file"
    )]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// The key is protected by a password.
    #[error(
        "the private key in {path} is encrypted; store it decrypted (openssl pkey) in a file \
         readable only by its owner"
    )]
    EncryptedKey {
        /// The file.
        path: PathBuf,
    },
    /// The key is invalid or of an unsupported type.
    #[error("the private key in {path} cannot be used: {reason}")]
    BadKey {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The private key does not match the certificate.
    #[error(
        "the private key in {path} does not match its first certificate, {subject}; put the leaf \
         certificate first, then the intermediates"
    )]
    ForeignKey {
        /// The file.
        path: PathBuf,
        /// The subject of the first certificate.
        subject: String,
    },
    /// The certificate is unusable.
    #[error("the certificate {subject} in {path} cannot be used: {reason}")]
    BadCertificate {
        /// The file.
        path: PathBuf,
        /// The certificate's subject.
        subject: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No CA file was given, and the system trust store is empty.
    #[error("no CA certificates found in the system trust store; set tlsCAFile")]
    NoAuthority,
    /// The host is neither a valid DNS name nor an IP address.
    #[error("{host:?} is neither a host name nor an address")]
    BadHost {
        /// The invalid host.
        host: String,
    },
    /// The handshake failed.
    #[error("TLS handshake with {host} failed: {reason}")]
    Refused {
        /// The remote host.
        host: String,
        /// Which side refused, and why.
        reason: String,
    },
}
