//! Blocking, read-only access to the official driver, with documents as raw BSON.
//!
//! Every command to the source passes through here, and only those in [`READ_COMMANDS`] are sent.
//! A command has no time limit unless it sets one, whatever the source's `defaultMaxTimeMS`.

use std::time::Duration;

use bson::raw::cstr;
use bson::{Document, RawDocument, RawDocumentBuf};
use client::Password;
use mongodb::error::{ErrorKind, RESUMABLE_CHANGE_STREAM_ERROR};
use mongodb::raw_batch_cursor::RawBatch;

use crate::{Error, Result};

const READ_COMMANDS: [&str; 9] = [
    "aggregate",
    "buildInfo",
    "count",
    "find",
    "hello",
    "listCollections",
    "listDatabases",
    "listIndexes",
    "ping",
];
/// The error codes that are retried: network failures, elections, shutdowns, killed operations,
/// stale routing, and a restarted server that has not yet loaded its configuration (94, 109) or the
/// keys that sign cluster times (211).
const UNAVAILABLE_CODES: &[i32] = &[
    6, 7, 24, 63, 89, 90, 91, 94, 109, 133, 134, 150, 189, 202, 211, 234, 262, 9001, 10107, 11600,
    11601, 11602, 13435, 13436,
];
const CURSOR_LOST_CODES: [i32; 5] = [43, 136, 175, 237, 13388];
const HISTORY_LOST_CODES: [i32; 2] = [280, 286];
pub(crate) const UNAUTHORIZED: i32 = 13;
pub(crate) const MAX_TIME_EXPIRED: i32 = 50;

pub(crate) struct Driver(blocking_driver::Driver);

/// A failed command with the server's error code, for callers that handle specific codes.
#[derive(Debug)]
pub(crate) struct Failure {
    pub code: Option<i32>,
    pub error: Error,
}

pub(crate) struct Cursor(blocking_driver::Cursor);

impl Driver {
    pub fn open(
        uri: &str,
        patience: Duration,
        password: &dyn Fn(&str) -> Result<Password>,
    ) -> Result<Driver> {
        let password = |user: &str| password(user).map_err(|error| error.to_string());
        blocking_driver::Driver::open(uri, patience, &password)
            .map(Driver)
            .map_err(Error::Failed)
    }

    pub fn run(&self, database: &str, command: RawDocumentBuf) -> Result<Document, Failure> {
        Ok(self.0.run(database, prepare(command))?)
    }

    /// Runs a command that opens a cursor. `await_time` limits how long a change stream waits for
    /// an event.
    pub fn cursor(
        &self,
        database: &str,
        command: RawDocumentBuf,
        await_time: Option<Duration>,
    ) -> Cursor {
        Cursor(self.0.cursor(database, prepare(command), await_time))
    }

    /// Collects all results of a cursor command in memory. Only for small results.
    pub fn all(
        &self,
        database: &str,
        command: RawDocumentBuf,
    ) -> Result<Vec<RawDocumentBuf>, Failure> {
        let (mut cursor, mut all) = (self.cursor(database, command, None), Vec::new());
        while let Some(batch) = cursor.next_batch()? {
            all.extend(documents(&batch)?.into_iter().map(RawDocument::to_owned));
        }
        Ok(all)
    }
}

fn prepare(mut command: RawDocumentBuf) -> RawDocumentBuf {
    let first = command.iter().next().and_then(Result::ok);
    let is_read = first.is_some_and(|(name, _)| READ_COMMANDS.contains(&name.as_str()));
    assert!(is_read, "the source is read-only");
    if document::raw::field(&command, "maxTimeMS").is_none() {
        command.append(cstr!("maxTimeMS"), 0);
    }
    command
}

impl Cursor {
    pub fn next_batch(&mut self) -> Result<Option<RawBatch>, Failure> {
        Ok(self.0.next_batch()?)
    }
}

pub(crate) fn documents(batch: &RawBatch) -> Result<Vec<&RawDocument>, Failure> {
    let values = document::raw::members(batch.doc_slices()?);
    Ok(values.filter_map(|value| value.as_document()).collect())
}

impl From<mongodb::error::Error> for Failure {
    fn from(error: mongodb::error::Error) -> Failure {
        let (code, text) = match &*error.kind {
            ErrorKind::Command(it) => (Some(it.code), format!("{} (code {})", it.message, it.code)),
            other => (None, other.to_string()),
        };
        let is_among = |codes: &[i32]| code.is_some_and(|code| codes.contains(&code));
        let is_network = matches!(
            *error.kind,
            ErrorKind::Io(_)
                | ErrorKind::ServerSelection { .. }
                | ErrorKind::ConnectionPoolCleared { .. }
                | ErrorKind::DnsResolve { .. }
        );
        let error = if is_among(&HISTORY_LOST_CODES) {
            Error::HistoryLost(text)
        } else if is_among(&CURSOR_LOST_CODES) {
            Error::CursorLost(text)
        } else if is_network
            || is_among(UNAVAILABLE_CODES)
            || error.contains_label(RESUMABLE_CHANGE_STREAM_ERROR)
        {
            Error::Unavailable(format!("source: {text}"))
        } else if code == Some(UNAUTHORIZED) {
            Error::Failed(format!(
                "source: {text:.300}; log in with the role readAnyDatabase, or with read on one \
                 database and --ns-include 'DB.*'"
            ))
        } else {
            Error::Failed(format!("source: {text}"))
        };
        Failure { code, error }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure { code: None, error }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        failure.error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_a_restarting_source_are_retried() {
        let is_retried = |code: i32| {
            let reply = bson::doc! { "code": code, "codeName": "", "errmsg": "" };
            let error = bson::deserialize_from_document(reply).expect("a command error");
            let failure = Failure::from(mongodb::error::Error::from(ErrorKind::Command(error)));
            matches!(failure.error, Error::Unavailable(_))
        };
        assert!([94, 109, 211, 11600, 13436].into_iter().all(is_retried));
        assert!(!is_retried(UNAUTHORIZED));
    }
}
