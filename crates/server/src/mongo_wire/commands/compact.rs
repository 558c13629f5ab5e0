//! `compact`: runs a full compaction on this member, which drops obsolete versions. All collections
//! share the SSTables, so all are compacted, whichever collection the command names.

use std::sync::Arc;
use std::time::Duration;

use database::Caller;
use database::fsync_lock::flush;
use database::values;
use document::raw::DocumentWriter;
use node::Part;
use state_machine::{CommandError, Namespace};
use tokio::time::sleep;

use super::count::write_count;
use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::member_collections::is_oplog;
use crate::mongo_wire::replica_set::is_standalone;
use crate::mongo_wire::server::Server;
use crate::request::{Fields, Request, Type};
use crate::security::{Needs, actions};

/// The polling interval while the compaction runs.
const POLL_PERIOD: Duration = Duration::from_millis(50);
const ESTIMATE_POLL_PERIOD: Duration = Duration::from_millis(2);
const ESTIMATE_POLLS_MAX: u32 = 1_000;
/// MongoDB's default of `freeSpaceTargetMB`, which applies to a standalone server without `force`.
const STANDALONE_TARGET_BYTES: u64 = 20 << 20;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["force", "dryRun", "freeSpaceTargetMB"],
        refused: &[],
    }),
    types: &[("force", Type::Bool), ("dryRun", Type::Bool)],
    ..Command::new(
        "compact",
        "compact this member's SSTables",
        Needs::Collection(actions!("compact")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        let namespace = Namespace::new(request.database, request.collection()?);
        let force = request.boolean("force")?;
        let only_estimate = request.boolean("dryRun")?;
        let mut free_space_target_bytes = free_space_target_bytes(request)?;
        if is_standalone(server) && !force {
            // Maintenance scripts compact every collection in turn, which must not rewrite all data
            // each time.
            free_space_target_bytes.get_or_insert(STANDALONE_TARGET_BYTES);
        } else if server.database.view().is_primary() && !force {
            return Err(Failure::new(
                Code::IllegalOperation,
                "compact slows down other operations and this member is the primary: run it on a \
                 secondary, or pass force: true",
            ));
        }
        if is_oplog(&namespace.database, &namespace.collection) {
            // There is nothing to free: the change history, which backs the oplog, releases its
            // space as soon as it is resized.
            let mut fields = DocumentWriter::new();
            let name = if only_estimate {
                "estimatedBytesFreed"
            } else {
                "bytesFreed"
            };
            write_count(&mut fields, name, 0);
            return Ok(fields.into());
        }
        check_collection(server, &namespace)?;
        // Flush first, because compaction sees only deletions that have reached the SSTables.
        flush(&server.database).await?;
        let mut fields = DocumentWriter::new();
        let estimate = if only_estimate || free_space_target_bytes.is_some() {
            estimated_bytes_freed(server).await
        } else {
            0
        };
        if only_estimate {
            write_count(&mut fields, "estimatedBytesFreed", estimate);
            return Ok(fields.into());
        }
        let before = server.database.node().metrics().engine.disk_bytes;
        if free_space_target_bytes.is_none_or(|least| estimate >= least) {
            compact(invocation).await?;
        }
        let after = server.database.node().metrics().engine.disk_bytes;
        write_count(&mut fields, "bytesFreed", before.saturating_sub(after));
        Ok(fields.into())
    })
}

/// Requests a full compaction and waits for it.
async fn compact(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let server = invocation.server;
    let asked = Arc::downgrade(server.database.node().reader().engine());
    let wanted = server.database.node().request_full_compaction();
    let flushed = server.database.node().metrics().engine.durable_version;
    let mut has_said = false;
    loop {
        let engine = server.database.node().metrics().engine;
        // A snapshot transfer replaces the storage engine. The new engine has not received this
        // request and counts its compactions from zero, so the wait would never end.
        if !asked.ptr_eq(&Arc::downgrade(server.database.node().reader().engine())) {
            return Err(Failure::new(
                Code::Interrupted,
                "compact was interrupted: a snapshot from the leader replaced this member's data",
            ));
        }
        if engine.full_compactions >= wanted {
            return Ok(());
        }
        if invocation.session.operation.is_killed() {
            return Err(Failure::interrupted());
        }
        // The engine starts the compaction only once no version older than the request is
        // readable. Under a low write rate, old versions stay readable after their last reader is
        // gone, so release them explicitly.
        let reader = server.database.node().reader();
        let is_held_up = || Some(reader.readable_since().1) < flushed;
        if is_held_up() {
            reader.release_old_versions();
        }
        if is_held_up() && !has_said {
            let sentence = "compact is blocked by a cursor, transaction or backup that reads an older snapshot";
            server.diagnostics.notices.say(Part::Storage, sentence);
            has_said = true;
        }
        sleep(POLL_PERIOD).await;
    }
}

/// `freeSpaceTargetMB` in bytes: the compaction is skipped if it would free less.
fn free_space_target_bytes(request: &Request<'_>) -> Result<Option<u64>, Failure> {
    let Some(value) = request.field("freeSpaceTargetMB")? else {
        return Ok(None);
    };
    Ok(Some(
        values::positive("freeSpaceTargetMB", value)?.saturating_mul(1 << 20),
    ))
}

fn check_collection(server: &Server, namespace: &Namespace) -> Result<(), Failure> {
    let snapshot = server.database.local_snapshot();
    let namespace = namespace.clone();
    match snapshot.collection(&namespace) {
        None => Err(CommandError::NamespaceNotFound { namespace }.into()),
        Some(collection) if collection.is_view() => {
            Err(CommandError::NotOnView { namespace }.into())
        }
        Some(_) => Ok(()),
    }
}

/// The bytes that a full compaction would free. The engine samples new SSTables in the background, so
/// this waits briefly for it.
async fn estimated_bytes_freed(server: &Server) -> u64 {
    let engine = || server.database.node().metrics().engine;
    let durable = engine().durable_version;
    for _ in 0..ESTIMATE_POLLS_MAX {
        if engine().estimated_version >= durable {
            break;
        }
        sleep(ESTIMATE_POLL_PERIOD).await;
    }
    engine().space.obsolete_bytes()
}
