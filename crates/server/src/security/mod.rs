//! Authentication and authorization. Users and roles are replicated documents in MongoDB's format,
//! in `admin.system.users` and `admin.system.roles`.
//!
//! This module never interprets a command's arguments. A command whose privileges depend on them
//! returns a [`Need`] from the same parse that it then executes (`commands::Prepared`). Any other
//! command states its [`Needs`] in its registry entry. Every command and cursor batch is checked
//! against the user's current roles, so revocation is immediate. Without `--auth` nothing is
//! checked.
//!
//! Cursors record their owner. Sessions do not: their ids are scoped to the user instead
//! ([`session_of`]), which also isolates each user's transactions and retryable writes.

pub(crate) mod audit;
mod authorization;
pub(crate) mod failed_logins;
mod identity;
pub(crate) mod login;
pub(crate) mod needs;
pub(crate) mod store;
mod user_roles;

use std::sync::Arc;

use database::Database;

use crate::mechanisms::Mechanisms;
use crate::settings::Settings;

pub(crate) use authorization::{Clearance, Ownership, Visible, session_of, unauthorized};
pub(crate) use identity::{Identity, Login};
pub(crate) use needs::Needs;
pub(crate) use privileges::Need;
pub(crate) use requests::accounts::{
    CONFIGURATION, DATABASE, PROFILE, ROLES, USERS, VERSION, actions, privileges, restrictions,
    roles, users,
};

/// The authentication and authorization state of one member.
pub(crate) struct Security {
    database: Arc<Database>,
    /// Whether the server runs with `--auth`.
    is_enforced: bool,
    has_localhost_exception: bool,
    mechanisms: Mechanisms,
    pub logins: login::Logins,
    audit: audit::AuditLog,
}

impl Security {
    pub(crate) fn new(database: Arc<Database>, settings: &Settings) -> Self {
        Security {
            is_enforced: settings.auth,
            has_localhost_exception: (settings.mongod.as_ref())
                .is_none_or(|it| it.has_localhost_exception),
            mechanisms: settings.mechanisms.clone(),
            logins: login::Logins::new(),
            audit: audit::AuditLog::new(settings.audit_log.clone(), database.notices().clone()),
            database,
        }
    }

    pub(crate) fn subject<'a>(&'a self, identity: &'a Identity) -> Subject<'a> {
        Subject {
            security: self,
            identity,
        }
    }
}

/// The client of one connection, whose requests are checked.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    security: &'a Security,
    identity: &'a Identity,
}
