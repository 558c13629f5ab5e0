//! Accepts X.509 version 1 certificates from clients, as mongod does. `openssl x509 -req` wrote that
//! version by default before OpenSSL 3.2, and webpki does not parse it.
//!
//! Such a certificate has no extensions, so only its validity period and signature can be checked
//! (RFC 5280, section 6.1.3). No path is built: its issuer must itself be in the CA file, without
//! name constraints. Every other certificate goes to webpki, which also verifies all signatures.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::{Any, Decode, Encode};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::{Certificate, Version};

use crate::credentials::provider;

/// Extends a verifier of client certificates to version 1.
#[derive(Debug)]
pub(crate) struct WithVersion1 {
    standard: Arc<dyn ClientCertVerifier>,
    issuers: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl WithVersion1 {
    pub fn new(standard: Arc<dyn ClientCertVerifier>, authorities: &[CertificateDer<'_>]) -> Self {
        let parsed = authorities.iter().flat_map(|it| Certificate::from_der(it));
        let is_unconstrained = |it: &Certificate| {
            matches!(
                it.tbs_certificate().get_extension::<NameConstraints>(),
                Ok(None)
            )
        };
        WithVersion1 {
            standard,
            issuers: parsed.filter(is_unconstrained).collect(),
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// Whether one of the issuers has signed `certificate`; `None` if it is malformed.
    fn is_issued(&self, certificate: &Certificate) -> Option<bool> {
        let fields = certificate.tbs_certificate();
        let (message, signature) = (fields.to_der().ok()?, certificate.signature().as_bytes()?);
        let declared = Any::encode_from(fields.signature()).ok()?;
        let mut algorithms = self.algorithms.all.to_vec();
        algorithms.retain(|it| it.signature_alg_id().as_ref() == declared.value());
        Some(self.issuers.iter().any(|issuer| {
            issuer.tbs_certificate().subject() == fields.issuer()
                && verify(issuer, &algorithms, &message, signature).is_ok()
        }))
    }
}

impl ClientCertVerifier for WithVersion1 {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // webpki rejects the other version 1 certificates, with an error that names the version.
        let Some(issued) = parse(leaf).filter(|it| self.is_issued(it) == Some(true)) else {
            return self.standard.verify_client_cert(leaf, intermediates, now);
        };
        let validity = issued.tbs_certificate().validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(signer) = parse(leaf) else {
            return self.standard.verify_tls12_signature(message, leaf, signed);
        };
        let mut schemes = self.algorithms.mapping.iter();
        let scheme = schemes.find(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = scheme.map_or(&[][..], |(_, algorithms)| algorithms);
        verify(&signer, algorithms, message, signed.signature())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(signer) = parse(leaf) else {
            return self.standard.verify_tls13_signature(message, leaf, signed);
        };
        verify_tls13_signature_with_raw_key(message, &key_of(&signer)?, signed, &self.algorithms)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.standard.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

/// Parses a well-formed version 1 certificate; `None` for any other.
fn parse(der: &[u8]) -> Option<Certificate> {
    Certificate::from_der(der).ok().filter(|it| {
        let fields = it.tbs_certificate();
        fields.version() == Version::V1
            && fields.extensions().is_none()
            && fields.signature() == it.signature_algorithm()
    })
}

fn key_of(owner: &Certificate) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = owner.tbs_certificate().subject_public_key_info().to_der();
    Ok(key.map_err(|_| CertificateError::BadEncoding)?.into())
}

/// Checks that the key of `signer` has signed `message` with one of the `algorithms`.
fn verify(
    signer: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), CertificateError> {
    let key = key_of(signer)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let mut results = algorithms
        .iter()
        .map(|it| key.verify_signature(*it, message, signature));
    results
        .find_map(Result::ok)
        .ok_or(CertificateError::BadSignature)
}
