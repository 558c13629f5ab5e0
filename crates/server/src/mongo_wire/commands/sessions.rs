//! `endSessions`, `refreshSessions`, `startSession`, and `killSessions` with its variants. Ending a
//! session aborts its open transaction and closes its cursors. The session's record in the state
//! machine remains until the session times out.

use std::hash::{BuildHasher, RandomState};

use bson::raw::{RawBsonRef, RawDocument};
use database::{transactions, values};
use document::raw::DocumentWriter;
use sha2::{Digest, Sha256};

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::limits::SESSION_TIMEOUT_MINUTES;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::server::Server;
use crate::request::{Request, Type, unknown_field};
use crate::security::actions;
use crate::security::actions::Actions;
use crate::security::privileges::Target;
use crate::security::{Login, Needs, Ownership, session_of};

pub(super) static END: Command = Command {
    in_api_1: true,
    ..Command::new("endSessions", "end sessions", Needs::Login, close)
};

pub(super) static KILL: Command = Command {
    types: &[("killSessions", Type::Array)],
    ..Command::lenient(
        "killSessions",
        "kill sessions and their cursors",
        Needs::Login,
        kill,
    )
};

pub(super) static KILL_ALL: Command = Command {
    types: &[("killAllSessions", Type::Array)],
    ..Command::lenient(
        "killAllSessions",
        "kill all sessions",
        Needs::Cluster(actions!("killAnySession")),
        close_all,
    )
};

pub(super) static KILL_ALL_BY_PATTERN: Command = Command {
    types: &[("killAllSessionsByPattern", Type::Array)],
    ..Command::lenient(
        "killAllSessionsByPattern",
        "kill sessions that match a pattern",
        Needs::Cluster(actions!("killAnySession")),
        close_by_pattern,
    )
};

pub(super) static REFRESH: Command = Command {
    in_api_1: true,
    ..Command::new(
        "refreshSessions",
        "keep sessions alive",
        Needs::Login,
        refresh,
    )
};

pub(super) static START: Command =
    Command::lenient("startSession", "start a session", Needs::Login, start);

fn close<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        for session in values::documents(invocation.request.name, invocation.request.target)? {
            if let Some(RawBsonRef::Binary(id)) = session.get("id")? {
                let own = invocation.subject().own_session(id.bytes);
                end(invocation.server, own.as_ref().map_or(id.bytes, |own| own));
            }
        }
        Ok(DocumentWriter::new().into())
    })
}

/// Kills the listed sessions of the caller, or all of the caller's sessions if the list is empty.
/// With the `killAnySession` privilege, the list may also name other users' sessions.
fn kill<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let sessions = values::documents(request.name, request.target)?;
        for session in &sessions {
            check_fields(request, session, &["id", "uid", "txnNumber", "txnUUID"])?;
            let id = session.get("id")?.filter(|id| !values::is_absent(*id));
            Type::Uuid.check("id", id.ok_or_else(|| request.missing("id"))?)?;
        }
        let mut patterns = Vec::new();
        if sessions.is_empty() {
            patterns.push(Pattern::User(uid_of(invocation.session.login().as_deref())));
        } else if invocation
            .subject()
            .may(Target::Cluster, Actions::of(&["killAnySession"]))?
        {
            for session in sessions {
                patterns.push(Pattern::of_lsid(request, session)?);
            }
        }
        end_matching(invocation.server, &patterns);
        close(invocation).await
    })
}

fn end(server: &Server, session: &[u8]) {
    transactions::end_session(&server.database, session);
    server.database.cursors().close_session(session);
}

fn close_all<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    close_listed(invocation, Pattern::of_user)
}

fn close_by_pattern<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    close_listed(invocation, Pattern::parse)
}

/// Ends the sessions that match the listed patterns, or all sessions if the list is empty. Nothing
/// is closed if an element is invalid.
fn close_listed<'a>(
    invocation: &'a Invocation<'a>,
    parse: fn(&Request<'_>, &RawDocument) -> Result<Pattern, Failure>,
) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let mut patterns = Vec::new();
        for element in values::documents(request.name, request.target)? {
            patterns.push(parse(request, element)?);
        }
        if patterns.is_empty() {
            patterns.push(Pattern::All);
        }
        end_matching(invocation.server, &patterns);
        Ok(DocumentWriter::new().into())
    })
}

fn end_matching(server: &Server, patterns: &[Pattern]) {
    if patterns.is_empty() {
        return;
    }
    let matches = |session: &[u8], owner: Option<&Login>| {
        let owner_uid = uid_of(owner);
        patterns.iter().any(|pattern| match pattern {
            Pattern::All => true,
            Pattern::User(uid) => *uid == owner_uid,
            Pattern::Session(_, Some(uid)) if *uid != owner_uid => false,
            Pattern::Session(id, uid) => {
                let internal = uid.and(owner).and_then(|owner| session_of(owner, id));
                id == session || internal.is_some_and(|internal| internal == session)
            }
        })
    };
    for transaction in server.database.transactions().open() {
        if matches(&transaction.session, Login::of(transaction.owner.as_ref())) {
            transactions::abort_quietly(&server.database, &transaction);
        }
    }
    server
        .database
        .cursors()
        .close_sessions(|session, owner| matches(session, Ownership::user(owner)));
}

/// How MongoDB identifies the user of a session: the SHA-256 of `user@db`, or of an empty string.
pub(super) type Uid = [u8; 32];

pub(super) fn uid_of(login: Option<&Login>) -> Uid {
    Sha256::digest(
        login
            .map(|login| login.name.to_string())
            .unwrap_or_default(),
    )
    .into()
}

/// A selection of sessions.
enum Pattern {
    All,
    User(Uid),
    /// One session, by the internal id that `currentOp` shows. With a `Uid`, the session must
    /// belong to that user, and the id that the user's client chose matches too.
    Session(Vec<u8>, Option<Uid>),
}

impl Pattern {
    /// Parses `{user, db}`.
    fn of_user(request: &Request<'_>, name: &RawDocument) -> Result<Pattern, Failure> {
        check_fields(request, name, &["user", "db"])?;
        let text = |field| -> Result<&str, Failure> {
            let value = name.get(field)?.ok_or_else(|| request.missing(field))?;
            Ok(values::string(field, value)?)
        };
        let name = format!("{}@{}", text("user")?, text("db")?);
        Ok(Pattern::User(Sha256::digest(name).into()))
    }

    /// Parses `{id}` or `{id, uid}`.
    fn of_lsid(request: &Request<'_>, lsid: &RawDocument) -> Result<Pattern, Failure> {
        match lsid.get("id")? {
            Some(RawBsonRef::Binary(id)) => Ok(Pattern::Session(id.bytes.to_vec(), uid_in(lsid)?)),
            Some(_) => Err(Failure::new(
                Code::TypeMismatch,
                "a session id must be a UUID",
            )),
            None => Err(request.missing("id")),
        }
    }

    /// Parses `{}`, `{uid}` or `{lsid}`.
    fn parse(request: &Request<'_>, pattern: &RawDocument) -> Result<Pattern, Failure> {
        if pattern.get("users")?.or(pattern.get("roles")?).is_some() {
            return Err(Failure::not_supported(
                "impersonation ('users' or 'roles' in a session pattern)",
            ));
        }
        check_fields(request, pattern, &["lsid", "uid"])?;
        match pattern.get("lsid")? {
            Some(lsid) => Pattern::of_lsid(request, values::document("lsid", lsid)?),
            None => Ok(uid_in(pattern)?.map_or(Pattern::All, Pattern::User)),
        }
    }
}

fn check_fields(
    request: &Request<'_>,
    document: &RawDocument,
    known: &[&str],
) -> Result<(), Failure> {
    for element in document {
        let name = element?.0.as_str();
        if !known.contains(&name) {
            return Err(unknown_field(request.name, name));
        }
    }
    Ok(())
}

fn uid_in(document: &RawDocument) -> Result<Option<Uid>, Failure> {
    let Some(value) = document.get("uid")? else {
        return Ok(None);
    };
    match value.as_binary().and_then(|it| it.bytes.try_into().ok()) {
        Some(uid) => Ok(Some(uid)),
        None => Err(Failure::new(
            Code::UnsupportedFormat,
            "'uid' must be binary data of 32 bytes",
        )),
    }
}

fn refresh<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async { Ok(DocumentWriter::new().into()) })
}

fn start<'a>(_: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async {
        let mut id = [0; 16];
        for half in id.chunks_exact_mut(8) {
            half.copy_from_slice(&RandomState::new().hash_one(0).to_le_bytes());
        }
        id[6] = (id[6] & 0x0f) | 0x40; // version 4
        id[8] = (id[8] & 0x3f) | 0x80; // the RFC's variant
        let mut fields = DocumentWriter::new();
        fields.open_document("id");
        fields.uuid("id", &id);
        fields.close();
        fields.i32("timeoutMinutes", SESSION_TIMEOUT_MINUTES);
        Ok(fields.into())
    })
}
