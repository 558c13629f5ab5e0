//! Authentication and authorization. Users and roles are replicated documents in MongoDB's format,
//! in `admin.system.users` and `admin.system.roles`.
//!
//! This module never interprets a command's arguments. A command whose privileges depend on them
//! returns a [`Need`] from the same parse that it then executes (`commands::Prepared`). Any other
//! command has a row in [`needs`], or is denied. Every command and cursor batch is checked against
//! the user's current roles, so revocation is immediate. Without `--auth` nothing is checked.
//!
//! Cursors record their owner. Session ids are scoped to the user instead ([`own_session`]), which
//! also isolates transactions and retryable writes.

pub(crate) mod actions;
pub(crate) mod audit;
mod authorization;
mod builtin_roles;
pub(crate) mod login;
pub(crate) mod needs;
pub(crate) mod privileges;
pub(crate) mod roles;
mod scram;
pub(crate) mod store;
pub(crate) mod users;

pub(crate) use actions::action_set as actions;
pub(crate) use authorization::{
    CachedGrants, Clearance, Ownership, Visible, audit_outcome, authorize, authorize_parsed,
    grants, is_owner, may, own_session, session_of, unauthorized,
};
pub(crate) use login::{Login, LoginState, Logins};
pub(crate) use privileges::Need;

/// Where users and roles stand.
pub(crate) const DATABASE: &str = "admin";
pub(crate) const USERS: &str = "system.users";
pub(crate) const ROLES: &str = "system.roles";
