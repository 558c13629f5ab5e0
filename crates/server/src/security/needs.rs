//! The privileges that a command must declare in its registry entry.

use state_machine::Namespace;

use super::actions;
use super::actions::Actions;
use super::{DATABASE, Need, USERS};
use crate::request::Request;

/// The authentication and privileges that a command requires of its client.
pub(crate) enum Needs {
    /// The command is allowed without authentication.
    Nothing,
    /// Only authentication. The command itself checks ownership of the objects that it accesses.
    Login,
    /// Actions on the collection that the command names.
    Collection(Actions),
    /// Actions on the command's database.
    Database(Actions),
    Cluster(Actions),
    /// Like `Cluster`, but a local client needs no authentication until the first user exists.
    ClusterOrNoUsers(Actions),
    /// Actions on several resources.
    Several(fn() -> Need),
    /// Authentication, and then the privileges that the command derives from its parsed arguments.
    Parsed,
    /// Like `Parsed`, but a local client may create the cluster's first user unauthenticated.
    ParsedOrFirstUser,
}

impl Needs {
    pub(crate) fn is_parsed(&self) -> bool {
        matches!(self, Needs::Parsed | Needs::ParsedOrFirstUser)
    }
}

/// Requires `actions` on the collection that the request names, or on its database if it names no
/// collection.
pub(crate) fn on_collection(request: &Request<'_>, actions: Actions) -> Need {
    match request.collection() {
        Ok(name) => Need::collection(&Namespace::new(request.database, name), actions),
        Err(_) => Need::database(request.database, actions),
    }
}

/// The privileges for taking a backup, which contains every database and the users' credentials.
pub(crate) fn backup() -> Need {
    Need::all([
        Need::cluster(actions!("appendOplogNote")),
        Need::any_database(actions!("find")),
        Need::read(&Namespace::new(DATABASE, USERS)),
    ])
}
