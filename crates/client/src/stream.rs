//! The bytes of one connection, encrypted if the connection string says so.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use bytes::{Buf, BytesMut};
use tls::{ClientTls, Session, TlsError};

/// Bytes that are taken from a socket at once: a whole record of TLS.
pub const WIRE_BYTES: usize = 17 << 10;

/// One connection's encryption, apart from its socket, which may block or not.
pub struct Encryption {
    session: Session,
    /// What has come and was not read yet.
    plain: BytesMut,
}

impl Encryption {
    /// For a connection to `HOST:PORT`, whose certificate must be for that host.
    pub fn begin(tls: &ClientTls, address: &str) -> Result<Encryption, TlsError> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(Encryption {
            session: Session::dial(tls.config(), host)?,
            plain: BytesMut::new(),
        })
    }

    /// The other side, for a server in tests.
    #[cfg(test)]
    pub(super) fn accept(certificates: &tls::Loaded) -> Encryption {
        let accepted = Session::accept(certificates.clients.clone());
        Encryption {
            session: accepted.expect("sound certificates"),
            plain: BytesMut::new(),
        }
    }

    /// Whether the two sides still introduce themselves: what [`Encryption::seal`] makes must be
    /// sent, and what comes be given to [`Encryption::open`].
    pub fn is_beginning(&self) -> bool {
        self.session.is_handshaking()
    }

    /// What to send, in place of `plain`, after whatever the protocol itself has to say.
    pub fn seal(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        self.session.seal(plain, &mut wire);
        wire
    }

    /// Takes what has come.
    pub fn open(&mut self, mut wire: &[u8]) -> io::Result<()> {
        while !wire.is_empty() && self.session.receive(&mut wire, &mut self.plain)? > 0 {}
        Ok(())
    }

    /// What was said so far.
    pub fn plain(&mut self) -> &mut BytesMut {
        &mut self.plain
    }
}

/// A connection that blocks.
pub(super) struct Stream {
    pub socket: TcpStream,
    encryption: Option<Box<Encryption>>,
}

impl Stream {
    /// Encrypts a fresh connection, or leaves it as it is.
    pub fn new(socket: TcpStream, encryption: Option<Encryption>) -> io::Result<Stream> {
        let encryption = encryption.map(Box::new);
        let mut stream = Stream { socket, encryption };
        stream.introduce()?;
        Ok(stream)
    }

    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    fn introduce(&mut self) -> io::Result<()> {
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

    /// Takes what comes next; 0 is the end.
    fn receive(&mut self) -> io::Result<usize> {
        let mut wire = [0; WIRE_BYTES];
        let count = self.socket.read(&mut wire)?;
        if let Some(encryption) = &mut self.encryption {
            let opened = encryption.open(&wire[..count]);
            if opened.is_err() {
                // The other side learns why, if it still listens.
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
