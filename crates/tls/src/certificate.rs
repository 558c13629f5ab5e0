//! The subject, validity period and key type of a certificate.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::{Certificate, der};

use crate::distinguished_name;

/// The object identifiers of `O`, `OU` and `DC`, the attributes that distinguish cluster members
/// from clients.
const GROUPING: [&str; 3] = ["2.5.4.10", "2.5.4.11", "0.9.2342.19200300.100.1.25"];

/// A certificate's subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    text: String,
    legacy_text: String,
    grouping: BTreeSet<String>,
}

impl Subject {
    /// Parses the subject of a certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Subject, der::Error> {
        let certificate = Certificate::from_der(certificate)?;
        let name = certificate.tbs_certificate().subject();
        let grouping = name
            .iter()
            .filter(|attribute| GROUPING.contains(&&*attribute.oid.to_string()))
            .map(distinguished_name::attribute)
            .collect();
        Ok(Subject {
            text: distinguished_name::canonical(name),
            legacy_text: distinguished_name::legacy(name),
            grouping,
        })
    }

    /// The subject in RFC 2253 form, most specific part first: `CN=ann,OU=people,O=Example`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The user names under which the certificate's owner may be stored: the canonical spelling,
    /// then the spelling of older releases.
    #[must_use]
    pub fn user_names(&self) -> [&str; 2] {
        [&self.text, &self.legacy_text]
    }

    /// Whether the subject has any of `O`, `OU` and `DC`.
    #[must_use]
    pub fn names_group(&self) -> bool {
        !self.grouping.is_empty()
    }

    /// Whether `O`, `OU` and `DC` match, which distinguishes members from clients of the same CA.
    #[must_use]
    pub fn is_of_group(&self, other: &Subject) -> bool {
        self.grouping == other.grouping
    }
}

/// The earliest expiry of these certificates, in seconds since 1970.
pub(crate) fn valid_until_s(certificates: &[CertificateDer<'_>]) -> Result<u64, der::Error> {
    let mut first = u64::MAX;
    for certificate in certificates {
        let certificate = Certificate::from_der(certificate)?;
        let validity = certificate.tbs_certificate().validity();
        first = first.min(validity.not_after.to_unix_duration().as_secs());
    }
    Ok(first)
}

/// When the certificate becomes valid, in seconds since 1970.
pub(crate) fn valid_from_s(certificate: &CertificateDer<'_>) -> Result<u64, der::Error> {
    let certificate = Certificate::from_der(certificate)?;
    let validity = certificate.tbs_certificate().validity();
    Ok(validity.not_before.to_unix_duration().as_secs())
}

/// Describes the certificate's key type for an error message. `None` unless it is RSA or a
/// well-known unsupported type.
pub(crate) fn key_type(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let key = certificate.tbs_certificate().subject_public_key_info();
    // For an ECDSA key, the algorithm's parameter identifies the curve.
    let curve = key.algorithm.parameters.as_ref();
    let curve = curve.and_then(|it| it.decode_as::<ObjectIdentifier>().ok());
    let name = match &*curve.unwrap_or(key.algorithm.oid).to_string() {
        "1.2.840.113549.1.1.1" => {
            let numbers = Vec::<UintRef<'_>>::from_der(key.subject_public_key.raw_bytes()).ok()?;
            let modulus_bits = numbers.first()?.as_bytes().len() * 8;
            return Some(format!("RSA with {modulus_bits} bits"));
        }
        "1.3.132.0.35" => "ECDSA with P-521",
        "1.3.132.0.10" => "ECDSA with secp256k1",
        "1.3.101.113" => "Ed448",
        _ => return None,
    };
    Some(name.to_owned())
}
