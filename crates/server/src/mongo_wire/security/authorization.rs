//! Checks the privileges that a command needs against those of the connection's user.

use std::sync::{Arc, OnceLock};

use sha2::{Digest, Sha256};
use state_machine::Namespace;

use super::actions::Actions;
use super::audit::Event;
use super::needs::{self, Needs};
use super::privileges::{Grants, Need, Target};
use super::roles::resolve;
use super::users;
use super::{DATABASE, Login};
use crate::mongo_wire::commands::Command;
use crate::mongo_wire::connection::Session;
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::excerpt::bounded_name;
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::operation::write_namespace;
use crate::mongo_wire::request::Request;
use crate::mongo_wire::server::Server;

/// What a login may do, as of a state of users and roles.
#[derive(Debug, Clone)]
pub(crate) struct CachedGrants {
    since: u64,
    grants: Arc<Grants>,
}

/// The privileges under which a command runs. Empty until the command is authorized, and always
/// without `--auth`.
#[derive(Debug, Default)]
pub(crate) struct Clearance(OnceLock<Arc<Need>>);

impl Clearance {
    /// Whether `failure` denied the command before it could have any effect.
    pub(crate) fn was_denied(&self, failure: &Failure) -> bool {
        failure.code == Code::Unauthorized && !self.is_granted()
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.0.get().is_some()
    }

    fn grant(&self, need: Need) {
        let first = self.0.set(Arc::new(need));
        assert!(first.is_ok(), "a command is authorized once");
    }
}

/// Checks authentication and fixed privileges, before the command's arguments are parsed.
pub(crate) fn authorize(
    server: &Server,
    session: &Session,
    command: &Command,
    request: &Request<'_>,
    clearance: &Clearance,
) -> Result<(), Failure> {
    if !server.settings.auth {
        return Ok(());
    }
    if command.derives_privileges() {
        return check(server, session, command, request, &Need::LOGIN);
    }
    let need = match needs::of(command.name) {
        None => return Err(unauthorized(command.name, request)),
        Some(Needs::Nothing) => return Ok(()),
        Some(Needs::Login) => Need::LOGIN,
        Some(Needs::Collection(actions)) => needs::on_collection(request, *actions),
        Some(Needs::Database(actions)) => Need::database(request.database, *actions),
        Some(Needs::Cluster(actions)) => Need::cluster(*actions),
        Some(Needs::Several(need)) => need(),
    };
    check(server, session, command, request, &need)
        .inspect_err(|failure| audit_denial(server, session, command, request, failure))?;
    clearance.grant(need);
    Ok(())
}

/// Checks the privileges that a command derived from its parsed arguments.
pub(crate) fn authorize_parsed(
    invocation: &Invocation<'_>,
    command: &Command,
    need: Need,
) -> Result<(), Failure> {
    let (server, session) = (invocation.server, invocation.session);
    if server.settings.auth {
        check(server, session, command, &invocation.request, &need)?;
        invocation.clearance.grant(need);
    }
    Ok(())
}

fn check(
    server: &Server,
    session: &Session,
    command: &Command,
    request: &Request<'_>,
    need: &Need,
) -> Result<(), Failure> {
    match grants(server, session)? {
        Some(grants) if grants.allow(need) => Ok(()),
        Some(_) => Err(unauthorized(command.name, request)),
        None if is_localhost_exception(server, session, command, request) => Ok(()),
        None => Err(Failure::new(
            Code::Unauthorized,
            format!("Command {} requires authentication", command.name),
        )),
    }
}

/// The owner of a cursor, and the privileges that each of its batches needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ownership {
    owner: Option<Arc<Login>>,
    need: Option<Arc<Need>>,
}

impl Ownership {
    /// For a cursor that this command opens.
    pub(crate) fn of(invocation: &Invocation<'_>) -> Result<Ownership, Failure> {
        if !invocation.server.settings.auth {
            return Ok(Ownership::default());
        }
        let Some(need) = invocation.clearance.0.get() else {
            return Err(unauthorized(invocation.request.name, &invocation.request));
        };
        Ok(Ownership {
            owner: invocation.session.login(),
            need: Some(Arc::clone(need)),
        })
    }

    pub(crate) fn owner(&self) -> Option<&Login> {
        self.owner.as_deref()
    }

    pub(crate) fn is_of(&self, invocation: &Invocation<'_>) -> bool {
        is_owner(invocation, self.owner.as_ref())
    }

    /// Refuses another batch to anybody else, and to whoever has lost a right that he needed.
    pub(crate) fn check(&self, invocation: &Invocation<'_>, cursor: i64) -> Result<(), Failure> {
        if !self.is_of(invocation) {
            return Err(Failure::new(
                Code::Unauthorized,
                format!("cursor id {cursor} was not created by the authenticated user"),
            ));
        }
        let (server, session) = (invocation.server, invocation.session);
        if !server.settings.auth {
            return Ok(());
        }
        let grants = grants(server, session)?.unwrap_or_default();
        match self.need.as_ref().is_some_and(|need| grants.allow(need)) {
            true => Ok(()),
            false => Err(unauthorized("getMore", &invocation.request)),
        }
    }
}

/// Code 13, in MongoDB's words.
pub(crate) fn unauthorized(command: &str, request: &Request<'_>) -> Failure {
    Failure::new(
        Code::Unauthorized,
        format!(
            "not authorized on {} to execute command {{ {command}: {} }}",
            request.database,
            request
                .target
                .as_str()
                .map_or("1".to_owned(), |name| format!("\"{name}\""))
        ),
    )
}

/// What a connection's user may do; `None` if nobody has logged in, or he is gone.
pub(crate) fn grants(server: &Server, session: &Session) -> Result<Option<Arc<Grants>>, Failure> {
    let Some(login) = session.login() else {
        return Ok(None);
    };
    let reader = server.node.reader();
    let since = reader.access_since();
    if let Some(cached) = &*session.grants.lock()
        && cached.since == since
    {
        return Ok(Some(cached.grants.clone()));
    }
    let snapshot = reader.snapshot();
    let user = login
        .name
        .find(&snapshot)?
        .filter(|user| user.id == login.id);
    let Some(user) = user else {
        session.log_out();
        return Ok(None);
    };
    let grants = Arc::new(resolve(&snapshot, &user.roles)?.0);
    *session.grants.lock() = Some(CachedGrants {
        since,
        grants: grants.clone(),
    });
    Ok(Some(grants))
}

/// An unauthenticated client on the loopback interface may create the cluster's first user.
fn is_localhost_exception(
    server: &Server,
    session: &Session,
    command: &Command,
    request: &Request<'_>,
) -> bool {
    command.name == "createUser"
        && request.database == DATABASE
        && session.peer.ip().is_loopback()
        && !users::ever_existed(&server.node.reader().snapshot())
}

/// Whether this client may do something, for commands that show what one may see.
pub(crate) fn may(
    invocation: &Invocation<'_>,
    target: Target,
    actions: Actions,
) -> Result<bool, Failure> {
    let (server, session) = (invocation.server, invocation.session);
    if !server.settings.auth {
        return Ok(true);
    }
    let grants = grants(server, session)?;
    Ok(grants.is_some_and(|grants| grants.allow(&Need::Holds(target, actions))))
}

/// What a client may see of the catalog.
pub(crate) struct Visible {
    /// `None`: everybody may do everything.
    grants: Option<Arc<Grants>>,
}

impl Visible {
    pub(crate) fn to(invocation: &Invocation<'_>) -> Result<Visible, Failure> {
        let (server, session) = (invocation.server, invocation.session);
        Ok(Visible {
            grants: match server.settings.auth {
                true => Some(grants(server, session)?.unwrap_or_default()),
                false => None,
            },
        })
    }

    pub(crate) fn has_database(&self, name: &str) -> bool {
        let list = Need::cluster(Actions::of(&["listDatabases"]));
        let grants = self.grants.as_ref();
        grants.is_none_or(|grants| grants.allow(&list) || grants.touch(name))
    }

    pub(crate) fn has_collection(&self, namespace: &Namespace) -> bool {
        let grants = self.grants.as_ref();
        grants.is_none_or(|grants| grants.touch_collection(namespace))
    }
}

/// Whether what belongs to somebody belongs to this client.
pub(crate) fn is_owner(invocation: &Invocation<'_>, owner: Option<&Arc<Login>>) -> bool {
    !invocation.server.settings.auth || invocation.session.login().as_ref() == owner
}

/// The session that a client means: who has logged in shares none with anybody else, whatever both call
/// theirs. The same on every member, so that a write can be sent again to another.
pub(crate) fn own_session(session: &Session, given: &[u8]) -> Option<[u8; 16]> {
    session_of(&*session.login()?, given)
}

/// The internal id of the session that this user calls `given`.
pub(crate) fn session_of(login: &Login, given: &[u8]) -> Option<[u8; 16]> {
    let digest = Sha256::new()
        .chain_update(given)
        .chain_update(login.name.database.as_bytes())
        .chain_update([0])
        .chain_update(login.name.user.as_bytes())
        .finalize();
    digest[..16].try_into().ok()
}

/// Audits `failure` if it denies an authenticated user.
fn audit_denial(
    server: &Server,
    session: &Session,
    command: &Command,
    request: &Request<'_>,
    failure: &Failure,
) {
    if failure.code == Code::Unauthorized && session.login().is_some() {
        let mut namespace = String::new();
        write_namespace(request, &mut namespace);
        let event = Event::refusal(command.name, &namespace);
        server.audit.note(session, &event);
    }
}

/// Audits a finished command that was denied, or that changes users, roles or members.
pub(crate) fn audit_outcome(
    invocation: &Invocation<'_>,
    command: &Command,
    failure: Option<&Failure>,
) {
    const CHANGES: &[&str] = &[
        "_mergeAuthzCollections",
        "cstorePromoteMember",
        "cstoreRemoveMembers",
        "cstoreTransferLeadership",
        "createRole",
        "createUser",
        "dropAllRolesFromDatabase",
        "dropAllUsersFromDatabase",
        "dropRole",
        "dropUser",
        "grantPrivilegesToRole",
        "grantRolesToRole",
        "grantRolesToUser",
        "replSetStepDown",
        "revokePrivilegesFromRole",
        "revokeRolesFromRole",
        "revokeRolesFromUser",
        "updateRole",
        "updateUser",
    ];
    let request = &invocation.request;
    if let Some(failure) = failure {
        audit_denial(
            invocation.server,
            invocation.session,
            command,
            request,
            failure,
        );
        if invocation.clearance.was_denied(failure) {
            return;
        }
    }
    if !CHANGES.contains(&command.name) {
        return;
    }
    let what = match request.target.as_str() {
        Some(name) => format!("{}@{}", bounded_name(name), request.database),
        None => request.database.to_owned(),
    };
    let why = failure.map(|failure| failure.code.name().into_owned());
    let event = Event::change(command.name, &what, why);
    invocation.server.audit.note(invocation.session, &event);
}
