//! Finds out what the server and the user's privileges allow, without changing a target.
//!
//! A server authorizes a command before it runs it. So each probe is a command that cannot take
//! effect, and its error is the answer. That holds for any role, and for a server without `--auth`.

use bson::{RawDocumentBuf, doc, rawdoc};
use client::{Client, ClientError};
use requests::failure::Code;
use state_machine::Namespace;

use super::staging::Run;
use crate::TransferError;
use crate::target_catalog::{Definition, describe, drop_collection, has_code, rename};

/// Builds the command that loads a collection, and names its document sequence.
pub(crate) type WriteCommand<'a> = &'a dyn Fn(&str) -> (RawDocumentBuf, &'static str);

/// Fails if the user may not fill this collection or, with `has_indexes`, index it.
pub(super) fn check_load(
    client: &mut Client,
    name: &Namespace,
    write: WriteCommand<'_>,
    has_indexes: bool,
) -> Result<(), ClientError> {
    let (command, sequence) = write(&name.collection);
    let invalid = match sequence {
        "updates" => rawdoc! { "q": { "$invalid": 1 }, "u": {}, "upsert": true },
        _ => rawdoc! { "_id": [] },
    };
    authorized(client.write(&name.database, &command, Some((sequence, &[invalid]))))?;
    if has_indexes {
        let command = rawdoc! { "createIndexes": &*name.collection, "indexes": [] };
        authorized(client.run(&name.database, &command))?;
    }
    Ok(())
}

/// The reason why no collection can be staged in this database, if any.
pub(super) fn staging_obstacle(
    client: &mut Client,
    run: Run,
    database: &str,
    write: WriteCommand<'_>,
    has_indexes: bool,
) -> Result<Option<&'static str>, TransferError> {
    let names = probe_names(run, database);
    let mut probe = || {
        authorized(rename(client, &names[0], &names[1]))?;
        describe(client, &names)?;
        let checked = check_load(client, &names[0], write, has_indexes);
        // Even a write that fails can create its collection.
        drop_collection(client, &names[0])?;
        Ok(checked?)
    };
    match probe() {
        Ok(()) => Ok(None),
        Err(TransferError::Client(ClientError::Unauthorized { .. })) => Ok(Some(
            "the user may not fill and rename a temporary collection, as the role readWrite may",
        )),
        Err(TransferError::Client(error)) if has_code(&error, Code::IllegalOperation) => Ok(Some(
            "the server cannot rename collections of this database",
        )),
        Err(error) => Err(error),
    }
}

/// The reason why a time series cannot be staged, if any.
pub(super) fn series_obstacle(
    client: &mut Client,
    run: Run,
    database: &str,
) -> Result<Option<&'static str>, TransferError> {
    let names = probe_names(run, database);
    let series = Definition {
        options: doc! { "timeseries": { "timeField": "t" } },
        indexes: Vec::new(),
    };
    series.create(client, &names[0])?;
    let renamed = rename(client, &names[0], &names[1]);
    for name in &names {
        drop_collection(client, name)?;
    }
    let refusals = [Code::CommandNotSupportedOnView, Code::IllegalOperation];
    match renamed {
        Err(error) if refusals.into_iter().any(|code| has_code(&error, code)) => {
            Ok(Some("the server cannot rename a time series"))
        }
        renamed => Ok(authorized(renamed).map(|()| None)?),
    }
}

fn probe_names(run: Run, database: &str) -> [Namespace; 2] {
    ["probe", "renamed"].map(|suffix| run.name(database, suffix))
}

/// Ignores the error that a probe provokes. `IllegalOperation` is about the command itself, such as
/// a retryable write to a standalone server.
fn authorized<T>(result: Result<T, ClientError>) -> Result<(), ClientError> {
    match result {
        Err(error) if has_code(&error, Code::IllegalOperation) => Err(error),
        Ok(_)
        | Err(ClientError::Command {
            retryable: false, ..
        }) => Ok(()),
        Err(error) => Err(error),
    }
}
