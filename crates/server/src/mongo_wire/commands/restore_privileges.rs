//! The exceptions that let the role `restore` replace a collection atomically: it may rename a
//! staging collection, and ask whether there is room for one.
//!
//! Both are limited to users who may grant any role, and so could give themselves these privileges.

use requests::RESTORE_FIELD;
use state_machine::Namespace;

use crate::failure::Failure;
use crate::request::Request;
use crate::security::{Need, actions};

/// The privileges to rename the staging collection `from`.
pub(super) fn to_publish(from: &Namespace, to: &Namespace) -> Need {
    let load = actions!(
        "createCollection",
        "createIndex",
        "dropCollection",
        "insert"
    );
    Need::all([
        of_restore(),
        Need::collection(from, load),
        Need::collection(to, load),
    ])
}

/// The privileges of a statistics command. They are MongoDB's, `usual`, unless a restore asks.
pub(super) fn for_statistics(request: &Request<'_>, usual: Need) -> Result<Need, Failure> {
    Ok(request
        .field(RESTORE_FIELD)?
        .map_or(usual, |_| of_restore()))
}

fn of_restore() -> Need {
    Need::any_database(actions!("grantRole"))
}
