//! Connections to the target's primary, shared between threads, and the translation of their
//! errors.

use std::time::{Duration, Instant};

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use client::{Access, Client, ClientError};
use parking_lot::Mutex;

use crate::endpoints::Visitor;
use crate::{Error, Result};

/// The reply timeout of an index build. A build replies only when it is complete, and a primary
/// whose machine has failed never replies. So the command is resent after each timeout, and joins
/// the running build.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
/// The errors of a transaction that exceeds the size limit (`TransactionTooLarge`) or its share of
/// the target's memory.
const TOO_LARGE_CODES: [i32; 2] = [257, 462];
/// The errors that a new attempt can overcome: a cursor or transaction that a restart or failover
/// ended, a write conflict, and a killed operation.
const INTERRUPTED_CODES: [i32; 6] = [43, 112, 175, 237, 251, 11601];

/// A connection pool, which grows to the number of threads that use it concurrently.
pub(crate) struct Pool {
    access: Access,
    idle: Mutex<Vec<Client>>,
}

impl Pool {
    pub fn new(access: Access) -> Pool {
        Pool {
            access,
            idle: Mutex::default(),
        }
    }

    pub fn with<T, E>(&self, work: impl FnOnce(&mut Client) -> Result<T, E>) -> Result<T, E> {
        let idle = self.idle.lock().pop();
        let mut client = idle.unwrap_or_else(|| Client::new(&self.access));
        let result = work(&mut client);
        if result.is_ok() {
            self.idle.lock().push(client);
        } else {
            // The error may be due to a failover, after which the idle connections are stale too.
            self.idle.lock().clear();
        }
        result
    }

    /// Runs an idempotent command.
    pub fn run(
        &self,
        database: &str,
        command: &RawDocument,
    ) -> Result<RawDocumentBuf, ClientError> {
        self.with(|client| client.run(database, command))
    }

    /// Runs an idempotent command that may take hours.
    pub fn run_long(
        &self,
        database: &str,
        command: &RawDocument,
    ) -> Result<RawDocumentBuf, ClientError> {
        loop {
            let started = Instant::now();
            let mut client = Client::new(&self.access).with_reply_timeout(BUILD_TIMEOUT);
            match client.run(database, command) {
                Err(ClientError::Network { .. }) if started.elapsed() >= BUILD_TIMEOUT => {}
                finished => return finished,
            }
        }
    }

    /// Whether the target has reached a feature level. Assumes that it has if the login may not read
    /// the target's status; the write that needs the level then reports it.
    pub fn has_level(&self, wanted: u32) -> bool {
        let status = self.run("admin", &rawdoc! { "cstoreStatus": 1 }).ok();
        let level = status.and_then(|it| client::integer(&it, "feature_level"));
        level.is_none_or(|level| level >= i64::from(wanted))
    }

    /// Runs a command that returns a cursor.
    pub fn read(&self, database: &str, command: &RawDocument, visit: Visitor<'_>) -> Result<()> {
        self.with(|client| {
            let mut reply = client.run(database, command)?;
            loop {
                let cursor = reply.get_document("cursor")?;
                let batch = cursor
                    .get_array("firstBatch")
                    .or_else(|_| cursor.get_array("nextBatch"))?;
                let documents = document::raw::members(batch).filter_map(|it| it.as_document());
                visit(&documents.collect::<Vec<_>>())?;
                let (id, namespace) = (cursor.get_i64("id")?, cursor.get_str("ns")?);
                if id == 0 {
                    return Ok(());
                }
                let collection = namespace.split_once('.').map_or("", |(_, name)| name);
                let more = rawdoc! { "getMore": id, "collection": collection };
                // Not retried, because a lost reply would skip a batch.
                reply = client.primary()?.run(database, more)?;
            }
        })
    }

    pub fn all(&self, database: &str, command: &RawDocument) -> Result<Vec<RawDocumentBuf>> {
        let mut all = Vec::new();
        self.read(database, command, &mut |batch| {
            all.extend(batch.iter().map(|&it| it.to_owned()));
            Ok(())
        })?;
        Ok(all)
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        let is_interrupted = match &error {
            ClientError::Command { code, .. } => INTERRUPTED_CODES.contains(code),
            ClientError::NoPrimary { .. } => true,
            _ => false,
        };
        if is_interrupted || error.is_retryable() || error.is_transient() {
            Error::Unavailable(format!("target: {error}"))
        } else {
            Error::Failed(format!("target: {error}"))
        }
    }
}

pub(super) fn is_too_large(code: i32) -> bool {
    TOO_LARGE_CODES.contains(&code)
}
