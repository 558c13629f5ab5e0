//! The audit log: one JSON line for each login, authorization failure, and change of users, roles
//! or members. Records names, addresses and outcomes, but never a password or a full command.

use std::sync::Arc;

use bson::{Bson, Document, doc};
use database::wall_ms;
use node::{Notice, Notices, Part, Severity};

use super::identity::Identity;
use crate::program_log::LogFile;

/// The destinations of audit events.
pub(crate) struct AuditLog {
    file: Option<Arc<LogFile>>,
    notices: Notices,
}

/// An audited event.
pub(crate) struct Event {
    kind: &'static str,
    about: Document,
    failure: Option<String>,
}

impl Event {
    pub(crate) fn login(user: &str, failure: Option<&str>) -> Event {
        Event {
            kind: "login",
            about: doc! { "user": user },
            failure: failure.map(str::to_owned),
        }
    }

    /// A command was denied for lack of privileges.
    pub(crate) fn refusal(command: &str, namespace: &str) -> Event {
        Event {
            kind: "refusal",
            about: doc! { "command": command, "ns": namespace },
            failure: Some("not authorized".to_owned()),
        }
    }

    /// A successful or failed change of users, roles or members.
    pub(crate) fn change(command: &str, what: &str, failure: Option<String>) -> Event {
        Event {
            kind: "change",
            about: doc! { "command": command, "what": what },
            failure,
        }
    }
}

impl AuditLog {
    /// Without a `file`, events only reach the server log.
    pub(crate) fn new(file: Option<Arc<LogFile>>, notices: Notices) -> AuditLog {
        AuditLog { file, notices }
    }

    /// Records an event. It also appears in the server log if the access component's level is
    /// `debug`.
    pub(crate) fn note(&self, identity: &Identity, event: &Event) {
        let outcome = event.failure.as_deref().unwrap_or("done");
        let sentence = format!("{} by {}: {outcome}", event.kind, identity.peer);
        let notice = Notice::new(Severity::Debug, Part::Access, sentence);
        self.notices.tell(&notice);
        let Some(file) = &self.file else {
            return;
        };
        let login = identity.login();
        let mut line = doc! {
            "t": bson::DateTime::from_millis(wall_ms()),
            "event": event.kind,
            "remote": identity.peer.to_string(),
            "as": login.map_or(Bson::Null, |login| login.name.to_string().into()),
            "ok": event.failure.is_none(),
        };
        line.extend(event.about.clone());
        if let Some(failure) = &event.failure {
            line.insert("why", failure.as_str());
        }
        let line = Bson::Document(line).into_relaxed_extjson().to_string();
        if let Err(error) = file.write_line(&line) {
            self.notices.warn(
                Part::Access,
                format!("cannot write to the audit log: {error}"),
            );
        }
    }
}
