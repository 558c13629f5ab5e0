//! The certificate chain and key that one side presents.
//!
//! As with OpenSSL, intermediates that the certificate file lacks are taken from the trusted CAs.
//! Issuers are matched by name and key identifier only; the peer verifies the signatures.

use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};
use x509_cert::{Certificate, Version};

use crate::TlsError;
use crate::credentials::provider;
use crate::explain::{unsupported_key, unusable};
use crate::pem::{self, KeyedChain};

/// Reads a certificate file, checks that its key belongs to its first certificate, and completes
/// its chain from `authorities`.
pub(crate) fn load(
    path: &Path,
    authorities: &[CertificateDer<'static>],
) -> Result<CertifiedKey, TlsError> {
    let KeyedChain { mut chain, key } = pem::read_keyed_chain(path)?;
    let key = provider().key_provider.load_private_key(key);
    let key = key.map_err(|_| unsupported_key(path, &chain[0]))?;
    chain.extend(missing_intermediates(&chain, authorities));
    let presented = CertifiedKey::new(chain, key);
    check_key(&presented).map_err(|error| unusable(path, &presented.cert[0], &error))?;
    Ok(presented)
}

/// Checks that the private key matches the leaf certificate. An X.509 version 1 certificate is
/// compared here, because rustls cannot parse it. rustls can still send one, and peers that use
/// OpenSSL accept it.
fn check_key(presented: &CertifiedKey) -> Result<(), Error> {
    let leaf = Certificate::from_der(&presented.cert[0]).ok();
    let Some(leaf) = leaf.filter(|it| it.tbs_certificate().version() == Version::V1) else {
        return presented.keys_match();
    };
    let certified = leaf.tbs_certificate().subject_public_key_info().to_der();
    match (certified, presented.key.public_key()) {
        (Ok(certified), Some(own)) if certified == *own => Ok(()),
        _ => Err(InconsistentKeys::KeyMismatch.into()),
    }
}

/// The certificates of `authorities` between the leaf and its root that `chain` lacks.
fn missing_intermediates(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let now = SystemTime::now();
    let mut candidates: Vec<_> = (chain[1..].iter().chain(authorities))
        .filter_map(|der| Some((der, Certificate::from_der(der).ok()?)))
        .filter(|(der, parsed)| chain.contains(der) || is_valid_at(parsed, now))
        .collect();
    // Prefer issuers that are already in the chain, then self-signed roots. A root ends the path,
    // whereas a cross-signed copy of it would lead the peer to another root.
    candidates.sort_by_key(|(der, parsed)| (!chain.contains(der), !has_issued(parsed, parsed)));

    let mut missing = Vec::new();
    let Ok(mut last) = Certificate::from_der(&chain[0]) else {
        return missing;
    };
    // Each step removes a candidate, so a cycle of cross-signed CAs ends too.
    while !has_issued(&last, &last)
        && let Some(position) = candidates.iter().position(|(_, it)| has_issued(it, &last))
    {
        let (der, issuer) = candidates.remove(position);
        if !chain.contains(der) && !has_issued(&issuer, &issuer) {
            missing.push(der.clone());
        }
        last = issuer;
    }
    missing
}

/// When the trusted CA that issued `chain` expires, in seconds since 1970. If `authorities` has
/// several certificates of that CA, as after a renewal, the last expiry counts.
pub(crate) fn authority_valid_until_s(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Option<u64> {
    let last = Certificate::from_der(chain.last()?).ok()?;
    let parsed = authorities
        .iter()
        .filter_map(|der| Certificate::from_der(der).ok());
    let issuers = parsed.filter(|it| has_issued(it, &last));
    let ends = issuers.map(|it| it.tbs_certificate().validity().not_after);
    ends.map(|end| end.to_unix_duration().as_secs()).max()
}

/// Whether `issuer` issued `subject`, judging by name and key identifier. The key identifier
/// distinguishes the old and the new certificate of a CA that has changed its key.
fn has_issued(issuer: &Certificate, subject: &Certificate) -> bool {
    let (issuer, subject) = (issuer.tbs_certificate(), subject.tbs_certificate());
    let own = issuer.get_extension::<SubjectKeyIdentifier>();
    let wanted = subject.get_extension::<AuthorityKeyIdentifier>();
    let is_other_key = match (own, wanted) {
        (Ok(Some((_, own))), Ok(Some((_, wanted)))) => {
            wanted.key_identifier.is_some_and(|wanted| wanted != own.0)
        }
        _ => false,
    };
    issuer.subject() == subject.issuer() && !is_other_key
}

fn is_valid_at(certificate: &Certificate, time: SystemTime) -> bool {
    let validity = certificate.tbs_certificate().validity();
    (validity.not_before.to_system_time()..=validity.not_after.to_system_time()).contains(&time)
}
