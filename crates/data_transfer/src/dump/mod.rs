//! Dumps databases in the format that MongoDB's tools read, for migration to MongoDB or another
//! cluster.
//!
//! All documents are read from one snapshot on one member; a cursor that stays open pins that
//! snapshot. The catalog is read before and after the snapshot is taken, and this is repeated until
//! both reads agree. After an interruption, any member that still has the snapshot can continue.

mod catalog;
mod options;
mod output;
mod staging;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bson::raw::cstr;
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use client::{ClientError, ReadMode};

use crate::dump_format::{OF_DATABASE, ROLES, USERS, VERSION};
use crate::member::{Member, Results, documents};
use crate::progress::TransferProgress;
use crate::{Connect, TransferError};
use catalog::{Collection, Source};
pub use options::DumpOptions;
use output::{Origin, Output};

/// The limit on attempts to take a snapshot while the catalog keeps changing.
const ATTEMPTS_MAX: usize = 20;
/// The permissions that a dump may have, since it can hold password hashes.
const MODE_LIMIT: u32 = 0o700;
const INVALID_PIPELINE_OPERATOR: i32 = 168;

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
}

/// Writes a consistent dump. `warn` receives one line for each part that was skipped.
pub fn run(
    args: &DumpOptions,
    connect: Connect<'_>,
    warn: &dyn Fn(&str),
) -> Result<Dumped, TransferError> {
    let preference = args.read_preference.as_ref();
    let member = Member::choose(&connect()?, preference, ReadMode::SecondaryPreferred)?;
    member.with_restarts(warn, |member, is_stream| {
        attempt(member, args, is_stream, warn)
    })
}

fn attempt(
    member: &mut Member,
    args: &DumpOptions,
    is_stream: &mut bool,
    warn: &dyn Fn(&str),
) -> Result<Dumped, TransferError> {
    let about = member.with_retries(|it| it.run("admin", rawdoc! { "buildInfo": 1 }))?;
    let (collections, time) = member.with_retries(|it| consistent_snapshot(it, args, warn))?;
    let address = member.address().to_owned();
    if collections.is_empty() && args.mongo_tool {
        warn("no collection matches the selection");
        if args.archive.is_none() && !args.oplog {
            return Ok(Dumped {
                address,
                ..Dumped::default()
            });
        }
    } else if let Some(only) = args.collection.as_ref().filter(|_| collections.is_empty()) {
        return Err(TransferError::Failed(format!(
            "collection {only} does not exist in the database"
        )));
    } else if collections.is_empty() {
        warn("no collection matches the selection, so the dump is empty");
    }
    let origin = Origin {
        server_version: about.get_str("version").unwrap_or_default().to_owned(),
    };
    let output = Output::create(args, &collections, &origin)?;
    *is_stream = output.is_stream();
    if *is_stream {
        member.wait_if_hung()?;
    }
    let dump = Dump::new(member, &collections, time, output, args.quiet);
    let copied = dump.copy(member, usize::from(args.parallel_collections));
    dump.progress.finish();
    copied?;
    let (bytes, documents) = (dump.bytes.into_inner(), dump.documents.into_inner());
    dump.output.finish()?;
    Ok(Dumped {
        collections: collections.len(),
        documents,
        bytes,
        address,
        used_stdout: *is_stream,
    })
}

/// Returns the selected collections, and the time of a snapshot whose catalog matches them.
fn consistent_snapshot(
    member: &mut Member,
    args: &DumpOptions,
    warn: &dyn Fn(&str),
) -> Result<(Vec<Collection>, Option<Timestamp>), TransferError> {
    let (mut before, _) = catalog::read(member, args)?;
    for _ in 0..ATTEMPTS_MAX {
        let time = pin_snapshot(member, &before, None)?;
        let (after, warnings) = catalog::read(member, args)?;
        if before == after {
            warnings.iter().for_each(|warning| warn(warning));
            return Ok((after, time));
        }
        before = after;
    }
    Err(TransferError::Failed(
        "cannot take a consistent snapshot because collections or indexes keep being \
         created, modified or dropped; retry later, or exclude them with --exclude-collection"
            .to_owned(),
    ))
}

/// Pins the snapshot at `time`, or the current one, with a cursor that stays open until `member` is
/// dropped. Returns its time; `None` if there is no collection to read.
fn pin_snapshot(
    member: &mut Member,
    collections: &[Collection],
    time: Option<Timestamp>,
) -> Result<Option<Timestamp>, TransferError> {
    let Some(source) = collections.iter().find_map(|it| it.source.as_ref()) else {
        return Ok(None);
    };
    let mut command = find(source, time);
    command.append(cstr!("batchSize"), 0);
    Ok(open(member, source, &command)?.time)
}

fn find(source: &Source, time: Option<Timestamp>) -> RawDocumentBuf {
    let mut concern = rawdoc! { "level": "snapshot" };
    if let Some(time) = time {
        concern.append(cstr!("atClusterTime"), time);
    }
    rawdoc! { "find": &*source.collection, "readConcern": concern }
}

/// Opens a cursor without a timeout, except on MongoDB's views and time series, which reject that.
fn open(
    member: &mut Member,
    source: &Source,
    find: &RawDocumentBuf,
) -> Result<Results, TransferError> {
    let mut lasting = find.clone();
    lasting.append(cstr!("noCursorTimeout"), true);
    match member.open(&source.database, lasting) {
        Err(TransferError::Client(ClientError::Command {
            code: INVALID_PIPELINE_OPERATOR,
            ..
        })) => member.open(&source.database, find.clone()),
        opened => opened,
    }
}

/// A dump in progress.
struct Dump<'a> {
    collections: &'a [Collection],
    /// Indexes into `collections`. The largest collections come first, because they take longest.
    order: Vec<usize>,
    time: Option<Timestamp>,
    output: Output,
    progress: TransferProgress,
    bytes: AtomicU64,
    documents: AtomicU64,
}

impl<'a> Dump<'a> {
    fn new(
        member: &mut Member,
        collections: &'a [Collection],
        time: Option<Timestamp>,
        output: Output,
        quiet: bool,
    ) -> Dump<'a> {
        let sizes: Vec<u64> = collections
            .iter()
            .map(|it| {
                it.source
                    .as_ref()
                    .map_or(0, |source| catalog::bytes(member, source))
            })
            .collect();
        let mut order: Vec<usize> = (0..collections.len()).collect();
        order.sort_by_key(|place| std::cmp::Reverse(sizes[*place]));
        Dump {
            collections,
            order,
            time,
            output,
            progress: TransferProgress::new(Some(sizes.iter().sum()), quiet).logged(quiet),
            bytes: AtomicU64::new(0),
            documents: AtomicU64::new(0),
        }
    }

    /// Copies all collections, up to `jobs` of them in parallel.
    fn copy(&self, origin: &mut Member, jobs: usize) -> Result<(), TransferError> {
        // Users, roles and the auth schema version are written first, because mongorestore looks
        // for them only at the start of an archive.
        let (first, rest): (Vec<usize>, Vec<usize>) = self.order.iter().partition(|place| {
            let name = &self.collections[**place].name;
            [USERS, ROLES, VERSION].contains(&name.strip_prefix(OF_DATABASE).unwrap_or(name))
        });
        for place in first {
            self.copy_one(origin, place)?;
        }
        let next = AtomicUsize::new(0);
        let has_failed = AtomicBool::new(false);
        let work = |mut member: Member| {
            while !has_failed.load(Ordering::Relaxed)
                && let Some(place) = rest.get(next.fetch_add(1, Ordering::Relaxed))
            {
                self.copy_one(&mut member, *place)?;
            }
            Ok(())
        };
        let work = &|member| {
            let done: Result<(), TransferError> = work(member);
            has_failed.fetch_or(done.is_err(), Ordering::Relaxed);
            done
        };
        std::thread::scope(|scope| {
            let jobs = jobs.min(self.collections.len().max(1));
            let members = (0..jobs).map(|_| origin.sibling());
            let threads: Vec<_> = members.map(|it| scope.spawn(move || work(it))).collect();
            let mut outcome = Ok(());
            for thread in threads {
                let done = thread.join();
                let done = done.unwrap_or_else(|_| {
                    Err(TransferError::Failed("a worker thread panicked".to_owned()))
                });
                outcome = outcome.and(done);
            }
            outcome
        })
    }

    fn copy_one(&self, member: &mut Member, place: usize) -> Result<(), TransferError> {
        let collection = &self.collections[place];
        if let Some(source) = &collection.source {
            let broke_off = |error: TransferError| match error {
                TransferError::Client(error) => TransferError::Failed(format!(
                    "{}.{}: the dump was interrupted and its output discarded; run it again: \
                     {error}",
                    collection.database, collection.name
                )),
                other => other,
            };
            self.copy_documents(member, place, source)
                .map_err(broke_off)?;
        }
        match (&self.output, &collection.source) {
            // A view has no documents file.
            (Output::Folder(_), None) => Ok(()),
            (output, _) => output.end(place),
        }
    }

    fn copy_documents(
        &self,
        member: &mut Member,
        place: usize,
        source: &Source,
    ) -> Result<(), TransferError> {
        let mut command = find(source, self.time);
        if let Some(filter) = &source.filter {
            command.append(cstr!("filter"), filter.clone());
        }
        // Another member must keep the snapshot for the remaining collections.
        let pin = |it: &mut Member| pin_snapshot(it, self.collections, self.time).map(drop);
        let mut is_retry = false;
        let results = member.with_retries(|member| {
            if std::mem::replace(&mut is_retry, true) {
                pin(member)?;
            }
            open(member, source, &command)
        })?;
        member.drain(results, pin, |batch| {
            self.output.documents(place, batch)?;
            let (length, count) = (batch.len() as u64, documents(batch).count() as u64);
            let total = self.bytes.fetch_add(length, Ordering::Relaxed) + length;
            let documents = self.documents.fetch_add(count, Ordering::Relaxed) + count;
            self.progress.at(total, documents);
            Ok(())
        })
    }
}
