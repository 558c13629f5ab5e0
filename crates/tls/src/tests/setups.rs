//! Certificate setups that come from mongod deployments. Certificates that `rcgen` cannot create
//! are checked in as fixtures.

use rustls::pki_types::UnixTime;
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::*;

const CA: &str = include_str!("fixtures/ca.pem");
const VERSION_1: &str = include_str!("fixtures/version_1.pem");

impl Files {
    fn standalone(&self, own: &str, authorities: &str) -> Result<Credentials, TlsError> {
        let trust = Trust::File(self.write("ca.pem", authorities));
        let own = self.write("own.pem", own);
        Credentials::load_for(Peers::None, &own, trust, Arc::new(|_| {}))
    }

    /// The subjects of the chain that is presented.
    fn presented(&self, own: &str, authorities: &[&Authority]) -> Vec<String> {
        let authorities: String = authorities.iter().map(|it| it.pem()).collect();
        let authorities = pem::read_certificates(&self.write("ca.pem", &authorities));
        let chain = presented::load(&self.write("own.pem", own), &authorities.expect("valid"));
        let subject = |it| Subject::of(it).expect("valid").as_str().to_owned();
        chain.expect("valid").cert.iter().map(subject).collect()
    }

    /// Runs a client's handshake, and returns the subject that the server sees.
    fn connect(
        &self,
        server: &Credentials,
        own: Option<&str>,
        authorities: &str,
    ) -> Result<Option<Subject>, String> {
        let client = ClientTls::load(&ClientOptions {
            ca_file: Some(self.write("client-ca.pem", authorities)),
            certificate_key_file: own.map(|own| self.write("client.pem", own)),
            ..ClientOptions::default()
        });
        let config = client.expect("valid").config();
        let mut client = Session::dial(config, "localhost").expect("a host");
        let mut server = Session::accept(server.current().clients.clone()).expect("configured");
        handshake(&mut client, &mut server)?;
        Ok(server.peer())
    }
}

#[test]
fn a_peer_that_trusts_only_the_root_gets_the_intermediates_of_the_ca_file() {
    let (files, root) = (Files::new(), Authority::new("root"));
    let upper = root.intermediate("upper");
    let lower = upper.intermediate("lower");
    let bundle = root.pem() + &lower.pem() + &upper.pem();
    let server = files.load(&lower.issue("CN=db,O=members", HOSTS), &bundle);
    let connected = files.connect(&server.expect("valid"), None, &root.pem());
    assert_eq!(connected, Ok(None));

    let server = files.load(&root.issue("CN=db,O=members", HOSTS), &root.pem());
    let ann = lower.issue("CN=ann", &[]);
    let seen = files.connect(&server.expect("valid"), Some(&ann), &bundle);
    assert_eq!(seen.expect("accepted").expect("known").as_str(), "CN=ann");
}

#[test]
fn only_the_missing_issuers_are_added() {
    let (files, root) = (Files::new(), Authority::new("root"));
    let upper = root.intermediate("upper");
    let lower = upper.intermediate("lower");
    // `namesake` has the name of `lower` but another key, as during a CA key rotation.
    let (namesake, unrelated) = (root.intermediate("lower"), root.intermediate("unrelated"));
    let all = [&namesake, &unrelated, &root, &upper, &lower];
    let (leaf, expected) = (
        lower.issue("CN=db", HOSTS),
        ["CN=db", "CN=lower", "CN=upper"],
    );
    assert_eq!(files.presented(&leaf, &all), expected);
    assert_eq!(
        files.presented(&(leaf.clone() + &lower.pem()), &all),
        expected
    );
    let complete = leaf.clone() + &lower.pem() + &upper.pem();
    assert_eq!(files.presented(&complete, &all), expected);
    assert_eq!(files.presented(&leaf, &[&root, &namesake]), ["CN=db"]);
}

#[test]
fn a_rejected_version_1_certificate_is_reported_with_its_remedy() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files.standalone(VERSION_1, CA).expect("accepted");
    assert_eq!(server.current().subject.as_str(), "CN=localhost,O=x");

    let other = files.standalone(&ca.issue("CN=db", HOSTS), &ca.pem());
    for error in [
        files.refusal(VERSION_1, CA),
        files.connect(&server, None, CA).expect_err("as a server's"),
        files
            .connect(&other.expect("valid"), Some(VERSION_1), &ca.pem())
            .expect_err("from another CA"),
    ] {
        assert!(
            error.contains("X.509 version 1") && error.contains("-extfile"),
            "{error}"
        );
    }

    let (certificate, _) = VERSION_1.split_once("-----BEGIN PRIVATE").expect("a key");
    let foreign = files.standalone(&(certificate.to_owned() + &ca.issue("CN=x", HOSTS)), CA);
    assert!(matches!(foreign, Err(TlsError::ForeignKey { .. })));
}

#[test]
fn a_client_with_a_version_1_certificate_needs_its_key_and_its_issuers_signature() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files
        .standalone(&ca.issue("CN=db", HOSTS), CA)
        .expect("valid");
    let roots = Trust::File(files.write("roots.pem", &ca.pem()))
        .load()
        .expect("valid")
        .roots;
    let load = |pem: &str| presented::load(&files.write("client.pem", pem), &[]).expect("valid");
    let own = load(VERSION_1);
    let stolen = CertifiedKey::new(own.cert.clone(), load(&ca.issue("CN=x", HOSTS)).key);
    let mut renamed = own.cert[0].to_vec();
    let name = renamed.windows(9).rposition(|it| it == b"localhost");
    renamed[name.expect("the subject")] = b'v';
    let renamed = CertifiedKey::new(vec![renamed.into()], own.key.clone());

    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let connect = |key: &CertifiedKey| {
            let config = rustls::ClientConfig::builder_with_provider(credentials::provider())
                .with_protocol_versions(&[version])
                .expect("supported")
                .with_root_certificates(roots.clone())
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
            let mut client = Session::dial(Arc::new(config), "localhost").expect("a host");
            let mut server = Session::accept(server.current().clients.clone()).expect("valid");
            handshake(&mut client, &mut server).map(|()| server.peer().expect("presented"))
        };
        assert_eq!(
            connect(&own).expect("accepted").as_str(),
            "CN=localhost,O=x"
        );
        assert!(connect(&stolen).is_err() && connect(&renamed).is_err());
    }

    let issuers = pem::read_certificates(&files.write("issuer.pem", CA)).expect("valid");
    let verifier = version_1::WithVersion1::new(Arc::new(NoClientAuth), &issuers);
    for seconds in [0, 1 << 40] {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        assert!(
            verifier
                .verify_client_cert(&own.cert[0], &[], time)
                .is_err()
        );
    }
}

#[test]
fn unsupported_algorithms_are_reported_with_cause_and_remedy() {
    let files = Files::new();
    for (own, authorities, cause) in [
        (
            include_str!("fixtures/p521.pem"),
            CA,
            "is for ECDSA with P-521",
        ),
        (
            include_str!("fixtures/rsa_1024.pem"),
            CA,
            "is for RSA with 1024 bits",
        ),
        (
            include_str!("fixtures/signed_by_p521.pem"),
            include_str!("fixtures/p521_ca.pem"),
            "is signed with an unsupported algorithm",
        ),
    ] {
        let error = files.refusal(own, authorities);
        assert!(
            error.contains(cause) && error.contains("P-256 or P-384"),
            "{error}"
        );
    }
}
