//! Advice for authorization errors: names the built-in role that the user lacks.

use bson::RawDocument;

/// Cluster-wide built-in roles, each with the commands of our tools that it allows.
const CLUSTER_ROLES: &[(&str, &[&str])] = &[
    (
        "clusterMonitor",
        &["cstoreStatus", "cstoreActivity", "cstoreHash"],
    ),
    (
        "backup",
        &["cstoreBackup", "cstoreBackupNext", "cstoreBackupEnd"],
    ),
    (
        "clusterManager",
        &[
            "cstoreRemoveMembers",
            "cstorePromoteMember",
            "cstoreDemoteMember",
            "cstoreTransferLeadership",
        ],
    ),
    (
        "userAdminAnyDatabase",
        &["createUser", "updateUser", "dropUser", "usersInfo"],
    ),
];
/// Per-database built-in roles, each with the commands of our tools that it allows.
const DATABASE_ROLES: &[(&str, &[&str])] = &[
    ("read", &["find", "listCollections"]),
    (
        "readWrite",
        &["insert", "update", "delete", "drop", "createIndexes"],
    ),
];
/// Internal databases, whose collections have special access rules.
const INTERNAL_DATABASES: [&str; 3] = ["admin", "config", "local"];

/// The least privileged built-in role that allows a command, in the syntax of
/// `cstore user add --role`.
pub(super) fn role_for(command: &RawDocument, database: &str) -> Option<String> {
    let name = command.into_iter().flatten().next()?.0;
    let find = |roles: &'static [(&str, &[&str])]| {
        let found = roles
            .iter()
            .find(|(_, commands)| commands.contains(&name.as_str()));
        found.map(|(role, _)| *role)
    };
    if let Some(role) = find(CLUSTER_ROLES) {
        return Some(role.to_owned());
    }
    let role = find(DATABASE_ROLES).filter(|_| !INTERNAL_DATABASES.contains(&database))?;
    let role = match command.get_bool("bypassDocumentValidation") {
        Ok(true) => "dbOwner",
        _ => role,
    };
    Some(format!("{role}@{database}"))
}

/// The advice that is appended to an authorization error.
pub(super) fn advice(user: Option<&str>, role: Option<&str>) -> String {
    match (user, role) {
        (_, None) => String::new(),
        (None, Some(_)) => {
            ". To authenticate, use --uri mongodb://USER@HOST:PORT and enter the password at the \
         prompt. If no user exists yet, run cstore user add on the primary's host (localhost \
         exception)"
                .to_owned()
        }
        (Some(user), Some(role)) => {
            format!(". {user} lacks the role {role}, or one that includes it")
        }
    }
}
