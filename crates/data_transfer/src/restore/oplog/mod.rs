//! Replays the writes that were made during a dump (`mongodump --oplog`) after its documents are
//! restored, which yields the state at the end of the dump.
//!
//! Writes are sent in `applyOps` batches and are idempotent. Transactions take effect at their
//! commit entries. [`commands`] has the changes of the catalog.
//! Writes to buckets go to [`TimeSeries`], and those to users and roles to [`DeferredAccounts`].
//! Every operation that is not applied is reported, except for the source's own bookkeeping.

mod arrivals;
mod commands;
mod departures;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{BufReader, Read, Seek};

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument, cstr};
use bson::{RawDocumentBuf, rawdoc};
use state_machine::Namespace;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::deferred_accounts::DeferredAccounts;
use super::deferred_indexes::DeferredIndexes;
use super::plan::skip_reason;
use super::time_series::{TimeSeries, series_of};
use crate::TransferError;
use crate::dump_format::{Documents, OLD_INDEXES, ROLES, USERS};
use crate::progress::{CountingReader, TransferProgress};
use arrivals::{Arrivals, Scan, uuid_of};
use departures::Departures;
pub(super) use departures::Ends;

const BATCH_OPERATIONS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Prefixes of the namespaces in which MongoDB keeps sessions, keys and other state of its own.
const BOOKKEEPING: [&str; 5] = [
    "admin.system.keys",
    "admin.system.version",
    "config.image_collection",
    "config.system.",
    "config.transactions",
];
const VIEWS: &str = "system.views";

/// The result of a replay.
pub(super) struct Replayed {
    pub entries: u64,
    pub warnings: Vec<String>,
    /// Data that the source had, but that the dump does not allow restoring.
    pub missing: Vec<String>,
    /// Whether changes to a collection are among them, so that the oplog does not fit the dump.
    pub is_mismatched: bool,
}

/// Applies the oplog entries in a file.
pub(super) fn replay(
    server: &mut dyn Server,
    mut entries: File,
    indexes: &mut DeferredIndexes,
    series: &mut TimeSeries,
    accounts: &mut DeferredAccounts,
    progress: &TransferProgress,
) -> Result<Replayed, TransferError> {
    progress.at_of(0, entries.stream_position().map_err(TransferError::Output)?);
    let mut scan = Scan::new(server.dumped_uuids());
    let mut replay = Replay::new(server, indexes, series, accounts);
    entries.rewind().map_err(TransferError::Output)?;
    for_each_entry(&entries, |entry| {
        scan.examine(entry);
        Ok(())
    })?;
    replay.arrivals = scan.finish();
    entries.rewind().map_err(TransferError::Output)?;
    let mut applied = 0;
    for_each_entry(CountingReader::new(entries, progress.clone()), |entry| {
        replay.entry(entry)?;
        replay.arrivals.pass();
        applied += 1;
        Ok(())
    })?;
    replay.flush()?;
    let omissions = replay.omissions.into_iter();
    let warnings = omissions.map(|(what, count)| format!("{what} (oplog operations: {count})"));
    let missing = replay.empty_series.iter().map(|name| {
        format!(
            "the measurements of {name}: the oplog of Collection Store omits them; use cstore dump"
        )
    });
    let is_mismatched = !replay.unapplied.is_empty();
    let missing = missing.chain(replay.unapplied.into_values());
    let mut warnings = Vec::from_iter(warnings.chain(replay.indexes.notices.drain(..)));
    let mut missing = Vec::from_iter(missing.chain(replay.accounts.missing()));
    replay.departures.report(&mut missing, &mut warnings);
    Ok(Replayed {
        entries: applied,
        is_mismatched,
        warnings,
        missing,
    })
}

/// The receiver of replayed commands.
pub(super) trait Server {
    fn run(&mut self, database: &str, command: &RawDocument) -> Result<(), TransferError>;

    /// Whether the server has this collection, or its staging collection.
    fn has(&mut self, name: &Namespace) -> Result<bool, TransferError>;

    /// Whether the dump's collection of this name is being restored.
    fn restores(&self, name: &Namespace) -> bool;

    /// The ends of the dumped collections that have documents, by namespace.
    fn dumped_ends(&self) -> BTreeMap<String, Ends>;

    /// The UUIDs of the collections that are being restored, in hexadecimal, by namespace.
    fn dumped_uuids(&self) -> BTreeMap<String, String>;

    fn views(&mut self, database: &str) -> Result<Vec<Namespace>, TransferError>;

    /// The collection that takes the operations on `name`: its staging collection, if it has one.
    fn stored(&self, name: Namespace) -> Namespace;

    /// Publishes staging collections early, before a command that changes which names exist.
    fn unstage(&mut self, is_affected: &dyn Fn(&Namespace) -> bool) -> Result<(), TransferError>;
}

struct Replay<'a> {
    server: &'a mut dyn Server,
    indexes: &'a mut DeferredIndexes,
    series: &'a mut TimeSeries,
    accounts: &'a mut DeferredAccounts,
    arrivals: Arrivals,
    departures: Departures,
    /// The source's UUIDs of the collections that came from the dump, or that the replay created.
    restored_uuids: BTreeSet<String>,
    /// The number of operations to which each warning applies.
    omissions: BTreeMap<String, u64>,
    /// The time series that an oplog of Collection Store has created.
    empty_series: BTreeSet<String>,
    /// The answers of [`Server::has`] since the last change of the catalog.
    existing: BTreeMap<Namespace, bool>,
    /// The changes that could not be applied to each collection, by its current name. They do not
    /// matter if the oplog goes on to drop it, which is how it comes to be missing from the dump.
    unapplied: BTreeMap<Namespace, String>,
    batch: RawArrayBuf,
    count: usize,
    /// The operations of uncommitted transactions, keyed by session id and transaction number.
    open: HashMap<Vec<u8>, Vec<RawDocumentBuf>>,
}

impl<'a> Replay<'a> {
    fn new(
        server: &'a mut dyn Server,
        indexes: &'a mut DeferredIndexes,
        series: &'a mut TimeSeries,
        accounts: &'a mut DeferredAccounts,
    ) -> Self {
        Replay {
            departures: Departures::new(server),
            restored_uuids: server.dumped_uuids().into_values().collect(),
            server,
            indexes,
            accounts,
            series,
            arrivals: Arrivals::default(),
            omissions: BTreeMap::new(),
            empty_series: BTreeSet::new(),
            existing: BTreeMap::new(),
            unapplied: BTreeMap::new(),
            batch: RawArrayBuf::new(),
            count: 0,
            open: HashMap::new(),
        }
    }

    /// Applies one entry, or buffers it until its transaction ends.
    fn entry(&mut self, entry: &RawDocument) -> Result<(), TransferError> {
        let object = entry.get_document("o").ok();
        let command = object.and_then(|object| object.iter().next()?.ok());
        let name = command.map(|(name, _)| name.as_str());
        let (Some(object), "c", Some(name)) = (object, text(entry, "op"), name) else {
            return self.operation(entry);
        };
        let transaction = transaction_of(entry);
        match (name, transaction) {
            ("applyOps", Some(transaction)) => {
                let operations = nested(object)?;
                let flag = |name: &str| object.get_bool(name).unwrap_or(false);
                let mut all = self.open.remove(&transaction).unwrap_or_default();
                all.extend(operations);
                if client::integer(object, "count").is_some_and(|count| count > all.len() as i64) {
                    self.warn_of_incomplete_transaction();
                }
                match flag("partialTxn") || flag("prepare") {
                    true => {
                        self.open.insert(transaction, all);
                        Ok(())
                    }
                    false => all
                        .iter()
                        .try_for_each(|operation| self.operation(operation)),
                }
            }
            ("commitTransaction", Some(transaction)) => {
                if !self.open.contains_key(&transaction) {
                    self.warn_of_incomplete_transaction();
                }
                let all = self.open.remove(&transaction).unwrap_or_default();
                all.iter()
                    .try_for_each(|operation| self.operation(operation))
            }
            ("abortTransaction", Some(transaction)) => {
                self.open.remove(&transaction);
                Ok(())
            }
            ("applyOps", None) => {
                let operations = nested(object)?;
                operations
                    .iter()
                    .try_for_each(|operation| self.entry(operation))
            }
            _ => self.operation(entry),
        }
    }

    /// Applies one operation.
    fn operation(&mut self, operation: &RawDocument) -> Result<(), TransferError> {
        let (kind, namespace) = (text(operation, "op"), text(operation, "ns"));
        self.departures.pass(operation, &self.arrivals);
        if kind == "n" || (kind != "c" && (self.skips(namespace) || self.is_outdated(namespace))) {
            return Ok(());
        }
        let (database, collection) = namespace.split_once('.').unwrap_or_default();
        let object = operation
            .get_document("o")
            .map_err(|_| malformed(operation))?;
        if kind == "c" {
            return self.command(database, object, uuid_of(operation));
        }
        let (named, written) = match (kind, operation.get_document("o2")) {
            ("i", _) => (object, Some(object)),
            ("u", Ok(selector)) => (selector, Some(object)),
            ("d", _) => (object, None),
            _ => {
                return Err(failed(format!(
                    "unrecognized operation {kind:?} on {namespace}"
                )));
            }
        };
        if let Some(accounts) = self.accounts.of(namespace) {
            accounts.write(text(named, "_id"), written);
            return Ok(());
        }
        if let Some(series) = series_of(namespace) {
            let id = named.get_object_id("_id").map_err(|_| malformed(operation));
            return self.series.add_write(series, id?, written);
        }
        match (collection, kind) {
            (VIEWS, _) => return self.change_view(database, text(named, "_id"), written),
            (OLD_INDEXES, "i") => return self.create_old_index(database, object),
            _ => {}
        }
        let name = Namespace::new(database, collection);
        if kind != "d" && !self.exists(&name)? {
            self.note_missing(name);
            return Ok(());
        }
        let stored = self.server.stored(name.clone());
        // The collection UUID (`ui`) is omitted, because the restored collections have new UUIDs.
        let mut sent = rawdoc! { "op": kind, "ns": stored.to_string() };
        sent.append(cstr!("o"), object);
        if kind == "u" {
            sent.append(cstr!("o2"), named);
            // `b` makes the update an upsert, because the dump lacks a document that was deleted
            // before the scan reached it. A later entry deletes the document again.
            sent.append(cstr!("b"), true);
        }
        // It is sent alone, so that the server's refusal affects no other operation.
        if name.holds_scripts() {
            self.flush()?;
            let command = rawdoc! { "applyOps": [sent], "bypassDocumentValidation": true };
            return self.run("admin", &name, &command, &[]);
        }
        self.send(sent)
    }

    fn send(&mut self, operation: RawDocumentBuf) -> Result<(), TransferError> {
        // A large document needs a command of its own to stay within the size limit.
        if operation.as_bytes().len() >= BATCH_BYTES_MAX {
            self.flush()?;
        }
        self.batch.push(operation);
        self.count += 1;
        match self.count >= BATCH_OPERATIONS_MAX || self.batch.as_bytes().len() >= BATCH_BYTES_MAX {
            true => self.flush(),
            false => Ok(()),
        }
    }

    fn exists(&mut self, name: &Namespace) -> Result<bool, TransferError> {
        if !self.existing.contains_key(name) {
            self.existing.insert(name.clone(), self.server.has(name)?);
        }
        Ok(self.existing[name])
    }

    fn note_missing(&mut self, name: Namespace) {
        if name.holds_scripts() {
            return self.warn(format!("skipped {name}: the server does not have it"));
        }
        self.unapplied.entry(name).or_insert_with_key(|name| {
            format!("the oplog's changes to {name}: neither the dump nor the server has it")
        });
    }

    /// Whether an operation on this namespace is left out, in which case it is reported.
    fn skips(&mut self, namespace: &str) -> bool {
        if BOOKKEEPING.iter().any(|it| namespace.starts_with(it)) {
            return true;
        }
        let reason = match namespace.split_once('.') {
            None => Some("not a collection"),
            Some(("admin", USERS | ROLES)) => None,
            // MongoDB's versions differ in the state that they log there.
            Some((database @ ("config" | "local"), name)) => {
                let is_restored = self.server.restores(&Namespace::new(database, name));
                (!is_restored).then_some("internal to the source cluster")
            }
            Some((_, VIEWS | OLD_INDEXES)) => None,
            Some((database, name)) => {
                skip_reason(database, name.trim_start_matches(BUCKETS_PREFIX))
            }
        };
        if let Some(reason) = reason {
            self.warn(format!("skipped {namespace}: {reason}"));
        }
        reason.is_some()
    }

    /// Whether an operation concerns a collection that had this name before the dumped one.
    fn is_outdated(&self, namespace: &str) -> bool {
        self.arrivals.awaits(namespace)
            || series_of(namespace).is_some_and(|it| self.arrivals.awaits(&it.to_string()))
    }

    /// Not an error: the dump has these writes if they were committed before it read them.
    fn warn_of_incomplete_transaction(&mut self) {
        self.warn("the oplog starts after the first writes of a transaction".to_owned());
    }

    fn warn(&mut self, omission: String) {
        *self.omissions.entry(omission).or_default() += 1;
    }

    fn flush(&mut self) -> Result<(), TransferError> {
        if self.count == 0 {
            return Ok(());
        }
        self.count = 0;
        let operations = std::mem::take(&mut self.batch);
        // Validation is bypassed: replaying an old update on a newer document may produce a state
        // that never existed, until the later updates are applied.
        let command = rawdoc! { "applyOps": operations, "bypassDocumentValidation": true };
        self.server.run("admin", &command)
    }
}

fn for_each_entry(
    input: impl Read,
    mut visit: impl FnMut(&RawDocument) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut documents = Documents::new(BufReader::new(input));
    while let Some(entry) = documents.next().map_err(|it| failed(it.to_string()))? {
        visit(&entry)?;
    }
    Ok(())
}

fn text<'d>(document: &'d RawDocument, field: &str) -> &'d str {
    document.get_str(field).unwrap_or_default()
}

/// The key of the entry's transaction: its session id and transaction number, if it has both.
fn transaction_of(entry: &RawDocument) -> Option<Vec<u8>> {
    let session = entry.get_document("lsid").ok()?;
    let number = client::integer(entry, "txnNumber")?;
    let mut key = session.as_bytes().to_vec();
    key.extend_from_slice(&number.to_le_bytes());
    Some(key)
}

fn nested(object: &RawDocument) -> Result<Vec<RawDocumentBuf>, TransferError> {
    let operations = object
        .get_array("applyOps")
        .map_err(|_| malformed(object))?;
    let operations = operations.into_iter().map(|operation| match operation {
        Ok(RawBsonRef::Document(operation)) => Ok(operation.to_owned()),
        _ => Err(malformed(object)),
    });
    operations.collect()
}

fn malformed(entry: &RawDocument) -> TransferError {
    failed(format!("unrecognized entry: {entry:?}"))
}

fn failed(reason: String) -> TransferError {
    TransferError::Failed(format!("cannot replay the oplog: {reason}"))
}
