//! `fsync` and `fsyncUnlock`. Acknowledged writes are already durable in the WAL; `fsync` also
//! flushes them to SSTables, and its `lock` option keeps the SSTables unchanged until
//! `fsyncUnlock`.

use std::time::Duration;

use database::fsync_lock::flush;
use database::values;
use document::raw::DocumentWriter;
use node::Part;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

/// The default time that the lock waits for writes in progress.
const LOCK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(90);

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["lock", "fsyncLockAcquisitionTimeoutMillis"],
        refused: &[],
    }),
    admin_only: true,
    types: &[("fsyncLockAcquisitionTimeoutMillis", Type::Int)],
    ..Command::new(
        "fsync",
        "flush to disk, and optionally block writes",
        Needs::Cluster(actions!("fsync")),
        run,
    )
};

pub(super) static UNLOCK: Command = Command {
    admin_only: true,
    ..Command::lenient(
        "fsyncUnlock",
        "release an fsync lock",
        Needs::Cluster(actions!("unlock")),
        unlock,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        let patience = match request.field("fsyncLockAcquisitionTimeoutMillis")? {
            Some(value) => {
                let ms = values::integer("fsyncLockAcquisitionTimeoutMillis", value)?;
                Duration::from_millis(u64::try_from(ms).unwrap_or_default())
            }
            None => LOCK_TIMEOUT_DEFAULT,
        };
        let mut fields = DocumentWriter::new();
        if !request.boolean("lock")? {
            flush(&server.database).await?;
            // MongoDB always reports 1.
            fields.i32("numFiles", 1);
            return Ok(fields.into());
        }
        let count = server
            .database
            .fsync_lock()
            .lock(&server.database, patience)
            .await?;
        if count == 1 {
            let text =
                "locked by fsync: client writes on this member are blocked until fsyncUnlock";
            server
                .diagnostics
                .notices
                .say(Part::Storage, text.to_owned());
        }
        fields.string("info", "locked against writes until db.fsyncUnlock()");
        fields.i64("lockCount", count.into());
        Ok(fields.into())
    })
}

fn unlock<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        let Some(left) = server.database.fsync_lock().unlock().await else {
            return Err(Failure::new(
                Code::IllegalOperation,
                "fsyncUnlock called when not locked",
            ));
        };
        if left == 0 {
            server
                .diagnostics
                .notices
                .say(Part::Storage, "unlocked by fsyncUnlock".to_owned());
        }
        let mut fields = DocumentWriter::new();
        fields.string("info", "fsyncUnlock completed");
        fields.i64("lockCount", left.into());
        Ok(fields.into())
    })
}
