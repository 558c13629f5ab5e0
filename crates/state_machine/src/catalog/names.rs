//! Validation of database and collection names.

use document::Edition;

use super::Namespace;
use crate::CommandError;
use crate::limits::{DATABASE_NAME_BYTES_MAX, NAMESPACE_BYTES_MAX};

/// Whether a collection of this name may be created.
pub fn validate_namespace(namespace: &Namespace) -> Result<(), CommandError> {
    validate_namespace_in(namespace, Edition::CURRENT)
}

/// [`validate_namespace`] under the rules of `edition`, so that an old log entry replays as it was
/// first applied. Apply also checks the feature level of a `system.` collection.
pub(crate) fn validate_namespace_in(
    namespace: &Namespace,
    edition: Edition,
) -> Result<(), CommandError> {
    let reason = database_name_error(&namespace.database, edition)
        .or_else(|| collection_name_error(namespace))
        .or_else(|| {
            let bytes = namespace.database.len() + 1 + namespace.collection.len();
            (bytes > NAMESPACE_BYTES_MAX).then_some("the full name is longer than 255 bytes")
        });
    refuse(namespace.clone(), reason)
}

/// Rejects a system collection as the source or the target of a rename.
pub fn validate_renamed(namespace: &Namespace) -> Result<(), CommandError> {
    if namespace.is_client_system_collection() {
        let name = &namespace.collection;
        let message = format!("renaming {name} collection or renaming to {name} is not allowed");
        return Err(CommandError::IllegalOperation { message });
    }
    Ok(())
}

/// Whether a database of this name may exist.
pub fn validate_database_name(database: &str) -> Result<(), CommandError> {
    let reason = database_name_error(database, Edition::CURRENT);
    refuse(Namespace::new(database, ""), reason)
}

fn refuse(namespace: Namespace, reason: Option<&'static str>) -> Result<(), CommandError> {
    match reason {
        Some(reason) => Err(CommandError::InvalidNamespace { namespace, reason }),
        None => Ok(()),
    }
}

fn database_name_error(database: &str, edition: Edition) -> Option<&'static str> {
    if database.is_empty() {
        Some("database names cannot be empty")
    } else if database.len() > DATABASE_NAME_BYTES_MAX {
        Some("database names are at most 63 bytes long")
    } else if edition >= Edition::Fourth {
        let is_invalid = database.contains(['/', '\\', '.', ' ', '"', '$', '\0']);
        is_invalid.then_some("database names cannot contain any of /\\. \"$ or the null character")
    } else if database.contains([
        '/', '\\', '.', ' ', '"', '$', '*', '<', '>', ':', '|', '?', '\0',
    ]) {
        Some("database names cannot contain any of /\\. \"$*<>:|? or the null character")
    } else {
        None
    }
}

fn collection_name_error(namespace: &Namespace) -> Option<&'static str> {
    let collection = &namespace.collection;
    if collection.is_empty() {
        Some("collection names cannot be empty")
    } else if collection.starts_with('.') || collection.ends_with('.') {
        Some("collection names cannot start or end with '.'")
    } else if collection.contains(['$', '\0']) {
        Some("collection names cannot contain '$' or the null character")
    } else if collection.starts_with("system.") && !namespace.is_client_system_collection() {
        Some("names that start with 'system.' are reserved")
    } else {
        None
    }
}
