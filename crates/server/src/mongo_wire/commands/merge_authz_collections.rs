//! `_mergeAuthzCollections`: imports users and roles from a dump. `mongorestore` first loads them
//! into two ordinary collections of `admin`, and then runs this command.
//!
//! Existing users and roles are kept. With `drop` they are replaced, and those that are not in the
//! dump are removed. All documents are validated before anything changes.
//!
//! The two collections hold password hashes, and the client drops them afterwards. If the import
//! takes that privilege from the client, this command drops them; MongoDB leaves them behind.

use bson::RawDocument;
use document::raw::DocumentWriter;
use state_machine::{Command as Replicated, Namespace};

use super::{Command, Prepared, roles};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Request};
use crate::security::privileges::Target;
use crate::security::roles::{all_stored, imported, made_in};
use crate::security::store::Change;
use crate::security::users;
use crate::security::{DATABASE, Need, ROLES, USERS, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["tempUsersCollection", "tempRolesCollection", "drop", "db"],
        refused: &[],
    }),
    access: Access::Write,
    admin_only: true,
    is_audited: true,
    ..Command::parsed(
        "_mergeAuthzCollections",
        "import users and roles from a dump",
        prepare,
    )
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let database = request.string("db")?.ok_or_else(|| request.missing("db"))?;
    let replaces = request.boolean("drop")?;
    let is_meant = move |of: &str| database.is_empty() || of == database;
    let (with_users, with_roles) = (
        source(request, "tempUsersCollection")?,
        source(request, "tempRolesCollection")?,
    );
    if with_users.is_none() && with_roles.is_none() {
        return Err(Failure::bad_value(
            "Must provide at least one of \"tempUsersCollection\" and \"tempRolescollection\"",
        ));
    }
    let need = need([with_users, with_roles], replaces);
    Ok(Prepared::new(need, async move {
        let change = Change::begin(&invocation.server.security, &invocation.context).await?;
        let mut new_roles = Vec::new();
        for document in stored(&change, with_roles)? {
            let (name, record) = imported(&document).map_err(|error| named(error, &document))?;
            if is_meant(&name.database) {
                let merged = roles::document(&change, &name, &record)?;
                let checked = change.check_enforceable(&merged);
                checked.map_err(|error| named(error, &document))?;
                new_roles.push((name, merged));
            }
        }
        let mut new_users = Vec::new();
        for document in stored(&change, with_users)? {
            let user = users::imported(&document).map_err(|error| named(error, &document))?;
            if is_meant(&user.name.database) {
                let checked = change.check_enforceable(&user.document()?);
                checked.map_err(|error| named(error, &document))?;
                new_users.push(user);
            }
        }
        let may_drop = |name: &str| {
            let target = Target::collection(DATABASE, name);
            invocation.subject().may(target, actions!("dropCollection"))
        };
        let mut temporary = Vec::new();
        for name in [with_users, with_roles].into_iter().flatten() {
            if matches!(name, "tempusers" | "temproles") && may_drop(name)? {
                temporary.push(name);
            }
        }
        let old_roles = made_in(&change.snapshot, None)?;
        for (name, document) in &new_roles {
            if replaces || !old_roles.contains(name) {
                change.put(ROLES, &name.id(), document.clone()).await?;
            }
        }
        let old_users = users::all(&change.snapshot)?;
        for user in &new_users {
            if replaces || !old_users.iter().any(|old| old.name == user.name) {
                change.put(USERS, &user.name.id(), user.document()?).await?;
            }
        }
        if replaces && with_roles.is_some() {
            for old in old_roles.iter().filter(|old| is_meant(&old.database)) {
                if !new_roles.iter().any(|(name, _)| name == old) {
                    change.remove(ROLES, &old.id()).await?;
                }
            }
        }
        if replaces && with_users.is_some() {
            for old in old_users.iter().filter(|old| is_meant(&old.name.database)) {
                if !new_users.iter().any(|user| user.name == old.name) {
                    change.remove(USERS, &old.name.id()).await?;
                }
            }
        }
        let mut reply = DocumentWriter::new();
        let mut dropped = 0;
        for name in temporary {
            if !may_drop(name)? {
                let namespace = Namespace::new(DATABASE, name);
                let command = Replicated::DropCollection { namespace };
                database::write_path::propose_for(&invocation.context, &command).await?;
                dropped += 1;
            }
        }
        if dropped > 0 {
            reply.i32("cstoreDropped", dropped);
        }
        Ok(reply.into())
    }))
}

/// The privileges that the command needs. They cover all databases even if `db` is given, because
/// an imported user or role can hold roles of any database.
fn need(sources: [Option<&str>; 2], replaces: bool) -> Need {
    let actions = actions!("createUser", "createRole", "grantRole", "revokeRole")
        .and_if(replaces, actions!("dropUser", "dropRole"));
    let sources = sources.into_iter().flatten();
    let reads = sources.map(|source| Need::read(&Namespace::new(DATABASE, source)));
    Need::any_database(actions).and(Need::all(reads))
}

/// The collection of `admin` that an option names.
fn source<'a>(request: &Request<'a>, option: &str) -> Result<Option<&'a str>, Failure> {
    let Some(namespace) = request.string(option)?.filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    match namespace.split_once('.') {
        Some((DATABASE, collection)) if !collection.is_empty() => Ok(Some(collection)),
        _ => Err(Failure::bad_value(format!(
            "'{option}' must be a collection of the database admin, not '{namespace}'"
        ))),
    }
}

fn stored(
    change: &Change<'_>,
    collection: Option<&str>,
) -> Result<Vec<bson::RawDocumentBuf>, Failure> {
    match collection {
        Some(collection) => all_stored(&change.snapshot, collection),
        None => Ok(Vec::new()),
    }
}

fn named(error: Failure, document: &RawDocument) -> Failure {
    let id = document.get_str("_id").unwrap_or("without a name");
    Failure::new(
        match error.code {
            Code::InternalError => Code::BadValue,
            code => code,
        },
        format!(
            "cannot import user or role {id} from the dump: {}",
            error.message
        ),
    )
}
