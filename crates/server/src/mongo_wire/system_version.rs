//! `admin.system.version`: the feature compatibility version and, once there are users or roles,
//! the version of their schema, which MongoDB's tools check before they restore users.
//!
//! The collection is generated when it is read, and is read-only. A compatibility version that a
//! client has set is stored in `config.settings`.

use bson::raw::RawBsonRef;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use state_machine::{Namespace, Snapshot};

use crate::failure::Failure;
use crate::security::{DATABASE, ROLES, USERS, VERSION};

pub(crate) const NAME: &str = VERSION;
/// MongoDB's `authSchema` version for users with SCRAM credentials.
pub(crate) const SCHEMA: i32 = 5;
/// The `_id` of the feature compatibility version, here and in `config.settings`.
pub(crate) const COMPATIBILITY_ID: &str = "featureCompatibilityVersion";

/// The feature compatibility versions that MongoDB 8.0 can be set to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompatibilityVersion {
    Previous,
    Latest,
}

impl CompatibilityVersion {
    /// The version stored in `snapshot`; the latest unless another was set.
    pub(crate) fn of(snapshot: &Snapshot) -> Result<Self, Failure> {
        let Some(settings) = snapshot.collection(&Namespace::settings()) else {
            return Ok(Self::Latest);
        };
        let Some(stored) = snapshot.get(settings.id, RawBsonRef::String(COMPATIBILITY_ID))? else {
            return Ok(Self::Latest);
        };
        let name = RawDocument::from_bytes(&stored)?.get_str("version");
        Ok(name.ok().and_then(Self::named).unwrap_or(Self::Latest))
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [Self::Previous, Self::Latest];
        all.into_iter().find(|version| version.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Previous => "7.0",
            Self::Latest => "8.0",
        }
    }
}

/// Whether the namespace is `admin.system.version`.
pub(crate) fn matches_namespace(database: &str, collection: &str) -> bool {
    database == DATABASE && collection == NAME
}

/// The collection's contents.
pub(crate) fn documents(snapshot: &Snapshot) -> Result<Vec<RawDocumentBuf>, Failure> {
    let version = CompatibilityVersion::of(snapshot)?.name();
    let mut documents = vec![rawdoc! { "_id": COMPATIBILITY_ID, "version": version }];
    let exists = |name| snapshot.collection(&Namespace::new(DATABASE, name));
    if exists(USERS).or_else(|| exists(ROLES)).is_some() {
        documents.push(rawdoc! { "_id": "authSchema", "currentVersion": SCHEMA });
    }
    Ok(documents)
}

/// The collection's `listCollections` entry.
pub(crate) fn row(name_only: bool) -> RawDocumentBuf {
    match name_only {
        true => rawdoc! { "name": NAME, "type": "collection" },
        false => rawdoc! {
            "name": NAME, "type": "collection", "options": {}, "info": { "readOnly": true }, "idIndex": id_index(),
        },
    }
}

/// The specification of the default `_id` index.
pub(crate) fn id_index() -> RawDocumentBuf {
    rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }
}
