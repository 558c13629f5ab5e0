//! The name of a collection.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The collections of users and roles. Created implicitly by the first write, never by `create`.
const ACCESS_COLLECTIONS: [(&str, &str); 2] =
    [("admin", "system.users"), ("admin", "system.roles")];

/// The collection of cluster-wide settings.
const SETTINGS: (&str, &str) = ("config", "settings");

/// The collection of a database's stored JavaScript functions. This server never runs them.
pub const SCRIPTS_COLLECTION: &str = "system.js";

/// The copies of the users that an upgrade from MongoDB 2.4 leaves in `admin`.
pub const OLD_USERS_COLLECTION: &str = "system.backup_users";
const NEW_USERS_COLLECTION: &str = "system.new_users";

/// The databases that MongoDB reserves for its own state.
pub const INTERNAL_DATABASES: [&str; 3] = ["admin", "config", "local"];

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

    /// Whether this is a database's `system.js`.
    pub fn holds_scripts(&self) -> bool {
        self.collection == SCRIPTS_COLLECTION
    }

    /// Whether this is a `system.` collection that clients create and fill, and that `mongodump`
    /// includes. It is stored like any other, and has no meaning to this server.
    pub fn is_client_system_collection(&self) -> bool {
        let collection = self.collection.as_str();
        self.holds_scripts()
            || self.database == "admin"
                && [OLD_USERS_COLLECTION, NEW_USERS_COLLECTION].contains(&collection)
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
#[derive(Debug, Clone, Copy)]
pub struct Hashes {
    collection: u64,
    place: u64,
}

impl Hashes {
    /// The hashes of this collection.
    pub fn of(namespace: &Namespace) -> Hashes {
        let mut hasher = DefaultHasher::new();
        namespace.hash(&mut hasher);
        let collection = hasher.finish();
        let place = xxh3_64_with_seed(b"*", collection);
        Hashes { collection, place }
    }

    /// The hash that stands for the collection's definition (its name and options).
    pub(crate) fn collection(&self) -> u64 {
        self.collection
    }

    /// The hash that stands for all documents of the collection.
    #[inline]
    pub fn place(&self) -> u64 {
        self.place
    }

    /// The hash of the document with this [`crate::IdKey`].
    #[inline]
    pub fn document(&self, id: &[u8]) -> u64 {
        xxh3_64_with_seed(id, self.place)
    }
}
