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
use crate::target_catalog::{Definition, describe, drop_collection, for_restore, has_code, rename};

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

/// Whether a user who may rename one staging collection to another may rename it to any target.
/// Otherwise the server refuses a rename that would make the documents readable.
pub(super) fn renames_to_any_name(client: &mut Client, run: Run, database: &str) -> bool {
    let [probe, _] = probe_names(run, database);
    [
        rawdoc! { "count": probe.collection },
        for_restore(rawdoc! { "dbStats": 1 }),
    ]
    .iter()
    .any(|command| client.run(database, command).is_ok())
}

/// The reason why a staging collection cannot be renamed to `target`, if any.
pub(super) fn target_obstacle(
    client: &mut Client,
    run: Run,
    target: &Namespace,
) -> Result<Option<&'static str>, ClientError> {
    // No collection ever has this name, so the rename cannot drop the target.
    let absent = run.name(&target.database, "absent");
    match authorized(rename(client, &absent, target)) {
        Err(ClientError::Unauthorized { .. }) => {
            Ok(Some("the user may not rename a temporary collection to it"))
        }
        probed => probed.map(|()| None),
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

/// Fails if the server rejects the definition of a view, by creating it under a temporary name.
/// Under a name that is taken, MongoDB reports only that. Passes if the user may not use another name.
pub(crate) fn check_view(
    client: &mut Client,
    database: &str,
    view: &Definition,
) -> Result<(), TransferError> {
    let [name, _] = probe_names(Run::new(), database);
    let create = view.command(&name)?;
    // The first drop shows that the user may remove the view again.
    let probed = drop_collection(client, &name)
        .and_then(|()| client.run(database, &create))
        .and_then(|_| drop_collection(client, &name));
    match probed {
        Ok(()) | Err(ClientError::Unauthorized { .. }) => Ok(()),
        Err(error) => Err(error.into()),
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
