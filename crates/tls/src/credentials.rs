//! A server's certificate and trusted CAs.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error, ServerConfig};

use crate::certificate::{Subject, valid_from_s, valid_until_s};
use crate::explain::unusable;
use crate::version_1::WithVersion1;
use crate::{Tell, TlsError, Trust, Watched, presented};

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
    /// The earliest expiry in the presented chain, in seconds since 1970.
    pub valid_until_s: u64,
    /// The expiry of the CA that issued the chain, if that CA is among the trusted ones.
    pub authority_valid_until_s: Option<u64>,
}

/// Whether a server connects to other members, which determines how its own certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// The server connects to other members. Its certificate is verified at load time, in the same
    /// way as they will verify it.
    Members,
    /// The server is standalone, so its certificate need not be valid as a client certificate.
    None,
}

impl Credentials {
    /// Calls [`Credentials::load_for`] for a cluster member that trusts the CAs in `ca_file`.
    pub fn load(
        certificate_key_file: &Path,
        ca_file: &Path,
        tell: Tell,
    ) -> Result<Credentials, TlsError> {
        let trust = Trust::File(ca_file.to_owned());
        Self::load_for(Peers::Members, certificate_key_file, trust, tell)
    }

    /// Loads the files. Errors of later reloads are reported to the callback `tell`. The system
    /// trust store is not watched, but is read again whenever the certificate is reloaded.
    pub fn load_for(
        peers: Peers,
        certificate_key_file: &Path,
        trust: Trust,
        tell: Tell,
    ) -> Result<Credentials, TlsError> {
        let certificate = certificate_key_file.to_owned();
        let mut paths = vec![certificate.clone()];
        if let Trust::File(ca_file) = &trust {
            paths.push(ca_file.clone());
        }
        let has_loaded = AtomicBool::new(false);
        let make = move || {
            let is_renewal = has_loaded.swap(true, Ordering::Relaxed);
            load(peers, is_renewal, &certificate, &trust)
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

fn load(
    peers: Peers,
    is_renewal: bool,
    certificate_key_file: &Path,
    trust: &Trust,
) -> Result<Loaded, TlsError> {
    let authorities = trust.load()?;
    let presented = presented::load(certificate_key_file, &authorities.certificates)?;
    let chain = presented.cert.clone();
    let presented = Arc::new(SingleCertAndKey::from(presented));
    let own = chain[0].clone();
    let unusable = |error: Error| unusable(certificate_key_file, &own, &error);
    // Keep the old certificate until the renewed one becomes valid, because clients would reject
    // the new one before then.
    if is_renewal && valid_from_s(&own).is_ok_and(|from| from > UnixTime::now().as_secs()) {
        return Err(unusable(CertificateError::NotValidYet.into()));
    }
    let roots = authorities.roots;
    let verifier = || {
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        match trust {
            Trust::File(_) => builder,
            // Send no CA hints: the names of all public CAs would add about 16 KB to every
            // handshake.
            Trust::System => builder.clear_root_hint_subjects(),
        }
    };
    // Without revocation lists, building a verifier fails only if there are no roots.
    let no_authority = |_| TlsError::NoAuthority;
    let mut of_clients = verifier()
        .allow_unauthenticated()
        .build()
        .map_err(no_authority)?;
    if let Trust::File(_) = trust {
        of_clients = Arc::new(WithVersion1::new(of_clients, &authorities.certificates));
    }
    let of_members = verifier().build().map_err(no_authority)?;
    let tls13 = &[&rustls::version::TLS13];

    let clients = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_client_cert_verifier(of_clients)
        .with_cert_resolver(presented.clone());
    // Verify our own certificate as other members will, so that a problem shows up in the local
    // log.
    if peers == Peers::Members {
        of_members
            .verify_client_cert(&own, &chain[1..], UnixTime::now())
            .map_err(unusable)?;
    }
    let mut members = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(tls13)
        .map_err(unusable)?
        .with_client_cert_verifier(of_members)
        .with_cert_resolver(presented.clone());
    members.session_storage = Arc::new(NoServerSessionStorage {});
    members.send_tls13_tickets = 0;
    let ends = valid_until_s(&chain);
    let mut to_members = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(tls13)
        .map_err(unusable)?
        .with_root_certificates(roots)
        .with_client_cert_resolver(presented);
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
        authority_valid_until_s: presented::authority_valid_until_s(
            &chain,
            &authorities.certificates,
        ),
    })
}
