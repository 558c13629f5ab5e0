//! Identifies the process behind a client address, and finds where its peer port may be reached.
//!
//! Discovery sends `hello`, which needs no authentication, so the reply is only a hint. All further
//! requests use the peer port, where both sides authenticate as members.

use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use wire_protocol::frame::{self, HEADER_BYTES, Header};

use crate::mongo_wire::server::Server;

/// The field of `hello` that asks for the peer address, and that carries it in the reply.
pub(crate) const PEER_FIELD: &str = "cstorePeer";
const TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The process that answers at a client address.
pub(super) struct Discovered {
    /// The process's `topologyVersion.processId`.
    pub process: String,
    /// Peer addresses to try, in order.
    pub peers: Vec<String>,
}

/// Why a host cannot become a member now.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryError {
    /// The host name does not resolve, or the host accepts no connection.
    #[error("{0}")]
    Down(io::Error),
    #[error("{0}")]
    Unsuitable(String),
}

pub(super) async fn discover(server: &Server, host: &str) -> Result<Discovered, DiscoveryError> {
    let stream = timeout(TIMEOUT, TcpStream::connect(host)).await;
    let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let identified = identify(server, host, stream.map_err(DiscoveryError::Down)?).await;
    identified.map_err(DiscoveryError::Unsuitable)
}

async fn identify(server: &Server, host: &str, stream: TcpStream) -> Result<Discovered, String> {
    let reply = timeout(TIMEOUT, hello(server, host, stream)).await;
    let reply = reply.map_err(|_| "timed out")?;
    let reply = reply.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => "it closed the connection; check its TLS mode".to_owned(),
        _ => tls::explain(&error),
    })?;
    let has = |field| reply.get(field).is_ok_and(|value| value.is_some());
    if !has("setName") && !has("isreplicaset") {
        return Err("it is not running with --replSet".to_owned());
    }
    let version = reply.get_document("topologyVersion");
    let process = version.and_then(|version| version.get_object_id("processId"));
    match (process, reply.get_str(PEER_FIELD)) {
        (Ok(process), Ok(advertised)) => Ok(Discovered {
            process: process.to_hex(),
            peers: peer_candidates(host, advertised),
        }),
        _ => Err(
            "it is a MongoDB server or an older release, and cannot be invited; use \
                  `cstore migrate` to copy data from MongoDB"
                .to_owned(),
        ),
    }
}

/// The peer addresses to try: first the configured host name with the advertised peer port, then
/// the advertised address itself, because a container may publish only its client port.
fn peer_candidates(host: &str, advertised: &str) -> Vec<String> {
    let port = advertised.rsplit(':').next().unwrap_or_default();
    let mut candidates = vec![format!("{}:{port}", host_name(host)), advertised.to_owned()];
    candidates.dedup();
    candidates
}

/// The `HOST` part of `HOST:PORT`.
pub(super) fn host_name(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(name, _)| name)
}

/// Whether `host` has this server's port and an address of this machine. This lets a server
/// recognize itself when it cannot connect to itself, for example because its certificate does not
/// name `host`.
pub(super) async fn is_local(server: &Server, host: &str) -> bool {
    lookup_host(host).await.is_ok_and(|mut addresses| {
        addresses.any(|address| {
            address.port() == server.settings.listen.port()
                && UdpSocket::bind((address.ip(), 0)).is_ok()
        })
    })
}

async fn hello(server: &Server, host: &str, mut stream: TcpStream) -> io::Result<RawDocumentBuf> {
    if let Some(encryption) = &server.settings.encryption {
        let name = host_name(host).trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let connector = TlsConnector::from(encryption.credentials.current().to_members.clone());
        match connector.connect(name, stream).await {
            Ok(stream) => return exchange(stream).await,
            Err(error) if encryption.is_required => return Err(error),
            Err(_) => stream = TcpStream::connect(host).await?,
        }
    }
    exchange(stream).await
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<RawDocumentBuf> {
    let command = rawdoc! { "hello": 1, "helloOk": true, "cstorePeer": true, "$db": "admin" };
    let mut message = Vec::new();
    frame::write_message(&mut message, 1, 0, 0, command.as_bytes());
    stream.write_all(&message).await?;
    stream.flush().await?;

    let malformed = || io::Error::other("it does not speak the MongoDB wire protocol");
    let mut reply = vec![0; HEADER_BYTES];
    stream.read_exact(&mut reply).await?;
    let length = Header::parse(&reply).map_err(|_| malformed())?.length;
    if !(HEADER_BYTES..=REPLY_BYTES_MAX).contains(&length) {
        return Err(malformed());
    }
    reply.resize(length, 0);
    stream.read_exact(&mut reply[HEADER_BYTES..]).await?;
    let (_, body) = frame::parse_reply(&reply).map_err(|_| malformed())?;
    RawDocumentBuf::from_bytes(body.to_vec()).map_err(|_| malformed())
}
