//! `cstoreBackup`, `cstoreBackupNext`, `cstoreBackupEnd`: export the state as of one log index, in
//! chunks that the client pulls. Any member serves them, and the backup contains every write that
//! was acknowledged before it began.

use database::containment::blocking;
use database::{values, wall_ms};
use document::raw::DocumentWriter;
use node::hex;
use sha2::{Digest, Sha256};
use state_machine::{Export, Snapshot};

use super::{Command, CommandFuture};
use crate::failure::Failure;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::security::{Needs, needs};

pub(super) static BEGIN: Command = Command {
    admin_only: true,
    ..Command::new(
        "cstoreBackup",
        "start a full backup",
        Needs::Several(needs::backup),
        begin,
    )
};

pub(super) static NEXT: Command = Command {
    admin_only: true,
    ..Command::new(
        "cstoreBackupNext",
        "read the next chunks of a backup",
        Needs::Several(needs::backup),
        next,
    )
};

pub(super) static END: Command = Command {
    admin_only: true,
    ..Command::new(
        "cstoreBackupEnd",
        "abort a backup",
        Needs::Several(needs::backup),
        end,
    )
};

fn begin<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        read_point::confirm(&server.database, true, None).await?;
        // Only a backup in a repository needs the digest below, which may be worth a wait. The
        // option is in the command's value, which earlier releases ignore; they reject new fields.
        let options = invocation.request.target.as_document();
        if options.is_some_and(|it| it.get_bool("awaitLastEntry").unwrap_or(false)) {
            let database = server.database.clone();
            let wait = move || database.await_last_entry();
            blocking(&server.database, "the start of a backup", wait).await?;
        }
        let snapshot = server.database.local_snapshot();
        // Read after the snapshot, so that the backup contains no entry from after its time.
        let taken_ms = wall_ms();
        let (documents, bytes) = size(&snapshot);
        let export = Export::without_members(snapshot).ok_or_else(|| {
            Failure::new(
                crate::failure::Code::InternalError,
                "the latest snapshot has no log position",
            )
        })?;
        let (index, term) = (export.applied().index, export.applied().term);
        // A restore uses this digest of the last log entry to check that the shipped WAL continues
        // this backup.
        let database = server.database.clone();
        let digest = move || database.log_entry(index).map(Sha256::digest);
        let digest = blocking(&server.database, "the start of a backup", digest).await?;
        let id = server.database.backups().begin(
            export,
            invocation.session.id,
            &server.diagnostics.notices,
        )?;
        let mut fields = DocumentWriter::new();
        fields.i64("backup", id);
        fields.string("cluster_id", &hex(&server.database.status().cluster_id));
        // A backup that includes the replica set name has a format that earlier releases cannot
        // restore. Omit the name while the cluster is held at their feature level, so that it can
        // still be downgraded.
        if server.database.feature_level() >= node::FEATURE_LEVEL_BACKUP_SET_NAME {
            fields.string("replica_set", &server.settings.replica_set);
        }
        fields.i64("feature_level", server.database.feature_level().into());
        fields.i64("index", number(index));
        fields.i64("term", number(term));
        if let Some(digest) = digest {
            fields.binary("last_entry_sha256", &digest);
        }
        fields.date("taken", taken_ms);
        fields.i64("documents", number(documents));
        fields.i64("bytes", number(bytes));
        Ok(fields.into())
    })
}

/// The approximate number of documents and bytes to back up.
fn size(snapshot: &Snapshot) -> (u64, u64) {
    let collections = snapshot.catalog().collections();
    let counts = collections.filter_map(|collection| snapshot.counts(&collection.namespace));
    counts.fold((0, 0), |(documents, bytes), counts| {
        (documents + counts.documents, bytes + counts.bytes)
    })
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn next<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let id = values::integer(request.name, request.target)?;
        let server = invocation.server;
        let chunks = server
            .database
            .backups()
            .next(id, invocation.session.id)
            .await?;
        let mut fields = DocumentWriter::new();
        fields.open_array("chunks");
        for chunk in &chunks {
            fields.push_binary(chunk);
        }
        fields.close();
        Ok(fields.into())
    })
}

fn end<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let id = values::integer(request.name, request.target)?;
        let mut fields = DocumentWriter::new();
        fields.bool("ended", invocation.server.database.backups().end(id));
        Ok(fields.into())
    })
}
