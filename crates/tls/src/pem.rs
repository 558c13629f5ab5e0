//! Reads certificates and keys from PEM files (RFC 7468).

use std::path::Path;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::TlsError;

/// A certificate chain, leaf first, and the leaf's private key.
pub struct KeyedChain {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

/// Reads a chain and a key from one file, in either order; other blocks are ignored.
pub fn read_keyed_chain(path: &Path) -> Result<KeyedChain, TlsError> {
    let text = read(path)?;
    let chain = certificates(path, &text)?;
    let key = PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
        pem::Error::NoItemsFound if contains_bytes(&text, b"-----BEGIN ENCRYPTED PRIVATE KEY") => {
            TlsError::EncryptedKey {
                path: path.to_owned(),
            }
        }
        pem::Error::NoItemsFound => TlsError::NoKey {
            path: path.to_owned(),
        },
        other => not_pem(path, &other),
    })?;
    Ok(KeyedChain { chain, key })
}

/// Reads the certificates of a PEM file, and fails if there are none.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates(path, &read(path)?)
}

fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let found = found.map_err(|error| not_pem(path, &error))?;
    if !found.is_empty() {
        return Ok(found);
    }
    let path = path.to_owned();
    Err(match contains_bytes(text, b"-----BEGIN ") {
        true => TlsError::NoCertificate { path },
        false => TlsError::NotPem {
            path,
            reason: "no PEM block found".to_owned(),
        },
    })
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Unreadable {
        path: path.to_owned(),
        source,
    })
}

fn not_pem(path: &Path, error: &pem::Error) -> TlsError {
    TlsError::NotPem {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

fn contains_bytes(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}
