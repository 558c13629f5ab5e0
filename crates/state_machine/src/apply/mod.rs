//! Applies one command: reads as of the previous log index through an overlay of the command's own
//! writes, and returns one batch, one reply and the new catalog, if it changed. The cost is bounded
//! by the command's contents and limits, never by the size of a collection.
//!
//! Every command, however malformed, yields a reply; only local storage can fail.
//!
//! A command is applied under the *edition* (`document::Edition`) of its format. An edition is a
//! fixed set of rules, so old log entries always replay the same way.

mod array_paths;
mod budget;
mod capped;
mod ceilings;
mod commit;
mod commit_events;
mod commit_parts;
mod compare_data;
mod ddl;
mod differences;
mod documents;
mod entry_run;
mod expire;
mod index_build;
mod index_keys;
mod legacy;
mod level_checks;
mod measurements;
mod overlay;
mod prepared_keys;
mod reclaim;
mod results;
mod search_indexes;
mod sequences;
mod series_entries;
mod sessions;
mod shadow_entries;
mod single_key;
mod sorted_build;
mod uniqueness;
mod validation_warning;
mod write_buffer;

use std::collections::BTreeMap;
use std::sync::Arc;

use document::Edition;
use storage_engine::{SortedEntries, StorageFault};

use crate::catalog::{Catalog, CountsChange};
use crate::changes::ChangeRecord;
use crate::command::Command;
use crate::error::CommandError;
use crate::keyspace::DroppedSpace;
use crate::reply::Reply;

pub(crate) use ceilings::KeyCeilings;
pub(crate) use commit_parts::join as join_commit_parts;
pub use compare_data::{ComparisonScope, plan_comparison};
pub(crate) use differences::{Differences, KnownDifferences};
pub use documents::{check_size, id_of};
pub(crate) use reclaim::pending as reclaim_pending;
pub use sequences::{encode_next, read_next};
pub use sessions::RecordedStatements;
pub use sessions::SessionCache;
pub use sessions::is_statement_recorded;
pub use validation_warning::ValidationWarning;

pub(crate) use overlay::AppliedEntries;
pub use overlay::Base;
use overlay::Overlay;

/// Calls a step until it returns false, on the calling thread and concurrently on any others.
/// Returns once all calls have finished.
pub type Workers = fn(&(dyn Fn() -> bool + Sync));

/// [`Workers`] without another thread.
pub fn on_this_thread(step: &(dyn Fn() -> bool + Sync)) {
    while step() {}
}

/// All effects of one command.
pub struct Effect {
    /// The answer to the client.
    pub reply: Reply,
    pub(crate) validation_warning: Option<ValidationWarning>,
    /// The keys to write or delete, in key order and without duplicates.
    pub batch: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The index entries of a build step. If there are any, `batch` has none.
    pub built: SortedEntries,
    pub(crate) catalog: Option<Catalog>,
    pub(crate) counts: BTreeMap<u32, CountsChange>,
    pub(crate) reclaim_pending: Option<bool>,
    /// The key ranges of dropped collections, indexes and write journals, each to be deleted as a
    /// whole. No command accesses them after their drop.
    pub(crate) reclaimed: Vec<DroppedSpace>,
    pub(crate) changes: ChangeRecord,
}

/// Why evaluation of a statement ends early.
#[derive(Debug)]
enum Stop {
    /// A deterministic error, which becomes part of the reply.
    Refused(CommandError),
    /// The leader evaluated the entry on a different state. All of its writes are discarded.
    Outdated,
    /// A local storage fault; this member must stop.
    Fault(StorageFault),
}

impl<E: Into<CommandError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Stop::Refused(error.into())
    }
}

/// Turns a storage fault into a [`Stop`]; `?` alone would be ambiguous with command errors.
trait OrFault<T> {
    fn or_fault(self) -> Result<T, Stop>;
}

impl<T> OrFault<T> for Result<T, StorageFault> {
    fn or_fault(self) -> Result<T, Stop> {
        self.map_err(Stop::Fault)
    }
}

/// Evaluates `command` at `position` (log index and term), under the rules of `edition`. The caller
/// writes the batch and publishes.
pub(crate) fn run(
    base: &dyn Base,
    catalog: &Arc<Catalog>,
    sessions: &mut SessionCache,
    position: (u64, u64),
    edition: Edition,
    format_level: u32,
    command: Command,
) -> Result<Effect, StorageFault> {
    let mut overlay = Overlay::new(base, catalog.clone(), position, edition);
    overlay.changes = ChangeRecord::new(edition);
    overlay.format_level = format_level;
    run_in(overlay, base, catalog, sessions, command)
}

/// Like `run`, but adds to the caller's change record, as a statement of a transaction does.
pub fn run_on(
    base: &dyn Base,
    catalog: &Arc<Catalog>,
    sessions: &mut SessionCache,
    position: (u64, u64),
    edition: Edition,
    command: Command,
    changes: ChangeRecord,
) -> Result<Effect, StorageFault> {
    let mut overlay = Overlay::new(base, catalog.clone(), position, edition);
    overlay.changes = changes;
    overlay.is_transaction_view = true;
    run_in(overlay, base, catalog, sessions, command)
}

/// Runs `command` in a new overlay of `base` and `catalog`.
fn run_in(
    mut overlay: Overlay<'_>,
    base: &dyn Base,
    catalog: &Arc<Catalog>,
    sessions: &mut SessionCache,
    command: Command,
) -> Result<Effect, StorageFault> {
    let (position, edition) = (overlay.position, overlay.edition);
    let outcome = evaluate(&mut overlay, sessions, command);
    match outcome {
        Ok(reply) => {
            series_entries::finish(&mut overlay)?;
            legacy::record_writes(&mut overlay)?;
            Ok(overlay.finish(reply))
        }
        Err(Stop::Refused(error)) => {
            // Discard all writes of a rejected command.
            let untouched = Overlay::new(base, catalog.clone(), position, edition);
            Ok(untouched.finish(Reply::Failed(error)))
        }
        Err(Stop::Outdated) => {
            let untouched = Overlay::new(base, catalog.clone(), position, edition);
            Ok(untouched.finish(Reply::Results(Default::default())))
        }
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

fn evaluate(
    overlay: &mut Overlay<'_>,
    sessions: &mut SessionCache,
    command: Command,
) -> Result<Reply, Stop> {
    command.check_expectations(overlay.catalog())?;
    let reply = match command {
        Command::Results(entry) => {
            return results::run(overlay, sessions, entry).map(Reply::Results);
        }
        Command::Write(write) => return legacy::run(overlay, sessions, write).map(Reply::Write),
        Command::CreateCollection { namespace, options } => {
            ddl::create_collection(overlay, namespace, options)?
        }
        Command::ModifyCollection {
            namespace,
            changes,
            index,
        } => ddl::modify_collection(overlay, &namespace, &changes, index)?,
        Command::DropCollection { namespace } => ddl::drop_collection(overlay, &namespace)?,
        Command::DropDatabase { database } => ddl::drop_database(overlay, &database),
        Command::RenameCollection {
            from,
            to,
            drop_target,
        } => ddl::rename_collection(overlay, &from, to, drop_target)?,
        Command::PublishCollection {
            from, to, replaces, ..
        } => ddl::publish_collection(overlay, &from, &to, replaces.is_some())?,
        Command::ChangeSearchIndexes {
            namespace,
            now_ms,
            change,
        } => search_indexes::change(overlay, &namespace, now_ms, change)?,
        Command::StartIndexBuild { namespace, specs } => {
            index_build::start(overlay, &namespace, &specs)?
        }
        Command::AbortIndexBuild { index_id } => index_build::abort(overlay, index_id)?,
        Command::CreateIndexes { namespace, specs } => {
            ddl::create_indexes(overlay, &namespace, &specs)?
        }
        Command::DropIndexes { namespace, indexes } => {
            ddl::drop_indexes(overlay, &namespace, &indexes)?
        }
        Command::IndexBuildChunk { index_id, limit } => {
            return index_build::chunk(overlay, index_id, limit);
        }
        Command::IndexBuildFinish { index_id } => index_build::finish(overlay, index_id)?,
        Command::ExpireSessions {
            last_used_before_ms,
            after,
            limit,
        } => return sessions::expire(overlay, sessions, last_used_before_ms, &after, limit),
        // Nothing to do here: the state machine advances the cluster time for every entry.
        Command::SetClock { .. } => return Ok(Reply::ClockSet),
        Command::ScanForArrays { collection_id } => {
            return array_paths::scan(overlay, collection_id).map(|()| Reply::ArraysScanned);
        }
        Command::CompareData { from, last } => {
            return compare_data::run(overlay, &from, last.as_deref()).map(Reply::DataCompared);
        }
        Command::ExpireMeasurements {
            collection_id,
            now_ms,
            from,
        } => return expire::measurements(overlay, collection_id, now_ms, &from),
        Command::Reclaim { limit } => return reclaim::run(overlay, limit),
        Command::ExpireDocuments {
            index_id,
            now_ms,
            entries,
        } => return expire::run(overlay, index_id, now_ms, &entries),
        Command::CommitTransaction(commit) => return commit::run(overlay, sessions, commit),
        Command::CommitPart { position, bytes } => {
            return commit_parts::store(overlay, position, bytes);
        }
        // The state machine has replaced this command with its commit, unless parts are missing.
        Command::CommitParts(joined) => {
            return Err(CommandError::TransactionLost(joined.txn_number).into());
        }
        Command::DrawNumbers {
            namespace,
            least,
            count,
        } => {
            return sequences::draw_numbers(overlay, &namespace, least, count);
        }
    };
    Ok(Reply::Catalog(reply))
}
