//! Whom a client trusts, and what it shows: the `tls…` options of a connection string.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};

use crate::TlsError;
use crate::credentials::{authorities, provider, unusable};
use crate::explain::explain;
use crate::pem::{self, KeyedChain};
use crate::session::server_name;

/// What a connection string says of TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientOptions {
    /// `tlsCAFile`: the trusted CA certificates; the system trust store if absent.
    pub ca_file: Option<PathBuf>,
    /// `tlsCertificateKeyFile`: the client's own certificate and key.
    pub certificate_key_file: Option<PathBuf>,
    /// `tlsAllowInvalidCertificates`: take any certificate. For tests: anybody can be the server.
    pub allow_invalid_certificates: bool,
    /// `tlsAllowInvalidHostnames`: take a certificate that is for another host. For tests too.
    pub allow_invalid_hostnames: bool,
}

/// A client's side of TLS, for any number of connections.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

/// An encrypted connection that blocks; reads and writes like the socket below it.
pub type ClientStream = StreamOwned<ClientConnection, TcpStream>;

impl ClientTls {
    /// Reads the files that the options name.
    pub fn load(options: &ClientOptions) -> Result<ClientTls, TlsError> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("the provider knows the default versions");
        let verifier: Arc<dyn ServerCertVerifier> = if options.allow_invalid_certificates {
            Arc::new(Lenient {
                provider,
                checked: None,
            })
        } else {
            let roots = match &options.ca_file {
                Some(path) => authorities(path)?,
                None => system_roots(),
            };
            // Without revocation lists, this fails only if there are no roots.
            let strict = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
                .build()
                .map_err(|_| TlsError::NoAuthority)?;
            if options.allow_invalid_hostnames {
                Arc::new(Lenient {
                    provider,
                    checked: Some(strict),
                })
            } else {
                strict
            }
        };
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let config = match &options.certificate_key_file {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let KeyedChain { chain, key } = pem::read_keyed_chain(path)?;
                let own = chain[0].clone();
                builder
                    .with_client_auth_cert(chain, key)
                    .map_err(|error| unusable(path, &own, &error))?
            }
        };
        Ok(ClientTls(Arc::new(config)))
    }

    /// For [`crate::Session::dial`], or a library that takes rustls's own.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Encrypts a fresh connection to `host` (a name or an address without a port), within the
    /// socket's own time limits. A server that refuses the client's certificate says so at the
    /// first read; see [`explain`].
    pub fn connect(&self, host: &str, mut socket: TcpStream) -> Result<ClientStream, TlsError> {
        let refused = |reason| TlsError::Refused {
            host: host.to_owned(),
            reason,
        };
        let mut connection = ClientConnection::new(self.config(), server_name(host)?)
            .map_err(|error| refused(error.to_string()))?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket).map_err(|error| {
                refused(match error.kind() {
                    std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset => {
                        "the server closed the connection; is TLS enabled on it (--tls-mode)?"
                            .to_owned()
                    }
                    _ => explain(&error),
                })
            })?;
        }
        Ok(StreamOwned::new(connection, socket))
    }
}

/// The system trust store, which `SSL_CERT_FILE` and `SSL_CERT_DIR` override. Unreadable entries
/// are skipped.
fn system_roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

/// Takes certificates that are not right; the server must have their key all the same.
#[derive(Debug)]
struct Lenient {
    provider: Arc<CryptoProvider>,
    /// Checks everything but the host; `None`: nothing is checked.
    checked: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerCertVerifier for Lenient {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(checked) = &self.checked else {
            return Ok(ServerCertVerified::assertion());
        };
        // The host is what it looks at last.
        match checked.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
