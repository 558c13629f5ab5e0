//! Translates rustls errors into messages that say whose certificate failed and what to check.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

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
                other => format!("{other:?}"),
            }
        ),
        Error::InvalidMessage(_) => "the peer is not using TLS".to_owned(),
        other => other.to_string(),
    }
}

/// Completes "the certificate …".
pub(crate) fn certificate_fault(error: &CertificateError) -> String {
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
