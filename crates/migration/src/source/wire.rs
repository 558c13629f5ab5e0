//! Reaches the sources that the official driver cannot: MongoDB before 4.4, which it refuses, and
//! the private server of `--from-dbpath`, whose version is unknown.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bson::raw::cstr;
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use client::{Access, Client, ClientError, ConnectionString, Password, message};
use parking_lot::Mutex;

use super::driver::{Failure, UNAUTHORIZED};
use crate::{Error, Result};

/// A pool of connections to the source's primary.
pub(super) struct Wire {
    endpoint: Endpoint,
    idle: Mutex<Vec<Connection>>,
    /// The latest `$clusterTime` of any reply. A new primary or another mongos needs it to accept a
    /// read after a time that it has not seen yet.
    cluster_time: Mutex<Option<(Timestamp, RawDocumentBuf)>>,
}

enum Endpoint {
    Network(Box<Access>),
    Socket(PathBuf),
}

enum Connection {
    Network(Box<client::Connection>),
    Socket(UnixStream),
}

impl Wire {
    pub fn to_hosts(uri: &str, patience: Duration, password: Option<Password>) -> Result<Wire> {
        let failed = |error: &dyn std::fmt::Display| {
            Error::Failed(format!("--from, for MongoDB before 4.4: {error}"))
        };
        let uri: ConnectionString = uri.parse().map_err(|error| failed(&error))?;
        let access = Access::new::<Box<dyn std::error::Error>>(&uri, patience, |_| {
            password.ok_or_else(|| "the user has no password".into())
        });
        let access = access.map_err(|error| failed(&error))?;
        Ok(Wire::new(Endpoint::Network(Box::new(access))))
    }

    pub fn to_socket(path: &Path) -> Wire {
        Wire::new(Endpoint::Socket(path.to_owned()))
    }

    fn new(endpoint: Endpoint) -> Wire {
        Wire {
            endpoint,
            idle: Mutex::default(),
            cluster_time: Mutex::default(),
        }
    }

    pub fn run(&self, database: &str, command: RawDocumentBuf) -> Result<RawDocumentBuf, Failure> {
        self.with_connection(|connection| self.exchange(connection, database, command))
    }

    /// Passes each reply of a cursor to `take`, until that returns `false`.
    pub fn read(
        &self,
        database: &str,
        command: RawDocumentBuf,
        await_time: Option<Duration>,
        mut take: impl FnMut(RawDocumentBuf) -> bool,
    ) -> Result<(), Failure> {
        self.with_connection(|connection| {
            let mut reply = self.exchange(connection, database, command)?;
            loop {
                let cursor = reply.get_document("cursor").map_err(Error::from)?;
                let id = client::integer(cursor, "id").unwrap_or(0);
                let namespace = cursor.get_str("ns").map_err(Error::from)?;
                let collection = namespace.split_once('.').unwrap_or_default().1.to_owned();
                let wants_more = take(reply);
                if id == 0 {
                    return Ok(());
                } else if !wants_more {
                    let kill = rawdoc! { "killCursors": collection, "cursors": [id] };
                    return self.exchange(connection, database, kill).map(drop);
                }
                let mut more = rawdoc! { "getMore": id, "collection": collection };
                if let Some(time) = await_time {
                    more.append(cstr!("maxTimeMS"), time.as_millis() as i64);
                }
                reply = self.exchange(connection, database, more)?;
            }
        })
    }

    fn with_connection<T>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let idle = self.idle.lock().pop();
        let mut connection = idle.map_or_else(|| self.connect(), Ok)?;
        let outcome = work(&mut connection);
        match &outcome {
            // The idle connections lead to the same server, which may no longer be the primary.
            Err(Failure { code, error })
                if code.is_none() || matches!(error, Error::Unavailable(_)) =>
            {
                self.idle.lock().clear();
            }
            _ => self.idle.lock().push(connection),
        }
        outcome
    }

    fn connect(&self) -> Result<Connection, Failure> {
        Ok(match &self.endpoint {
            Endpoint::Network(access) => {
                let mut client = Client::new(access).with_reply_timeout(Duration::MAX);
                Connection::Network(Box::new(client.find_primary()?))
            }
            Endpoint::Socket(path) => Connection::Socket(UnixStream::connect(path).map_err(lost)?),
        })
    }

    fn exchange(
        &self,
        connection: &mut Connection,
        database: &str,
        mut command: RawDocumentBuf,
    ) -> Result<RawDocumentBuf, Failure> {
        if let Some((_, signed)) = &*self.cluster_time.lock() {
            command.append(cstr!("$clusterTime"), signed.clone());
        }
        let reply = match connection {
            Connection::Network(connection) => connection.run(database, command)?,
            Connection::Socket(socket) => {
                command.append(cstr!("$db"), database);
                let request = message::encode(1, &command, None);
                socket.write_all(&request).map_err(lost)?;
                let mut received = Vec::new();
                wire_protocol::frame::read_message(socket, &mut received).map_err(lost)?;
                let (_, reply) = message::decode(&received).map_err(lost)?;
                client::reply_error("mongod", reply).map_or(Ok(reply.to_owned()), Err)?
            }
        };
        if let Ok(signed) = reply.get_document("$clusterTime")
            && let Ok(time) = signed.get_timestamp("clusterTime")
        {
            let mut latest = self.cluster_time.lock();
            if latest.as_ref().is_none_or(|(known, _)| *known < time) {
                *latest = Some((time, signed.to_owned()));
            }
        }
        Ok(reply)
    }
}

/// Nothing restarts the private server, so a retry cannot help.
fn lost(error: impl std::fmt::Display) -> Error {
    Error::Failed(format!(
        "the connection to the private mongod failed: {error}; run the same command again to resume"
    ))
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let is_transient = error.is_retryable() || matches!(error, ClientError::NoPrimary { .. });
        match error {
            ClientError::Command { code, message, .. } => {
                Failure::new(Some(code), format!("{message} (code {code})"), is_transient)
            }
            ClientError::Unauthorized { message, .. } => {
                Failure::new(Some(UNAUTHORIZED), message, false)
            }
            other => Failure::new(None, other.to_string(), is_transient),
        }
    }
}
