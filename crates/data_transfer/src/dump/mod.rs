//! Dumps databases in the format that MongoDB's tools read, for migration to MongoDB or another
//! cluster.
//!
//! All documents are read from one snapshot on one member; a cursor that stays open pins that
//! snapshot. The catalog is read before and after the snapshot is taken, and this is repeated until
//! both reads agree.

mod catalog;
mod member;
mod options;
mod output;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bson::raw::cstr;
use bson::{Timestamp, rawdoc};
use client::Access;

use crate::dump_format::{OF_DATABASE, ROLES, USERS, VERSION};
use crate::progress::TransferProgress;
use crate::{Connect, TransferError};
use catalog::{Collection, Source};
use member::Member;
pub use options::DumpOptions;
use output::{Origin, Output};

/// The limit on attempts to take a snapshot while the catalog keeps changing.
const ATTEMPTS_MAX: usize = 20;

/// The snapshot that is dumped.
struct Moment {
    /// The snapshot's cluster time; `None` if there is no collection to read.
    time: Option<Timestamp>,
}

/// The result of a dump.
#[derive(Debug)]
pub struct Dumped {
    /// Collections and views written.
    pub collections: usize,
    /// Documents written.
    pub documents: u64,
    /// The uncompressed size of the documents.
    pub bytes: u64,
    /// The address of the member that was read.
    pub address: String,
    /// Whether the dump went to standard output.
    pub used_stdout: bool,
}

/// Writes a consistent dump. `warn` receives one line for each part that was skipped.
pub fn run(
    args: &DumpOptions,
    connect: Connect<'_>,
    warn: &dyn Fn(&str),
) -> Result<Dumped, TransferError> {
    let access = connect()?;
    let address = Member::choose(&access, args.read_preference)?;
    let mut member = Member::enter(&access, &address)?;
    let (collections, moment) = consistent_snapshot(&mut member, args, warn)?;
    if let Some(only) = &args.collection
        && collections.is_empty()
    {
        return Err(TransferError::Failed(format!(
            "collection {only} does not exist in the database"
        )));
    }
    let about = member.run("admin", rawdoc! { "buildInfo": 1 })?;
    let origin = Origin {
        server_version: about.get_str("version").unwrap_or_default().to_owned(),
    };
    let output = Output::create(args, &collections, &origin)?;
    let dump = Dump::new(
        &access,
        &address,
        &mut member,
        &collections,
        moment.time,
        output,
        args.quiet,
    );
    let copied = dump.copy(usize::from(args.parallel_collections));
    dump.progress.finish();
    copied?;
    let (bytes, documents) = (dump.bytes.into_inner(), dump.documents.into_inner());
    let is_file = matches!(dump.output, Output::Folder(_))
        || args.archive.as_deref().is_some_and(|path| path != "-");
    dump.output.finish()?;
    Ok(Dumped {
        collections: collections.len(),
        documents,
        bytes,
        address,
        used_stdout: !is_file,
    })
}

/// Returns the selected collections, and a snapshot whose catalog matches them.
fn consistent_snapshot(
    member: &mut Member,
    args: &DumpOptions,
    warn: &dyn Fn(&str),
) -> Result<(Vec<Collection>, Moment), TransferError> {
    let (mut before, _) = catalog::read(member, args)?;
    for _ in 0..ATTEMPTS_MAX {
        let moment = pin_snapshot(member, &before)?;
        let (after, warnings) = catalog::read(member, args)?;
        if before == after {
            warnings.iter().for_each(|warning| warn(warning));
            return Ok((after, moment));
        }
        before = after;
    }
    Err(TransferError::Failed(
        "cannot take a consistent snapshot because collections or indexes keep being \
         created, modified or dropped; retry later, or exclude them with --exclude-collection"
            .to_owned(),
    ))
}

/// Pins the current snapshot by opening a cursor on it, which stays open until `member` is dropped.
fn pin_snapshot(member: &mut Member, collections: &[Collection]) -> Result<Moment, TransferError> {
    let Some(source) = collections.iter().find_map(|it| it.source.as_ref()) else {
        return Ok(Moment { time: None });
    };
    let command = rawdoc! {
        "find": &*source.collection,
        "batchSize": 0,
        "noCursorTimeout": true,
        "readConcern": { "level": "snapshot" },
    };
    let (_, first) = member.open(&source.database, command)?;
    Ok(Moment {
        time: first.at_cluster_time(),
    })
}

/// A dump in progress.
struct Dump<'a> {
    access: &'a Access,
    address: &'a str,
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
        access: &'a Access,
        address: &'a str,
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
            access,
            address,
            collections,
            order,
            time,
            output,
            progress: TransferProgress::new(Some(sizes.iter().sum()), quiet),
            bytes: AtomicU64::new(0),
            documents: AtomicU64::new(0),
        }
    }

    /// Copies all collections, up to `jobs` of them in parallel.
    fn copy(&self, jobs: usize) -> Result<(), TransferError> {
        // Users, roles and the auth schema version are written first, because mongorestore looks
        // for them only at the start of an archive.
        let (first, rest): (Vec<usize>, Vec<usize>) = self.order.iter().partition(|place| {
            let name = &self.collections[**place].name;
            [USERS, ROLES, VERSION].contains(&name.strip_prefix(OF_DATABASE).unwrap_or(name))
        });
        for place in first {
            self.copy_one(&mut Member::enter(self.access, self.address)?, place)?;
        }
        let next = AtomicUsize::new(0);
        let has_failed = AtomicBool::new(false);
        let work = || {
            let mut member = Member::enter(self.access, self.address)?;
            while !has_failed.load(Ordering::Relaxed)
                && let Some(place) = rest.get(next.fetch_add(1, Ordering::Relaxed))
            {
                self.copy_one(&mut member, *place)?;
            }
            Ok(())
        };
        let work = || {
            let done: Result<(), TransferError> = work();
            has_failed.fetch_or(done.is_err(), Ordering::Relaxed);
            done
        };
        std::thread::scope(|scope| {
            let jobs = jobs.min(self.collections.len().max(1));
            let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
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
        let mut concern = rawdoc! { "level": "snapshot" };
        if let Some(time) = self.time {
            concern.append(cstr!("atClusterTime"), time);
        }
        let mut command = rawdoc! {
            "find": &*source.collection,
            "noCursorTimeout": true,
            "readConcern": concern,
        };
        if let Some(filter) = &source.filter {
            command.append(cstr!("filter"), filter.clone());
        }
        let (mut cursor, first) = member.open(&source.database, command)?;
        let mut bytes = Vec::new();
        let mut batch = Some(first);
        while let Some(found) = batch {
            bytes.clear();
            let count = found.each(|document| bytes.extend_from_slice(document.as_bytes()))?;
            if count > 0 {
                self.output.documents(place, &bytes)?;
            }
            let length = bytes.len() as u64;
            let total = self.bytes.fetch_add(length, Ordering::Relaxed) + length;
            let documents = self.documents.fetch_add(count, Ordering::Relaxed) + count;
            self.progress.at(total, documents);
            batch = member.more(&mut cursor)?;
        }
        Ok(())
    }
}
