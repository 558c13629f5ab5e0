//! A client with one connection: OP_MSG, one command at a time. A driver would hide what happens to a connection, and
//! watches its servers; here each round counts.

use std::net::TcpStream;
use std::time::Duration;

use bson::{Document, doc};
use wire_protocol::frame::{self, ReadError};

/// How long a command may take before the server counts as stuck.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a command has no reply.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The connection broke or could not be made: what became of a command is unknown.
    #[error("{0}")]
    Broken(#[from] std::io::Error),
    /// The server sent what is no reply.
    #[error("the server's reply is not OP_MSG: {0}")]
    NotAReply(String),
}

/// An open connection.
pub struct Connection(TcpStream);

impl Connection {
    /// Connects to `HOST:PORT`.
    pub fn open(address: &str) -> Result<Connection, ConnectionError> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(COMMAND_TIMEOUT))?;
        Ok(Connection(stream))
    }

    /// Runs a command; the reply may say that it failed.
    pub fn run(&mut self, database: &str, command: &Document) -> Result<Document, ConnectionError> {
        let mut command = command.clone();
        command.insert("$db", database);
        let body = command
            .to_vec()
            .expect("the harness's own documents are BSON");
        let reply = frame::exchange(&mut self.0, &body).map_err(|error| match error {
            ReadError::Io(error) => ConnectionError::Broken(error),
            ReadError::Frame(error) => ConnectionError::NotAReply(error.to_string()),
        })?;
        Document::from_reader(&reply[..])
            .map_err(|error| ConnectionError::NotAReply(error.to_string()))
    }

    /// Whether the server takes writes.
    pub fn is_writable(&mut self) -> Result<bool, ConnectionError> {
        let reply = self.run("admin", &doc! { "hello": 1 })?;
        Ok(reply.get_bool("isWritablePrimary").unwrap_or(false))
    }
}

/// Whether a reply says that the command succeeded.
pub fn succeeded(reply: &Document) -> bool {
    number(reply, "ok") == Some(1)
}

/// A whole number of whatever type.
pub fn number(document: &Document, name: &str) -> Option<i64> {
    match document.get(name)? {
        bson::Bson::Int32(number) => Some(i64::from(*number)),
        bson::Bson::Int64(number) => Some(*number),
        bson::Bson::Double(number) => Some(*number as i64),
        _ => None,
    }
}
