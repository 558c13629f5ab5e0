//! Changes of collections and indexes.
//!
//! An index is registered, then built in bounded commands between which writes continue. The
//! leader's housekeeping takes build steps too, so that a build outlives its client. A step whose
//! index is gone, because the build met a duplicate key, learns why by requesting the index again.

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::order;
use state_machine::limits::{INDEX_BUILD_CHUNK_MAX, SORTED_BUILD_CHUNK_MAX};
use state_machine::{
    CatalogReply, Command, CommandError, IndexBuildProgress, IndexEntry, Namespace, Reply,
    Snapshot, describe_document,
};

use crate::write_path::{propose, propose_for, unexpected};
use crate::{Database, Error, ErrorKind, OperationContext};

/// How often the indexes are asked for again when a step finds its index gone.
const ATTEMPTS_MAX: u32 = 10;

/// The result of [`create_indexes`].
#[derive(Debug, Clone, Copy)]
pub struct IndexesCreated {
    /// Whether the collection was created for them.
    pub created_collection: bool,
    /// The number of indexes that the collection had.
    pub before: u32,
    /// The number that it has now.
    pub after: u32,
}

/// Applies a command that changes the catalog, in the operation's transaction if it has one.
pub async fn change(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<CatalogReply, Error> {
    catalog_reply(propose_for(context, command).await?)
}

/// Returns once every index is ready. `specs` come from [`state_machine::check_index_specs`].
pub async fn create_indexes(
    context: &OperationContext<'_>,
    namespace: Namespace,
    specs: Vec<RawDocumentBuf>,
) -> Result<IndexesCreated, Error> {
    let command = Command::CreateIndexes { namespace, specs };
    let (mut first, mut attempts) = (None, 0);
    loop {
        let reply = change(context, &command).await?;
        let CatalogReply::IndexesCreated {
            created_collection,
            indexes_before,
            indexes_after,
            building,
        } = reply
        else {
            return Err(unexpected(&Reply::Catalog(reply)));
        };
        let (created_collection, before) =
            *first.get_or_insert((created_collection, indexes_before));
        let mut gone = None;
        for index_id in building {
            match build(context.database, index_id).await {
                Err(failure)
                    if matches!(
                        failure.kind(),
                        ErrorKind::Command(CommandError::IndexNotFound { .. })
                    ) =>
                {
                    gone = Some(failure)
                }
                built => built?,
            }
            context.write.note_proposed();
        }
        attempts += 1;
        match gone {
            None => {
                return Ok(IndexesCreated {
                    created_collection,
                    before,
                    after: indexes_after,
                });
            }
            Some(failure) if attempts >= ATTEMPTS_MAX => return Err(failure),
            Some(_) => {}
        }
    }
}

pub(crate) async fn build(database: &Database, index_id: u32) -> Result<(), Error> {
    let applied_index = || database.node.reader().applied_index();
    let mut limit = INDEX_BUILD_CHUNK_MAX;
    let mut step = Command::IndexBuildChunk { index_id, limit };
    loop {
        let before = applied_index();
        match catalog_reply(propose(database, &step).await?)? {
            CatalogReply::IndexBuild(IndexBuildProgress::More) => {
                limit = next_step_limit(limit, applied_index().saturating_sub(before + 1));
                step = Command::IndexBuildChunk { index_id, limit };
            }
            CatalogReply::IndexBuild(IndexBuildProgress::Complete) => {
                step = Command::IndexBuildFinish { index_id }
            }
            CatalogReply::IndexBuild(IndexBuildProgress::Ready) => return Ok(()),
            other => return Err(unexpected(&Reply::Catalog(other))),
        }
    }
}

/// The documents of the next build step, after one beside which `other_entries` were applied. Large
/// steps are cheaper per document, but writes wait for them. A single other entry may be
/// housekeeping's.
fn next_step_limit(limit: u32, other_entries: u64) -> u32 {
    match other_entries {
        0 => (limit * 2).min(SORTED_BUILD_CHUNK_MAX),
        1 => (limit / 2).max(INDEX_BUILD_CHUNK_MAX),
        _ => INDEX_BUILD_CHUNK_MAX,
    }
}

pub(crate) fn catalog_reply(reply: Reply) -> Result<CatalogReply, Error> {
    match reply {
        Reply::Catalog(reply) => Ok(reply),
        Reply::Failed(error) => Err(error.into()),
        other => Err(unexpected(&other)),
    }
}

/// The name of the index of this key; `None` if there is none. Where several have it, only a name
/// tells which is meant.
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
            describe_document(key),
            describe_document(&first.spec),
            describe_document(&second.spec)
        ))
        .into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_steps_grow_only_while_nothing_else_is_written() {
        let alone = (0..10).fold(INDEX_BUILD_CHUNK_MAX, |limit, _| next_step_limit(limit, 0));
        assert_eq!(alone, SORTED_BUILD_CHUNK_MAX);
        assert_eq!(next_step_limit(alone, 1), alone / 2);
        assert_eq!(next_step_limit(alone, 2), INDEX_BUILD_CHUNK_MAX);
        assert_eq!(
            next_step_limit(INDEX_BUILD_CHUNK_MAX, 1),
            INDEX_BUILD_CHUNK_MAX
        );
    }
}
