//! Replays the writes that were made during a dump (`mongodump --oplog`) after its documents are
//! restored, which yields the state at the end of the dump.
//!
//! Operations are sent in `applyOps` batches and are idempotent. Transactions take effect at their
//! commit entries. Index operations are only recorded, and the indexes are built afterwards.
//! Writes to buckets go to [`TimeSeries`], and those to users and roles to [`DeferredAccounts`].
//! Every operation that is not applied is reported, except for the source's own bookkeeping.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{BufReader, Seek};

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument, cstr};
use bson::{Document, RawDocumentBuf, doc, rawdoc};
use state_machine::Namespace;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::deferred_accounts::DeferredAccounts;
use super::deferred_indexes::DeferredIndexes;
use super::plan::skip_reason;
use super::time_series::{TimeSeries, series_of};
use crate::TransferError;
use crate::dump_format::{Documents, ROLES, USERS};
use crate::progress::{CountingReader, TransferProgress};
use crate::supported::raw;

const BATCH_OPERATIONS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Commands without a client-visible effect, which are skipped.
const SKIPPED_COMMANDS: [&str; 4] = [
    "startIndexBuild",
    "abortIndexBuild",
    "setMultikeyMetadata",
    "dropIdent",
];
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
    entries.rewind().map_err(TransferError::Output)?;
    let entries = CountingReader::new(entries, progress.clone());
    let mut documents = Documents::new(BufReader::new(entries));
    let mut replay = Replay {
        server,
        indexes,
        accounts,
        series,
        omissions: BTreeMap::new(),
        empty_series: BTreeSet::new(),
        batch: RawArrayBuf::new(),
        count: 0,
        open: HashMap::new(),
    };
    let mut applied = 0;
    while let Some(entry) = documents
        .next()
        .map_err(|damage| failed(damage.to_string()))?
    {
        replay.entry(&entry)?;
        applied += 1;
    }
    replay.flush()?;
    let omissions = replay.omissions.into_iter();
    let warnings = omissions.map(|(what, count)| format!("{what} (oplog operations: {count})"));
    let missing = replay.empty_series.iter().map(|name| {
        format!(
            "the measurements of {name}: the oplog of Collection Store omits them; use cstore dump"
        )
    });
    Ok(Replayed {
        entries: applied,
        warnings: warnings.collect(),
        missing: missing.chain(replay.accounts.missing()).collect(),
    })
}

/// The receiver of replayed commands.
pub(super) trait Server {
    fn run(&mut self, database: &str, command: &RawDocument) -> Result<(), TransferError>;

    /// Whether the dump's collection of this name is being restored.
    fn restores(&self, name: &Namespace) -> bool;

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
    /// The number of operations to which each warning applies.
    omissions: BTreeMap<String, u64>,
    /// The time series that an oplog of Collection Store has created.
    empty_series: BTreeSet<String>,
    batch: RawArrayBuf,
    count: usize,
    /// The operations of uncommitted transactions, keyed by session id and transaction number.
    open: HashMap<Vec<u8>, Vec<RawDocumentBuf>>,
}

impl Replay<'_> {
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
        if kind == "n" || (kind != "c" && self.skips(namespace)) {
            return Ok(());
        }
        let (database, collection) = namespace.split_once('.').unwrap_or_default();
        let object = operation
            .get_document("o")
            .map_err(|_| malformed(operation))?;
        if kind == "c" {
            return self.command(database, object);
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
        // MongoDB presents a time series as a view of its buckets. Here the series has that name.
        if collection == VIEWS
            && let Some(series) = text(object, "viewOn").strip_prefix(BUCKETS_PREFIX)
            && text(object, "_id").split_once('.') == Some((database, series))
        {
            return Ok(());
        }
        let stored = self.server.stored(Namespace::new(database, collection));
        // The collection UUID (`ui`) is omitted, because the restored collections have new UUIDs.
        let mut sent = rawdoc! { "op": kind, "ns": stored.to_string() };
        sent.append(cstr!("o"), object);
        if kind == "u" {
            sent.append(cstr!("o2"), named);
            // `b` makes the update an upsert, because the dump lacks a document that was deleted
            // before the scan reached it. A later entry deletes the document again.
            sent.append(cstr!("b"), true);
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

    /// Applies a catalog command to the time series and the deferred indexes, and sends the part
    /// that the server still has to run.
    fn command(&mut self, database: &str, object: &RawDocument) -> Result<(), TransferError> {
        let mut command = Document::try_from(object).map_err(|_| malformed(object))?;
        let verb = command.keys().next().cloned();
        let verb = &*verb.ok_or_else(|| malformed(object))?;
        let target = text(object, verb);
        let namespace = match verb {
            "renameCollection" => target.to_owned(),
            _ => format!("{database}.{target}"),
        };
        // The collection of views does not exist here; each view has operations of its own.
        if SKIPPED_COMMANDS.contains(&verb)
            || (verb, target) == ("create", VIEWS)
            || self.skips(&namespace)
        {
            return Ok(());
        }
        if let Some(accounts) = self.accounts.of(&namespace) {
            if matches!(verb, "drop" | "renameCollection") {
                accounts.clear();
            }
            return Ok(());
        }
        if let Some(series) = series_of(&namespace) {
            if verb == "renameCollection" {
                let to = series_of(text(object, "to")).filter(|to| to.database == series.database);
                let to = to.ok_or_else(|| malformed(object))?;
                let commands = self.series.rename(&series, &to);
                let commands =
                    commands.ok_or_else(|| failed(format!("the dump lacks {series}")))?;
                let rename = doc! { verb: series.to_string(), "to": to.to_string() };
                self.indexes.follow(database, rename);
                return commands
                    .iter()
                    .try_for_each(|it| self.send_command(&to.database, it));
            }
            let Some(converted) = self.series.follow(series, verb, command) else {
                self.warn(format!("skipped {verb} on {namespace}: the dump lacks it"));
                return Ok(());
            };
            command = converted;
        } else if verb == "dropDatabase" {
            self.series.drop_database(database);
            self.empty_series
                .retain(|it| it.split('.').next() != Some(database));
        } else if verb == "create" && command.contains_key("timeseries") {
            self.empty_series.insert(namespace);
        } else if verb == "drop" {
            self.empty_series.remove(&namespace);
        } else if verb == "renameCollection" && self.empty_series.remove(&namespace) {
            self.empty_series.insert(text(object, "to").to_owned());
        }
        let left = self.indexes.follow(database, command);
        left.map_or(Ok(()), |command| self.send_command(database, &command))
    }

    fn send_command(&mut self, database: &str, command: &Document) -> Result<(), TransferError> {
        let verb = command.keys().next().map_or("", String::as_str);
        let field = |name| command.get_str(name).unwrap_or_default();
        let target = Namespace::new(database, field(verb));
        let mut sent = command.clone();
        if matches!(verb, "drop" | "dropDatabase" | "renameCollection") {
            self.flush()?;
            self.server.unstage(&|name| match verb {
                "drop" => *name == target,
                "dropDatabase" => name.database == database,
                _ => [field(verb), field("to")].contains(&&*name.to_string()),
            })?;
        } else if !target.collection.is_empty() {
            sent.insert(verb, self.server.stored(target).collection);
        }
        self.send(rawdoc! { "op": "c", "ns": format!("{database}.$cmd"), "o": raw(&sent)? })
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
            Some((_, VIEWS)) => None,
            Some((database, name)) => {
                skip_reason(database, name.trim_start_matches(BUCKETS_PREFIX))
            }
        };
        if let Some(reason) = reason {
            self.warn(format!("skipped {namespace}: {reason}"));
        }
        reason.is_some()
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the operations that it receives.
    #[derive(Default)]
    struct Log(Vec<String>);

    impl Server for Log {
        fn restores(&self, _: &Namespace) -> bool {
            false
        }

        fn stored(&self, name: Namespace) -> Namespace {
            name
        }

        fn unstage(&mut self, _: &dyn Fn(&Namespace) -> bool) -> Result<(), TransferError> {
            Ok(())
        }

        fn run(&mut self, _: &str, command: &RawDocument) -> Result<(), TransferError> {
            assert!(command.as_bytes().len() <= 16 << 20);
            let (name, value) = command.iter().next().expect("a command").expect("sound");
            match value {
                RawBsonRef::Array(operations) => {
                    for operation in operations.into_iter().flatten() {
                        let operation = operation.as_document().expect("an operation");
                        assert!(operation.get("ui").expect("sound").is_none());
                        self.0.push(text(operation, "ns").to_owned());
                    }
                }
                _ => self.0.push(name.as_str().to_owned()),
            }
            Ok(())
        }
    }

    fn applied(entries: &[RawDocumentBuf]) -> Vec<String> {
        replayed(entries, &mut TimeSeries::new().expect("temporary files")).0
    }

    /// The namespaces that the server received, and the warnings.
    fn replayed(entries: &[RawDocumentBuf], series: &mut TimeSeries) -> (Vec<String>, Vec<String>) {
        let mut log = Log::default();
        let mut replay = Replay {
            server: &mut log,
            accounts: &mut DeferredAccounts::default(),
            indexes: &mut DeferredIndexes::default(),
            series,
            omissions: BTreeMap::new(),
            empty_series: BTreeSet::new(),
            batch: RawArrayBuf::new(),
            count: 0,
            open: HashMap::new(),
        };
        for entry in entries {
            replay.entry(entry).expect("applied");
        }
        replay.flush().expect("applied");
        let warnings = replay.omissions.into_keys().collect();
        (log.0, warnings)
    }

    fn insert(namespace: &str) -> RawDocumentBuf {
        rawdoc! { "op": "i", "ns": namespace, "ui": 1, "o": { "_id": 1 } }
    }

    fn of_transaction(number: i64, object: RawDocumentBuf) -> RawDocumentBuf {
        rawdoc! { "op": "c", "ns": "admin.$cmd", "lsid": { "id": 1 }, "txnNumber": number, "o": object }
    }

    #[test]
    fn a_batch_fits_in_a_command() {
        let of =
            |mib: usize| rawdoc! { "op": "i", "ns": "a.c", "o": { "x": "x".repeat(mib << 20) } };
        assert_eq!(applied(&[of(3), of(15)]).len(), 2);
    }

    #[test]
    fn every_omission_is_reported() {
        let bucket = rawdoc! { "_id": bson::oid::ObjectId::new() };
        let entries = [
            insert("a.system.js"),
            insert("config.mine"),
            of_transaction(1, rawdoc! { "commitTransaction": 1 }),
            insert("a.my.system.buckets.c"),
            rawdoc! { "op": "i", "ns": "a.system.buckets.unknown", "o": bucket },
        ];
        let mut series = TimeSeries::new().expect("temporary files");
        let (sent, warnings) = replayed(&entries, &mut series);
        assert_eq!(sent, ["a.my.system.buckets.c"]);
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        let unpacked = series.unpack(|_, bucket| bucket.map(drop).map_err(failed));
        let error = unpacked.expect_err("its options are unknown").to_string();
        assert!(error.contains("the dump lacks"), "{error}");
    }

    #[test]
    fn transactions_are_applied_at_their_commit_entries() {
        let entries = [
            of_transaction(
                1,
                rawdoc! { "applyOps": [insert("a.1")], "partialTxn": true },
            ),
            of_transaction(2, rawdoc! { "applyOps": [insert("a.2")], "prepare": true }),
            of_transaction(3, rawdoc! { "applyOps": [insert("a.3")], "prepare": true }),
            insert("b.4"),
            of_transaction(1, rawdoc! { "applyOps": [insert("a.5")] }),
            of_transaction(3, rawdoc! { "abortTransaction": 1 }),
            of_transaction(2, rawdoc! { "commitTransaction": 1 }),
        ];
        assert_eq!(applied(&entries), ["b.4", "a.1", "a.5", "a.2"]);
    }

    #[test]
    fn no_ops_internal_writes_and_index_builds_are_not_sent() {
        let command = |object: RawDocumentBuf| rawdoc! { "op": "c", "ns": "a.$cmd", "o": object };
        let entries = [
            rawdoc! { "op": "n", "ns": "", "o": { "msg": "x" } },
            insert("config.transactions"),
            insert("admin.system.users"),
            command(rawdoc! { "startIndexBuild": "c" }),
            insert("a.c"),
            command(rawdoc! { "createIndexes": "c", "v": 2, "key": { "k": 1 }, "name": "k_1" }),
            rawdoc! { "op": "c", "ns": "admin.$cmd", "o": { "applyOps": [insert("a.d"), insert("a.e")] } },
        ];
        assert_eq!(applied(&entries), ["a.c", "a.d", "a.e"]);
    }
}
