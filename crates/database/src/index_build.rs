//! `createIndexes`: starts a build, drives it, and aborts it when the client is interrupted.
//!
//! The indexes are added to the catalog, and then built in steps. Each step is one log entry of
//! bounded work, and other writes continue between steps. The leader's housekeeping proposes steps
//! too, so that a build survives a failover. A request for an index that is already being built
//! waits for that build, and is then retried.
//!
//! From feature level 9 on, apply finishes or drops the indexes of a build together. Below that
//! level each index is a separate build, and the request drops all of its indexes when one fails.

mod reservations;
mod unattended;

pub(crate) use reservations::IndexReservations;
pub(crate) use unattended::BuildRegistry;
pub use unattended::{UnattendedBuild, kill_unattended, unattended};

use bson::RawDocumentBuf;
use state_machine::limits::{INDEX_BUILD_CHUNK_MAX, SORTED_BUILD_CHUNK_MAX};
use state_machine::{
    CatalogReply, Command, CommandError, IndexBuildProgress, IndexSelection, Namespace, Reply,
};

use crate::catalog::{self, catalog_reply};
use crate::proposals::{ended_before, propose, unexpected};
use crate::{Database, Error, ErrorKind, OperationContext};

/// The result of [`create_indexes`]. The counts omit the key of a clustered collection.
#[derive(Debug, Clone, Copy)]
pub struct IndexesCreated {
    /// Whether the collection was created implicitly.
    pub created_collection: bool,
    /// The number of indexes before the request.
    pub before: u32,
    /// The number of indexes after the request.
    pub after: u32,
}

/// Creates indexes, and returns once all of them are ready. After an error none of the new indexes
/// exists, unless this member could no longer write to drop them. `specs` come from
/// [`state_machine::check_index_specs`].
pub async fn create_indexes(
    context: &OperationContext<'_>,
    namespace: Namespace,
    mut specs: Vec<RawDocumentBuf>,
) -> Result<IndexesCreated, Error> {
    let specs: Vec<_> = {
        let catalog = context.database.catalog();
        let level = context.database.feature_level();
        let resolved = |spec: RawDocumentBuf| match spec.get_document("collation") {
            Ok(given) if catalog::stores_collation_as_given(given, level) => Ok(spec),
            _ => catalog.resolve_index_collation(&namespace, spec, level),
        };
        catalog.adopt_partial_filters(&namespace, &mut specs);
        specs.into_iter().map(resolved).collect::<Result<_, _>>()?
    };
    let reservations = &context.database.index_reservations;
    let _reserved = reservations.reserve(context, &namespace, &specs).await?;
    let command = {
        let (namespace, specs) = (namespace.clone(), specs.clone());
        // A transaction indexes only empty collections, which need no build.
        match context.transaction {
            Some(_) => Command::CreateIndexes { namespace, specs },
            None => Command::StartIndexBuild { namespace, specs },
        }
    };
    loop {
        let attendance = context.database.builds.attend();
        let reply = catalog::change(context, &command).await?;
        let CatalogReply::IndexesCreated {
            created_collection,
            indexes_before,
            indexes_after,
            building,
            started,
        } = reply
        else {
            return Err(unexpected(&Reply::Catalog(reply)));
        };
        let _attendance = attendance.started(if started.is_empty() { &[] } else { &building });
        if !started.is_empty() {
            context.write.promise_answer();
            let built = run(context, &started, &building).await;
            context.write.note_proposed();
            match built {
                Err(error) if is_gone(&error) => {
                    explain_loss(context.database, &namespace, &specs, &building)?;
                }
                built => built?,
            }
        } else if !building.is_empty() {
            wait_for_others(context, &building).await?;
            continue;
        }
        return Ok(IndexesCreated {
            created_collection,
            before: indexes_before,
            after: indexes_after,
        });
    }
}

/// Drives the build of an index to completion, ignoring client interruptions. `index_id` may also
/// name a shadow index: the copy in another layout that `collMod` builds to convert an index.
pub(crate) async fn finish(database: &Database, index_id: u32) -> Result<(), Error> {
    while scan(database, index_id, None).await? == IndexBuildProgress::Complete {
        let reply = propose(database, &Command::IndexBuildFinish { index_id }).await?;
        // An insert into a time series can restart the build with entries per measurement.
        let CatalogReply::IndexBuild(IndexBuildProgress::More) = catalog_reply(reply)? else {
            break;
        };
    }
    Ok(())
}

/// Drives the request's own build, and aborts it after an error. `started` lists the indexes that
/// this request added; `building` lists all that it must wait for, including shadow indexes.
async fn run(
    context: &OperationContext<'_>,
    started: &[u32],
    building: &[u32],
) -> Result<(), Error> {
    let database = context.database;
    let finish_all = async || {
        for index_id in building {
            finish(database, *index_id).await?;
        }
        Ok(())
    };
    let built = async {
        for index_id in started {
            scan(database, *index_id, Some(context)).await?;
        }
        finish_all().await
    };
    let error: Error = match built.await {
        Ok(()) => return Ok(()),
        Err(error) => error,
    };
    // After a step-down or shutdown there is nothing to abort: the next leader continues the build.
    if error.is_state_change() {
        return Err(error);
    }
    match abort(database, started).await? {
        Abort::Done => Err(error),
        Abort::TooLate => finish_all().await,
    }
}

/// Proposes steps for other requests' builds until those builds end. A failure of such a build is
/// not reported to this request.
async fn wait_for_others(context: &OperationContext<'_>, building: &[u32]) -> Result<(), Error> {
    for index_id in building {
        let built = async {
            scan(context.database, *index_id, Some(context)).await?;
            finish(context.database, *index_id).await
        };
        match built.await {
            Err(error) if !matches!(error.kind(), ErrorKind::Command(_)) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Proposes steps until all documents are indexed, or the `client` is interrupted.
async fn scan(
    database: &Database,
    index_id: u32,
    client: Option<&OperationContext<'_>>,
) -> Result<IndexBuildProgress, Error> {
    let applied_index = || database.applied_index();
    let now = || database.runtime.now();
    let mut sizer = database.pacer.sizer(now);
    let mut limit = INDEX_BUILD_CHUNK_MAX;
    loop {
        if let Some(ended) = client.and_then(ended_before) {
            // Clears `nothing_written`, because the collection may have been created.
            return Err(ended.into_kind().into());
        }
        if let Some(client) = client {
            report_progress(client, index_id);
        }
        // The core learns this only from its next measurement, which may be a step too late.
        if !database.node.can_abort_builds() {
            let what = "below feature level 9, an index build needs free disk space of over twice \
                        the size of the collection's indexes; free space, or finish the upgrade";
            return Err(ErrorKind::DiskFull(what.to_owned()).into());
        }
        let before = applied_index();
        let step = Command::IndexBuildChunk { index_id, limit };
        sizer.proposed(limit as usize, now);
        match catalog_reply(propose(database, &step).await?)? {
            CatalogReply::IndexBuild(IndexBuildProgress::More) => {
                limit = next_step_limit(limit, applied_index().saturating_sub(before + 1));
                // Steps would otherwise grow until they last as long as the gaps between writes.
                sizer.applied(now);
                if let Some(paced) = sizer.limit().and_then(|size| u32::try_from(size).ok()) {
                    limit = paced.clamp(INDEX_BUILD_CHUNK_MAX, limit);
                }
            }
            CatalogReply::IndexBuild(progress) => return Ok(progress),
            other => return Err(unexpected(&Reply::Catalog(other))),
        }
    }
}

/// Reports the documents that the build has indexed, and those that the collection has now.
fn report_progress(client: &OperationContext<'_>, index_id: u32) {
    let snapshot = client.database.local_snapshot();
    let mut building = snapshot.catalog().building_indexes();
    if let Some((_, collection)) = building.find(|(id, _)| *id == index_id)
        && let Some(index) = collection.index_by_id(index_id)
        && let Some(counts) = snapshot.counts(&collection.namespace)
    {
        let done = index.documents_indexed;
        client.caller.set_progress(done, counts.documents.max(done));
    }
}

pub(crate) enum Abort {
    Done,
    /// The build cannot be aborted: all of its indexes are ready, and other clients may rely on
    /// them.
    TooLate,
}

/// Drops those of the `started` indexes that still exist.
pub(crate) async fn abort(database: &Database, started: &[u32]) -> Result<Abort, Error> {
    loop {
        let catalog = database.catalog();
        let mut owners = started
            .iter()
            .filter_map(|id| catalog.collection_of_index(*id));
        let left = owners.find_map(|collection| {
            let indexes = started.iter().filter_map(|id| collection.index_by_id(*id));
            let indexes: Vec<_> = indexes.collect();
            (!indexes.is_empty()).then_some((collection, indexes))
        });
        let Some((collection, indexes)) = left else {
            return Ok(Abort::Done);
        };
        if indexes.len() == started.len() && indexes.iter().all(|index| index.is_ready()) {
            return Ok(Abort::TooLate);
        }
        let command = match indexes[0].build() {
            Some(index_id) => Command::AbortIndexBuild { index_id },
            None => Command::DropIndexes {
                namespace: collection.namespace.clone(),
                indexes: IndexSelection::Names(indexes.iter().map(|it| it.name.clone()).collect()),
            },
        };
        // The reply can be ignored: the command is rejected only if the catalog has changed
        // meanwhile, and the next iteration reads the catalog again.
        propose(database, &command).await?;
    }
}

fn is_gone(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Command(CommandError::IndexNotFound { .. })
    )
}

/// Determines the result of a request whose indexes were dropped by a log entry that the request
/// did not propose.
fn explain_loss(
    database: &Database,
    namespace: &Namespace,
    specs: &[RawDocumentBuf],
    index_ids: &[u32],
) -> Result<(), Error> {
    let reader = database.node.reader();
    if let Some(error) = index_ids.iter().find_map(|id| reader.build_failure(*id)) {
        return Err(error.into());
    }
    // The request succeeds if equal indexes exist now, as they do after `$out` has replaced the
    // collection.
    match reader.catalog().collection(namespace) {
        Some(now) if specs.iter().all(|spec| now.has_ready_index(spec)) => Ok(()),
        _ => Err(ErrorKind::IndexBuildAborted(namespace.clone()).into()),
    }
}

/// The document limit of the next build step, given that `other_entries` were applied during the
/// last one. Large steps are cheaper per document, but delay writes. A single other entry may come
/// from housekeeping.
fn next_step_limit(limit: u32, other_entries: u64) -> u32 {
    match other_entries {
        0 => (limit * 2).min(SORTED_BUILD_CHUNK_MAX),
        1 => (limit / 2).max(INDEX_BUILD_CHUNK_MAX),
        _ => INDEX_BUILD_CHUNK_MAX,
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
