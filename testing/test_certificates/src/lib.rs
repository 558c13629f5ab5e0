//! Authorities and the certificates they sign, made anew for each test. For tests only: keys are
//! handed out as text.
#![forbid(unsafe_code)]

use std::time::SystemTime;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

const MADE_HERE: &str = "a certificate of these parts can be made";

/// Signs certificates.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// A new one, whom nobody trusts yet.
    #[must_use]
    pub fn new(name: &str) -> Authority {
        let key = KeyPair::generate().expect(MADE_HERE);
        Authority(CertifiedIssuer::self_signed(authority_params(name), key).expect(MADE_HERE))
    }

    /// An intermediate CA that this one has signed.
    #[must_use]
    pub fn intermediate(&self, name: &str) -> Authority {
        let key = KeyPair::generate().expect(MADE_HERE);
        let signed = CertifiedIssuer::signed_by(authority_params(name), key, &self.0);
        Authority(signed.expect(MADE_HERE))
    }

    /// The text of a CA file.
    #[must_use]
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Certificate and key of an owner named like `CN=ann,OU=people,O=Example`, valid for these
    /// hosts.
    #[must_use]
    pub fn issue(&self, owner: &str, hosts: &[&str]) -> String {
        self.sign(params(owner, hosts))
    }

    /// The same, valid until some years ago.
    #[must_use]
    pub fn issue_expired(&self, owner: &str, hosts: &[&str]) -> String {
        let mut params = params(owner, hosts);
        params.not_before = date_time_ymd(2001, 1, 1);
        params.not_after = date_time_ymd(2002, 1, 1);
        self.sign(params)
    }

    /// The same, valid from `start` on.
    #[must_use]
    pub fn issue_valid_from(&self, owner: &str, hosts: &[&str], start: SystemTime) -> String {
        let mut params = params(owner, hosts);
        params.not_before = start.into();
        self.sign(params)
    }

    fn sign(&self, params: CertificateParams) -> String {
        let key = KeyPair::generate().expect(MADE_HERE);
        let certificate = params.signed_by(&key, &self.0).expect(MADE_HERE);
        certificate.pem() + &key.serialize_pem()
    }
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = params(&format!("CN={name}"), &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(owner: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect(MADE_HERE);
    params.distinguished_name = distinguished_name(owner);
    params.use_authority_key_identifier_extension = true;
    params
}

fn distinguished_name(owner: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    // Certificates begin with the least specific part.
    for part in owner.split(',').rev() {
        let (kind, value) = part.split_once('=').expect("NAME=value");
        let kind = match kind {
            "CN" => DnType::CommonName,
            "OU" => DnType::OrganizationalUnitName,
            "O" => DnType::OrganizationName,
            "C" => DnType::CountryName,
            "emailAddress" => DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]),
            other => panic!("{other}: say here which attribute that is"),
        };
        name.push(kind, value);
    }
    name
}
