//! The name of a collection.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The collections of users and roles. Created implicitly by the first write, never by `create`.
const ACCESS_COLLECTIONS: [(&str, &str); 2] =
    [("admin", "system.users"), ("admin", "system.roles")];

/// The collection of cluster-wide settings.
const SETTINGS: (&str, &str) = ("config", "settings");

/// A database and a collection in it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespace {
    /// The database.
    pub database: String,
    /// The collection.
    pub collection: String,
}

impl Namespace {
    /// Creates a namespace without validating the names; see
    /// [`crate::catalog::validate_namespace`].
    pub fn new(database: impl Into<String>, collection: impl Into<String>) -> Self {
        Namespace {
            database: database.into(),
            collection: collection.into(),
        }
    }

    /// The collection of cluster-wide settings.
    pub fn settings() -> Namespace {
        Namespace::new(SETTINGS.0, SETTINGS.1)
    }

    /// Whether this is the collection of cluster-wide settings.
    pub fn is_about_settings(&self) -> bool {
        self.collection == SETTINGS.1 && self.database == SETTINGS.0
    }

    /// Whether it holds users or roles.
    pub fn is_about_access(&self) -> bool {
        let (database, collection) = (self.database.as_str(), self.collection.as_str());
        ACCESS_COLLECTIONS.contains(&(database, collection))
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.database, self.collection)
    }
}

/// Computes the hashes that identify a collection and its documents in locks and latches.
pub(crate) struct Hashes(DefaultHasher);

impl Hashes {
    pub(crate) fn of(namespace: &Namespace) -> Hashes {
        let mut hasher = DefaultHasher::new();
        namespace.hash(&mut hasher);
        Hashes(hasher)
    }

    /// The hash that stands for the collection's definition (its name and options).
    pub(crate) fn collection(&self) -> u64 {
        self.0.finish()
    }

    /// The hash that stands for all documents of the collection.
    pub(crate) fn place(&self) -> u64 {
        let mut hasher = self.0.clone();
        hasher.write_u8(b'*');
        hasher.finish()
    }

    /// The hash of the document with this [`crate::IdKey`].
    pub(crate) fn document(&self, id: &[u8]) -> u64 {
        let mut hasher = self.0.clone();
        hasher.write(id);
        hasher.finish()
    }
}
