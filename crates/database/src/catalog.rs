//! Catalog changes: DDL on collections and indexes.

use bson::raw::RawDocument;
use document::{display, order};
use state_machine::{
    CatalogReply, Command, FEATURE_LEVEL_CASE_FIRST, IndexEntry, Namespace, Reply, Snapshot,
};

use crate::proposals::unexpected;
use crate::write_path::propose_for;
use crate::{Error, ErrorKind, OperationContext};

/// Applies a command that changes the catalog, in the operation's transaction if it has one.
pub async fn change(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<CatalogReply, Error> {
    catalog_reply(propose_for(context, command).await?)
}

pub(crate) fn catalog_reply(reply: Reply) -> Result<CatalogReply, Error> {
    match reply {
        Reply::Catalog(reply) => Ok(reply),
        Reply::Failed(error) => Err(error.into()),
        other => Err(unexpected(&other)),
    }
}

/// Returns the name of the index with this key pattern, if there is one. Fails if several indexes
/// have the pattern.
pub fn index_name_by_key(
    key: &RawDocument,
    snapshot: &Snapshot,
    namespace: &Namespace,
) -> Result<Option<String>, Error> {
    let Some(collection) = snapshot.collection(namespace) else {
        return Ok(None);
    };
    let has_key = |index: &&IndexEntry| order::compare_documents(&index.key, key).is_eq();
    let indexes = collection.indexes.iter().map(|index| &**index);
    let found: Vec<&IndexEntry> = indexes.filter(has_key).collect();
    match found[..] {
        [] => Ok(None),
        [index] => Ok(Some(index.name.clone())),
        [first, second, ..] => Err(ErrorKind::AmbiguousIndex(format!(
            "{} indexes found for key: {}, identify by name instead. Conflicting indexes: {}, {}",
            found.len(),
            display::document(key),
            display::document(&first.spec),
            display::document(&second.spec)
        ))
        .into()),
    }
}

/// Whether a new collection, view or index must not spell out its locale's default `caseFirst`. The
/// order is the same, but a member of an earlier release would take it for another collation than
/// `given`: it would not use the index, and would reject a repeated `create` or `createIndexes`.
pub fn stores_collation_as_given(given: &RawDocument, feature_level: u32) -> bool {
    feature_level < FEATURE_LEVEL_CASE_FIRST
        && given.get_str("caseFirst").is_err()
        && document::collation::respelled(given).is_some_and(|it| it.get_str("caseFirst").is_ok())
}
