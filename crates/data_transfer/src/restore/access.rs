//! Users and roles of a dump: the server takes them over from the two collections they were put into.

use bson::raw::cstr;
use bson::rawdoc;
use client::Client;

use super::plan::{NEW_ROLES, NEW_USERS, Target};
use crate::TransferError;

/// Hands them over, and removes the two collections. `targets` are those that documents went into: a dump
/// without users removes none.
pub(super) fn take_over(
    client: &mut Client,
    targets: &[&Target],
    database: &str,
    replaces: bool,
) -> Result<(), TransferError> {
    let mut command = rawdoc! { "_mergeAuthzCollections": 1, "drop": replaces, "db": database };
    let mut any = false;
    for (option, collection) in [
        (cstr!("tempUsersCollection"), NEW_USERS),
        (cstr!("tempRolesCollection"), NEW_ROLES),
    ] {
        if targets
            .iter()
            .any(|it| it.is_about_access() && it.collection == collection)
        {
            command.append(option, format!("admin.{collection}"));
            any = true;
        }
    }
    if !any {
        return Ok(());
    }
    let merged = client.run("admin", &command);
    remove(client)?;
    merged?;
    Ok(())
}

/// Removes the two collections, also those that an earlier restore left behind.
pub(super) fn remove(client: &mut Client) -> Result<(), TransferError> {
    for collection in [NEW_USERS, NEW_ROLES] {
        client.run("admin", &rawdoc! { "drop": collection })?;
    }
    Ok(())
}
