//! A sans-I/O TLS session, usable from blocking threads and async tasks.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use crate::{Subject, TlsError};

/// The exporter label of the `tls-exporter` channel binding (RFC 9266).
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
const NEVER_TOO_LONG: &str = "memory takes any number of bytes";

/// One side of a TLS connection.
pub struct Session(Connection);

impl Session {
    /// Starts the server side of a session.
    pub fn accept(config: Arc<ServerConfig>) -> Result<Session, TlsError> {
        let connection = ServerConnection::new(config).map_err(|error| TlsError::Refused {
            host: "a client".to_owned(),
            reason: error.to_string(),
        })?;
        Ok(Session::of(connection.into()))
    }

    /// Starts the client side of a session. The server's certificate must be valid for `host`, a
    /// name or an address without a port.
    pub fn dial(config: Arc<ClientConfig>, host: &str) -> Result<Session, TlsError> {
        let connection = ClientConnection::new(config, server_name(host)?).map_err(|error| {
            TlsError::Refused {
                host: host.to_owned(),
                reason: error.to_string(),
            }
        })?;
        Ok(Session::of(connection.into()))
    }

    fn of(mut connection: Connection) -> Session {
        // `seal` drains the buffer at once, so it needs no limit.
        connection.set_buffer_limit(None);
        Session(connection)
    }

    /// Whether the handshake is still in progress.
    #[must_use]
    pub fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// Reads once from `wire` and appends any decrypted data to `plain`. Returns the bytes read, or
    /// 0 at the end of the stream. Invalid TLS data or a rejected peer is an error, which
    /// [`crate::explain`] describes; [`Session::seal`] then emits the alert for the peer.
    pub fn receive(&mut self, wire: &mut dyn Read, plain: &mut BytesMut) -> io::Result<usize> {
        let count = self.0.read_tls(wire)?;
        let state = self
            .0
            .process_new_packets()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let mut left = state.plaintext_bytes_to_read();
        plain.reserve(left);
        let mut reader = self.0.reader();
        while left > 0 {
            let chunk = io::BufRead::fill_buf(&mut reader)?;
            let taken = chunk.len();
            plain.extend_from_slice(chunk);
            io::BufRead::consume(&mut reader, taken);
            left -= taken;
        }
        match state.peer_has_closed() {
            true => Ok(0),
            false => Ok(count),
        }
    }

    /// Appends any pending handshake or alert records to `wire`, and then `plain`, encrypted. The
    /// output must be sent in the order of the calls.
    pub fn seal(&mut self, plain: &[u8], wire: &mut Vec<u8>) {
        self.0.writer().write_all(plain).expect(NEVER_TOO_LONG);
        while self.0.wants_write() {
            self.0.write_tls(wire).expect(NEVER_TOO_LONG);
        }
    }

    /// Appends a `close_notify` alert, by which the peer can rule out truncation.
    pub fn close(&mut self, wire: &mut Vec<u8>) {
        self.0.send_close_notify();
        self.seal(b"", wire);
    }

    /// The subject of the peer's certificate, if it presented one.
    #[must_use]
    pub fn peer(&self) -> Option<Subject> {
        let chain = self.0.peer_certificates()?;
        Subject::of(chain.first()?).ok()
    }

    /// The channel binding: a value known only to both ends, available after the handshake.
    #[must_use]
    pub fn binding(&self) -> Option<[u8; 32]> {
        let exported = self
            .0
            .export_keying_material([0; 32], BINDING_LABEL, Some(b""));
        exported.ok()
    }
}

pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).map_err(|_| TlsError::BadHost {
        host: host.to_owned(),
    })
}
