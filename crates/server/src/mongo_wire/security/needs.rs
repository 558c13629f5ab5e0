//! The privileges of commands whose options do not affect authorization, one row per command.
//! A command that neither has a row nor derives its privileges (`Command::parsed`) is denied.

use state_machine::Namespace;

use super::actions::Actions;
use super::{DATABASE, Need, USERS, actions};
use crate::mongo_wire::request::Request;

/// What a command requires of its client.
pub(crate) enum Needs {
    /// Not even authentication.
    Nothing,
    /// Authentication. The command itself checks ownership of the objects that it finds.
    Login,
    /// Actions on the collection that the command names.
    Collection(Actions),
    /// Actions on the command's database.
    Database(Actions),
    Cluster(Actions),
    /// Actions on several resources.
    Several(fn() -> Need),
}

use Needs::{Cluster, Collection, Database, Login, Nothing, Several};

/// Sorted by command name.
pub(crate) static NEEDS: &[(&str, Needs)] = &[
    ("abortTransaction", Login),
    ("authenticate", Nothing),
    ("buildInfo", Nothing),
    ("collStats", Collection(actions!("collStats"))),
    ("commitTransaction", Login),
    ("compact", Collection(actions!("compact"))),
    ("configureFailPoint", Cluster(actions!("setParameter"))),
    ("connPoolStats", Cluster(actions!("connPoolStats"))),
    ("connectionStatus", Nothing),
    ("count", Collection(actions!("find"))),
    ("createIndexes", Collection(actions!("createIndex"))),
    (
        "createSearchIndexes",
        Collection(actions!("createSearchIndexes")),
    ),
    (
        "cstoreActivity",
        Cluster(actions!("replSetGetStatus", "inprog", "top")),
    ),
    ("cstoreBackup", Several(backup)),
    ("cstoreBackupEnd", Several(backup)),
    ("cstoreBackupNext", Several(backup)),
    ("cstoreHash", Cluster(actions!("serverStatus"))),
    ("cstorePromoteMember", Cluster(actions!("replSetConfigure"))),
    ("cstoreRemoveMembers", Cluster(actions!("replSetConfigure"))),
    ("cstoreStatus", Cluster(actions!("replSetGetStatus"))),
    (
        "cstoreTransferLeadership",
        Cluster(actions!("replSetStateChange")),
    ),
    ("currentOp", Login),
    ("dbHash", Database(actions!("dbHash"))),
    ("dbStats", Database(actions!("dbStats"))),
    ("distinct", Collection(actions!("find"))),
    ("drop", Collection(actions!("dropCollection"))),
    ("dropAllRolesFromDatabase", Database(actions!("dropRole"))),
    ("dropAllUsersFromDatabase", Database(actions!("dropUser"))),
    ("dropDatabase", Database(actions!("dropDatabase"))),
    ("dropIndexes", Collection(actions!("dropIndex"))),
    ("dropRole", Database(actions!("dropRole"))),
    ("dropSearchIndex", Collection(actions!("dropSearchIndex"))),
    ("dropUser", Database(actions!("dropUser"))),
    ("endSessions", Login),
    ("find", Collection(actions!("find"))),
    ("fsync", Cluster(actions!("fsync"))),
    ("fsyncUnlock", Cluster(actions!("unlock"))),
    ("getCmdLineOpts", Cluster(actions!("getCmdLineOpts"))),
    (
        "getDefaultRWConcern",
        Cluster(actions!("getDefaultRWConcern")),
    ),
    (
        "getDiagnosticData",
        Cluster(actions!("serverStatus", "replSetGetStatus")),
    ),
    ("getLog", Cluster(actions!("getLog"))),
    ("getMore", Login),
    ("getParameter", Cluster(actions!("getParameter"))),
    ("hello", Nothing),
    ("hostInfo", Cluster(actions!("hostInfo"))),
    ("isMaster", Nothing),
    ("killAllSessions", Cluster(actions!("killAnySession"))),
    (
        "killAllSessionsByPattern",
        Cluster(actions!("killAnySession")),
    ),
    ("killCursors", Login),
    ("killOp", Login),
    ("killSessions", Login),
    ("listCommands", Nothing),
    ("listIndexes", Collection(actions!("listIndexes"))),
    ("logout", Nothing),
    ("ping", Nothing),
    ("planCacheClear", Collection(actions!("planCacheWrite"))),
    (
        "planCacheClearFilters",
        Collection(actions!("planCacheIndexFilter")),
    ),
    (
        "planCacheListFilters",
        Collection(actions!("planCacheIndexFilter")),
    ),
    (
        "planCacheSetFilter",
        Collection(actions!("planCacheIndexFilter")),
    ),
    ("refreshSessions", Login),
    ("replSetFreeze", Cluster(actions!("replSetStateChange"))),
    ("replSetGetConfig", Cluster(actions!("replSetGetConfig"))),
    ("replSetGetStatus", Cluster(actions!("replSetGetStatus"))),
    ("replSetStepDown", Cluster(actions!("replSetStateChange"))),
    ("rolesInfo", Login),
    ("saslContinue", Nothing),
    ("saslStart", Nothing),
    ("serverStatus", Cluster(actions!("serverStatus"))),
    (
        "setDefaultRWConcern",
        Cluster(actions!("setDefaultRWConcern")),
    ),
    ("setParameter", Cluster(actions!("setParameter"))),
    ("startSession", Login),
    ("top", Cluster(actions!("top"))),
    (
        "updateSearchIndex",
        Collection(actions!("updateSearchIndex")),
    ),
    ("validate", Collection(actions!("validate"))),
    ("whatsmyuri", Nothing),
];

/// The row of a command.
pub(crate) fn of(command: &str) -> Option<&'static Needs> {
    let found = NEEDS.binary_search_by(|(name, _)| (*name).cmp(command));
    found.ok().map(|place| &NEEDS[place].1)
}

/// Actions on the collection that a request names, or on its database if it names none.
pub(crate) fn on_collection(request: &Request<'_>, actions: Actions) -> Need {
    match request.collection() {
        Ok(name) => Need::collection(&Namespace::new(request.database, name), actions),
        Err(_) => Need::database(request.database, actions),
    }
}

/// A backup contains every database, and the credentials.
fn backup() -> Need {
    Need::all([
        Need::cluster(actions!("appendOplogNote")),
        Need::any_database(actions!("find")),
        Need::read(&Namespace::new(DATABASE, USERS)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mongo_wire::commands;

    #[test]
    fn the_sorted_rows_are_exactly_the_commands_with_fixed_privileges() {
        let fixed = commands::all().filter(|command| !command.derives_privileges());
        let mut fixed: Vec<&str> = fixed.map(|command| command.name).collect();
        fixed.sort_unstable();
        let rows: Vec<&str> = NEEDS.iter().map(|(name, _)| *name).collect();
        assert_eq!(rows, fixed);
    }
}
