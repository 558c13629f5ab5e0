//! Closed-loop clients whose commands differ from one operation to the next. Each has a connection
//! and a session, and adds the fields that a driver adds: `lsid`, `txnNumber` and `$clusterTime`.
//! No write concern is sent, so the server's default applies.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bson::raw::{RawDocument, RawDocumentBuf, cstr};
use bson::rawdoc;
use client::nonblocking::Connection;
use load_generator::{Client, Connector};
use splitmix::Random;

use super::client::handshake;
use super::{DATABASE, reply};
use crate::load::LoadError;

/// The operation that all clients of a measurement repeat, with the state that they share.
pub(crate) trait Script: Send + Sync + 'static {
    /// Runs one operation and checks its replies.
    async fn operate(&self, session: &mut Session, random: &mut Random) -> Result<(), LoadError>;
}

/// The clients of one measurement.
pub(crate) struct Sessions<S> {
    pub member: SocketAddr,
    pub script: Arc<S>,
    /// Whether reads outside transactions ask for `linearizable` instead of the server's default.
    pub linearizable: bool,
    pub seed: u64,
}

/// One connection and its session.
pub(crate) struct Session {
    connection: Connection,
    id: RawDocumentBuf,
    cluster_time: Option<RawDocumentBuf>,
    number: i64,
    linearizable: bool,
}

impl Session {
    /// Runs a `find` whose result fits one batch.
    pub(crate) async fn find(
        &mut self,
        mut command: RawDocumentBuf,
    ) -> Result<Vec<&RawDocument>, LoadError> {
        if self.linearizable {
            command.append(cstr!("readConcern"), rawdoc! { "level": "linearizable" });
        }
        reply::batch(self.send(command, DATABASE).await?)
    }

    /// Runs a retryable write.
    pub(crate) async fn write(
        &mut self,
        mut command: RawDocumentBuf,
    ) -> Result<&RawDocument, LoadError> {
        self.number += 1;
        command.append(cstr!("txnNumber"), self.number);
        self.send(command, DATABASE).await
    }

    /// Runs a retryable write that must affect exactly one document.
    pub(crate) async fn write_one(&mut self, command: RawDocumentBuf) -> Result<(), LoadError> {
        affected_one(self.write(command).await?)
    }

    /// Starts a transaction with snapshot isolation; `find` is its first statement.
    pub(crate) async fn begin(
        &mut self,
        mut find: RawDocumentBuf,
    ) -> Result<Vec<&RawDocument>, LoadError> {
        self.number += 1;
        find.append(cstr!("startTransaction"), true);
        find.append(cstr!("readConcern"), rawdoc! { "level": "snapshot" });
        reply::batch(self.in_transaction(find, DATABASE).await?)
    }

    /// Runs a write of the open transaction that must affect exactly one document.
    pub(crate) async fn statement(&mut self, command: RawDocumentBuf) -> Result<(), LoadError> {
        affected_one(self.in_transaction(command, DATABASE).await?)
    }

    pub(crate) async fn commit(&mut self) -> Result<(), LoadError> {
        let command = rawdoc! { "commitTransaction": 1 };
        self.in_transaction(command, "admin").await.map(drop)
    }

    pub(crate) async fn abort(&mut self) -> Result<(), LoadError> {
        let command = rawdoc! { "abortTransaction": 1 };
        self.in_transaction(command, "admin").await.map(drop)
    }

    async fn in_transaction(
        &mut self,
        mut command: RawDocumentBuf,
        database: &str,
    ) -> Result<&RawDocument, LoadError> {
        command.append(cstr!("txnNumber"), self.number);
        command.append(cstr!("autocommit"), false);
        self.send(command, database).await
    }

    async fn send(
        &mut self,
        mut command: RawDocumentBuf,
        database: &str,
    ) -> Result<&RawDocument, LoadError> {
        command.append(cstr!("lsid"), &self.id);
        if let Some(time) = &self.cluster_time {
            command.append(cstr!("$clusterTime"), time);
        }
        command.append(cstr!("$db"), database);
        let request = client::message::encode(0, &command, None);
        Ok(self.connection.call(&request).await?)
    }
}

fn affected_one(answer: &RawDocument) -> Result<(), LoadError> {
    if reply::number(answer, "n") == Some(1.0) {
        Ok(())
    } else {
        Err(LoadError::Refused(reply::readable(answer)))
    }
}

/// One client of [`Sessions`].
pub(crate) struct ScriptClient<S> {
    session: Session,
    script: Arc<S>,
    random: Random,
}

impl<S: Script> Connector for Sessions<S> {
    type Client = ScriptClient<S>;

    async fn connect(
        &self,
        clients: Range<usize>,
        _total: usize,
    ) -> Result<Vec<ScriptClient<S>>, LoadError> {
        let mut connected = Vec::with_capacity(clients.len());
        for client in clients {
            let (connection, requests) = handshake(self.member, "").await?;
            connected.push(ScriptClient {
                session: Session {
                    connection,
                    id: requests.session,
                    cluster_time: requests.cluster_time,
                    number: 0,
                    linearizable: self.linearizable,
                },
                script: Arc::clone(&self.script),
                random: Random::new(splitmix::number_at(self.seed, client as u64)),
            });
        }
        Ok(connected)
    }
}

impl<S: Script> Client for ScriptClient<S> {
    type Output = u64;
    type Error = LoadError;

    async fn operate(&mut self, _: Instant) -> Result<u64, LoadError> {
        let operation = self.script.operate(&mut self.session, &mut self.random);
        operation.await.map(|()| 1)
    }
}
