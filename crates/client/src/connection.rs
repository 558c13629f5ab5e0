//! A blocking request-response connection to one server.

use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use wire_protocol::frame::{self, ReadError};

use super::log_in::LogIn;
use super::role_advice::role_for;
use super::stream::{Encryption, Stream};
use super::watched_socket::Check;
use super::{Access, COMMAND_NOT_FOUND, ClientError, message, reply_error, socket};

/// MongoDB's error code for a missing privilege.
const UNAUTHORIZED: i32 = 13;

/// The pauses before the retries of a command that an overloaded server has rejected.
const OVERLOAD_PAUSES_MS: [u64; 8] = [25, 50, 100, 200, 400, 800, 1_600, 3_200];

const TLS_HINT: &str =
    "the server closed the connection immediately; it may require TLS (tls=true)";

/// A connection and its authenticated user.
pub struct Connection {
    address: String,
    /// The user's display name; `None` before [`Connection::log_in`] or without credentials.
    user: Option<String>,
    stream: Stream,
    request_id: i32,
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects to `HOST:PORT`, encrypted if `encryption` is given; a reply that takes longer than
    /// `reply_timeout` counts as a lost connection.
    pub fn open(
        address: &str,
        encryption: Option<Encryption>,
        connect_timeout: Duration,
        reply_timeout: Duration,
    ) -> Result<Self, ClientError> {
        let network = |error: io::Error| network_error(address, &error);
        let mut last = socket::unresolved();
        for socket_address in address.to_socket_addrs().map_err(network)? {
            match socket::connect_timeout(socket_address, connect_timeout) {
                Ok(socket) => {
                    socket.set_nodelay(true).map_err(network)?;
                    return Ok(Connection {
                        address: address.to_owned(),
                        user: None,
                        stream: Stream::new(socket, encryption, reply_timeout).map_err(network)?,
                        request_id: 0,
                        buffer: Vec::new(),
                    });
                }
                Err(error) => last = error,
            }
        }
        Err(network(last))
    }

    /// Sets the reply timeout; [`Duration::MAX`] disables it.
    pub fn set_reply_timeout(&mut self, timeout: Duration) -> Result<(), ClientError> {
        self.stream
            .socket
            .set_timeout(timeout)
            .map_err(|error| network_error(&self.address, &error))
    }

    /// Runs `check` periodically while a request makes no progress.
    pub(crate) fn watch(&mut self, check: Check) -> Result<(), ClientError> {
        self.stream
            .socket
            .watch(check)
            .map_err(|error| network_error(&self.address, &error))
    }

    /// The server's address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether the connection is safe from eavesdropping: it uses TLS or a loopback address.
    pub fn is_private(&self) -> bool {
        let peer = self.socket().peer_addr();
        let stays_here = peer.is_ok_and(|peer| peer.ip().to_canonical().is_loopback());
        self.stream.is_encrypted() || stays_here
    }

    /// Runs `hello`, which returns the server's role, the members and the primary.
    pub fn hello(&mut self) -> Result<RawDocumentBuf, ClientError> {
        self.run("admin", rawdoc! { "hello": 1 })
    }

    /// Authenticates, if `access` has credentials.
    pub fn log_in(&mut self, access: &Access) -> Result<(), ClientError> {
        let Some(credentials) = access.credentials() else {
            return Ok(());
        };
        let (mut log_in, mut command) = LogIn::begin(credentials.clone());
        loop {
            let reply = self.run(credentials.database(), command);
            let reply = reply.map_err(|error| credentials.refusal(error))?;
            let next = log_in.next(&reply);
            match next.map_err(|why| credentials.failure(self.address.clone(), why.to_string()))? {
                Some(next) => command = next,
                None => break,
            }
        }
        self.user = Some(credentials.name());
        Ok(())
    }

    /// Runs a command in `database`; a failed command is an error.
    pub fn run(
        &mut self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<RawDocumentBuf, ClientError> {
        self.run_batch(database, command, None)
    }

    /// Runs a command with a document sequence (the batch of an insert).
    pub fn run_batch(
        &mut self,
        database: &str,
        mut command: RawDocumentBuf,
        sequence: Option<(&str, &[RawDocumentBuf])>,
    ) -> Result<RawDocumentBuf, ClientError> {
        let reply = self.exchange(database, &mut command, sequence)?;
        match reply_error(&self.address, &reply) {
            Some(ClientError::Command {
                code: UNAUTHORIZED,
                address,
                message,
                ..
            }) => Err(ClientError::Unauthorized {
                address,
                user: self.user.clone(),
                role: role_for(&command, database),
                message,
            }),
            Some(ClientError::Command {
                code: COMMAND_NOT_FOUND,
                ..
            }) if command.get_i32("hello").is_ok() => self.legacy_hello(),
            Some(error) => Err(error),
            None => Ok(reply),
        }
    }

    /// The reply to `hello`, from a server that only has `isMaster`, such as MongoDB before 4.2.10.
    fn legacy_hello(&mut self) -> Result<RawDocumentBuf, ClientError> {
        let mut reply = self.run("admin", rawdoc! { "isMaster": 1 })?;
        let is_primary = reply.get_bool("ismaster").unwrap_or(false);
        reply.append(bson::raw::cstr!("isWritablePrimary"), is_primary);
        Ok(reply)
    }

    /// Appends `$db` to a command, sends it and returns the reply, even if the command failed.
    /// Retries for a few seconds while the server sheds load.
    pub fn exchange(
        &mut self,
        database: &str,
        command: &mut RawDocumentBuf,
        sequence: Option<(&str, &[RawDocumentBuf])>,
    ) -> Result<RawDocumentBuf, ClientError> {
        command.append(bson::raw::cstr!("$db"), database);
        for pause_ms in OVERLOAD_PAUSES_MS {
            let reply = self.round_trip(command, sequence)?;
            let error = reply_error(&self.address, &reply);
            if !error.is_some_and(|error| error.is_overload() && error.is_retryable()) {
                return Ok(reply);
            }
            std::thread::sleep(Duration::from_millis(pause_ms));
        }
        self.round_trip(command, sequence)
    }

    fn round_trip(
        &mut self,
        command: &RawDocument,
        sequence: Option<(&str, &[RawDocumentBuf])>,
    ) -> Result<RawDocumentBuf, ClientError> {
        self.request_id = self.request_id.wrapping_add(1);
        let request = message::encode(self.request_id, command, sequence);
        let network = |error: io::Error| network_error(&self.address, &error);
        self.stream.write_all(&request).map_err(network)?;
        self.read_reply()
    }

    /// The socket, so that another thread can end a wait by shutting it down.
    pub fn socket(&self) -> &TcpStream {
        &self.stream.socket.tcp
    }

    fn read_reply(&mut self) -> Result<RawDocumentBuf, ClientError> {
        // A server that requires TLS closes a plaintext connection without a reply, so suggest TLS
        // if that happens on the first request.
        let hints = self.request_id == 1 && !self.stream.is_encrypted();
        let network = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if hints => {
                ClientError::Network {
                    address: self.address.clone(),
                    reason: TLS_HINT.to_owned(),
                }
            }
            _ => network_error(&self.address, &error),
        };
        let protocol = |reason: String| ClientError::Protocol {
            address: self.address.clone(),
            reason,
        };
        match frame::read_message(&mut self.stream, &mut self.buffer) {
            Ok(()) => {}
            Err(ReadError::Io(error)) => return Err(network(error)),
            Err(ReadError::Frame(_)) => return Err(protocol("invalid reply length".to_owned())),
        }
        let (response_to, body): (i32, &RawDocument) =
            message::decode(&self.buffer).map_err(protocol)?;
        if response_to != self.request_id {
            return Err(protocol(format!(
                "received a reply to request {response_to}, expected {}",
                self.request_id
            )));
        }
        Ok(body.to_owned())
    }
}

/// Converts a socket or TLS error.
pub fn network_error(address: &str, error: &io::Error) -> ClientError {
    let reason = match error.kind() {
        io::ErrorKind::InvalidData => {
            return ClientError::Encryption {
                address: address.to_owned(),
                reason: tls::explain(error),
            };
        }
        io::ErrorKind::ConnectionRefused => "connection refused; is the server running?".to_owned(),
        io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            "timed out waiting for a response".to_owned()
        }
        _ => error.to_string(),
    };
    ClientError::Network {
        address: address.to_owned(),
        reason,
    }
}
