//! What a server shows to others, and whom it trusts.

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

/// A server's certificate, key and authorities, as their files hold them now.
pub struct Credentials(Watched<Loaded>);

/// How whoever listens encrypts connections.
#[derive(Clone, Debug)]
pub struct Encryption {
    /// What is shown, and who is trusted.
    pub credentials: Arc<Credentials>,
    /// Whether a connection that is not encrypted is refused.
    pub is_required: bool,
}

/// What the files held at one moment, ready for use.
pub struct Loaded {
    /// For connections of clients, who are asked for a certificate and may have none.
    pub clients: Arc<ServerConfig>,
    /// For connections of members, who must have one. TLS 1.3 only, and nobody is taken for who was
    /// there before.
    pub members: Arc<ServerConfig>,
    /// To dial members with.
    pub to_members: Arc<ClientConfig>,
    /// Whose the certificate is.
    pub subject: Subject,
    /// When it, or the first of those that signed it and stand in its file, ends: seconds since 1970.
    pub valid_until_s: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Peers {
    Members,
    None,
}

impl Credentials {
    /// Reads the files, and checks that they fit together: members refuse each other otherwise.
    /// `tell` hears what is wrong with them when they change later.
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

    /// For a connection that begins now.
    #[must_use]
    pub fn current(&self) -> Arc<Loaded> {
        self.0.current()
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

/// The authorities in a file.
pub(crate) fn authorities(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    for certificate in pem::read_certificates(path)? {
        let added = store.add(certificate.clone());
        added.map_err(|error| unusable(path, &certificate, &error))?;
    }
    Ok(Arc::new(store))
}

/// Why a certificate, or its key, is not taken by the library.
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
    // The others would say the same, but not in this member's log.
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
