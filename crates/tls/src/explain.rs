//! Translates rustls errors into messages that say whose certificate failed and what to check.

use std::io;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, CertificateError, Error, InconsistentKeys};

use crate::TlsError;
use crate::certificate::{Subject, key_type};

/// The key types that the crypto provider can sign with.
const KEYS: &str = "RSA (2,048 to 4,096 bits), ECDSA (P-256 or P-384) or Ed25519";

/// Describes a TLS failure; other I/O errors are printed unchanged.
#[must_use]
pub fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(error) => explain_tls(error),
        None => error.to_string(),
    }
}

pub(crate) fn explain_tls(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => {
            format!("its certificate {}", certificate_fault(error))
        }
        Error::NoCertificatesPresented => "the peer presented no certificate".to_owned(),
        Error::AlertReceived(alert) => format!(
            "rejected by the peer: {}",
            match alert {
                AlertDescription::CertificateExpired =>
                    "our certificate has expired according to its clock".to_owned(),
                AlertDescription::UnknownCA =>
                    "our certificate is not signed by a CA that it trusts".to_owned(),
                AlertDescription::CertificateRequired =>
                    "a client certificate is required".to_owned(),
                AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate =>
                    format!("our certificate was not accepted ({alert:?})"),
                AlertDescription::HandshakeFailure =>
                    format!("no TLS version or algorithm in common; check that its key is {KEYS}"),
                other => format!("{other:?}"),
            }
        ),
        Error::InvalidMessage(_) => "the peer is not using TLS".to_owned(),
        other => other.to_string(),
    }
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

/// The error for a private key that the crypto provider rejects. The provider's own error names no
/// cause.
pub(crate) fn unsupported_key(path: &Path, certificate: &CertificateDer<'_>) -> TlsError {
    let cause = match key_type(certificate) {
        Some(name) => {
            format!("it is corrupt or of an unsupported type (the certificate is for {name})")
        }
        None => "it is corrupt or of an unsupported type".to_owned(),
    };
    TlsError::BadKey {
        path: path.to_owned(),
        reason: format!(
            "{cause}; issue a certificate for a key that is {KEYS}, such as one from `openssl \
             genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384`"
        ),
    }
}

/// Describes a certificate error as a phrase that follows "the certificate", such as "has expired".
fn certificate_fault(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check both clocks".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA".to_owned()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let presented = match presented.is_empty() {
                true => "no host (it has no subjectAltName)".to_owned(),
                false => presented.iter().map(|name| bare(name)).collect::<Vec<_>>().join(", "),
            };
            format!("is for {presented}, not for {}", expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "has the wrong key usage; member certificates need both serverAuth and clientAuth, or no extendedKeyUsage"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "is signed with an unsupported algorithm, such as SHA-1 or ECDSA with P-521; have it \
             signed with SHA-256 or SHA-384, by a CA whose key is {KEYS}"
        ),
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => {
                "is X.509 version 1, which cannot be verified; sign it again with an extension, \
                 which makes it version 3: `openssl x509 -req ... -extfile <(echo \
                 subjectAltName=DNS:HOST)`"
                    .to_owned()
            }
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is a CA certificate; use one that this CA has signed, or create it with `-addext \
                 basicConstraints=CA:FALSE`"
                    .to_owned()
            }
            _ => format!("is not valid: {other}"),
        },
        other => format!("is not valid: {other}"),
    }
}

/// Extracts the name from rustls's form, such as `DnsName("localhost")`.
fn bare(presented: &str) -> &str {
    let value = presented
        .split_once('(')
        .map_or(presented, |(_, value)| value);
    value.trim_end_matches(')').trim_matches('"')
}
