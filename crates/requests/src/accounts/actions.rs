//! Privilege actions, with MongoDB's names, and sets of them.

use crate::failure::Failure;

/// Every action that a role can grant. Includes actions for unsupported features, so that roles can
/// be imported from other clusters.
const NAMES: &[&str] = &[
    "addShard",
    "analyze",
    "appendOplogNote",
    "applicationMessage",
    "applyOps",
    "bypassDefaultMaxTimeMS",
    "bypassDocumentValidation",
    "bypassWriteBlockingMode",
    "changeCustomData",
    "changeOwnCustomData",
    "changeOwnPassword",
    "changePassword",
    "changeStream",
    "checkFreeMonitoringStatus",
    "checkMetadataConsistency",
    "cleanupOrphaned",
    "closeAllDatabases",
    "collMod",
    "collStats",
    "compact",
    "connPoolStats",
    "connPoolSync",
    "convertToCapped",
    "createCollection",
    "createDatabase",
    "createIndex",
    "createRole",
    "createSearchIndexes",
    "createUser",
    "dbHash",
    "dbStats",
    "dropCollection",
    "dropConnections",
    "dropDatabase",
    "dropIndex",
    "dropRole",
    "dropSearchIndex",
    "dropUser",
    "enableProfiler",
    "enableSharding",
    "find",
    "flushRouterConfig",
    "forceUUID",
    "fsync",
    "getClusterParameter",
    "getCmdLineOpts",
    "getDefaultRWConcern",
    "getLog",
    "getParameter",
    "getShardMap",
    "getShardVersion",
    "grantRole",
    "hostInfo",
    "impersonate",
    "indexStats",
    "inprog",
    "insert",
    "internal",
    "invalidateUserCache",
    "killAnyCursor",
    "killAnySession",
    "killCursors",
    "killop",
    "listCachedAndActiveUsers",
    "listClusterCatalog",
    "listCollections",
    "listDatabases",
    "listIndexes",
    "listSearchIndexes",
    "listSessions",
    "listShards",
    "logRotate",
    "moveChunk",
    "netstat",
    "operationMetrics",
    "planCacheIndexFilter",
    "planCacheRead",
    "planCacheWrite",
    "querySettings",
    "queryStatsRead",
    "queryStatsReadTransformed",
    "reIndex",
    "remove",
    "removeShard",
    "renameCollection",
    "renameCollectionSameDB",
    "replSetConfigure",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetHeartbeat",
    "replSetReconfig",
    "replSetResizeOplog",
    "replSetStateChange",
    "resync",
    "revokeRole",
    "rotateCertificates",
    "serverStatus",
    "setAuthenticationRestriction",
    "setClusterParameter",
    "setDefaultRWConcern",
    "setFeatureCompatibilityVersion",
    "setFreeMonitoring",
    "setParameter",
    "setUserWriteBlockMode",
    "shardingState",
    "shutdown",
    "splitChunk",
    "splitVector",
    "storageDetails",
    "top",
    "touch",
    "trafficRecord",
    "unlock",
    "update",
    "updateSearchIndex",
    "useTenant",
    "useUUID",
    "validate",
    "viewRole",
    "viewUser",
];

const WORDS: usize = NAMES.len().div_ceil(64);

/// A set of actions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Actions([u64; WORDS]);

/// The set of the named actions. An unknown name is a compile error.
#[macro_export]
macro_rules! action_set {
    ($($name:literal),+) => {
        const { $crate::accounts::actions::Actions::of(&[$($name),+]) }
    };
}

const fn place_of(name: &str) -> Option<usize> {
    let mut at = 0;
    while at < NAMES.len() {
        if is_same(NAMES[at].as_bytes(), name.as_bytes()) {
            return Some(at);
        }
        at += 1;
    }
    None
}

const fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != other[at] {
            return false;
        }
        at += 1;
    }
    true
}

impl Actions {
    /// The set of the named actions. Panics on an unknown name, which fails to compile in a
    /// `const`.
    pub const fn of(names: &[&str]) -> Actions {
        let mut words = [0; WORDS];
        let mut at = 0;
        while at < names.len() {
            let Some(place) = place_of(names[at]) else {
                panic!("no action has this name");
            };
            words[place / 64] |= 1 << (place % 64);
            at += 1;
        }
        Actions(words)
    }

    /// Every action.
    pub const ALL: Actions = Actions::of(NAMES);

    /// Parses the action names of a client's request.
    pub fn parse<'n>(names: impl Iterator<Item = &'n str>) -> Result<Actions, Failure> {
        let mut actions = Actions::default();
        for name in names {
            if name == "anyAction" {
                return Ok(Actions::ALL);
            }
            let place = place_of(name).ok_or_else(|| {
                Failure::bad_value(format!("Unknown action type in privilege set: '{name}'"))
            })?;
            actions.0[place / 64] |= 1 << (place % 64);
        }
        Ok(actions)
    }

    /// The actions to store in a role while the cluster is at `feature_level`. An older member
    /// fails every command of a user whose role names an action that the member does not know.
    /// Below the required level, the newer actions are therefore removed from `anyAction`, and
    /// rejected if they are named explicitly.
    pub fn for_feature_level(self, feature_level: u32) -> Result<Actions, Failure> {
        const NEEDED: u32 = 7;
        let older = self.without(action_set!("querySettings", "setClusterParameter"));
        if feature_level >= NEEDED {
            Ok(self)
        } else if self == older || self == Actions::ALL {
            Ok(older)
        } else {
            let (needed, present) = (NEEDED, feature_level);
            Err(database::ErrorKind::FeatureLevel { needed, present }.into())
        }
    }

    /// The set union.
    pub const fn and(self, other: Actions) -> Actions {
        let mut words = self.0;
        let mut at = 0;
        while at < WORDS {
            words[at] |= other.0[at];
            at += 1;
        }
        Actions(words)
    }

    /// Adds `other` if `condition` holds.
    pub fn and_if(self, condition: bool, other: Actions) -> Actions {
        if condition { self.and(other) } else { self }
    }

    /// Adds the action that a write needs if it bypasses document validation.
    pub fn bypassing(self, bypass_validation: bool) -> Actions {
        self.and_if(bypass_validation, action_set!("bypassDocumentValidation"))
    }

    pub(crate) fn hold(&self, all: Actions) -> bool {
        self.0.iter().zip(all.0).all(|(own, all)| own & all == all)
    }

    /// The set difference.
    pub fn without(self, others: Actions) -> Actions {
        let mut words = self.0;
        words
            .iter_mut()
            .zip(others.0)
            .for_each(|(own, other)| *own &= !other);
        Actions(words)
    }

    /// Whether the set has no action.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// The names of the actions in the set.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        let held = |place: usize| self.0[place / 64] >> (place % 64) & 1 == 1;
        (0..NAMES.len())
            .filter(move |place| held(*place))
            .map(|place| NAMES[place])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_members_see_no_action_that_they_do_not_know() {
        let new = Actions::of(&["find", "setClusterParameter"]);
        assert_eq!(new.for_feature_level(7).ok(), Some(new));
        assert!(new.for_feature_level(6).is_err());
        let any = Actions::ALL
            .for_feature_level(6)
            .expect("anyAction is older");
        assert!(any.hold(action_set!("find")) && !any.hold(action_set!("querySettings")));
    }

    #[test]
    fn action_sets_support_containment_parsing_and_difference() {
        assert!(NAMES.is_sorted());
        let some = Actions::of(&["find", "viewUser"]);
        assert!(some.hold(Actions::of(&["find"])) && !some.hold(Actions::of(&["find", "insert"])));
        assert_eq!(some.names().collect::<Vec<_>>(), ["find", "viewUser"]);
        assert_eq!(Actions::parse(some.names()).ok(), Some(some));
        assert!(Actions::parse(["fly"].into_iter()).is_err());
        assert!(Actions::ALL.hold(some) && some.without(Actions::ALL).is_empty());
    }
}
