//! What a certificate says of its owner.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::Decode;
use x509_cert::{Certificate, der};

/// Attributes that differ between an organisation's servers and its users (`O`, `OU`, `DC`).
const GROUPING: [&str; 3] = ["2.5.4.10", "2.5.4.11", "0.9.2342.19200300.100.1.25"];
/// How MongoDB and OpenSSL call attributes whose shortest name is another, or is not written so.
const NAMES: [(&str, &str); 8] = [
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.9", "street"),
    ("2.5.4.12", "title"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// Whose a certificate is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    text: String,
    grouping: BTreeSet<String>,
}

impl Subject {
    /// Reads it off a certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Subject, der::Error> {
        let certificate = Certificate::from_der(certificate)?;
        let name = certificate.tbs_certificate().subject();
        let mut parts: Vec<String> = name
            .iter_rdn()
            .map(|part| {
                let attributes: Vec<String> = part.iter().map(attribute).collect();
                attributes.join("+")
            })
            .collect();
        parts.reverse();
        let grouping = name
            .iter()
            .filter(|attribute| GROUPING.contains(&&*attribute.oid.to_string()))
            .map(attribute)
            .collect();
        Ok(Subject {
            text: parts.join(","),
            grouping,
        })
    }

    /// As RFC 2253 writes it, most specific part first: `CN=ann,OU=people,O=Example`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the certificate says of which group its owner is: any of `O`, `OU` and `DC`.
    #[must_use]
    pub fn names_group(&self) -> bool {
        !self.grouping.is_empty()
    }

    /// Whether `O`, `OU` and `DC` are the same: how members are told from clients whose
    /// certificates the same authority signed.
    #[must_use]
    pub fn is_of_group(&self, other: &Subject) -> bool {
        self.grouping == other.grouping
    }
}

/// When the first of these certificates ends, in seconds since 1970.
pub(crate) fn valid_until_s(certificates: &[CertificateDer<'_>]) -> Result<u64, der::Error> {
    let mut first = u64::MAX;
    for certificate in certificates {
        let certificate = Certificate::from_der(certificate)?;
        let validity = certificate.tbs_certificate().validity();
        first = first.min(validity.not_after.to_unix_duration().as_secs());
    }
    Ok(first)
}

/// `NAME=value`, escaped; an attribute nobody has a name for is written in numbers.
fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let written = attribute.to_string();
    let number = attribute.oid.to_string();
    let name = NAMES.iter().find(|(known, _)| *known == number);
    match (name, written.split_once('=')) {
        (Some((_, name)), Some((_, value))) => format!("{name}={value}"),
        _ => written,
    }
}
