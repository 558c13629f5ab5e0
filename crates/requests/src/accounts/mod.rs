//! Users, roles and privileges, and their documents in MongoDB's format.

pub mod actions;
mod builtin_roles;
pub mod privileges;
pub mod restrictions;
pub mod roles;
pub mod scram;
pub mod users;

pub use crate::action_set as actions;

/// The database that stores users and roles.
pub const DATABASE: &str = "admin";
/// The collection of users.
pub const USERS: &str = "system.users";
/// The collection of user-defined roles.
pub const ROLES: &str = "system.roles";
/// The profiler's records, in every database.
pub const PROFILE: &str = "system.profile";
/// The replica set configuration, in `local`.
pub const CONFIGURATION: &str = "system.replset";
/// The schema and compatibility versions, in `admin`.
pub const VERSION: &str = "system.version";
