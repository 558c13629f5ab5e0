//! Checks the privileges that a command needs against those of the connection's user.

use std::sync::{Arc, OnceLock};

use database::Principal;
use sha2::{Digest, Sha256};
use state_machine::Namespace;

use super::actions::Actions;
use super::audit::Event;
use super::identity::Login;
use super::needs::{self, Needs};
use super::privileges::{Grants, Need, Target};
use super::roles::resolve;
use super::{DATABASE, Subject, users};
use crate::failure::{Code, Failure};
use crate::request::{Request, bounded_name};

/// What the localhost exception allows on a witness, where it never ends because no user is ever
/// stored. MongoDB's arbiter also allows `shutdown` and a forced `replSetReconfig`, with which any
/// local process could stop the set's writes.
const WITNESS_LOCAL_COMMANDS: [&str; 4] = [
    "getCmdLineOpts",
    "getParameter",
    "replSetGetStatus",
    "serverStatus",
];

/// The privileges that a command was authorized for. Empty until the command is authorized, and
/// always empty without `--auth`.
#[derive(Debug, Default)]
pub(crate) struct Clearance(OnceLock<Arc<Need>>);

impl Clearance {
    /// Whether `failure` is an authorization error raised before the command could have any effect.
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

impl Subject<'_> {
    /// Rejects an unauthenticated client before any field of its command is examined.
    pub(crate) fn require_login(
        self,
        command: &str,
        needs: &Needs,
        request: &Request<'_>,
    ) -> Result<(), Failure> {
        if !self.security.is_enforced || matches!(needs, Needs::Nothing) {
            return Ok(());
        }
        self.check(command, needs, request, &Need::LOGIN)
    }

    /// Checks authentication and fixed privileges, before the command's arguments are parsed.
    pub(crate) fn authorize(
        self,
        command: &str,
        needs: &Needs,
        request: &Request<'_>,
        clearance: &Clearance,
    ) -> Result<(), Failure> {
        if !self.security.is_enforced {
            return Ok(());
        }
        let need = match needs {
            Needs::Nothing => return Ok(()),
            Needs::Parsed | Needs::ParsedOrFirstUser => {
                return self.check(command, needs, request, &Need::LOGIN);
            }
            Needs::Login => Need::LOGIN,
            Needs::Collection(actions) => needs::on_collection(request, *actions),
            Needs::Database(actions) => Need::database(request.database, *actions),
            Needs::Cluster(actions) | Needs::ClusterOrNoUsers(actions) => Need::cluster(*actions),
            Needs::Several(need) => need(),
        };
        self.check(command, needs, request, &need)
            .inspect_err(|failure| self.audit_denial(command, request, failure))?;
        clearance.grant(need);
        Ok(())
    }

    /// Checks the privileges that a command derived from its parsed arguments.
    pub(crate) fn authorize_parsed(
        self,
        command: &str,
        needs: &Needs,
        request: &Request<'_>,
        need: Need,
        clearance: &Clearance,
    ) -> Result<(), Failure> {
        if self.security.is_enforced {
            self.check(command, needs, request, &need)?;
            clearance.grant(need);
        }
        Ok(())
    }

    fn check(
        self,
        command: &str,
        needs: &Needs,
        request: &Request<'_>,
        need: &Need,
    ) -> Result<(), Failure> {
        match self.grants()? {
            Some(grants) if grants.allow(need) => Ok(()),
            Some(_) => Err(unauthorized(command, request)),
            None if self.is_localhost_exception(command, needs, request) => Ok(()),
            None if self.security.database.is_witness() => Err(Failure::new(
                Code::Unauthorized,
                format!(
                    "Command {command} requires authentication, and this member is a witness \
                     (arbiter), which has no users; connect to a data member"
                ),
            )),
            None => Err(Failure::new(
                Code::Unauthorized,
                format!("Command {command} requires authentication"),
            )),
        }
    }

    /// The user's current privileges; `None` if unauthenticated. Logs the connection out if its
    /// user was dropped, or if it no longer meets the user's `authenticationRestrictions`.
    pub(crate) fn grants(self) -> Result<Option<Arc<Grants>>, Failure> {
        let Some(login) = self.identity.login() else {
            return Ok(None);
        };
        let since = self.security.database.accounts_version();
        if let Some((cached_since, grants)) = &*self.identity.grants.lock()
            && *cached_since == since
        {
            return Ok(Some(grants.clone()));
        }
        let snapshot = self.security.database.local_snapshot();
        let user = login
            .name
            .find(&snapshot)?
            .filter(|user| user.id == login.id);
        let user = match user {
            Some(user) if user.may_connect(&snapshot, self.identity.endpoints)? => user,
            _ => {
                self.identity.log_out();
                return Ok(None);
            }
        };
        let grants = Arc::new(resolve(&snapshot, &user.roles)?.0);
        *self.identity.grants.lock() = Some((since, grants.clone()));
        Ok(Some(grants))
    }

    /// Whether MongoDB's localhost exception applies: until the first user exists, an
    /// unauthenticated client on the loopback interface may set up the replica set and create that
    /// user.
    fn is_localhost_exception(self, command: &str, needs: &Needs, request: &Request<'_>) -> bool {
        let is_covered = if self.security.database.is_witness() {
            WITNESS_LOCAL_COMMANDS.contains(&command)
        } else {
            matches!(needs, Needs::ParsedOrFirstUser | Needs::ClusterOrNoUsers(_))
                && request.database == DATABASE
        };
        is_covered
            && self.security.has_localhost_exception
            && self.identity.peer.ip().is_loopback()
            && !users::ever_existed(&self.security.database.local_snapshot())
    }

    /// Whether the client has `actions` on `target`, for commands that filter their output.
    pub(crate) fn may(self, target: Target, actions: Actions) -> Result<bool, Failure> {
        let need = Need::Holds(target, actions);
        Ok(!self.security.is_enforced || self.grants()?.is_some_and(|grants| grants.allow(&need)))
    }

    /// Whether this client is `owner`. Always true without `--auth`.
    pub(crate) fn is_owner(self, owner: Option<&Login>) -> bool {
        !self.security.is_enforced || self.identity.login().as_deref() == owner
    }

    /// Maps the client's session id `given` to an internal id, which differs between users even if
    /// they choose the same id. The mapping is the same on every member, so that a write can be
    /// retried on another member.
    pub(crate) fn own_session(self, given: &[u8]) -> Option<[u8; 16]> {
        session_of(&*self.identity.login()?, given)
    }

    /// Writes `failure` to the audit log if it is an authorization error of an authenticated user.
    pub(crate) fn audit_denial(self, command: &str, request: &Request<'_>, failure: &Failure) {
        if failure.code == Code::Unauthorized && self.identity.login().is_some() {
            let mut namespace = String::new();
            request.write_namespace(&mut namespace);
            let event = Event::refusal(command, &namespace);
            self.security.audit.note(self.identity, &event);
        }
    }

    /// Audits an authorized attempt to change users, roles or members.
    pub(crate) fn audit_change(
        self,
        command: &str,
        request: &Request<'_>,
        failure: Option<&Failure>,
    ) {
        let what = match request.target.as_str() {
            Some(name) => format!("{}@{}", bounded_name(name), request.database),
            None => request.database.to_owned(),
        };
        let why = failure.map(|failure| failure.code.name().into_owned());
        let event = Event::change(command, &what, why);
        self.security.audit.note(self.identity, &event);
    }
}

/// The owner of a cursor, and the privileges that each of its batches needs.
#[derive(Debug)]
pub(crate) struct Ownership {
    owner: Option<Arc<Login>>,
    need: Arc<Need>,
}

impl Ownership {
    /// The ownership record for a cursor that this request opens; `None` without `--auth`.
    pub(crate) fn record(
        subject: Subject<'_>,
        request: &Request<'_>,
        clearance: &Clearance,
    ) -> Result<Option<Principal>, Failure> {
        if !subject.security.is_enforced {
            return Ok(None);
        }
        let Some(need) = clearance.0.get() else {
            return Err(unauthorized(request.name, request));
        };
        Ok(Some(Arc::new(Ownership {
            owner: subject.identity.login(),
            need: Arc::clone(need),
        })))
    }

    /// The user who opened a cursor.
    pub(crate) fn user(recorded: Option<&Principal>) -> Option<&Login> {
        recorded?.downcast_ref::<Ownership>()?.owner.as_deref()
    }

    /// Authorizes a `getMore`. Fails unless the client is the user who opened the cursor, and still
    /// has the privileges that opening it required.
    pub(crate) fn check(
        recorded: Option<&Principal>,
        subject: Subject<'_>,
        request: &Request<'_>,
        cursor: i64,
    ) -> Result<(), Failure> {
        if !subject.security.is_enforced {
            return Ok(());
        }
        if !subject.is_owner(Ownership::user(recorded)) {
            return Err(Failure::new(
                Code::Unauthorized,
                format!("cursor id {cursor} was not created by the authenticated user"),
            ));
        }
        let grants = subject.grants()?.unwrap_or_default();
        match recorded.and_then(|it| it.downcast_ref::<Ownership>()) {
            Some(ownership) if grants.allow(&ownership.need) => Ok(()),
            _ => Err(unauthorized("getMore", request)),
        }
    }
}

/// The databases and collections that a client may list.
pub(crate) struct Visible {
    /// The client's privileges; `None` without `--auth`, when everything is visible.
    grants: Option<Arc<Grants>>,
}

impl Visible {
    pub(crate) fn to(subject: Subject<'_>) -> Result<Visible, Failure> {
        Ok(Visible {
            grants: match subject.security.is_enforced {
                true => Some(subject.grants()?.unwrap_or_default()),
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

/// The `Unauthorized` error (code 13), with MongoDB's message.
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

/// Derives the internal session id from the client's session id `given` and the user's name.
pub(crate) fn session_of(login: &Login, given: &[u8]) -> Option<[u8; 16]> {
    let digest = Sha256::new()
        .chain_update(given)
        .chain_update(login.name.database.as_bytes())
        .chain_update([0])
        .chain_update(login.name.user.as_bytes())
        .finalize();
    digest[..16].try_into().ok()
}
