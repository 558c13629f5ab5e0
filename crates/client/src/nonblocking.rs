//! Connections for tokio tasks that send pre-encoded messages, and their shared record of the
//! current primary.

use std::rc::Rc;
use std::time::Duration;

use bson::RawDocument;
use bson::raw::cstr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use wire_protocol::frame;
use wire_protocol::scram::client::ScramError;

use crate::connection::network_error;
use crate::log_in::LogIn;
use crate::stream::WIRE_BYTES;
use crate::{Access, Client, ClientError, Encryption, message, reply_error};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection without a reply for this long is treated as lost.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// The current primary. Shared by the connections of one thread, so that only one of them runs
/// discovery after a failover.
pub struct Primary {
    access: Access,
    known: Mutex<KnownPrimary>,
}

struct KnownPrimary {
    address: String,
    /// The discovery generation: the number of times that the primary has been rediscovered.
    generation: u64,
}

impl Primary {
    /// Starts with the member at `address` as the primary.
    pub fn new(access: Access, address: String) -> Rc<Primary> {
        Rc::new(Primary {
            access,
            known: Mutex::new(KnownPrimary {
                address,
                generation: 0,
            }),
        })
    }

    /// Connects to the primary. `lost` is the discovery generation of the caller's broken
    /// connection, if any. Discovery runs first, unless another task has already run it since that
    /// generation.
    pub async fn connect(&self, lost: Option<u64>) -> Result<Connection, ClientError> {
        let (address, generation) = {
            let mut known = self.known.lock().await;
            if lost == Some(known.generation) {
                known.address = self.find().await?;
                known.generation += 1;
            }
            (known.address.clone(), known.generation)
        };
        let encryption = self.access.encryption(&address)?;
        let mut connection = Connection::open(address, encryption).await?;
        connection.generation = generation;
        connection.log_in(&self.access).await?;
        Ok(connection)
    }

    async fn find(&self) -> Result<String, ClientError> {
        let access = self.access.clone();
        let found = tokio::task::spawn_blocking(move || {
            Client::new(&access)
                .primary()
                .map(|connection| connection.address().to_owned())
        });
        found.await.map_err(|error| ClientError::Network {
            address: "the cluster".to_owned(),
            reason: error.to_string(),
        })?
    }
}

/// A connection to the primary that reconnects after it is lost.
pub struct Link {
    primary: Rc<Primary>,
    open: Option<Connection>,
    /// The discovery generation of the last lost connection.
    lost: Option<u64>,
}

impl Link {
    /// Connects to the primary.
    pub async fn open(primary: Rc<Primary>) -> Result<Link, ClientError> {
        Ok(Link {
            open: Some(primary.connect(None).await?),
            primary,
            lost: None,
        })
    }

    /// Sends one message; `check` may reject a successful reply. After a retryable failure other
    /// than overload, the next message goes to the new primary.
    pub async fn exchange(
        &mut self,
        message: &[u8],
        check: fn(&RawDocument) -> Result<(), String>,
    ) -> Result<(), ClientError> {
        let open = match &mut self.open {
            Some(open) => open,
            // If connecting fails, `lost` keeps its value for the next call.
            None => self.open.insert(self.primary.connect(self.lost).await?),
        };
        let done = open.call(message).await.map(check).and_then(|checked| {
            checked.map_err(|message| ClientError::Command {
                address: open.address.clone(),
                code: 0,
                message,
                retryable: false,
                transient: false,
            })
        });
        if done
            .as_ref()
            .is_err_and(|error| error.is_retryable() && !error.is_overload())
        {
            self.lost = self.open.take().map(|lost| lost.generation);
        }
        done
    }
}

/// One connection, with at most one operation in flight.
pub struct Connection {
    address: String,
    /// The discovery generation in which this connection was opened.
    generation: u64,
    stream: TcpStream,
    encryption: Option<Box<Encryption>>,
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects to `HOST:PORT` without logging in.
    pub async fn open(
        address: String,
        encryption: Option<Encryption>,
    ) -> Result<Connection, ClientError> {
        let failed = |error: std::io::Error| network_error(&address, &error);
        let opened = with_timeout(CONNECT_TIMEOUT, super::socket::connect(&address)).await;
        let stream = opened.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let mut connection = Connection {
            encryption: encryption.map(Box::new),
            address,
            generation: 0,
            stream,
            buffer: Vec::with_capacity(4096),
        };
        let introduced = with_timeout(CONNECT_TIMEOUT, connection.tls_handshake()).await;
        introduced.map_err(|error| network_error(&connection.address, &error))?;
        Ok(connection)
    }

    /// Performs the TLS handshake, if TLS is enabled.
    async fn tls_handshake(&mut self) -> std::io::Result<()> {
        while self.encryption.as_ref().is_some_and(|it| it.is_beginning()) {
            self.send(&[]).await?;
            self.receive().await?;
        }
        self.send(&[]).await
    }

    async fn log_in(&mut self, access: &Access) -> Result<(), ClientError> {
        let Some(credentials) = access.credentials() else {
            return Ok(());
        };
        let (mut log_in, mut command) = LogIn::begin(credentials.clone());
        loop {
            command.append(cstr!("$db"), credentials.database());
            let reply = self.call(&message::encode(0, &command, None)).await;
            let next = log_in.next(reply.map_err(|error| credentials.refusal(error))?);
            let failed =
                |why: ScramError| credentials.failure(self.address.clone(), why.to_string());
            match next.map_err(failed)? {
                Some(next) => command = next,
                None => return Ok(()),
            }
        }
    }

    /// Sends one message and returns the reply. A failed command is an error.
    pub async fn call(&mut self, message: &[u8]) -> Result<&RawDocument, ClientError> {
        let exchanged = with_timeout(REPLY_TIMEOUT, self.round_trip(message))
            .await
            .map(drop);
        exchanged.map_err(|error| network_error(&self.address, &error))?;
        let reply = self.reply()?;
        match reply_error(&self.address, reply) {
            Some(error) => Err(error),
            None => Ok(reply),
        }
    }

    /// The last reply.
    fn reply(&self) -> Result<&RawDocument, ClientError> {
        let protocol = |reason| ClientError::Protocol {
            address: self.address.clone(),
            reason,
        };
        let (_, reply) = message::decode(&self.buffer).map_err(protocol)?;
        Ok(reply)
    }

    /// Sends one message and returns the whole reply, without parsing it and without a timeout.
    pub async fn round_trip(&mut self, message: &[u8]) -> std::io::Result<&[u8]> {
        self.send(message).await?;
        self.buffer.clear();
        loop {
            self.receive().await?;
            match frame::message_length(&self.buffer) {
                Ok(Some(length)) if self.buffer.len() == length => return Ok(&self.buffer),
                Ok(Some(length)) if self.buffer.len() > length => {
                    return Err(std::io::Error::other("more than one reply"));
                }
                Ok(_) => {}
                Err(error) => return Err(std::io::Error::other(error)),
            }
        }
    }

    async fn send(&mut self, plain: &[u8]) -> std::io::Result<()> {
        match &mut self.encryption {
            None => self.stream.write_all(plain).await,
            Some(encryption) => self.stream.write_all(&encryption.seal(plain)).await,
        }
    }

    /// Reads from the socket and appends the plaintext to the buffer.
    async fn receive(&mut self) -> std::io::Result<()> {
        let count = match &mut self.encryption {
            None => self.stream.read_buf(&mut self.buffer).await?,
            Some(encryption) => {
                let mut wire = Vec::with_capacity(WIRE_BYTES);
                let count = self.stream.read_buf(&mut wire).await?;
                encryption.open(&wire)?;
                self.buffer.extend_from_slice(&encryption.plain().split());
                count
            }
        };
        match count {
            0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = std::io::Result<T>>,
) -> std::io::Result<T> {
    let done = tokio::time::timeout(limit, work).await;
    done.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Certificates, GuardedServer, access};
    use wire_protocol::scram::Mechanism;

    #[tokio::test]
    async fn every_connection_authenticates_with_and_without_tls() {
        let files = Certificates::new();
        for encrypted in [false, true] {
            let server = GuardedServer {
                certificates: encrypted.then(|| files.of_server.clone()),
                ..GuardedServer::new(Mechanism::Sha256)
            };
            let address = server.start();
            let options = match encrypted {
                true => format!("tlsCAFile={}", files.path("ca.pem")),
                false => String::new(),
            };
            let uri = format!("mongodb://app:a%20secret@{address}/?{options}");
            let primary = Primary::new(access(&uri, Duration::from_secs(600)), address);
            let command = bson::rawdoc! { "insert": "c", "$db": "d" };
            let message = message::encode(1, &command, None);
            for _ in 0..2 {
                let mut connection = primary.connect(None).await.expect("let in");
                connection.call(&message).await.expect("allowed");
            }
        }
    }
}
