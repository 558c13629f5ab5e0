//! A TCP connection that carries frames, in plaintext or over TLS: socket options, reads and
//! writes, but no policy.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use tls::{Session, Subject};

use crate::PeerAddress;
use crate::frame::{self, Frame, FrameError};

/// The size of the read buffer.
const READ_BYTES: usize = 128 << 10;
/// The idle time before TCP keepalive probes start, which detect a dead peer.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// The time and byte limits of the lingering close in `close_after_refusal`.
const LINGER_MAX: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: usize = 16 << 20;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error("the peer closed the connection")]
    Closed,
    /// One side refused the connection or the request.
    #[error("{0}")]
    Refused(String),
    /// The data to send could not be read.
    #[error("{0}")]
    Source(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The received data violates the protocol.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// Dials `HOST:PORT`, trying each address that the name resolves to.
pub fn dial(address: &PeerAddress, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name did not resolve");
    for socket_address in address.0.to_socket_addrs()? {
        match dial_one(socket_address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn dial_one(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // The default peer ports are in the ephemeral port range. Without `SO_REUSEADDR`, a connection
    // that happens to use such a source port keeps a restarting member from binding it.
    socket.set_reuse_address(true)?;
    socket.connect_timeout(&address.into(), timeout)?;
    let stream = TcpStream::from(socket);
    if stream.local_addr()? == stream.peer_addr()? {
        // A TCP self-connect: there is no listener, and the source port equals the dialed port.
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

/// Sets `TCP_NODELAY`, keepalive and, on Linux, `TCP_USER_TIMEOUT`.
pub fn set_options(stream: &TcpStream, unacknowledged_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    let keep_alive = socket2::TcpKeepalive::new()
        .with_time(KEEP_ALIVE_IDLE)
        .with_interval(KEEP_ALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keep_alive)?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_user_timeout(Some(unacknowledged_timeout))?;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _ = unacknowledged_timeout;
    Ok(())
}

/// A non-blocking send. Returns `Ok(0)` if the socket buffer is full.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub fn send_without_waiting(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    /// `MSG_DONTWAIT | MSG_NOSIGNAL`, whose values are the same on every Linux architecture.
    const FLAGS: i32 = 0x40 | 0x4000;
    match socket2::SockRef::from(stream).send_with_flags(bytes, FLAGS) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
            ) =>
        {
            Ok(0)
        }
        other => other,
    }
}

/// On other platforms this sends nothing, so all data is left to the connection's writer thread.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub fn send_without_waiting(_stream: &TcpStream, _bytes: &[u8]) -> io::Result<usize> {
    Ok(0)
}

/// An established connection. Clones share the socket. Any clone may read, but only one at a time
/// may write.
#[derive(Clone)]
pub struct Channel(Arc<Inner>);

struct Inner {
    stream: TcpStream,
    /// Present on TLS connections.
    session: Option<Mutex<Session>>,
    is_proven: AtomicBool,
}

impl Channel {
    pub fn plain(stream: TcpStream) -> Channel {
        Channel::new(stream, None)
    }

    /// Wraps a TLS connection, whose handshake must be complete.
    pub fn encrypted(stream: TcpStream, session: Session) -> Channel {
        Channel::new(stream, Some(Mutex::new(session)))
    }

    fn new(stream: TcpStream, session: Option<Mutex<Session>>) -> Channel {
        Channel(Arc::new(Inner {
            stream,
            session,
            is_proven: AtomicBool::new(false),
        }))
    }

    /// The socket, for setting options and shutting down. Direct I/O on it bypasses TLS.
    pub fn stream(&self) -> &TcpStream {
        &self.0.stream
    }

    pub fn is_same(&self, other: &Channel) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether the peer has passed keyfile authentication.
    pub fn is_proven(&self) -> bool {
        self.0.is_proven.load(Ordering::Acquire)
    }

    pub fn set_proven(&self) {
        self.0.is_proven.store(true, Ordering::Release);
    }

    /// The subject of the peer's certificate.
    pub fn certificate_subject(&self) -> Option<Subject> {
        self.0.session.as_ref()?.lock().peer()
    }

    /// See [`Session::binding`].
    pub fn binding(&self) -> Option<[u8; 32]> {
        self.0.session.as_ref()?.lock().binding()
    }

    /// Encrypts `buffer` from `start` on, if the connection uses TLS. TLS records are sequenced, so
    /// the output must be sent in the order of the calls.
    pub fn seal(&self, buffer: &mut Vec<u8>, start: usize) {
        if let Some(session) = &self.0.session {
            let plain = buffer.split_off(start);
            buffer.reserve(plain.len());
            session.lock().seal(&plain, buffer);
        }
    }

    /// Writes the whole buffer, blocking if necessary.
    pub fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        match &self.0.session {
            None => write_bytes(&self.0.stream, bytes),
            Some(session) => {
                let mut wire = Vec::with_capacity(bytes.len());
                session.lock().seal(bytes, &mut wire);
                write_bytes(&self.0.stream, &wire)
            }
        }
    }

    /// Appends the plaintext of `wire` to `buffer`. A TLS record yields its plaintext only once it
    /// is complete.
    fn append_plaintext(
        &self,
        mut wire: &[u8],
        buffer: &mut BytesMut,
    ) -> Result<(), ConnectionError> {
        let Some(session) = &self.0.session else {
            buffer.extend_from_slice(wire);
            return Ok(());
        };
        let mut session = session.lock();
        while !wire.is_empty() {
            match session.receive(&mut wire, buffer) {
                Ok(0) => return Err(ConnectionError::Closed),
                Ok(_) => {}
                Err(error) => return Err(ConnectionError::Refused(tls::explain(&error))),
            }
        }
        Ok(())
    }
}

/// Reads frames off one connection.
pub struct FrameReader {
    channel: Channel,
    buffer: BytesMut,
    scratch: Box<[u8]>,
    body_bytes_max: usize,
}

impl FrameReader {
    /// `buffer` holds bytes already read from `channel`. Bodies above `body_bytes_max` are an
    /// error.
    pub fn new(channel: Channel, buffer: BytesMut, body_bytes_max: usize) -> Self {
        FrameReader {
            channel,
            buffer,
            scratch: vec![0; READ_BYTES].into(),
            body_bytes_max,
        }
    }

    /// Raises the body size limit, after the handshake.
    pub fn allow(&mut self, body_bytes_max: usize) {
        self.body_bytes_max = body_bytes_max;
    }

    pub fn body_bytes_max(&self) -> usize {
        self.body_bytes_max
    }

    /// Blocks for one socket read, which does not necessarily complete a frame. Returns `Closed` at
    /// the end of the stream.
    pub fn wait(&mut self) -> Result<(), ConnectionError> {
        loop {
            let mut stream = self.channel.stream();
            match stream.read(&mut self.scratch) {
                Ok(0) => return Err(ConnectionError::Closed),
                Ok(count) => {
                    return self
                        .channel
                        .append_plaintext(&self.scratch[..count], &mut self.buffer);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The number of buffered bytes that have not been decoded as frames yet.
    pub fn waiting_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The next buffered frame, if it is complete.
    pub fn arrived(&mut self) -> Result<Option<Frame>, FrameError> {
        frame::decode(&mut self.buffer, self.body_bytes_max)
    }

    /// Waits for a frame until `deadline`, which a slow trickle of bytes does not extend.
    pub fn next_before(&mut self, deadline: Instant) -> Result<Frame, ConnectionError> {
        let frame = loop {
            if let Some(frame) = self.arrived()? {
                break frame;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(timeout_error());
            }
            self.channel.stream().set_read_timeout(Some(left))?;
            self.wait().map_err(timed_out)?;
        };
        self.channel.stream().set_read_timeout(None)?;
        Ok(frame)
    }

    /// Waits for a frame without a timeout.
    pub fn next(&mut self) -> Result<Frame, ConnectionError> {
        loop {
            if let Some(frame) = self.arrived()? {
                return Ok(frame);
            }
            self.wait()?;
        }
    }
}

/// Writes raw bytes, bypassing TLS.
pub fn write_bytes(mut stream: &TcpStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes)
}

/// A lingering close after a refusal. Closing with unread input would reset the connection before
/// the peer has read the reason.
pub fn close_after_refusal(mut stream: &TcpStream) {
    let deadline = Instant::now() + LINGER_MAX;
    let mut drained = 0;
    let mut scratch = [0; 16 << 10];
    let _ = stream.shutdown(std::net::Shutdown::Write);
    while drained < LINGER_BYTES_MAX {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() || stream.set_read_timeout(Some(left)).is_err() {
            return;
        }
        match stream.read(&mut scratch) {
            Ok(0) | Err(_) => return,
            Ok(count) => drained += count,
        }
    }
}

/// Replaces `EAGAIN`, which Linux reports for a read timeout, with a readable error.
pub fn timed_out(error: ConnectionError) -> ConnectionError {
    match error {
        ConnectionError::Io(io)
            if matches!(
                io.kind(),
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
            ) =>
        {
            timeout_error()
        }
        other => other,
    }
}

pub fn timeout_error() -> ConnectionError {
    io::Error::new(io::ErrorKind::TimedOut, "timed out").into()
}
