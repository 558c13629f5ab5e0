//! `createUser`, `updateUser`, `usersInfo` and the other user management commands.

use bson::raw::RawBsonRef;
use database::values;
use document::raw::DocumentWriter;
use platform::{Entropy, OsEntropy};
use state_machine::Snapshot;

use super::{Command, CommandFuture, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::{Answer, Invocation};
use crate::mongo_wire::read_point;
use crate::request::{Fields, Request, says_nothing};
use crate::security::actions;
use crate::security::actions::Actions;
use crate::security::privileges::write_privileges;
use crate::security::restrictions::{self, Restrictions};
use crate::security::roles::{self, RoleName, resolve, write_names};
use crate::security::store::Change;
use crate::security::users::{self, Credentials, EXTERNAL, Mechanism, User, UserName};
use crate::security::{Need, Needs, USERS, unauthorized};

const fn change(fields: Fields, command: Command) -> Command {
    Command {
        fields: Some(fields),
        access: Access::Write,
        is_audited: true,
        ..command
    }
}

const WHOLE: Fields = Fields {
    known: &[
        "pwd",
        "customData",
        "roles",
        "mechanisms",
        "digestPassword",
        restrictions::FIELD,
    ],
    refused: &[],
};
const ROLES: Fields = Fields {
    known: &["roles"],
    refused: &[],
};
const NONE: Fields = Fields {
    known: &[],
    refused: &[],
};

pub(super) static CREATE: Command = Command {
    has_secrets: true,
    needs: Needs::ParsedOrFirstUser,
    ..change(
        WHOLE,
        Command::parsed("createUser", "create a user", create),
    )
};
pub(super) static UPDATE: Command = Command {
    has_secrets: true,
    ..change(
        WHOLE,
        Command::parsed("updateUser", "update a user", update),
    )
};
pub(super) static DROP: Command = change(
    NONE,
    Command::new(
        "dropUser",
        "delete a user",
        Needs::Database(actions!("dropUser")),
        drop_one,
    ),
);
pub(super) static DROP_ALL: Command = change(
    NONE,
    Command::new(
        "dropAllUsersFromDatabase",
        "delete all users of a database",
        Needs::Database(actions!("dropUser")),
        drop_all,
    ),
);
pub(super) static GRANT: Command = change(
    ROLES,
    Command::parsed("grantRolesToUser", "grant roles to a user", grant),
);
pub(super) static REVOKE: Command = change(
    ROLES,
    Command::parsed("revokeRolesFromUser", "revoke roles from a user", revoke),
);
pub(super) static INFO: Command = Command {
    fields: Some(Fields {
        known: &[
            "showCredentials",
            "showCustomData",
            "showPrivileges",
            "showAuthenticationRestrictions",
            "filter",
        ],
        refused: &[],
    }),
    access: Access::Read,
    ..Command::parsed("usersInfo", "list users and their roles", info)
};

/// The user that a command names.
fn named(request: &Request<'_>) -> Result<UserName, Failure> {
    match values::string(request.name, request.target)? {
        "" => Err(Failure::bad_value("User name must not be empty")),
        user if user.contains('\0') => Err(Failure::bad_value(
            "User name must not contain a null character",
        )),
        user => Ok(UserName::new(user, request.database)),
    }
}

fn create<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    if name.database == "local" {
        return Err(Failure::bad_value(
            "Cannot create users in the local database",
        ));
    }
    let roles = request
        .field("roles")?
        .ok_or_else(|| request.missing("roles"))?;
    let roles = RoleName::parse_all(roles, request.database)?;
    let password = request.string("pwd")?;
    let restrictions = optional_restrictions(request)?.filter(|it| !it.is_empty());
    let need = Need::database(&name.database, actions!("createUser"))
        .and(on_roles(&roles, actions!("grantRole")))
        .and(on_restrictions(&name.database, restrictions.as_ref()));
    Ok(Prepared::new(need, async move {
        let credentials = match (
            credentials(invocation, &name, password).await?,
            name.database == EXTERNAL,
        ) {
            (None, true) => Vec::new(),
            (Some(credentials), false) => credentials,
            (Some(_), true) => {
                return Err(Failure::bad_value(
                    "Cannot set the password for users defined on the '$external' database",
                ));
            }
            (None, false) => {
                return Err(Failure::bad_value(
                    "Must provide a 'pwd' field for all user documents, except those with '$external' as the user's source db",
                ));
            }
        };
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        // Repeat the check for the localhost exception: the first check ran before `Change::begin`
        // took the lock, and a user may have been created since.
        let is_first = invocation.session.login().is_none() && invocation.server.settings.auth;
        if is_first && users::ever_existed(&change.snapshot) {
            return Err(unauthorized("createUser", request));
        }
        check_roles(&change, &roles)?;
        if name.find(&change.snapshot)?.is_some() {
            let text = format!("User \"{name}\" already exists");
            return Err(Failure::new(Code::Location(51003), text));
        }
        let user = User {
            name,
            id: users::new_id(),
            credentials,
            roles,
            restrictions: restrictions.unwrap_or_default(),
            custom_data: request.document("customData")?.map(ToOwned::to_owned),
        };
        put(&change, &user).await
    }))
}

async fn put(change: &Change<'_>, user: &User) -> Result<Answer, Failure> {
    change.put(USERS, &user.name.id(), user.document()?).await?;
    Ok(DocumentWriter::new().into())
}

fn check_roles(change: &Change<'_>, roles: &[RoleName]) -> Result<(), Failure> {
    let mut roles = roles.iter();
    roles.try_for_each(|role| role.check(&change.snapshot))
}

/// Derives the credentials for the request's password, on a blocking thread.
async fn credentials(
    invocation: &Invocation<'_>,
    name: &UserName,
    password: Option<&str>,
) -> Result<Option<Vec<Credentials>>, Failure> {
    let request = &invocation.request;
    let digested = request.field("digestPassword")?;
    if digested
        .map(|value| values::boolean("digestPassword", value))
        .transpose()?
        == Some(false)
    {
        return Err(Failure::not_supported(
            "'digestPassword: false' (a password that the client has hashed)",
        ));
    }
    let mechanisms = mechanisms(request, invocation.server.settings.mechanisms.scram())?;
    let Some(password) = password else {
        return Ok(None);
    };
    if password.is_empty() {
        return Err(Failure::bad_value("Password cannot be empty"));
    }
    if mechanisms.is_empty() {
        return Err(Failure::bad_value(
            "Cannot set a password: authenticationMechanisms enables no SCRAM mechanism",
        ));
    }
    let (user, password) = (name.user.clone(), password.to_owned());
    let derive = move || {
        let random = |bytes: &mut [u8]| OsEntropy.fill(bytes);
        let of = |mechanism| Credentials::of_password(mechanism, &user, &password, &random);
        mechanisms.into_iter().map(of).collect::<Option<Vec<_>>>()
    };
    let derived = tokio::task::spawn_blocking(derive).await;
    let derived = derived.map_err(|_| database::ErrorKind::ShuttingDown)?;
    let unfit = || {
        Failure::bad_value(
            "the password has characters that SCRAM-SHA-256 does not allow (RFC 4013)",
        )
    };
    Ok(Some(derived.ok_or_else(unfit)?))
}

/// The mechanisms that the request lists, or else all enabled ones.
fn mechanisms(request: &Request<'_>, enabled: &[Mechanism]) -> Result<Vec<Mechanism>, Failure> {
    let Some(listed) = request.field("mechanisms")? else {
        return Ok(enabled.to_vec());
    };
    let mut mechanisms = Vec::new();
    for name in values::array("mechanisms", listed)? {
        let name = values::string("mechanisms", name?)?;
        let unknown = || Failure::bad_value(format!("Unknown auth mechanism '{name}'"));
        let mechanism = Mechanism::of_name(name).ok_or_else(unknown)?;
        if !enabled.contains(&mechanism) {
            let text = format!("{name} not supported in authMechanisms");
            return Err(Failure::bad_value(text));
        }
        mechanisms.push(mechanism);
    }
    if mechanisms.is_empty() {
        return Err(Failure::bad_value("mechanisms field must not be empty"));
    }
    Ok(mechanisms)
}

fn update<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let name = named(request)?;
    let password = request.string("pwd")?;
    let roles = optional_roles(request)?;
    let custom_data = request.document("customData")?;
    let mechanisms = request.field("mechanisms")?;
    let restrictions = optional_restrictions(request)?;
    let changes_login = password.is_some() || mechanisms.is_some();
    let changes_more = changes_login || roles.is_some() || custom_data.is_some();
    if !changes_more && restrictions.is_none() {
        return Err(Failure::bad_value(
            "Must specify at least one field to update in updateUser",
        ));
    }
    let restrictions =
        effective_restrictions(invocation, restrictions, changes_more, |snapshot| {
            Ok(name.find(snapshot)?.map(|user| user.restrictions))
        })?;
    let any_or_own = |any, own| {
        let any = Need::database(&name.database, any);
        if is_current_user(invocation, &name) {
            any.or(Need::database(&name.database, own))
        } else {
            any
        }
    };
    let mut needs = vec![on_restrictions(&name.database, restrictions.as_ref())];
    if changes_login {
        needs.push(any_or_own(
            actions!("changePassword"),
            actions!("changeOwnPassword"),
        ));
    }
    if custom_data.is_some() {
        needs.push(any_or_own(
            actions!("changeCustomData"),
            actions!("changeOwnCustomData"),
        ));
    }
    if let Some(roles) = &roles {
        // The roles that the list replaces can belong to any database.
        needs.push(Need::any_database(actions!("revokeRole")));
        needs.push(on_roles(roles, actions!("grantRole")));
    }
    let need = Need::all(needs);
    Ok(Prepared::new(need, async move {
        let credentials = credentials(invocation, &name, password).await?;
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let missing = || format!("User {}@{} not found", name.user, name.database);
        let user = existing(&change, &name);
        let mut user = user.map_err(|error| error.reworded(Code::UserNotFound, missing))?;
        match (credentials, mechanisms) {
            (Some(credentials), _) => user.credentials = credentials,
            (None, Some(kept)) => keep_mechanisms(&mut user, kept)?,
            (None, None) => {}
        }
        if let Some(roles) = roles {
            user.roles = roles;
            check_roles(&change, &user.roles)?;
        }
        if let Some(data) = custom_data {
            user.custom_data = Some(data.to_owned());
        }
        user.restrictions = restrictions.unwrap_or(user.restrictions);
        put(&change, &user).await
    }))
}

/// Removes the user's credentials for all mechanisms but those in `kept`. A mechanism cannot be
/// added without a new password.
fn keep_mechanisms(user: &mut User, kept: RawBsonRef<'_>) -> Result<(), Failure> {
    let mut names = Vec::new();
    for name in values::array("mechanisms", kept)? {
        names.push(values::string("mechanisms", name?)?);
    }
    let has = |name: &&str| {
        user.credentials
            .iter()
            .any(|it| it.mechanism.name() == *name)
    };
    if !names.iter().all(has) {
        return Err(Failure::bad_value(
            "mechanisms field must be a subset of previously set mechanisms",
        ));
    }
    user.credentials
        .retain(|it| names.contains(&it.mechanism.name()));
    Ok(())
}

fn existing(change: &Change<'_>, name: &UserName) -> Result<User, Failure> {
    name.find(&change.snapshot)?.ok_or_else(|| name.not_found())
}

fn drop_one<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let name = named(&invocation.request)?;
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let missing = || format!("User '{}@{}' not found", name.user, name.database);
        existing(&change, &name).map_err(|error| error.reworded(Code::UserNotFound, missing))?;
        change.remove(USERS, &name.id()).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn drop_all<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut removed = 0;
        for user in users::all(&change.snapshot)? {
            if user.name.database == invocation.request.database {
                change.remove(USERS, &user.name.id()).await?;
                removed += 1;
            }
        }
        let mut fields = DocumentWriter::new();
        fields.i32("n", removed);
        Ok(fields.into())
    })
}

fn grant<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let (name, roles) = (named(request)?, listed_roles(request)?);
    let need = on_roles(&roles, actions!("grantRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut user = existing(&change, &name)?;
        check_roles(&change, &roles)?;
        for role in roles {
            if !user.roles.contains(&role) {
                user.roles.push(role);
            }
        }
        put(&change, &user).await
    }))
}

fn revoke<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let (name, roles) = (named(request)?, listed_roles(request)?);
    let need = on_roles(&roles, actions!("revokeRole"));
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut user = existing(&change, &name)?;
        // A role that the user holds can be revoked even if it could no longer be granted.
        for role in roles.iter().filter(|role| !user.roles.contains(role)) {
            role.check(&change.snapshot)?;
        }
        user.roles.retain(|role| !roles.contains(role));
        put(&change, &user).await
    }))
}

fn is_current_user(invocation: &Invocation<'_>, name: &UserName) -> bool {
    let login = invocation.session.login();
    login.is_some_and(|login| login.name == *name)
}

/// The privileges needed to grant or revoke `roles`: `actions` on the database that defines each.
pub(super) fn on_roles(roles: &[RoleName], actions: Actions) -> Need {
    Need::all(
        roles
            .iter()
            .map(|role| Need::database(&role.database, actions)),
    )
}

/// The restrictions that an update must set. If the update also changes other fields
/// (`changes_more`), an empty list that would change nothing counts as absent. Earlier releases
/// accept such an update without `setAuthenticationRestriction`.
pub(super) fn effective_restrictions(
    invocation: &Invocation<'_>,
    given: Option<Restrictions>,
    changes_more: bool,
    stored: impl FnOnce(&Snapshot) -> Result<Option<Restrictions>, Failure>,
) -> Result<Option<Restrictions>, Failure> {
    if !(changes_more && given.as_ref().is_some_and(Restrictions::is_empty)) {
        return Ok(given);
    }
    let stored = stored(&invocation.context.database.local_snapshot())?;
    Ok(given.filter(|_| stored.is_some_and(|it| !it.is_empty())))
}

/// The privilege needed to set or remove `restrictions`, if any are given, on the database of the
/// user or role.
pub(super) fn on_restrictions(database: &str, restrictions: Option<&Restrictions>) -> Need {
    let set = actions!("setAuthenticationRestriction");
    Need::all(restrictions.map(|_| Need::database(database, set)))
}

/// The `authenticationRestrictions` field, if present.
pub(super) fn optional_restrictions(
    request: &Request<'_>,
) -> Result<Option<Restrictions>, Failure> {
    let path = format!("{}.{}", request.name, restrictions::FIELD);
    // For compatibility with earlier releases, ignore an empty value such as `false` or `""`. An
    // empty array counts as given.
    let is_given = |value: &RawBsonRef<'_>| value.as_array().is_some() || !says_nothing(*value);
    let value = request.field(restrictions::FIELD)?.filter(is_given);
    value.map(|it| Restrictions::parse(&path, it)).transpose()
}

/// The `roles` field, if present.
pub(super) fn optional_roles(request: &Request<'_>) -> Result<Option<Vec<RoleName>>, Failure> {
    let roles = request.field("roles")?;
    roles
        .map(|roles| RoleName::parse_all(roles, request.database))
        .transpose()
}

/// The `roles` field, which must be present and non-empty.
pub(super) fn listed_roles(request: &Request<'_>) -> Result<Vec<RoleName>, Failure> {
    let roles = request
        .field("roles")?
        .ok_or_else(|| request.missing("roles"))?;
    match RoleName::parse_all(roles, request.database)? {
        roles if roles.is_empty() => Err(Failure::bad_value(format!(
            "{} command requires a non-empty \"roles\" array",
            request.name
        ))),
        roles => Ok(roles),
    }
}

/// The users that `usersInfo` selects.
enum Asked {
    All,
    Of(String),
    Named(Vec<UserName>),
}

impl Asked {
    fn parse(request: &Request<'_>) -> Result<Asked, Failure> {
        let one = |value| match value {
            RawBsonRef::String(user) => Ok(UserName::new(user, request.database)),
            RawBsonRef::Document(name) => Ok(UserName::new(
                name.get_str("user")?,
                name.get_str("db").unwrap_or(request.database),
            )),
            other => Err(Failure::type_mismatch(format!(
                "usersInfo takes 1, a name, {{user, db}}, {{forAllDBs: true}} or a list of names, not a value of type '{}'",
                values::type_name(other)
            ))),
        };
        Ok(match request.target {
            RawBsonRef::Document(all) if all.get_bool("forAllDBs").unwrap_or(false) => Asked::All,
            RawBsonRef::Array(names) => Asked::Named(
                names
                    .into_iter()
                    .map(|name| one(name?))
                    .collect::<Result<_, Failure>>()?,
            ),
            name @ (RawBsonRef::String(_) | RawBsonRef::Document(_)) => {
                Asked::Named(vec![one(name)?])
            }
            number if values::integer("usersInfo", number)? == 1 => {
                Asked::Of(request.database.to_owned())
            }
            _ => {
                return Err(Failure::bad_value(
                    "a numeric argument to usersInfo must be 1",
                ));
            }
        })
    }

    fn has(&self, user: &UserName) -> bool {
        match self {
            Asked::All => true,
            Asked::Of(database) => user.database == *database,
            Asked::Named(names) => names.contains(user),
        }
    }

    /// The privileges needed to view the selected users. Users can always view themselves.
    fn need(&self, invocation: &Invocation<'_>) -> Need {
        let view = actions!("viewUser");
        match self {
            Asked::All => Need::any_database(view),
            Asked::Of(database) => Need::database(database, view),
            Asked::Named(names) => {
                let others = names
                    .iter()
                    .filter(|name| !is_current_user(invocation, name));
                Need::all(others.map(|name| Need::database(&name.database, view)))
            }
        }
    }
}

fn info<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let asked = Asked::parse(request)?;
    let need = asked.need(invocation);
    Ok(Prepared::new(need, async move {
        let filter = request.document("filter")?;
        let filter = filter
            .map(query_language::filter::Filter::parse)
            .transpose()?;
        let (credentials, privileges) = (
            request.boolean("showCredentials")?,
            request.boolean("showPrivileges")?,
        );
        if privileges && !matches!(asked, Asked::Named(_)) {
            return Err(Failure::new(
                Code::IllegalOperation,
                "Can only get privilege details on exact-match usersInfo queries.",
            ));
        }
        let shows_restrictions = request.boolean("showAuthenticationRestrictions")?;
        let shows_data = request.field("showCustomData")?;
        let shows_data = shows_data
            .map(|it| values::boolean("showCustomData", it))
            .transpose()?;
        let snapshot = read_point::snapshot(invocation).await?;
        let mut fields = DocumentWriter::new();
        fields.open_array("users");
        for mut user in users::all(&snapshot)? {
            if !asked.has(&user.name) {
                continue;
            }
            if shows_data == Some(false) {
                user.custom_data = None;
            }
            let mut shown = user.shown(credentials)?;
            if let Some(filter) = &filter
                && !filter.try_matches(&shown)?
            {
                continue;
            }
            if privileges || shows_restrictions {
                let (grants, inherited) = resolve(&snapshot, &user.roles)?;
                let mut more = DocumentWriter::new();
                if shows_restrictions {
                    user.restrictions.write(&mut more);
                }
                write_names(&mut more, "inheritedRoles", &inherited);
                write_privileges(&mut more, "inheritedPrivileges", &grants.0);
                let lists = roles::restrictions(&snapshot, &user.roles)?;
                restrictions::write_lists(&mut more, "inheritedAuthenticationRestrictions", &lists);
                let more = more.finish();
                for field in &more {
                    let (name, value) = field?;
                    shown.append(name, value);
                }
            }
            fields.push_document(&shown);
        }
        fields.close();
        Ok(fields.into())
    }))
}
