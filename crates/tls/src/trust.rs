//! The trusted CAs, from a file or from the system.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::explain::unusable;
use crate::{TlsError, pem};

/// The source of the trusted CAs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// A PEM file.
    File(PathBuf),
    /// The system trust store, which `SSL_CERT_FILE` and `SSL_CERT_DIR` override. Unreadable entries
    /// are skipped.
    System,
}

/// The loaded set of trusted CAs, which is never empty.
pub(crate) struct Authorities {
    pub roots: Arc<RootCertStore>,
    pub certificates: Vec<CertificateDer<'static>>,
}

impl Trust {
    pub(crate) fn load(&self) -> Result<Authorities, TlsError> {
        let mut roots = RootCertStore::empty();
        let certificates = match self {
            Trust::File(path) => pem::read_certificates(path)?,
            Trust::System => rustls_native_certs::load_native_certs().certs,
        };
        for certificate in &certificates {
            if let (Err(error), Trust::File(path)) = (roots.add(certificate.clone()), self) {
                return Err(unusable(path, certificate, &error));
            }
        }
        if roots.is_empty() {
            return Err(TlsError::NoAuthority);
        }
        Ok(Authorities {
            roots: Arc::new(roots),
            certificates,
        })
    }
}
