//! Dumps databases in the format that MongoDB's tools read, from this server or from MongoDB.
//!
//! All documents are read from one snapshot on one member; a cursor that stays open pins that
//! snapshot. After an interruption, any member that still has the snapshot can continue.
//!
//! If the source has no snapshot, everything is read twice. The second read begins after the first
//! has ended, so if they are equal, the dump shows the state between them. This does not detect a
//! write that another write has undone.

mod catalog;
mod copy;
mod listings;
mod oplog;
mod options;
mod output;
mod series_changes;
mod snapshot;
mod staging;

use std::collections::BTreeSet;

use client::ReadMode;

use crate::member::Member;
use crate::{Connect, TransferError};
use copy::Dump;
pub use options::DumpOptions;
use output::Output;
use snapshot::{Reader, Server};

/// The permissions that a dump may have, since it can hold password hashes.
const MODE_LIMIT: u32 = 0o700;

/// The result of a dump.
#[derive(Debug, Default)]
pub struct Dumped {
    /// Collections and views written.
    pub collections: usize,
    /// Documents written.
    pub documents: u64,
    /// The uncompressed size of the documents.
    pub bytes: u64,
    /// The address of the member that was read.
    pub address: String,
    /// Whether the dump went to standard output or another pipe.
    pub used_stdout: bool,
    /// The namespaces that differed in a second read; `None` if there was no second read.
    pub changed: Option<BTreeSet<String>>,
}

/// Writes a dump. `warn` receives one line for each part that was skipped, or that is not from one
/// snapshot.
pub fn run(
    args: &DumpOptions,
    connect: Connect<'_>,
    warn: &dyn Fn(&str),
) -> Result<Dumped, TransferError> {
    let preference = args.read_preference.as_ref();
    let access = connect()?;
    let mut member = Member::choose(&access, preference, ReadMode::SecondaryPreferred)?;
    let server = Server::ask(&mut member)?;
    // Unlike our followers, MongoDB's secondaries can lack acknowledged writes.
    if server.is_foreign {
        member = Member::choose(&access, preference, ReadMode::PrimaryPreferred)?;
    }
    member.with_restarts(warn, |member, is_stream| {
        attempt(member, &server, args, is_stream, warn)
    })
}

fn attempt(
    member: &mut Member,
    server: &Server,
    args: &DumpOptions,
    is_stream: &mut bool,
    warn: &dyn Fn(&str),
) -> Result<Dumped, TransferError> {
    let oplog_start = if args.oplog && server.is_foreign {
        member.with_retries(oplog::Start::now)?
    } else {
        Err("this server's oplog is not captured".to_owned())
    };
    let has_oplog = oplog_start.is_ok();
    let oplog_start = |need: &str| {
        oplog_start.clone().map_err(|reason| {
            TransferError::Failed(format!(
                "{need}, and --oplog cannot read an oplog: {reason}"
            ))
        })
    };
    let (collections, reader) =
        member.with_retries(|it| Reader::begin(it, server, args, has_oplog, warn))?;
    let mut dumped = Dumped {
        collections: collections.len(),
        address: member.address().to_owned(),
        ..Dumped::default()
    };
    if collections.is_empty() && !writes_empty_dump(args, warn)? {
        return Ok(dumped);
    }
    let has_documents = collections.iter().any(|it| it.source.is_some());
    let why_no_snapshot = || reader.why_no_snapshot().filter(|_| has_documents);
    let early_reason = why_no_snapshot();
    match early_reason {
        Some(reason) if args.oplog => drop(oplog_start(reason)?),
        Some(reason) => warn_of_writers(reason, args, warn),
        None => {}
    }

    let described = catalog::with_next_numbers(member, &collections, warn)?;
    let mut output = Output::create(args, &described, &server.version)?;
    *is_stream = output.is_stream();
    dumped.used_stdout = *is_stream;
    if *is_stream {
        member.wait_if_hung()?;
    }
    let may_compare = args.compares() && (server.is_foreign || early_reason.is_some());
    let dump = Dump::new(member, &collections, &reader, args, may_compare);
    let amount = dump
        .copy(member, &output)
        .map_err(|error| match (error, why_no_snapshot()) {
            (TransferError::Interrupted(cause), Some(reason)) if *is_stream => {
                TransferError::Interrupted(format!("{cause}, and {reason}; dump to a file instead"))
            }
            (error, _) => error,
        })?;
    (dumped.bytes, dumped.documents) = (amount.bytes, amount.documents);
    reader.dropped().iter().for_each(|warning| warn(warning));

    let exceptions = reader.exceptions();
    if args.oplog && !matches!(output, Output::Standard) {
        let place = output.begin_oplog()?;
        if let Some(need) = why_no_snapshot().or(exceptions.first().map(String::as_str)) {
            reader.check_replayable()?;
            oplog_start(need)?
                .not_after(reader.time())
                .copy(member, &collections, |batch| output.documents(place, batch))?;
            if !args.mongo_tool {
                warn(&format!("{need}; restore the dump with --oplogReplay"));
            }
        }
        output.end(place)?;
    } else if let Some(reason) = why_no_snapshot() {
        if early_reason.is_none() {
            warn_of_writers(reason, args, warn);
        }
        if let Some(changed) = dump.compare(member)? {
            let (now, _) = member.with_retries(|it| catalog::read(it, args))?;
            let redefined = listings::differences(&collections, &now).into_iter();
            dumped.changed = Some(redefined.map(|(name, _)| name).chain(changed).collect());
        }
    } else {
        exceptions.iter().for_each(|warning| warn(warning));
    }
    output.finish()?;
    Ok(dumped)
}

/// Handles a selection that matches nothing, and returns whether there is output nevertheless.
fn writes_empty_dump(args: &DumpOptions, warn: &dyn Fn(&str)) -> Result<bool, TransferError> {
    if args.mongo_tool {
        warn("no collection matches the selection");
        Ok(args.archive.is_some() || args.oplog)
    } else if let Some(only) = &args.collection {
        Err(TransferError::Failed(format!(
            "collection {only} does not exist in the database"
        )))
    } else {
        warn("no collection matches the selection, so the dump is empty");
        Ok(true)
    }
}

fn warn_of_writers(reason: &str, args: &DumpOptions, warn: &dyn Fn(&str)) {
    let check = if args.compares() {
        "a second read checks that"
    } else {
        "that is not checked"
    };
    // mongodump promises no consistency, and its `--quiet` is silent.
    if !(args.mongo_tool && args.quiet) {
        warn(&format!(
            "{reason}, so the dump is consistent only if all writers are stopped; {check}"
        ));
    }
}
