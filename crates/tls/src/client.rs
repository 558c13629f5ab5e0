//! A client's TLS configuration, from the `tls…` options of a connection string.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error,
    SignatureScheme, StreamOwned,
};

use crate::credentials::provider;
use crate::explain::explain;
use crate::session::server_name;
use crate::{TlsError, Trust, presented};

/// The TLS options of a connection string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientOptions {
    /// `tlsCAFile`: the trusted CA certificates; the system trust store if absent.
    pub ca_file: Option<PathBuf>,
    /// `tlsCertificateKeyFile`: the client's own certificate and key.
    pub certificate_key_file: Option<PathBuf>,
    /// `tlsAllowInvalidCertificates`: accept any certificate. For tests only, as it allows
    /// impersonating the server.
    pub allow_invalid_certificates: bool,
    /// `tlsAllowInvalidHostnames`: accept a certificate for another host. For tests only.
    pub allow_invalid_hostnames: bool,
}

/// A client's TLS configuration, which any number of connections can share.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

/// A blocking TLS stream over TCP.
pub type ClientStream = StreamOwned<ClientConnection, TcpStream>;

impl ClientTls {
    /// Reads the files that the options name.
    pub fn load(options: &ClientOptions) -> Result<ClientTls, TlsError> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("the provider knows the default versions");
        let mut intermediates = Vec::new();
        let verifier: Arc<dyn ServerCertVerifier> = if options.allow_invalid_certificates {
            Arc::new(Lenient {
                provider,
                checked: None,
            })
        } else {
            let trust = options.ca_file.clone().map_or(Trust::System, Trust::File);
            let authorities = trust.load()?;
            let roots = authorities.roots;
            intermediates = authorities.certificates;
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
                let presented = SingleCertAndKey::from(presented::load(path, &intermediates)?);
                builder.with_client_cert_resolver(Arc::new(presented))
            }
        };
        Ok(ClientTls(Arc::new(config)))
    }

    /// The rustls configuration, for [`crate::Session::dial`] or another library.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Runs the handshake on a new connection to `host` (a name or an address without a port),
    /// within the socket's timeouts. A rejected client certificate may surface only at the first
    /// read; see [`explain`].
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

/// Accepts invalid certificates, but still verifies the handshake signature.
#[derive(Debug)]
struct Lenient {
    provider: Arc<CryptoProvider>,
    /// The verifier to apply, ignoring only a host name mismatch. If `None`, any certificate is
    /// accepted.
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
        // rustls checks the host name last, so a name mismatch means that all other checks passed.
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
