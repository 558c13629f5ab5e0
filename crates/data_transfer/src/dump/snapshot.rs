//! Decides at which time the documents of a dump are read, by asking the source.
//!
//! A snapshot is preferred. Standalone servers and MongoDB before 5.0 have none. Later versions
//! cannot read every collection from one, and discard it after five minutes even if a cursor is
//! open. A [`Reader`] then reads the current documents, and records that it did.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use bson::raw::cstr;
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use client::ClientError;
use parking_lot::Mutex;

use super::catalog::{self, Collection, Source};
use super::listings::{self, has_renames};
use super::options::DumpOptions;
use crate::TransferError;
use crate::member::{Member, Results, SNAPSHOT_TOO_OLD};

/// How often a snapshot is taken in the hope that the catalog does not change meanwhile.
const EXACT_ATTEMPTS: usize = 20;
/// The limit on attempts while collections are being renamed.
const ATTEMPTS_MAX: usize = 40;
/// How long MongoDB's majority may take to reach the listed state.
const MAJORITY_MS: i32 = 10_000;
const DISCARDED: &str = "the source discarded the snapshot, because the dump took longer than its \
                         minSnapshotHistoryWindowInSeconds";
const UNSETTLED: &str = "collections kept being created or dropped while a snapshot was taken";

/// The server that is dumped.
pub(super) struct Server {
    pub version: String,
    /// Whether it is not a Collection Store server.
    pub is_foreign: bool,
    /// Whether it has discarded a snapshot of this dump, and would do so again.
    has_discarded_snapshot: AtomicBool,
}

/// Opens the cursors of a dump.
pub(super) struct Reader<'a> {
    server: &'a Server,
    /// The snapshot, or the reason why there is none.
    snapshot: Result<Snapshot, String>,
    /// Whether the dump may end with the source's oplog.
    may_copy_oplog: bool,
    /// The namespaces that the source could not read from the snapshot, with its reasons.
    outside: Mutex<BTreeMap<String, String>>,
    /// The namespaces whose listed collections were dropped before they were read.
    dropped: Mutex<BTreeSet<String>>,
    /// What happened to a scratch collection that may lack documents which a replay would need.
    missed_scratch: Mutex<Option<String>>,
}

struct Snapshot {
    time: Timestamp,
    /// The collection whose cursor pins the snapshot.
    anchor: Source,
}

impl Server {
    pub fn ask(member: &mut Member) -> Result<Server, TransferError> {
        let about = member.with_retries(|it| it.run("admin", rawdoc! { "buildInfo": 1 }))?;
        Ok(Server {
            version: about.get_str("version").unwrap_or_default().to_owned(),
            is_foreign: about.get_str("cstoreVersion").is_err(),
            has_discarded_snapshot: AtomicBool::new(false),
        })
    }

    /// Before 7.0, MongoDB resolves even the name of a snapshot read in its current catalog.
    fn keeps_old_names(&self) -> bool {
        let major = self.version.split('.').next().unwrap_or_default();
        major.parse().is_ok_and(|major: u32| major >= 7)
    }

    fn has_discarded_snapshot(&self) -> bool {
        self.has_discarded_snapshot.load(Ordering::Relaxed)
    }
}

impl<'a> Reader<'a> {
    /// Lists the selected collections, and takes a snapshot if the source has them. No server lists
    /// its catalog as of a snapshot, so it is listed before and after.
    pub fn begin(
        member: &mut Member,
        server: &'a Server,
        args: &DumpOptions,
        may_copy_oplog: bool,
        warn: &dyn Fn(&str),
    ) -> Result<(Vec<Collection>, Reader<'a>), TransferError> {
        let (mut collections, mut warnings) = catalog::read(member, args)?;
        let mut attempt = 0;
        let snapshot = loop {
            attempt += 1;
            let snapshot = take(member, server, &collections)?;
            if snapshot.is_err() {
                break snapshot;
            }
            let before = collections;
            (collections, warnings) = catalog::read(member, args)?;
            let may_differ = attempt >= EXACT_ATTEMPTS && !has_renames(&before, &collections);
            if may_differ || before == collections && collections.iter().all(|it| !it.is_unsettled)
            {
                // A replay assumes that the documents are no older than the listing.
                if may_copy_oplog && !listings::has_same_collections(&before, &collections) {
                    break Err(UNSETTLED.to_owned());
                }
                warnings.extend(listings::unite(before, &mut collections));
                break snapshot;
            } else if attempt == ATTEMPTS_MAX {
                return Err(TransferError::Failed(
                    "cannot take a consistent snapshot because collections keep being renamed; \
                     retry later, or exclude them with --exclude-collection"
                        .to_owned(),
                ));
            }
        };
        warnings.iter().for_each(|warning| warn(warning));
        let reader = Reader {
            server,
            snapshot,
            may_copy_oplog,
            outside: Mutex::default(),
            dropped: Mutex::default(),
            missed_scratch: Mutex::default(),
        };
        Ok((collections, reader))
    }

    /// Why the documents are not read from a snapshot, or no longer are.
    pub fn why_no_snapshot(&self) -> Option<&str> {
        match &self.snapshot {
            Ok(_) => self.server.has_discarded_snapshot().then_some(DISCARDED),
            Err(reason) => Some(reason),
        }
    }

    pub fn time(&self) -> Option<Timestamp> {
        Some(self.snapshot.as_ref().ok()?.time)
    }

    /// A warning for each collection that was left out of a snapshot that the others were read from.
    pub fn exceptions(&self) -> Vec<String> {
        let describe = |(name, reason)| {
            format!(
                "{name} was read outside the snapshot, so it may be newer than the rest: {reason}"
            )
        };
        self.outside.lock().iter().map(describe).collect()
    }

    pub fn dropped(&self) -> Vec<String> {
        let describe = |name| format!("{name} was dropped or replaced before the dump read it");
        self.dropped.lock().iter().map(describe).collect()
    }

    /// Fails if an oplog could not be replayed on the documents that were read.
    pub fn check_replayable(&self) -> Result<(), TransferError> {
        let cause = self.missed_scratch.lock().clone();
        cause.map_or(Ok(()), |cause| Err(TransferError::Interrupted(cause)))
    }

    /// Makes another member keep the snapshot for the remaining collections.
    pub fn pin(&self, member: &mut Member) -> Result<(), TransferError> {
        match &self.snapshot {
            Ok(it) if !self.server.is_foreign => {
                open(member, &it.anchor, pinning(&it.anchor, at(Some(it.time)))).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Opens a collection's cursor. A read by name can find no collection or another one, so this
    /// checks that it has found the listed one.
    pub fn open(
        &self,
        member: &mut Member,
        collection: &Collection,
        source: &Source,
    ) -> Result<Results, TransferError> {
        let (results, time) = self.open_by_name(member, source)?;
        if collection.is_scratch() {
            // A replay renames it over the target of its `$out`, so it needs all its documents.
            let may_be_late =
                time.is_none() || results.is_empty() && !self.server.keeps_old_names();
            if self.may_copy_oplog && may_be_late {
                match listings::still_has_name(member, collection) {
                    // A dump that stays within its snapshot needs no replay.
                    Err(TransferError::Interrupted(cause)) if time.is_some() => {
                        *self.missed_scratch.lock() = Some(cause);
                    }
                    checked => drop(checked?),
                }
            }
            return Ok(results);
        }
        let is_ordinary = collection.uuid().is_some()
            && !source.collection.starts_with("system.")
            && !crate::SERVER_DATABASES.contains(&&*source.database);
        if !is_ordinary || time.is_some() && !results.is_empty() {
            return Ok(results);
        }
        // Before 7.0, MongoDB resolves even the name of a snapshot read in its current catalog.
        if (self.server.is_foreign || time.is_none())
            && !listings::still_has_name(member, collection)?
        {
            self.dropped.lock().insert(source.name());
        } else if let Some(time) = time
            && !collection.is_unsettled
            && !existed(member, source, time)?
        {
            // It had this name in both listings, and another one between them.
            let cause = format!("{} was renamed as the snapshot was taken", source.name());
            return Err(TransferError::Interrupted(cause));
        }
        Ok(results)
    }

    /// Reads from the snapshot if possible, and then returns its time too. MongoDB's reply has no
    /// time if it finds no collection.
    fn open_by_name(
        &self,
        member: &mut Member,
        source: &Source,
    ) -> Result<(Results, Option<Timestamp>), TransferError> {
        let snapshot = self.snapshot.as_ref().ok();
        let Some(snapshot) = snapshot.filter(|_| !self.server.has_discarded_snapshot()) else {
            return Ok((open_current(member, source)?, None));
        };
        let error = match open(member, source, find(source, at(Some(snapshot.time)))) {
            Ok(mut results) => {
                results.has_fallback = self.server.is_foreign;
                return Ok((results, Some(snapshot.time)));
            }
            Err(error) if self.server.is_foreign => error,
            Err(error) => return Err(error),
        };
        match rejection(&error) {
            Some((SNAPSHOT_TOO_OLD, _)) => {
                (self.server.has_discarded_snapshot).store(true, Ordering::Relaxed);
            }
            Some((_, reason)) => drop(self.outside.lock().insert(source.name(), reason.to_owned())),
            None => return Err(error),
        }
        Ok((open_current(member, source)?, None))
    }
}

/// Reads the current documents. Without a read concern, a mongos would also return the orphaned
/// documents of a shard's secondary.
pub(super) fn open_current(member: &mut Member, source: &Source) -> Result<Results, TransferError> {
    open(member, source, find(source, rawdoc! { "level": "local" }))
}

/// Whether a snapshot has a collection. Only a collection that exists can lack the hinted index.
fn existed(member: &mut Member, source: &Source, time: Timestamp) -> Result<bool, TransferError> {
    // No index has an empty field name.
    let probe = rawdoc! { "find": &*source.collection, "hint": { "cstore..probe": 1 }, "readConcern": at(Some(time)) };
    match member.run(&source.database, probe) {
        Ok(_) => Ok(false),
        Err(error) if rejection(&error).is_some() => Ok(true),
        Err(error) => Err(error),
    }
}

/// Takes a snapshot. The inner error is the reason why there is none.
fn take(
    member: &mut Member,
    server: &Server,
    collections: &[Collection],
) -> Result<Result<Snapshot, String>, TransferError> {
    // MongoDB cannot read a capped collection from a snapshot.
    let is_capped = |it: &&Collection| {
        (it.metadata.as_ref()).is_some_and(|it| it.options.contains_key("capped"))
    };
    let readable = collections
        .iter()
        .filter(|it| it.source.is_some() && !it.is_unsettled);
    let anchor = readable
        .min_by_key(is_capped)
        .and_then(|it| it.source.clone());
    let Some(anchor) = anchor else {
        return Ok(Err("there are no documents to read".to_owned()));
    };
    if server.has_discarded_snapshot() {
        return Ok(Err(DISCARDED.to_owned()));
    }
    let mut command = pinning(&anchor, at(None));
    // MongoDB's snapshot is the state that a majority has, which can be older than the listing.
    if server.is_foreign
        && let Ok(now) =
            (member.run("admin", rawdoc! { "ping": 1 })?).get_timestamp("operationTime")
    {
        command = pinning(
            &anchor,
            rawdoc! { "level": "snapshot", "afterClusterTime": now },
        );
        command.append(cstr!("maxTimeMS"), MAJORITY_MS);
    }
    let reason = match open(member, &anchor, command).map(|it| it.time) {
        Ok(Some(time)) => return Ok(Ok(Snapshot { time, anchor })),
        Ok(None) => "it ignores the read concern".to_owned(),
        Err(error) => match rejection(&error) {
            Some((_, reason)) => reason.to_owned(),
            None => return Err(error),
        },
    };
    Ok(Err(format!("the source has no snapshot reads ({reason})")))
}

/// The command that pins a snapshot, with a cursor that stays open until the member is dropped.
fn pinning(anchor: &Source, concern: RawDocumentBuf) -> RawDocumentBuf {
    rawdoc! { "find": &*anchor.collection, "readConcern": concern, "batchSize": 0 }
}

fn at(time: Option<Timestamp>) -> RawDocumentBuf {
    let mut concern = rawdoc! { "level": "snapshot" };
    if let Some(time) = time {
        concern.append(cstr!("atClusterTime"), time);
    }
    concern
}

fn find(source: &Source, concern: RawDocumentBuf) -> RawDocumentBuf {
    let mut command = rawdoc! { "find": &*source.collection, "readConcern": concern };
    if let Some(filter) = &source.filter {
        command.append(cstr!("filter"), filter.clone());
    }
    command
}

/// Opens a cursor without a timeout, unless the source rejects that, as MongoDB does for views and
/// time series.
fn open(
    member: &mut Member,
    source: &Source,
    find: RawDocumentBuf,
) -> Result<Results, TransferError> {
    let mut lasting = find.clone();
    lasting.append(cstr!("noCursorTimeout"), true);
    match member.open(&source.database, lasting) {
        Err(error) if rejection(&error).is_some_and(|(code, _)| code != SNAPSHOT_TOO_OLD) => {
            member.open(&source.database, find)
        }
        opened => opened,
    }
}

/// The code and message with which the source has rejected a command, and would do so again.
fn rejection(error: &TransferError) -> Option<(i32, &str)> {
    match error {
        TransferError::Client(ClientError::Command {
            code,
            message,
            retryable: false,
            ..
        }) => Some((*code, message)),
        _ => None,
    }
}
