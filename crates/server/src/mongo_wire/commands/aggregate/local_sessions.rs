//! `$listLocalSessions`. Members keep no cache of idle sessions, so the stage lists at most the
//! session of the command itself.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::BinarySubtype;
use database::{values, wall_ms};
use document::raw::DocumentWriter;

use crate::failure::{Code, Failure};
use crate::mongo_wire::commands::sessions::uid_of;
use crate::mongo_wire::invocation::Invocation;
use crate::request::unknown_field;
use crate::security::{Need, actions};

const STAGE: &str = "$listLocalSessions";
const USERS: &str = "$listLocalSessions.users";

/// The privileges that the stage needs: `listSessions` to list other users' sessions. Invalid
/// options are ignored here, because [`rows`] reports them.
pub(super) fn need(invocation: &Invocation<'_>, options: RawBsonRef<'_>) -> Need {
    let Some(options) = options.as_document() else {
        return Need::LOGIN;
    };
    let login = invocation.session.login();
    let own = login
        .as_ref()
        .map(|it| (&*it.name.user, &*it.name.database));
    let users = selected_users(options).unwrap_or_default();
    if options.get_bool("allUsers").unwrap_or(false) || users.iter().any(|it| Some(*it) != own) {
        Need::cluster(actions!("listSessions"))
    } else {
        Need::LOGIN
    }
}

/// The command's session, if it has one and `users` selects its user.
pub(super) fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let users = selected_users(values::document(STAGE, options)?)?;
    let login = invocation.session.login();
    let own = login
        .as_ref()
        .map(|login| (&*login.name.user, &*login.name.database));
    if !users.is_empty() && !own.is_some_and(|own| users.contains(&own)) {
        return Ok(Vec::new());
    }
    // Report the session id that the client sent, not the internal id, which is scoped to the user.
    let given = invocation.request.document("lsid")?;
    let id = given.and_then(|lsid| lsid.get_binary("id").ok());
    let Some(Ok(id)) = id.map(|id| <[u8; 16]>::try_from(id.bytes)) else {
        return Ok(Vec::new());
    };
    let uid = bson::raw::RawBinaryRef {
        subtype: BinarySubtype::Generic,
        bytes: &uid_of(login.as_deref()),
    };
    let mut row = DocumentWriter::new();
    row.open_document("_id");
    row.uuid("id", &id);
    row.value("uid", RawBsonRef::Binary(uid));
    row.close();
    row.date("lastUse", wall_ms());
    Ok(vec![row.finish()])
}

/// Names and databases of the users to list; empty for no restriction.
fn selected_users(options: &RawDocument) -> Result<Vec<(&str, &str)>, Failure> {
    let (mut all_users, mut users) = (false, Vec::new());
    for element in values::given(options, &["allUsers", "users"]) {
        match element? {
            ("allUsers", value) => all_users = values::strict_boolean("allUsers", value)?,
            ("users", value) => {
                for user in values::array(USERS, value)? {
                    let user = user?;
                    if !values::is_absent(user) {
                        users.push(user_name(values::document(USERS, user)?)?);
                    }
                }
            }
            (other, _) => return Err(unknown_field(STAGE, other)),
        }
    }
    if all_users && !users.is_empty() {
        return Err(Failure::new(
            Code::UnsupportedFormat,
            "$listLocalSessions may not specify {allUsers:true} and {users:[...]} at the same time",
        ));
    }
    Ok(users)
}

fn user_name(name: &RawDocument) -> Result<(&str, &str), Failure> {
    let (mut user, mut database) = (None, None);
    for element in values::given(name, &["user", "db"]) {
        match element? {
            ("user", value) => user = Some(values::string("user", value)?),
            ("db", value) => database = Some(values::string("db", value)?),
            (other, _) => return Err(unknown_field(USERS, other)),
        }
    }
    Ok((
        user.ok_or_else(|| values::missing_field(USERS, "user"))?,
        database.ok_or_else(|| values::missing_field(USERS, "db"))?,
    ))
}
