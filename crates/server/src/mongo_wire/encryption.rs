//! TLS for client connections: negotiation, and encryption between the socket and the messages.
//!
//! The first bytes distinguish TLS from plaintext. A rejected TLS client gets an alert, and the
//! reason is logged.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use node::{Notices, Part};
use parking_lot::Mutex;
use tls::{Encryption, Session};
use tokio::net::TcpStream;
use tokio::time::timeout;
use wire_protocol::frame::{HEADER_BYTES, Header};

use crate::limits::{IDLE_BUFFER_BYTES_MAX, TLS_HANDSHAKE_TIMEOUT};

/// The minimum interval between log lines about rejected connections, because any client could
/// otherwise flood the log.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A client's TLS identity.
#[derive(Debug)]
pub(crate) struct TlsClient {
    /// The RFC 2253 subject of the client's certificate, verified against the CA file. `None` if
    /// the client presented no certificate.
    pub certificate_subject: Option<tls::Subject>,
}

/// The result of a TLS handshake.
pub(crate) struct Agreed {
    pub encrypted: Encrypted,
    pub client: TlsClient,
}

/// Encrypts and decrypts the bytes of one connection.
pub(crate) struct Encrypted(Mutex<Coder>);

struct Coder {
    session: Session,
    /// A reusable buffer that is swapped with the plaintext on each `seal`.
    spare: Vec<u8>,
}

/// Waits for the client's first bytes and runs the TLS handshake if they start one. Returns `None`
/// for a permitted plaintext connection. Message bytes that were read are appended to `input`. The
/// error is the reason for rejecting the client.
pub(crate) async fn negotiate(
    encryption: &Encryption,
    requires_certificate: bool,
    stream: &TcpStream,
    input: &mut BytesMut,
) -> Result<Option<Agreed>, String> {
    let first = &mut [0];
    let agreed = match stream.peek(first).await {
        // Not a rejection: the next read finds the connection closed.
        Ok(0) | Err(_) => return Ok(None),
        Ok(_) if first[0] != tls::FIRST_BYTE => None,
        Ok(_) => timeout(
            TLS_HANDSHAKE_TIMEOUT,
            accept_if_tls(encryption, stream, input),
        )
        .await
        .map_err(|_| "TLS handshake timed out")?
        .map_err(|error| format!("TLS handshake failed: {}", tls::explain(&error)))?,
    };
    if agreed.is_none() && encryption.is_required {
        return Err("the server requires TLS; add tls=true to the connection string".to_owned());
    }
    let is_anonymous = |agreed: &Agreed| agreed.client.certificate_subject.is_none();
    if requires_certificate && agreed.as_ref().is_some_and(is_anonymous) {
        return Err(
            "the client presented no certificate, or has one with an unsupported key such as P-521; \
             give it one, or start the server with --tlsAllowConnectionsWithoutCertificates"
                .to_owned(),
        );
    }
    Ok(agreed)
}

/// Whether a connection's first bytes are a plaintext message header rather than a ClientHello.
///
/// A message starts with its length, which can look like a TLS record header. But bytes 8 to 11 of
/// a request (`responseTo`) are zero, and a ClientHello has its major version, 3, in byte 9.
fn is_message_header(start: &[u8; HEADER_BYTES]) -> bool {
    Header::parse(start).is_ok() && start[9] != 3
}

async fn accept_if_tls(
    encryption: &Encryption,
    stream: &TcpStream,
    input: &mut BytesMut,
) -> io::Result<Option<Agreed>> {
    let (mut start, mut filled) = ([0; HEADER_BYTES], 0);
    while filled < HEADER_BYTES {
        stream.readable().await?;
        match stream.try_read(&mut start[filled..]) {
            Ok(0) => return Err(closed()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    if is_message_header(&start) {
        input.extend_from_slice(&start);
        return Ok(None);
    }
    let config = encryption.credentials.current().clients.clone();
    let mut session = Session::accept(config).map_err(io::Error::other)?;
    session.receive(&mut &start[..], input)?;
    complete_handshake(&mut session, stream, input).await?;
    let subject = session.peer();
    Ok(Some(Agreed {
        client: TlsClient {
            certificate_subject: subject,
        },
        encrypted: Encrypted(Mutex::new(Coder {
            session,
            spare: Vec::new(),
        })),
    }))
}

fn closed() -> io::Error {
    io::Error::other("the client closed the connection")
}

async fn complete_handshake(
    session: &mut Session,
    stream: &TcpStream,
    first_bytes: &mut BytesMut,
) -> io::Result<()> {
    let mut wire = Vec::new();
    let mut heard = Ok(1);
    loop {
        // Send pending handshake records even after an error, so that the client receives the
        // alert.
        session.seal(b"", &mut wire);
        let mut rest = &wire[..];
        while !rest.is_empty() {
            stream.writable().await?;
            match Socket(stream).write(rest) {
                Ok(count) => rest = &rest[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        wire.clear();
        if heard? == 0 {
            return Err(closed());
        }
        if !session.is_handshaking() {
            return Ok(());
        }
        heard = loop {
            stream.readable().await?;
            match session.receive(&mut Socket(stream), first_bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                heard => break heard,
            }
        };
    }
}

impl Encrypted {
    /// Like `TcpStream::try_read`, but appends decrypted bytes to `input`.
    pub(crate) fn try_read(&self, stream: &TcpStream, input: &mut BytesMut) -> io::Result<usize> {
        let mut coder = self.0.lock();
        let before = input.len();
        loop {
            // Only complete records can be decrypted, so a read may yield no plaintext.
            let read = coder.session.receive(&mut Socket(stream), input)?;
            let said = input.len() - before;
            if said > 0 || read == 0 {
                return Ok(said);
            }
        }
    }

    /// Replaces the plaintext in `output` with its TLS records.
    pub(crate) fn seal(&self, output: &mut Vec<u8>) {
        let coder = &mut *self.0.lock();
        let mut wire = std::mem::take(&mut coder.spare);
        coder.session.seal(output, &mut wire);
        coder.spare = std::mem::replace(output, wire);
        coder.spare.clear();
        coder.spare.shrink_to(IDLE_BUFFER_BYTES_MAX);
    }

    /// Sends `close_notify`, if that is possible without blocking.
    pub(crate) fn close(&self, stream: &TcpStream) {
        let mut wire = Vec::new();
        self.0.lock().session.close(&mut wire);
        let _ = stream.try_write(&wire);
    }
}

/// Non-blocking `Read` and `Write` for the TLS session; they fail with `WouldBlock`.
struct Socket<'s>(&'s TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Rate-limited logging of rejected connections.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<Told>);

#[derive(Default)]
struct Told {
    at: Option<Instant>,
    untold: u64,
}

impl Refusals {
    pub(crate) fn tell(&self, notices: &Notices, peer: SocketAddr, reason: &str) {
        let mut told = self.0.lock();
        if told
            .at
            .is_some_and(|at| at.elapsed() < REFUSAL_LOG_INTERVAL)
        {
            told.untold += 1;
            return;
        }
        let more = match std::mem::take(&mut told.untold) {
            0 => String::new(),
            more => format!(" ({more} more rejected since the last report)"),
        };
        told.at = Some(Instant::now());
        notices.say(
            Part::Network,
            format!("rejected connection from {peer}: {reason}{more}"),
        );
    }
}
