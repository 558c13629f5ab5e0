//! The built-in roles. The server's authorization tests compare their privileges with MongoDB 8.0.

use state_machine::{OLD_USERS_COLLECTION, SCRIPTS_COLLECTION};

use super::actions;
use super::actions::Actions;
use super::privileges::{Grants, Privilege, Resource};
use super::{CONFIGURATION, PROFILE, VERSION};
use super::{ROLES, USERS};

const FIND: Actions = actions!("find");
const READ: Actions = Actions::of(&[
    "changeStream",
    "collStats",
    "dbHash",
    "dbStats",
    "find",
    "killCursors",
    "listCollections",
    "listIndexes",
    "listSearchIndexes",
    "planCacheRead",
]);
const READ_WRITE: Actions = READ.and(Actions::of(&[
    "convertToCapped",
    "createCollection",
    "createIndex",
    "createSearchIndexes",
    "dropCollection",
    "dropIndex",
    "dropSearchIndex",
    "insert",
    "remove",
    "renameCollectionSameDB",
    "update",
    "updateSearchIndex",
]));
const DB_ADMIN: Actions = Actions::of(&[
    "analyze",
    "bypassDocumentValidation",
    "collMod",
    "collStats",
    "compact",
    "convertToCapped",
    "createCollection",
    "createIndex",
    "createSearchIndexes",
    "dbStats",
    "dropCollection",
    "dropDatabase",
    "dropIndex",
    "dropSearchIndex",
    "enableProfiler",
    "indexStats",
    "listCollections",
    "listIndexes",
    "listSearchIndexes",
    "planCacheIndexFilter",
    "planCacheRead",
    "planCacheWrite",
    "reIndex",
    "renameCollectionSameDB",
    "storageDetails",
    "updateSearchIndex",
    "validate",
]);
const PROFILE_ADMIN: Actions = READ.and(actions!(
    "convertToCapped",
    "createCollection",
    "dropCollection"
));
const USER_ADMIN: Actions = Actions::of(&[
    "changeCustomData",
    "changePassword",
    "createRole",
    "createUser",
    "dropRole",
    "dropUser",
    "grantRole",
    "revokeRole",
    "setAuthenticationRestriction",
    "viewRole",
    "viewUser",
]);
const CLUSTER_MONITOR: Actions = Actions::of(&[
    "checkFreeMonitoringStatus",
    "connPoolStats",
    "getCmdLineOpts",
    "getDefaultRWConcern",
    "getLog",
    "getParameter",
    "getShardMap",
    "hostInfo",
    "inprog",
    "listClusterCatalog",
    "listDatabases",
    "listSessions",
    "listShards",
    "netstat",
    "operationMetrics",
    "queryStatsRead",
    "queryStatsReadTransformed",
    "replSetGetConfig",
    "replSetGetStatus",
    "serverStatus",
    "shardingState",
    "top",
]);
const MONITOR_OF_DATABASES: Actions = Actions::of(&[
    "collStats",
    "dbStats",
    "getShardVersion",
    "indexStats",
    "useUUID",
]);
const CLUSTER_MANAGER: Actions = Actions::of(&[
    "addShard",
    "appendOplogNote",
    "applicationMessage",
    "cleanupOrphaned",
    "flushRouterConfig",
    "getClusterParameter",
    "getDefaultRWConcern",
    "listSessions",
    "listShards",
    "querySettings",
    "removeShard",
    "replSetConfigure",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetStateChange",
    "resync",
    "setClusterParameter",
    "setDefaultRWConcern",
    "setFeatureCompatibilityVersion",
    "setFreeMonitoring",
]);
const HOST_MANAGER: Actions = Actions::of(&[
    "applicationMessage",
    "closeAllDatabases",
    "connPoolSync",
    "dropConnections",
    "flushRouterConfig",
    "fsync",
    "invalidateUserCache",
    "killAnyCursor",
    "killAnySession",
    "killop",
    "logRotate",
    "replSetResizeOplog",
    "resync",
    "rotateCertificates",
    "setParameter",
    "shutdown",
    "touch",
    "unlock",
]);
const BACKUP: Actions = Actions::of(&[
    "appendOplogNote",
    "getParameter",
    "listDatabases",
    "serverStatus",
    "setUserWriteBlockMode",
]);
const BACKUP_METADATA: Actions = actions!(
    "collStats",
    "listCollections",
    "listIndexes",
    "listSearchIndexes"
);
const RESTORE: Actions = Actions::of(&[
    "bypassDocumentValidation",
    "collMod",
    "convertToCapped",
    "createCollection",
    "createIndex",
    "createSearchIndexes",
    "dropCollection",
    "forceUUID",
    "insert",
    "updateSearchIndex",
    "useUUID",
]);

/// Roles that exist in every database.
pub(super) const OF_DATABASES: [&str; 5] = ["dbAdmin", "dbOwner", "read", "readWrite", "userAdmin"];
/// Roles that exist only in `admin`.
pub(super) const OF_ADMIN: [&str; 12] = [
    "__system",
    "backup",
    "clusterAdmin",
    "clusterManager",
    "clusterMonitor",
    "dbAdminAnyDatabase",
    "hostManager",
    "readAnyDatabase",
    "readWriteAnyDatabase",
    "restore",
    "root",
    "userAdminAnyDatabase",
];

/// The privileges of a built-in role; `None` if `database` has no such role.
pub(super) fn grants(role: &str, database: &str) -> Option<Grants> {
    let mut privileges = of_database(role, database);
    if privileges.is_none() && database == "admin" {
        privileges = of_admin(role);
    }
    let mut grants = Grants::default();
    for privilege in privileges? {
        grants.add(privilege);
    }
    Some(grants)
}

/// A privilege on a collection. An empty name is a wildcard; see [`Resource::Collections`].
fn on(database: &str, collection: &str, actions: Actions) -> Privilege {
    let resource = Resource::collection(database, collection);
    Privilege { resource, actions }
}

fn on_cluster(actions: Actions) -> Privilege {
    let resource = Resource::Cluster;
    Privilege { resource, actions }
}

fn on_everything(actions: Actions) -> Privilege {
    let resource = Resource::Any;
    Privilege { resource, actions }
}

fn of_database(role: &str, database: &str) -> Option<Vec<Privilege>> {
    let own = |collection, actions| on(database, collection, actions);
    let of = |role| of_database(role, database);
    Some(match role {
        "read" => vec![own("", READ), own(SCRIPTS_COLLECTION, READ)],
        "readWrite" => vec![own("", READ_WRITE), own(SCRIPTS_COLLECTION, READ_WRITE)],
        "dbAdmin" => vec![own("", DB_ADMIN), own(PROFILE, PROFILE_ADMIN)],
        "userAdmin" => vec![own("", USER_ADMIN)],
        "dbOwner" => [of("readWrite")?, of("dbAdmin")?, of("userAdmin")?].concat(),
        _ => return None,
    })
}

fn of_admin(role: &str) -> Option<Vec<Privilege>> {
    let list = actions!("listDatabases");
    let write = actions!("insert", "remove", "update");
    let everywhere =
        |role, cluster| Some([of_database(role, "")?, vec![on_cluster(cluster)]].concat());
    Some(match role {
        "readAnyDatabase" => everywhere("read", list)?,
        "readWriteAnyDatabase" => everywhere("readWrite", list)?,
        "dbAdminAnyDatabase" => everywhere("dbAdmin", list.and(actions!("applyOps")))?,
        "userAdminAnyDatabase" => vec![
            on("", "", USER_ADMIN),
            on_cluster(list.and(actions!("invalidateUserCache"))),
            on("config", "", USER_ADMIN),
            on("local", "", USER_ADMIN),
            on("", USERS, READ),
            on("admin", OLD_USERS_COLLECTION, READ),
            on("admin", ROLES, READ),
            on("admin", VERSION, READ),
        ],
        "clusterMonitor" => vec![
            on_cluster(CLUSTER_MONITOR),
            on("", "", MONITOR_OF_DATABASES),
            on("", PROFILE, FIND),
            on("config", "", READ.and(MONITOR_OF_DATABASES)),
            on("local", "", READ.and(MONITOR_OF_DATABASES)),
            on("local", CONFIGURATION, FIND),
        ],
        "clusterManager" => vec![
            on_cluster(CLUSTER_MANAGER),
            on("", "", actions!("splitVector")),
            on("config", "", READ.and(write).and(actions!("splitVector"))),
            on("local", "", write.and(actions!("splitVector"))),
            on("local", CONFIGURATION, READ),
        ],
        "hostManager" => vec![
            on_cluster(HOST_MANAGER),
            on("", "", actions!("killCursors")),
        ],
        "clusterAdmin" => [
            of_admin("clusterMonitor")?,
            of_admin("clusterManager")?,
            of_admin("hostManager")?,
            vec![on("", "", actions!("dropDatabase"))],
        ]
        .concat(),
        "backup" => backup(),
        "restore" => restore(),
        "root" => [
            of_admin("readWriteAnyDatabase")?,
            of_admin("dbAdminAnyDatabase")?,
            of_admin("userAdminAnyDatabase")?,
            of_admin("clusterAdmin")?,
            backup(),
            restore(),
            vec![on_everything(actions!("validate"))],
        ]
        .concat(),
        "__system" => vec![on_everything(Actions::ALL)],
        _ => return None,
    })
}

fn backup() -> Vec<Privilege> {
    vec![
        on_cluster(BACKUP),
        on_everything(BACKUP_METADATA),
        on("", "", actions!("changeStream", "find")),
        on("config", "", FIND),
        on("local", "", FIND),
        on("", PROFILE, FIND),
        on("", SCRIPTS_COLLECTION, FIND),
        on("", USERS, FIND),
        on("admin", OLD_USERS_COLLECTION, FIND),
        on("admin", ROLES, FIND),
        on("admin", VERSION, FIND),
    ]
}

fn restore() -> Vec<Privilege> {
    vec![
        on_cluster(actions!("applyOps", "getParameter")),
        on_everything(actions!("listCollections")),
        on("", "", RESTORE.and(USER_ADMIN)),
        on("config", "", RESTORE),
        on("local", "", RESTORE),
        on("", SCRIPTS_COLLECTION, RESTORE),
        on("", USERS, FIND),
        on("admin", OLD_USERS_COLLECTION, RESTORE),
        on("admin", VERSION, RESTORE.and(FIND)),
        // The staging collections of `mongorestore` and `cstore restore`.
        on("admin", "temproles", FIND),
        on("admin", "tempusers", FIND),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_built_in_role_exists_and_admin_roles_only_in_admin() {
        assert!(
            OF_DATABASES
                .iter()
                .all(|role| grants(role, "shop").is_some())
        );
        assert!(OF_ADMIN.iter().all(|role| grants(role, "admin").is_some()));
        assert!(OF_ADMIN.iter().all(|role| grants(role, "shop").is_none()));
    }
}
