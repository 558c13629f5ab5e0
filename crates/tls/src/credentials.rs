//! A server's certificate and trusted CAs.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, Error, InconsistentKeys, RootCertStore, ServerConfig,
};

use crate::certificate::{Subject, valid_from_s, valid_until_s};
use crate::explain::certificate_fault;
use crate::pem::{self, KeyedChain};
use crate::{Tell, TlsError, Watched};

/// A server's certificate, key and CAs, reloaded when their files change.
pub struct Credentials(Watched<Loaded>);

/// A listener's TLS settings.
#[derive(Clone, Debug)]
pub struct Encryption {
    /// The certificate and trusted CAs.
    pub credentials: Arc<Credentials>,
    /// Whether plaintext connections are refused.
    pub is_required: bool,
}

/// The TLS configurations built from one version of the files.
pub struct Loaded {
    /// For client connections. A client certificate is requested but optional.
    pub clients: Arc<ServerConfig>,
    /// For inbound member connections: a certificate is required, only TLS 1.3 is allowed, and
    /// sessions are not resumed.
    pub members: Arc<ServerConfig>,
    /// For outbound member connections.
    pub to_members: Arc<ClientConfig>,
    /// The certificate's subject.
    pub subject: Subject,
    /// The earliest expiry in the certificate file's chain, in seconds since 1970.
    pub valid_until_s: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Peers {
    Members,
    None,
}

impl Credentials {
    /// Loads the files and verifies the certificate against the CA file, as other members will.
    /// Problems with later reloads are reported to `tell`.
    pub fn load(
        certificate_key_file: &Path,
        ca_file: &Path,
        tell: Tell,
    ) -> Result<Credentials, TlsError> {
        Self::load_for(Peers::Members, certificate_key_file, ca_file, tell)
    }

    /// Like [`Credentials::load`], for a server that never connects to members: its certificate
    /// need not be valid as a client certificate of that CA.
    pub fn load_standalone(
        certificate_key_file: &Path,
        ca_file: &Path,
        tell: Tell,
    ) -> Result<Credentials, TlsError> {
        Self::load_for(Peers::None, certificate_key_file, ca_file, tell)
    }

    fn load_for(
        peers: Peers,
        certificate_key_file: &Path,
        ca_file: &Path,
        tell: Tell,
    ) -> Result<Credentials, TlsError> {
        let paths = vec![certificate_key_file.to_owned(), ca_file.to_owned()];
        let (certificate, authorities) = (certificate_key_file.to_owned(), ca_file.to_owned());
        let has_loaded = AtomicBool::new(false);
        let make = move || {
            let is_renewal = has_loaded.swap(true, Ordering::Relaxed);
            load(peers, is_renewal, &certificate, &authorities)
        };
        Watched::load(paths, make, tell).map(Credentials)
    }

    /// The configurations for a new connection, reloaded if the files have changed.
    #[must_use]
    pub fn current(&self) -> Arc<Loaded> {
        self.0.current()
    }

    /// Loads the files now, or returns why they cannot be used.
    pub fn reload(&self) -> Result<Arc<Loaded>, String> {
        self.0.reload()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Credentials")
            .field("files", &self.0.paths())
            .field("subject", &self.current().subject)
            .finish()
    }
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Loads the CA certificates of a file.
pub(crate) fn authorities(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    for certificate in pem::read_certificates(path)? {
        let added = store.add(certificate.clone());
        added.map_err(|error| unusable(path, &certificate, &error))?;
    }
    Ok(Arc::new(store))
}

/// Converts a rustls error about a certificate or its key.
pub(crate) fn unusable(path: &Path, certificate: &CertificateDer<'_>, error: &Error) -> TlsError {
    let path = path.to_owned();
    let subject = match Subject::of(certificate) {
        Ok(subject) => subject.as_str().to_owned(),
        Err(_) => "without a readable subject".to_owned(),
    };
    match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            TlsError::ForeignKey { path, subject }
        }
        Error::InvalidCertificate(error) => TlsError::BadCertificate {
            path,
            subject,
            reason: format!("it {}", certificate_fault(error)),
        },
        other => TlsError::BadKey {
            path,
            reason: other.to_string(),
        },
    }
}

fn load(
    peers: Peers,
    is_renewal: bool,
    certificate_key_file: &Path,
    ca_file: &Path,
) -> Result<Loaded, TlsError> {
    let KeyedChain { chain, key } = pem::read_keyed_chain(certificate_key_file)?;
    let own = chain[0].clone();
    let unusable = |error: Error| unusable(certificate_key_file, &own, &error);
    // Clients would reject it, while they still accept its predecessor.
    if is_renewal && valid_from_s(&own).is_ok_and(|from| from > UnixTime::now().as_secs()) {
        return Err(unusable(CertificateError::NotValidYet.into()));
    }
    let roots = authorities(ca_file)?;
    let verifier = || WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
    let no_authority = |error: rustls::server::VerifierBuilderError| TlsError::NotPem {
        path: ca_file.to_owned(),
        reason: error.to_string(),
    };
    let of_clients = verifier()
        .allow_unauthenticated()
        .build()
        .map_err(no_authority)?;
    let of_members = verifier().build().map_err(no_authority)?;
    let tls13 = &[&rustls::version::TLS13];

    let clients = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_client_cert_verifier(of_clients)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(unusable)?;
    // Other members would reject it too, but this reports the error in the local log.
    if peers == Peers::Members {
        of_members
            .verify_client_cert(&own, &chain[1..], UnixTime::now())
            .map_err(unusable)?;
    }
    let mut members = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(tls13)
        .map_err(unusable)?
        .with_client_cert_verifier(of_members)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(unusable)?;
    members.session_storage = Arc::new(NoServerSessionStorage {});
    members.send_tls13_tickets = 0;
    let ends = valid_until_s(&chain);
    let mut to_members = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(tls13)
        .map_err(unusable)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .map_err(unusable)?;
    to_members.resumption = Resumption::disabled();

    let unreadable = |error: x509_cert::der::Error| TlsError::BadCertificate {
        path: certificate_key_file.to_owned(),
        subject: "without a readable subject".to_owned(),
        reason: error.to_string(),
    };
    Ok(Loaded {
        clients: Arc::new(clients),
        members: Arc::new(members),
        to_members: Arc::new(to_members),
        subject: Subject::of(&own).map_err(unreadable)?,
        valid_until_s: ends.map_err(unreadable)?,
    })
}
