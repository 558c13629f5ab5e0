//! The roles that are always there, as MongoDB documents them.

use super::actions::Actions;
use super::privileges::{Grants, Privilege, Resource};
use crate::mongo_wire::system_version;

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
    "getClusterParameter",
    "getCmdLineOpts",
    "getDefaultRWConcern",
    "getLog",
    "getParameter",
    "getShardMap",
    "hostInfo",
    "inprog",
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
    "removeShard",
    "replSetConfigure",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetStateChange",
    "resync",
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
    "getClusterParameter",
    "invalidateUserCache",
    "killAnyCursor",
    "killAnySession",
    "killop",
    "logRotate",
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
const BACKUP_OF_DATABASES: Actions = Actions::of(&[
    "changeStream",
    "collStats",
    "find",
    "listCollections",
    "listIndexes",
    "listSearchIndexes",
]);
const RESTORE_OF_DATABASES: Actions = Actions::of(&[
    "bypassDocumentValidation",
    "changeCustomData",
    "changePassword",
    "collMod",
    "convertToCapped",
    "createCollection",
    "createIndex",
    "createRole",
    "createSearchIndexes",
    "createUser",
    "dropCollection",
    "dropRole",
    "dropUser",
    "forceUUID",
    "grantRole",
    "insert",
    "listCollections",
    "revokeRole",
    "useUUID",
    "viewRole",
    "viewUser",
]);

/// Roles of every database.
pub(super) const OF_DATABASES: [&str; 5] = ["dbAdmin", "dbOwner", "read", "readWrite", "userAdmin"];
/// Roles of `admin` besides.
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

/// What a built-in role grants; `None` if there is none of this name in this database.
pub(super) fn grants(role: &str, database: &str) -> Option<Grants> {
    let mut grants = Grants::default();
    let own = |actions| Privilege {
        resource: Resource::database(database),
        actions,
    };
    match role {
        "read" => grants.add(own(READ)),
        "readWrite" => grants.add(own(READ_WRITE)),
        "dbAdmin" => grants.add(own(DB_ADMIN)),
        "userAdmin" => grants.add(own(USER_ADMIN)),
        "dbOwner" => grants.add(own(READ_WRITE.and(DB_ADMIN).and(USER_ADMIN))),
        _ if database == "admin" => return of_admin(role),
        _ => return None,
    }
    Some(grants)
}

fn of_admin(role: &str) -> Option<Grants> {
    let mut grants = Grants::default();
    let mut add = |resource, actions| grants.add(Privilege { resource, actions });
    let any = || Resource::database("");
    let list = Actions::of(&["listDatabases"]);
    match role {
        "readAnyDatabase" => {
            add(any(), READ);
            add(Resource::Cluster, list);
        }
        "readWriteAnyDatabase" => {
            add(any(), READ_WRITE);
            add(Resource::Cluster, list);
        }
        "dbAdminAnyDatabase" => {
            add(any(), DB_ADMIN);
            add(Resource::Cluster, list.and(Actions::of(&["applyOps"])));
        }
        "userAdminAnyDatabase" => {
            add(any(), USER_ADMIN);
            add(Resource::Cluster, list);
            let own = Actions::of(&["find", "collStats", "listIndexes", "dbStats"]);
            add(Resource::collection("admin", super::USERS), own);
            add(Resource::collection("admin", super::ROLES), own);
        }
        "clusterMonitor" => {
            add(Resource::Cluster, CLUSTER_MONITOR);
            add(any(), MONITOR_OF_DATABASES);
            add(Resource::database("config"), READ);
            add(Resource::database("local"), MONITOR_OF_DATABASES);
        }
        "clusterManager" => add(Resource::Cluster, CLUSTER_MANAGER),
        "hostManager" => {
            add(Resource::Cluster, HOST_MANAGER);
            add(any(), Actions::of(&["killCursors"]));
        }
        "clusterAdmin" => {
            for part in ["clusterMonitor", "clusterManager", "hostManager"] {
                of_admin(part)?
                    .0
                    .into_iter()
                    .for_each(|it| add(it.resource, it.actions));
            }
            add(any(), Actions::of(&["dropDatabase"]));
        }
        "backup" => {
            add(Resource::Cluster, BACKUP);
            for database in ["", "config", "local"] {
                add(Resource::database(database), BACKUP_OF_DATABASES);
            }
            for name in [super::USERS, super::ROLES, system_version::NAME] {
                add(Resource::collection("admin", name), BACKUP_OF_DATABASES);
            }
        }
        "restore" => {
            add(
                Resource::Cluster,
                Actions::of(&["getParameter", "applyOps"]),
            );
            add(any(), RESTORE_OF_DATABASES);
        }
        "root" => {
            for part in [
                "readWriteAnyDatabase",
                "dbAdminAnyDatabase",
                "userAdminAnyDatabase",
                "clusterAdmin",
                "backup",
                "restore",
            ] {
                of_admin(part)?
                    .0
                    .into_iter()
                    .for_each(|it| add(it.resource, it.actions));
            }
        }
        "__system" => add(Resource::Any, Actions::ALL),
        _ => return None,
    }
    Some(grants)
}

#[cfg(test)]
mod tests {
    use super::super::privileges::{Need, Target};
    use super::*;

    #[test]
    fn all_that_are_named_are_there() {
        assert!(
            OF_DATABASES
                .iter()
                .all(|role| grants(role, "shop").is_some())
        );
        assert!(OF_ADMIN.iter().all(|role| grants(role, "admin").is_some()));
        assert!(OF_ADMIN.iter().all(|role| grants(role, "shop").is_none()));
    }

    #[test]
    fn who_reads_does_not_write() {
        let need = |name: &str| Need {
            target: Target::collection("shop", "orders"),
            actions: Actions::parse([name].into_iter()).expect("an action"),
        };
        let read = grants("read", "shop").expect("it is there");
        assert!(read.allow(&need("find")) && !read.allow(&need("insert")));
        let root = grants("root", "admin").expect("it is there");
        assert!(root.allow(&need("insert")) && root.allow(&need("dropCollection")));
    }
}
