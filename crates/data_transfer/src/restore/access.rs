//! Restores users and roles: the server merges them from two temporary collections.

use bson::raw::cstr;
use bson::{RawDocumentBuf, rawdoc};
use client::{Access, Client, ClientError};

use super::plan::{NEW_ROLES, NEW_USERS, Target};
use crate::TransferError;

const ACCOUNTS_PER_BATCH: usize = 100;

/// Drops the temporary collections, which hold password hashes, when a restore fails.
pub(super) struct Cleanup<'a>(pub Option<&'a Access>);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        if let Some(access) = self.0 {
            // The restore's own error is reported, and the next restore removes them too.
            remove(&mut Client::new(access)).ok();
        }
    }
}

/// Merges the restored users and roles, and drops the temporary collections. `targets` lists only
/// the collections that received documents, so a dump without users removes no existing user.
pub(super) fn merge_restored_accounts(
    client: &mut Client,
    targets: &[&Target],
    database: &str,
    replaces: bool,
) -> Result<(), TransferError> {
    let is_filled = |collection: &str| {
        let mut targets = targets.iter();
        targets.any(|it| it.holds_accounts() && it.collection == collection)
    };
    merge(client, is_filled, database, replaces)
}

/// Fails if the user may not merge accounts. The temporary collections must not exist, so that the
/// trial changes nothing.
pub(super) fn check_privileges(
    client: &mut Client,
    is_filled: impl Fn(&str) -> bool,
) -> Result<(), TransferError> {
    match merge(client, is_filled, "", false) {
        Err(error @ TransferError::Client(ClientError::Unauthorized { .. })) => Err(error),
        // Any other error may be due to the trial itself.
        _ => Ok(()),
    }
}

/// Adds documents of `admin.system.users` and `admin.system.roles`. Existing accounts are kept.
pub fn add_accounts(
    client: &mut Client,
    users: &[RawDocumentBuf],
    roles: &[RawDocumentBuf],
) -> Result<(), TransferError> {
    import(client, users, roles, false)
}

/// Like [`add_accounts`]. With `replaces`, each list that is not empty replaces all existing
/// accounts of its kind.
pub(super) fn import(
    client: &mut Client,
    users: &[RawDocumentBuf],
    roles: &[RawDocumentBuf],
    replaces: bool,
) -> Result<(), TransferError> {
    remove(client)?;
    let documents = |collection: &str| {
        if collection == NEW_USERS {
            users
        } else {
            roles
        }
    };
    for collection in [NEW_USERS, NEW_ROLES] {
        for batch in documents(collection).chunks(ACCOUNTS_PER_BATCH) {
            let insert = rawdoc! { "insert": collection };
            let reply = client.write("admin", &insert, Some(("documents", batch)))?;
            if reply.get_array("writeErrors").is_ok() {
                // The server's message is omitted, because it could quote credentials.
                return Err(TransferError::Failed(format!(
                    "the server rejected a user or role in admin.{collection}"
                )));
            }
        }
    }
    merge(client, |it| !documents(it).is_empty(), "", replaces)
}

fn merge(
    client: &mut Client,
    is_filled: impl Fn(&str) -> bool,
    database: &str,
    replaces: bool,
) -> Result<(), TransferError> {
    let mut command = rawdoc! { "_mergeAuthzCollections": 1, "drop": replaces, "db": database };
    let mut sources = 0;
    for (option, collection) in [
        (cstr!("tempUsersCollection"), NEW_USERS),
        (cstr!("tempRolesCollection"), NEW_ROLES),
    ] {
        if is_filled(collection) {
            command.append(option, format!("admin.{collection}"));
            sources += 1;
        }
    }
    if sources == 0 {
        return Ok(());
    }
    let merged = client.run("admin", &command);
    // The server drops the collections if the merge has taken that privilege from this user.
    if !merged
        .as_ref()
        .is_ok_and(|it| it.get_i32("cstoreDropped").ok() == Some(sources))
    {
        remove(client)?;
    }
    merged?;
    Ok(())
}

/// Drops the temporary collections, including any that an earlier restore left behind.
pub(super) fn remove(client: &mut Client) -> Result<(), TransferError> {
    for collection in [NEW_USERS, NEW_ROLES] {
        client.run("admin", &rawdoc! { "drop": collection })?;
    }
    Ok(())
}
