//! One asynchronous connection of the load, and the shared knowledge of which member is primary.

use std::rc::Rc;
use std::time::Duration;

use bson::RawDocument;
use bson::raw::cstr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::client::{
    Access, Client, ClientError, Encryption, LogIn, ScramError, WIRE_BYTES, message, network_error,
    reply_error,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// No answer for so long: the connection counts as lost.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Which member is primary; shared by the connections of one thread, so that only one of them asks
/// after a fail-over.
pub(super) struct Primary {
    access: Access,
    known: Mutex<KnownPrimary>,
}

struct KnownPrimary {
    address: String,
    /// Grows with every new finding.
    generation: u64,
}

impl Primary {
    pub fn new(access: Access, address: String) -> Rc<Primary> {
        Rc::new(Primary {
            access,
            known: Mutex::new(KnownPrimary {
                address,
                generation: 0,
            }),
        })
    }

    /// A connection to the primary, found anew when `lost` is the generation known last.
    pub async fn connect(&self, lost: Option<u64>) -> Result<Connection, ClientError> {
        let (address, generation) = {
            let mut known = self.known.lock().await;
            if lost == Some(known.generation) {
                known.address = self.find().await?;
                known.generation += 1;
            }
            (known.address.clone(), known.generation)
        };
        let mut connection = Connection::open(address, generation, &self.access).await?;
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

/// A connection that is made anew once it is lost.
pub(super) struct Link {
    primary: Rc<Primary>,
    open: Option<Connection>,
    /// The finding of the primary that the last lost one came from.
    lost: Option<u64>,
}

impl Link {
    pub async fn open(primary: &Rc<Primary>) -> Result<Link, ClientError> {
        Ok(Link {
            open: Some(primary.connect(None).await?),
            primary: Rc::clone(primary),
            lost: None,
        })
    }

    /// Sends one message and judges its reply. After a failure that another member may not have,
    /// the next message goes to whoever is primary then.
    pub async fn exchange(&mut self, message: &[u8]) -> Result<(), ClientError> {
        let open = match &mut self.open {
            Some(open) => open,
            // One that never came to be leaves the generation to find anew as it was.
            None => self.open.insert(self.primary.connect(self.lost).await?),
        };
        let done = open.exchange(message).await;
        if done.as_ref().is_err_and(ClientError::is_retryable) {
            self.lost = self.open.take().map(|lost| lost.generation);
        }
        done
    }
}

/// One connection, with at most one operation under way.
pub(super) struct Connection {
    address: String,
    /// The finding of the primary that this connection came from.
    generation: u64,
    stream: TcpStream,
    encryption: Option<Box<Encryption>>,
    buffer: Vec<u8>,
}

impl Connection {
    async fn open(
        address: String,
        generation: u64,
        access: &Access,
    ) -> Result<Connection, ClientError> {
        let failed = |error: std::io::Error| network_error(&address, &error);
        let opened = in_time(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
        let stream = opened.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let mut connection = Connection {
            encryption: access.encryption(&address)?.map(Box::new),
            address,
            generation,
            stream,
            buffer: Vec::with_capacity(4096),
        };
        let introduced = in_time(CONNECT_TIMEOUT, connection.introduce()).await;
        introduced.map_err(|error| network_error(&connection.address, &error))?;
        Ok(connection)
    }

    /// Lets the two sides agree on their encryption, if there is any.
    async fn introduce(&mut self) -> std::io::Result<()> {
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
            let mut bytes = Vec::new();
            message::encode(&mut bytes, 0, &command, None);
            let answered = self.exchange(&bytes).await;
            answered.map_err(|error| credentials.refusal(error))?;
            let next = self.reply().map(|reply| log_in.next(reply))?;
            let failed =
                |why: ScramError| credentials.failure(self.address.clone(), why.to_string());
            match next.map_err(failed)? {
                Some(next) => command = next,
                None => return Ok(()),
            }
        }
    }

    async fn exchange(&mut self, message: &[u8]) -> Result<(), ClientError> {
        let refused = judge(self.call(message).await?);
        refused.map_err(|message| ClientError::Command {
            address: self.address.clone(),
            code: 0,
            message,
            retryable: false,
            transient: false,
        })
    }

    /// Sends one message; the reply, if it does not say that the command failed.
    pub async fn call(&mut self, message: &[u8]) -> Result<&RawDocument, ClientError> {
        let exchanged = in_time(REPLY_TIMEOUT, self.send_and_receive(message)).await;
        exchanged.map_err(|error| network_error(&self.address, &error))?;
        let reply = self.reply()?;
        match reply_error(&self.address, reply) {
            Some(error) => Err(error),
            None => Ok(reply),
        }
    }

    /// The reply that came last.
    fn reply(&self) -> Result<&RawDocument, ClientError> {
        let protocol = |reason| ClientError::Protocol {
            address: self.address.clone(),
            reason,
        };
        let (_, reply) = message::decode(&self.buffer).map_err(protocol)?;
        Ok(reply)
    }

    async fn send_and_receive(&mut self, message: &[u8]) -> std::io::Result<()> {
        self.send(message).await?;
        self.buffer.clear();
        loop {
            self.receive().await?;
            match message::length(&self.buffer) {
                Ok(Some(length)) if self.buffer.len() >= length => return Ok(()),
                Ok(_) => {}
                Err(length) => {
                    let reason = format!("invalid reply length {length}");
                    return Err(std::io::Error::other(reason));
                }
            }
        }
    }

    async fn send(&mut self, plain: &[u8]) -> std::io::Result<()> {
        match &mut self.encryption {
            None => self.stream.write_all(plain).await,
            Some(encryption) => self.stream.write_all(&encryption.seal(plain)).await,
        }
    }

    /// Appends what comes next to the buffer.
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

async fn in_time<T>(
    limit: Duration,
    work: impl Future<Output = std::io::Result<T>>,
) -> std::io::Result<T> {
    let done = tokio::time::timeout(limit, work).await;
    done.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

/// A command has done what it should if nothing of it was refused, and a read found its document.
fn judge(reply: &RawDocument) -> Result<(), String> {
    if let Ok(errors) = reply.get_array("writeErrors") {
        return Err(format!("write failed: {errors:?}"));
    }
    let cursor = reply.get_document("cursor");
    let batch = cursor.and_then(|cursor| cursor.get_array("firstBatch"));
    match batch.is_ok_and(|batch| batch.is_empty()) {
        true => Err("a read did not find its document".to_owned()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ScramMechanism;
    use crate::client::tests::{Certificates, GuardedServer, access};

    #[tokio::test]
    async fn every_connection_of_the_load_is_encrypted_and_logs_in() {
        let files = Certificates::new();
        for encrypted in [false, true] {
            let server = GuardedServer {
                certificates: encrypted.then(|| files.of_server.clone()),
                ..GuardedServer::new(ScramMechanism::Sha256)
            };
            let address = server.start();
            let options = match encrypted {
                true => format!("tlsCAFile={}", files.path("ca.pem")),
                false => String::new(),
            };
            let uri = format!("mongodb://app:a%20secret@{address}/?{options}");
            let primary = Primary::new(access(&uri, Duration::from_secs(600)), address);
            let mut message = Vec::new();
            let command = bson::rawdoc! { "insert": "c", "$db": "d" };
            message::encode(&mut message, 1, &command, None);
            for _ in 0..2 {
                let mut connection = primary.connect(None).await.expect("let in");
                connection.exchange(&message).await.expect("allowed");
            }
        }
    }
}
