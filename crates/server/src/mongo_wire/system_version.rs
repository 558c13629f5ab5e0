//! `admin.system.version`: says in which form users and roles are kept, which is MongoDB's. Its tools
//! look there before they restore users from a dump. Made when it is read; it is there as soon as there
//! are users or roles, and nobody can write to it.

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use query_language::filter::Filter;
use state_machine::{Namespace, Snapshot};

use crate::failure::Failure;
use crate::security::{DATABASE, ROLES, USERS, VERSION};

pub(crate) const NAME: &str = VERSION;
/// MongoDB's number for users with SCRAM credentials.
pub(crate) const SCHEMA: i32 = 5;

/// Whether this names it.
pub(crate) fn is_meant(namespace: &Namespace) -> bool {
    namespace.database == DATABASE && namespace.collection == NAME
}

/// Whether there is anything that it is about.
pub(crate) fn exists(snapshot: &Snapshot) -> bool {
    let of = |name| snapshot.collection(&Namespace::new(DATABASE, name));
    of(USERS).or_else(|| of(ROLES)).is_some()
}

/// What a filter finds there.
pub(crate) fn find(
    snapshot: &Snapshot,
    filter: &RawDocument,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let filter = Filter::parse(filter)?;
    let schema = rawdoc! { "_id": "authSchema", "currentVersion": SCHEMA };
    Ok(match exists(snapshot) && filter.matches(&schema) {
        true => vec![schema],
        false => Vec::new(),
    })
}

/// Its row among the collections of `admin`.
pub(crate) fn row(name_only: bool) -> RawDocumentBuf {
    match name_only {
        true => rawdoc! { "name": NAME, "type": "collection" },
        false => rawdoc! {
            "name": NAME, "type": "collection", "options": {}, "info": { "readOnly": true }, "idIndex": id_index(),
        },
    }
}

/// What every collection has.
pub(crate) fn id_index() -> RawDocumentBuf {
    rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }
}
