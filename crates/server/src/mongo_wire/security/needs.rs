//! What each command needs: one row a command. A command without a row fails a test, and is refused.

use bson::raw::{RawBsonRef, RawDocument};

use super::actions::Actions;
use super::pipelines;
use super::privileges::{Need, Privilege, Resource, Target};
use super::roles::RoleName;
use crate::mongo_wire::commands;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::request::Request;
use crate::mongo_wire::values;

/// What a command asks of who sends it.
pub(crate) enum Needs {
    /// Nothing: it comes before a login, or tells nothing.
    Nothing,
    /// That he has logged in; what it is about must be his.
    Login,
    /// Actions on the collection that it names.
    Collection(Actions),
    /// Actions on its database.
    Database(Actions),
    Cluster(Actions),
    /// What follows from the request.
    Of(fn(&Request<'_>) -> Result<Vec<Need>, Failure>),
}

use Needs::{Cluster, Collection, Database, Login, Nothing, Of};

macro_rules! actions {
    ($($name:literal),+) => {
        const { Actions::of(&[$($name),+]) }
    };
}

/// By the commands' names.
pub(crate) static NEEDS: &[(&str, Needs)] = &[
    ("_mergeAuthzCollections", Of(merge_authz_collections)),
    ("abortTransaction", Login),
    ("aggregate", Of(pipelines::needs)),
    // And the rights to what each of the operations does.
    ("applyOps", Cluster(actions!("applyOps"))),
    ("authenticate", Nothing),
    ("buildInfo", Nothing),
    ("bulkWrite", Of(bulk_write)),
    ("collMod", Of(coll_mod)),
    ("collStats", Collection(actions!("collStats"))),
    ("commitTransaction", Login),
    ("compact", Collection(actions!("compact"))),
    ("configureFailPoint", Cluster(actions!("setParameter"))),
    ("connPoolStats", Cluster(actions!("connPoolStats"))),
    ("connectionStatus", Nothing),
    ("count", Collection(actions!("find"))),
    ("create", Of(create)),
    ("createIndexes", Collection(actions!("createIndex"))),
    ("createRole", Of(change_role)),
    (
        "createSearchIndexes",
        Collection(actions!("createSearchIndexes")),
    ),
    ("createUser", Of(create_user)),
    (
        "cstoreActivity",
        Cluster(actions!("replSetGetStatus", "inprog", "top")),
    ),
    ("cstoreBackup", Of(backup)),
    ("cstoreBackupEnd", Of(backup)),
    ("cstoreBackupNext", Of(backup)),
    ("cstoreHash", Cluster(actions!("serverStatus"))),
    ("cstorePromoteMember", Cluster(actions!("replSetConfigure"))),
    ("cstoreRemoveMembers", Cluster(actions!("replSetConfigure"))),
    ("cstoreStatus", Cluster(actions!("replSetGetStatus"))),
    (
        "cstoreTransferLeadership",
        Cluster(actions!("replSetStateChange")),
    ),
    // Everybody sees what he runs himself.
    ("currentOp", Login),
    ("dataSize", Of(data_size)),
    ("dbHash", Database(actions!("dbHash"))),
    ("dbStats", Database(actions!("dbStats"))),
    ("delete", Of(delete)),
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
    ("explain", Of(explain)),
    ("find", Collection(actions!("find"))),
    ("findAndModify", Of(find_and_modify)),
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
    ("grantPrivilegesToRole", Of(change_role)),
    ("grantRolesToRole", Of(change_role)),
    ("grantRolesToUser", Of(grant_roles)),
    ("hello", Nothing),
    ("hostInfo", Cluster(actions!("hostInfo"))),
    ("insert", Of(insert)),
    ("isMaster", Nothing),
    ("killAllSessions", Cluster(actions!("killAnySession"))),
    (
        "killAllSessionsByPattern",
        Cluster(actions!("killAnySession")),
    ),
    ("killCursors", Login),
    // Everybody may stop what he runs himself.
    ("killOp", Login),
    ("killSessions", Login),
    ("listCollections", Of(list_collections)),
    ("listCommands", Nothing),
    // Shows what one may see.
    ("listDatabases", Login),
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
    ("profile", Database(actions!("enableProfiler"))),
    ("refreshSessions", Login),
    ("renameCollection", Of(rename_collection)),
    ("replSetFreeze", Cluster(actions!("replSetStateChange"))),
    ("replSetGetConfig", Cluster(actions!("replSetGetConfig"))),
    ("replSetGetStatus", Cluster(actions!("replSetGetStatus"))),
    ("replSetStepDown", Cluster(actions!("replSetStateChange"))),
    ("revokePrivilegesFromRole", Of(revoke)),
    ("revokeRolesFromRole", Of(revoke)),
    ("revokeRolesFromUser", Of(revoke)),
    // Everybody may look at his own roles.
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
    ("update", Of(update)),
    ("updateRole", Of(change_role)),
    (
        "updateSearchIndex",
        Collection(actions!("updateSearchIndex")),
    ),
    ("updateUser", Of(update_user)),
    // Everybody may look at himself.
    ("usersInfo", Login),
    ("validate", Collection(actions!("validate"))),
    ("whatsmyuri", Nothing),
];

/// The row of a command.
pub(crate) fn of(command: &str) -> Option<&'static Needs> {
    let found = NEEDS.binary_search_by(|(name, _)| (*name).cmp(command));
    found.ok().map(|place| &NEEDS[place].1)
}

/// Actions on the collection of a request.
pub(super) fn on_collection(request: &Request<'_>, actions: Actions) -> Need {
    Need {
        target: match request.target {
            RawBsonRef::String(collection) => Target::collection(request.database, collection),
            _ => Target::Database(request.database.to_owned()),
        },
        actions,
    }
}

fn one(request: &Request<'_>, actions: Actions) -> Result<Vec<Need>, Failure> {
    Ok(vec![on_collection(request, actions)])
}

fn bypassing(request: &Request<'_>, actions: Actions) -> Result<Vec<Need>, Failure> {
    match request.boolean("bypassDocumentValidation")? {
        true => one(request, actions.and(actions!("bypassDocumentValidation"))),
        false => one(request, actions),
    }
}

fn insert(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    bypassing(request, actions!("insert"))
}

fn update(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut actions = actions!("update");
    for statement in request.documents("updates")?.unwrap_or_default() {
        if may_insert(statement)? {
            actions = actions.and(actions!("insert"));
        }
    }
    bypassing(request, actions)
}

/// Whether a statement may be an upsert, by any of its fields of that name.
fn may_insert(statement: &RawDocument) -> Result<bool, Failure> {
    for field in statement {
        if let (name, value) = field?
            && name == "upsert"
            && values::boolean("upsert", value)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn delete(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    one(request, actions!("remove"))
}

fn find_and_modify(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut actions = actions!("find");
    actions = match request.boolean("remove")? {
        true => actions.and(actions!("remove")),
        false => actions.and(actions!("update")),
    };
    if request.boolean("upsert")? {
        actions = actions.and(actions!("insert"));
    }
    bypassing(request, actions)
}

fn bulk_write(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut needs = Vec::new();
    for entry in request.documents("nsInfo")?.unwrap_or_default() {
        let namespace = entry.get_str("ns").unwrap_or_default();
        if entry.iter().count() > 1 {
            return Err(Failure::bad_value("an entry of 'nsInfo' has 'ns' alone"));
        }
        let (database, collection) = namespace.split_once('.').unwrap_or((namespace, ""));
        needs.push(Need {
            target: Target::collection(database, collection),
            actions: Actions::default(),
        });
    }
    for operation in request.documents("ops")?.unwrap_or_default() {
        let Some(first) = operation.iter().next() else {
            continue;
        };
        let (name, place) = first?;
        let mut actions = match name.as_str() {
            "insert" => actions!("insert"),
            "update" => actions!("update"),
            _ => actions!("remove"),
        };
        if may_insert(operation)? {
            actions = actions.and(actions!("insert"));
        }
        let place = usize::try_from(values::integer("ops", place)?).unwrap_or(usize::MAX);
        if let Some(need) = needs.get_mut(place) {
            need.actions = need.actions.and(actions);
        }
    }
    Ok(needs)
}

fn create(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    of_view(request, one(request, actions!("createCollection"))?)
}

fn coll_mod(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    of_view(request, one(request, actions!("collMod"))?)
}

fn of_view(request: &Request<'_>, mut needs: Vec<Need>) -> Result<Vec<Need>, Failure> {
    // Who makes a view could else read what it shows.
    if let Some(source) = request.string("viewOn")? {
        needs.push(Need {
            target: Target::collection(request.database, source),
            actions: actions!("find"),
        });
        let stages = request.documents("pipeline")?.unwrap_or_default();
        pipelines::add_foreign(request.database, &stages, &mut needs)?;
    }
    Ok(needs)
}

fn rename_collection(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let from = request.target.as_str().unwrap_or_default();
    let to = request.string("to")?.unwrap_or_default();
    let split = |name: &str| match name.split_once('.') {
        Some((database, collection)) => Target::collection(database, collection),
        None => Target::collection(name, ""),
    };
    let is_within = from.split('.').next() == to.split('.').next();
    let (on_source, mut on_target) = match is_within {
        true => (
            actions!("renameCollectionSameDB"),
            actions!("renameCollectionSameDB"),
        ),
        false => (
            actions!("find", "dropCollection"),
            actions!("insert", "createIndex", "createCollection"),
        ),
    };
    if request.boolean("dropTarget")? {
        on_target = on_target.and(actions!("dropCollection"));
    }
    Ok(vec![
        Need {
            target: split(from),
            actions: on_source,
        },
        Need {
            target: split(to),
            actions: on_target,
        },
    ])
}

/// The rights to make users and roles anywhere, and to remove those that are not in the dump.
fn merge_authz_collections(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut actions = actions!("createUser", "createRole", "grantRole");
    if request.boolean("drop")? {
        actions = actions.and(actions!("dropUser", "dropRole", "revokeRole"));
    }
    let database = request.string("db")?.unwrap_or_default();
    Ok(vec![Need {
        target: Target::Database(database.to_owned()),
        actions,
    }])
}

/// It names its collection with the database.
fn data_size(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let named = request.target.as_str().unwrap_or_default();
    let (database, collection) = named.split_once('.').unwrap_or((request.database, named));
    Ok(vec![Need {
        target: Target::collection(database, collection),
        actions: actions!("find"),
    }])
}

fn list_collections(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    // Who asks for the names of his own collections alone may always.
    match request.boolean("nameOnly")? && request.boolean("authorizedCollections")? {
        true => Ok(Vec::new()),
        false => Ok(vec![Need {
            target: Target::Database(request.database.to_owned()),
            actions: actions!("listCollections"),
        }]),
    }
}

/// What the explained command needs.
fn explain(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let explained = values::document("explain", request.target)?;
    let Some(first) = explained.iter().next() else {
        return Ok(Vec::new());
    };
    let (name, target) = first?;
    let inner = Request::parse(explained, &[], Some(request.database), false)?;
    let name = commands::find(name.as_str()).map_or("", |command| command.name);
    match of(name) {
        Some(Collection(actions)) => Ok(vec![Need {
            target: Target::collection(request.database, target.as_str().unwrap_or_default()),
            actions: *actions,
        }]),
        Some(Of(needs)) => needs(&inner),
        // Refused where it is read.
        _ => Ok(Vec::new()),
    }
}

fn backup(_: &Request<'_>) -> Result<Vec<Need>, Failure> {
    Ok(vec![
        Need {
            target: Target::Cluster,
            actions: actions!("appendOplogNote"),
        },
        Need {
            target: Target::collection("admin", super::USERS),
            actions: actions!("find"),
        },
    ])
}

fn on_database(database: &str, actions: Actions) -> Need {
    Need {
        target: Target::Database(database.to_owned()),
        actions,
    }
}

/// Who gives a role away has to be allowed to in the role's own database.
fn grant_roles(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    role_needs(request, actions!("grantRole"))
}

fn revoke(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut needs = role_needs(request, actions!("revokeRole"))?;
    needs.push(on_database(request.database, actions!("revokeRole")));
    Ok(needs)
}

fn role_needs(request: &Request<'_>, actions: Actions) -> Result<Vec<Need>, Failure> {
    let Some(roles) = request.field("roles")? else {
        return Ok(Vec::new());
    };
    let roles = RoleName::parse_all(roles, request.database)?.into_iter();
    Ok(roles
        .map(|role| on_database(&role.database, actions))
        .collect())
}

fn create_user(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut needs = grant_roles(request)?;
    needs.push(on_database(request.database, actions!("createUser")));
    Ok(needs)
}

/// Whoever lets a role do something has to be allowed to grant roles where that is done.
fn change_role(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut needs = grant_roles(request)?;
    let own = match request.name {
        "createRole" => actions!("createRole"),
        "updateRole" => actions!("grantRole", "revokeRole"),
        _ => actions!("grantRole"),
    };
    needs.push(on_database(request.database, own));
    if let Some(privileges) = request.field("privileges")? {
        for privilege in Privilege::parse_all(privileges)? {
            let database = match &privilege.resource {
                Resource::Collections { database, .. } if !database.is_empty() => database,
                _ => super::DATABASE,
            };
            needs.push(on_database(database, actions!("grantRole")));
        }
    }
    Ok(needs)
}

fn update_user(request: &Request<'_>) -> Result<Vec<Need>, Failure> {
    let mut actions = Actions::default();
    if request.field("pwd")?.is_some() || request.field("mechanisms")?.is_some() {
        actions = actions.and(actions!("changePassword"));
    }
    if request.field("customData")?.is_some() {
        actions = actions.and(actions!("changeCustomData"));
    }
    let mut needs = grant_roles(request)?;
    if request.field("roles")?.is_some() {
        actions = actions.and(actions!("revokeRole"));
    }
    needs.push(on_database(request.database, actions));
    Ok(needs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_its_row_and_every_row_its_command() {
        assert!(
            NEEDS.is_sorted_by_key(|(name, _)| *name),
            "they are found by halving"
        );
        let commands: Vec<&str> = crate::mongo_wire::commands::all()
            .map(|it| it.name)
            .collect();
        let without: Vec<_> = commands.iter().filter(|name| of(name).is_none()).collect();
        let stray: Vec<_> = NEEDS
            .iter()
            .filter(|(name, _)| !commands.contains(name))
            .collect();
        let stray: Vec<&str> = stray.iter().map(|(name, _)| *name).collect();
        assert!(
            without.is_empty() && stray.is_empty(),
            "{without:?} {stray:?}"
        );
    }
}
