//! `createRole`, `updateRole`, `rolesInfo` and the other role management commands.

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;
use state_machine::Snapshot;

use super::users::{
    effective_restrictions, listed_roles, on_restrictions, on_roles, optional_restrictions,
    optional_roles,
};
use super::{Command, CommandFuture, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::read_point;
use crate::request::{Fields, Request};
use crate::security::actions;
use crate::security::actions::Actions;
use crate::security::privileges::{Grants, Privilege, Resource, Target, write_privileges};
use crate::security::restrictions::{self, write_lists};
use crate::security::roles::{
    RoleName, RoleRecord, built_in, made_in, record, resolve, write_names,
};
use crate::security::store::Change;
use crate::security::{self, DATABASE, Need, Needs, ROLES, USERS, unauthorized};

const fn change(known: &'static [&'static str], command: Command) -> Command {
    Command {
        fields: Some(Fields {
            known,
            refused: &[restrictions::FIELD],
        }),
        access: Access::Write,
        is_audited: true,
        ..command
    }
}

/// A command that takes the whole definition of a role.
const fn definition(command: Command) -> Command {
    Command {
        fields: Some(Fields {
            known: &["privileges", "roles", restrictions::FIELD],
            refused: &[],
        }),
        ..change(&[], command)
    }
}

pub(super) static CREATE: Command =
    definition(Command::parsed("createRole", "create a role", create));
pub(super) static UPDATE: Command =
    definition(Command::parsed("updateRole", "update a role", update));
pub(super) static DROP: Command = change(
    &[],
    Command::new(
        "dropRole",
        "delete a role",
        Needs::Database(actions!("dropRole")),
        drop_one,
    ),
);
pub(super) static DROP_ALL: Command = change(
    &[],
    Command::new(
        "dropAllRolesFromDatabase",
        "remove all user-defined roles of a database",
        Needs::Database(actions!("dropRole")),
        drop_all,
    ),
);
pub(super) static GRANT_PRIVILEGES: Command = change(
    &["privileges"],
    Command::parsed(
        "grantPrivilegesToRole",
        "grant privileges to a role",
        grant_privileges,
    ),
);
pub(super) static REVOKE_PRIVILEGES: Command = change(
    &["privileges"],
    Command::parsed(
        "revokePrivilegesFromRole",
        "revoke privileges from a role",
        revoke_privileges,
    ),
);
pub(super) static GRANT_ROLES: Command = change(
    &["roles"],
    Command::parsed(
        "grantRolesToRole",
        "grant inherited roles to a role",
        grant_roles,
    ),
);
pub(super) static REVOKE_ROLES: Command = change(
    &["roles"],
    Command::parsed(
        "revokeRolesFromRole",
        "revoke inherited roles from a role",
        revoke_roles,
    ),
);
pub(super) static INFO: Command = Command {
    fields: Some(Fields {
        known: &[
            "showPrivileges",
            "showBuiltinRoles",
            "showAuthenticationRestrictions",
        ],
        refused: &[],
    }),
    access: Access::Read,
    ..Command::new(
        "rolesInfo",
        "list roles and their privileges",
        Needs::Login,
        info,
    )
};

fn named(request: &Request<'_>) -> Result<RoleName, Failure> {
    let name = match values::string(request.name, request.target)? {
        "" => return Err(Failure::bad_value("Role name must not be empty")),
        role => RoleName::new(role, request.database),
    };
    if !name.is_built_in() {
        return Ok(name);
    }
    let text = format!("{name} is a built-in role and cannot be modified");
    // MongoDB's updateRole looks only among the stored roles.
    let code = match request.name {
        "updateRole" => Code::RoleNotFound,
        _ => Code::BadValue,
    };
    Err(Failure::new(code, text))
}

fn invalid(text: String) -> Failure {
    Failure::new(Code::InvalidRoleModification, text)
}

fn privileges(request: &Request<'_>) -> Result<Option<Vec<Privilege>>, Failure> {
    request
        .field("privileges")?
        .map(Privilege::parse_all)
        .transpose()
}

/// The privileges needed to grant or revoke `privileges`: `actions` on the database of each, or on
/// `admin` for a privilege that is not limited to one database.
fn on_privileges(privileges: &[Privilege], actions: Actions) -> Need {
    Need::all(
        privileges
            .iter()
            .map(|privilege| match &privilege.resource {
                Resource::Collections { database, .. } if !database.is_empty() => {
                    Need::database(database, actions)
                }
                _ => Need::database(DATABASE, actions),
            }),
    )
}

/// Like [`on_privileges`], but an empty list needs `actions` on the role's database, because the
/// role is rewritten even then.
fn on_changed_privileges(role: &RoleName, privileges: &[Privilege], actions: Actions) -> Need {
    if privileges.is_empty() {
        Need::database(&role.database, actions)
    } else {
        on_privileges(privileges, actions)
    }
}

/// Rejects inheritance cycles, and a role outside `admin` whose roles or privileges extend to other
/// databases.
fn check(snapshot: &Snapshot, name: &RoleName, record: &RoleRecord) -> Result<(), Failure> {
    for role in &record.roles {
        if role == name {
            return Err(invalid(format!("Cannot grant role {name} to itself.")));
        }
        role.check(snapshot)?;
        if name.database != DATABASE && role.database != name.database {
            return Err(invalid(format!(
                "Roles on the '{}' database cannot be granted roles from other databases",
                name.database
            )));
        }
    }
    let (_, above) = resolve(snapshot, &record.roles)?;
    if above.contains(name) {
        return Err(invalid(format!("{name} would inherit from itself")));
    }
    let is_foreign = |privilege: &Privilege| match &privilege.resource {
        Resource::Collections { database, .. } => *database != name.database,
        _ => true,
    };
    if name.database != DATABASE && record.privileges.iter().any(is_foreign) {
        return Err(invalid(format!(
            "Roles on the '{}' database cannot be granted privileges that target other databases or the cluster",
            name.database
        )));
    }
    Ok(())
}

async fn put(change: &Change<'_>, name: &RoleName, record: &RoleRecord) -> Result<Answer, Failure> {
    check(&change.snapshot, name, record)?;
    change
        .put(ROLES, &name.id(), document(change, name, record)?)
        .await?;
    Ok(DocumentWriter::new().into())
}

/// The stored document of a role.
pub(super) fn document(
    change: &Change<'_>,
    name: &RoleName,
    record: &RoleRecord,
) -> Result<RawDocumentBuf, Failure> {
    let mut privileges = record.privileges.clone();
    for privilege in &mut privileges {
        privilege.actions = privilege
            .actions
            .for_feature_level(change.feature_level())?;
    }
    let mut fields = DocumentWriter::new();
    fields.string("_id", &name.id());
    fields.string("role", &name.role);
    fields.string("db", &name.database);
    write_privileges(&mut fields, "privileges", &privileges);
    write_names(&mut fields, "roles", &record.roles);
    record.restrictions.write_stored(&mut fields);
    Ok(fields.finish())
}

fn create<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    let restrictions = optional_restrictions(request)?.filter(|it| !it.is_empty());
    let may_restrict = on_restrictions(&name.database, restrictions.as_ref());
    let made = RoleRecord {
        restrictions: restrictions.unwrap_or_default(),
        privileges: privileges(request)?.ok_or_else(|| request.missing("privileges"))?,
        roles: optional_roles(request)?.ok_or_else(|| request.missing("roles"))?,
    };
    let need = Need::all([
        Need::database(&name.database, actions!("createRole")),
        on_roles(&made.roles, actions!("grantRole")),
        on_privileges(&made.privileges, actions!("grantRole")),
        may_restrict,
    ]);
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        if record(&change.snapshot, &name)?.is_some() {
            let text = format!("Role \"{name}\" already exists");
            return Err(Failure::new(Code::Location(51002), text));
        }
        put(&change, &name, &made).await
    }))
}

fn existing(change: &Change<'_>, name: &RoleName) -> Result<RoleRecord, Failure> {
    record(&change.snapshot, name)?.ok_or_else(|| name.not_found())
}

fn update<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    let (privileges, roles) = (privileges(request)?, optional_roles(request)?);
    let restrictions = optional_restrictions(request)?;
    let changes_more = privileges.is_some() || roles.is_some();
    if !changes_more && restrictions.is_none() {
        return Err(Failure::bad_value(
            "Must specify at least one field to update in updateRole",
        ));
    }
    let restrictions =
        effective_restrictions(invocation, restrictions, changes_more, |snapshot| {
            Ok(record(snapshot, &name)?.map(|role| role.restrictions))
        })?;
    let need = Need::all([
        // The replaced roles and privileges can belong to any database.
        Need::any_database(actions!("revokeRole")),
        on_restrictions(&name.database, restrictions.as_ref()),
        on_roles(roles.as_deref().unwrap_or_default(), actions!("grantRole")),
        on_privileges(
            privileges.as_deref().unwrap_or_default(),
            actions!("grantRole"),
        ),
    ]);
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut role = existing(&change, &name)?;
        role.privileges = privileges.unwrap_or(role.privileges);
        role.roles = roles.unwrap_or(role.roles);
        role.restrictions = restrictions.unwrap_or(role.restrictions);
        put(&change, &name, &role).await
    }))
}

fn drop_one<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let name = named(&invocation.request)?;
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        existing(&change, &name)?;
        remove(&change, &[name]).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn drop_all<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let all = made_in(&change.snapshot, Some(invocation.request.database))?;
        remove(&change, &all).await?;
        let mut fields = DocumentWriter::new();
        fields.i32("n", i32::try_from(all.len()).unwrap_or(i32::MAX));
        Ok(fields.into())
    })
}

/// Drops roles. First revokes them from all users and roles, which would otherwise gain any later
/// role of the same name.
async fn remove(change: &Change<'_>, roles: &[RoleName]) -> Result<(), Failure> {
    for mut user in security::users::all(&change.snapshot)? {
        let before = user.roles.len();
        user.roles.retain(|role| !roles.contains(role));
        if user.roles.len() < before {
            change.put(USERS, &user.name.id(), user.document()?).await?;
        }
    }
    for heir in made_in(&change.snapshot, None)? {
        let mut record = existing(change, &heir)?;
        let before = record.roles.len();
        record.roles.retain(|role| !roles.contains(role));
        if record.roles.len() < before && !roles.contains(&heir) {
            put(change, &heir, &record).await?;
        }
    }
    for role in roles {
        change.remove(ROLES, &role.id()).await?;
    }
    Ok(())
}

fn grant_privileges<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    let more = privileges(request)?.ok_or_else(|| request.missing("privileges"))?;
    let need = on_changed_privileges(&name, &more, actions!("grantRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut role = existing(&change, &name)?;
        let mut grants = Grants(std::mem::take(&mut role.privileges));
        more.into_iter().for_each(|it| grants.add(it));
        role.privileges = grants.0;
        put(&change, &name, &role).await
    }))
}

fn revoke_privileges<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    let less = privileges(request)?.ok_or_else(|| request.missing("privileges"))?;
    let need = on_changed_privileges(&name, &less, actions!("revokeRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut role = existing(&change, &name)?;
        for privilege in &mut role.privileges {
            for taken in less.iter().filter(|it| it.resource == privilege.resource) {
                privilege.actions = privilege.actions.without(taken.actions);
            }
        }
        role.privileges
            .retain(|privilege| !privilege.actions.is_empty());
        put(&change, &name, &role).await
    }))
}

fn grant_roles<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let (name, more) = (named(request)?, listed_roles(request)?);
    let need = on_roles(&more, actions!("grantRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut role = existing(&change, &name)?;
        for inherited in more {
            if !role.roles.contains(&inherited) {
                role.roles.push(inherited);
            }
        }
        put(&change, &name, &role).await
    }))
}

fn revoke_roles<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let (name, less) = (named(request)?, listed_roles(request)?);
    let need = on_roles(&less, actions!("revokeRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut role = existing(&change, &name)?;
        role.roles.retain(|inherited| !less.contains(inherited));
        put(&change, &name, &role).await
    }))
}

fn info<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let snapshot = read_point::snapshot(invocation).await?;
        let names = match request.target {
            RawBsonRef::Array(names) => {
                let names = RoleName::parse_all(RawBsonRef::Array(names), request.database)?;
                check_visible(invocation, &snapshot, &names)?;
                names
            }
            name @ (RawBsonRef::String(_) | RawBsonRef::Document(_)) => {
                let names = vec![RoleName::parse(name, request.database)?];
                check_visible(invocation, &snapshot, &names)?;
                names
            }
            _ => {
                if !may_view(invocation, request.database)? {
                    return Err(unauthorized("rolesInfo", request));
                }
                let mut names = made_in(&snapshot, Some(request.database))?;
                if request.boolean("showBuiltinRoles")? {
                    names.extend(built_in(request.database));
                }
                names
            }
        };
        let shown = Shown {
            privileges: request.boolean("showPrivileges")?,
            restrictions: request.boolean("showAuthenticationRestrictions")?,
        };
        let mut fields = DocumentWriter::new();
        fields.open_array("roles");
        for name in names {
            if name.check(&snapshot).is_ok() {
                push_role(&snapshot, &name, shown, &mut fields)?;
            }
        }
        fields.close();
        Ok(fields.into())
    })
}

fn may_view(invocation: &Invocation<'_>, database: &str) -> Result<bool, Failure> {
    let target = Target::Database(database.to_owned());
    invocation.subject().may(target, Actions::of(&["viewRole"]))
}

/// Rejects a request for roles that the user neither holds nor may view.
fn check_visible(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    names: &[RoleName],
) -> Result<(), Failure> {
    let login = invocation.session.login();
    let user = login.map(|login| login.name.find(snapshot)).transpose()?;
    let own = match user.flatten() {
        Some(user) => resolve(snapshot, &user.roles)?.1,
        None => Vec::new(),
    };
    for name in names {
        if !own.contains(name) && !may_view(invocation, &name.database)? {
            return Err(unauthorized("rolesInfo", &invocation.request));
        }
    }
    Ok(())
}

/// The optional parts of a reply to `rolesInfo`.
#[derive(Clone, Copy)]
struct Shown {
    privileges: bool,
    restrictions: bool,
}

fn push_role(
    snapshot: &Snapshot,
    name: &RoleName,
    shown: Shown,
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let own = record(snapshot, name)?;
    let (grants, _) = resolve(snapshot, std::slice::from_ref(name))?;
    let own = own.unwrap_or_else(|| RoleRecord {
        privileges: grants.0.clone(),
        ..RoleRecord::default()
    });
    let (_, above) = resolve(snapshot, &own.roles)?;
    fields.push_open_document();
    fields.string("_id", &name.id());
    fields.string("role", &name.role);
    fields.string("db", &name.database);
    if shown.privileges {
        write_privileges(fields, "privileges", &own.privileges);
    }
    write_names(fields, "roles", &own.roles);
    write_names(fields, "inheritedRoles", &above);
    if shown.privileges {
        write_privileges(fields, "inheritedPrivileges", &grants.0);
    }
    if shown.restrictions {
        // Unlike for a user, a role's own restrictions are wrapped in an outer array, and also
        // appear among its inherited restrictions.
        write_lists(fields, restrictions::FIELD, &[own.restrictions]);
        let lists = security::roles::restrictions(snapshot, std::slice::from_ref(name))?;
        write_lists(fields, "inheritedAuthenticationRestrictions", &lists);
    }
    fields.bool("isBuiltin", name.is_built_in());
    fields.close();
    Ok(())
}
