//! The byte stream of one connection, with TLS if the connection string enables it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tls::{ClientTls, Session, TlsError};

use super::watched_socket::WatchedSocket;

/// The size of one socket read: enough for a whole TLS record.
pub const WIRE_BYTES: usize = 17 << 10;

/// One connection's TLS session. It performs no I/O, so it works with any kind of socket.
pub struct Encryption {
    session: Session,
    /// Decrypted bytes that have not been read yet.
    plain: BytesMut,
}

impl Encryption {
    /// Starts a client session with `HOST:PORT`. The server's certificate must be valid for that
    /// host.
    pub fn begin(tls: &ClientTls, address: &str) -> Result<Encryption, TlsError> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(Encryption {
            session: Session::dial(tls.config(), host)?,
            plain: BytesMut::new(),
        })
    }

    /// Starts a server session, for mock servers in tests.
    #[cfg(test)]
    pub(super) fn accept(certificates: &tls::Loaded) -> Encryption {
        let accepted = Session::accept(certificates.clients.clone());
        Encryption {
            session: accepted.expect("sound certificates"),
            plain: BytesMut::new(),
        }
    }

    /// Whether the handshake is in progress. During it, the caller must send the output of
    /// [`Encryption::seal`] and pass received bytes to [`Encryption::open`].
    pub fn is_beginning(&self) -> bool {
        self.session.is_handshaking()
    }

    /// Encrypts `plain`. Returns the bytes to send, including any pending TLS messages.
    pub fn seal(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        self.session.seal(plain, &mut wire);
        wire
    }

    /// Decrypts received bytes into the plaintext buffer.
    pub fn open(&mut self, mut wire: &[u8]) -> io::Result<()> {
        while !wire.is_empty() && self.session.receive(&mut wire, &mut self.plain)? > 0 {}
        Ok(())
    }

    /// The plaintext that has been received and not consumed.
    pub fn plain(&mut self) -> &mut BytesMut {
        &mut self.plain
    }
}

/// A blocking connection.
pub(super) struct Stream {
    pub socket: WatchedSocket,
    encryption: Option<Box<Encryption>>,
}

impl Stream {
    /// Wraps a new socket, and performs the TLS handshake if `encryption` is given.
    pub fn new(
        socket: TcpStream,
        encryption: Option<Encryption>,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let socket = WatchedSocket::new(socket, timeout)?;
        let encryption = encryption.map(Box::new);
        let mut stream = Stream { socket, encryption };
        stream.tls_handshake()?;
        Ok(stream)
    }

    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    fn tls_handshake(&mut self) -> io::Result<()> {
        while let Some(encryption) = &mut self.encryption
            && encryption.is_beginning()
        {
            self.socket.write_all(&encryption.seal(&[]))?;
            if self.receive()? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if let Some(encryption) = &mut self.encryption {
            self.socket.write_all(&encryption.seal(&[]))?;
        }
        Ok(())
    }

    /// Reads once from the socket and decrypts the bytes. Returns 0 at the end of the stream.
    fn receive(&mut self) -> io::Result<usize> {
        let mut wire = [0; WIRE_BYTES];
        let count = self.socket.read(&mut wire)?;
        if let Some(encryption) = &mut self.encryption {
            let opened = encryption.open(&wire[..count]);
            if opened.is_err() {
                // Send the TLS alert, in case the peer is still connected.
                self.socket.write_all(&encryption.seal(&[])).ok();
            }
            opened?;
        }
        Ok(count)
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let Some(encryption) = &mut self.encryption else {
                return self.socket.read(buffer);
            };
            let plain = encryption.plain();
            let count = plain.len().min(buffer.len());
            if count > 0 || buffer.is_empty() {
                plain.copy_to_slice(&mut buffer[..count]);
                return Ok(count);
            }
            if self.receive()? == 0 {
                return Ok(0);
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.encryption {
            None => self.socket.write(bytes),
            Some(encryption) => {
                self.socket.write_all(&encryption.seal(bytes))?;
                Ok(bytes.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
