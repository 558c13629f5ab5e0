//! Replays the writes that were made during a dump (`mongodump --oplog`) after its documents are
//! restored, which yields the state at the end of the dump.
//!
//! Operations are sent in `applyOps` batches and are idempotent. Transactions take effect at their
//! commit entries. Index operations are only recorded, and the indexes are built afterwards.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, Seek};

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument, cstr};
use bson::{Document, RawDocumentBuf, rawdoc};
use client::Client;

use super::deferred_indexes::DeferredIndexes;
use crate::TransferError;
use crate::dump_format::Documents;
use crate::progress::{CountingReader, TransferProgress};

const BATCH_OPERATIONS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Commands without a client-visible effect, which are skipped.
const SKIPPED_COMMANDS: [&str; 4] = [
    "startIndexBuild",
    "abortIndexBuild",
    "setMultikeyMetadata",
    "dropIdent",
];

/// Applies the oplog entries in a file, and returns the number of entries.
pub(super) fn replay(
    client: &mut Client,
    mut entries: File,
    indexes: &mut DeferredIndexes,
    progress: &TransferProgress,
) -> Result<u64, TransferError> {
    progress.at_of(0, entries.stream_position().map_err(TransferError::Output)?);
    entries.rewind().map_err(TransferError::Output)?;
    let entries = CountingReader::new(entries, progress.clone());
    let mut documents = Documents::new(BufReader::new(entries));
    let mut replay = Replay {
        server: client,
        indexes,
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
    Ok(applied)
}

/// The receiver of replayed commands.
trait Server {
    fn run(&mut self, database: &str, command: &RawDocument) -> Result<(), TransferError>;
}

impl Server for Client {
    fn run(&mut self, database: &str, command: &RawDocument) -> Result<(), TransferError> {
        Client::run(self, database, command)?;
        Ok(())
    }
}

struct Replay<'a> {
    server: &'a mut dyn Server,
    indexes: &'a mut DeferredIndexes,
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
        let namespace = text(operation, "ns");
        let database = namespace.split('.').next().unwrap_or_default();
        let is_internal = matches!(database, "config" | "local" | "")
            || namespace.starts_with("admin.system.")
            || namespace.contains(".system.buckets.");
        if text(operation, "op") == "n" || is_internal {
            return Ok(());
        }
        let object = operation
            .get_document("o")
            .map_err(|_| malformed(operation))?;
        // The collection UUID (`ui`) is omitted, because the restored collections have new UUIDs.
        let kind = text(operation, "op");
        let mut sent = rawdoc! { "op": kind, "ns": namespace };
        match kind {
            "c" => match self.command(database, object)? {
                Some(command) => sent.append(cstr!("o"), command),
                None => return Ok(()),
            },
            _ => sent.append(cstr!("o"), object),
        }
        if kind == "u" {
            let selector = operation.get_document("o2");
            sent.append(cstr!("o2"), selector.map_err(|_| malformed(operation))?);
            // `b` makes the update an upsert, because the dump lacks a document that was deleted
            // before the scan reached it. A later entry deletes the document again.
            sent.append(cstr!("b"), true);
        }
        self.batch.push(sent);
        self.count += 1;
        match self.count >= BATCH_OPERATIONS_MAX || self.batch.as_bytes().len() >= BATCH_BYTES_MAX {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Applies a catalog command to the deferred indexes, and returns the part that the server
    /// still has to run, if any.
    fn command(
        &mut self,
        database: &str,
        object: &RawDocument,
    ) -> Result<Option<RawDocumentBuf>, TransferError> {
        let command = Document::try_from(object).map_err(|_| malformed(object))?;
        let name = command.keys().next().ok_or_else(|| malformed(object))?;
        if SKIPPED_COMMANDS.contains(&name.as_str()) {
            return Ok(None);
        }
        let left = self.indexes.follow(database, command);
        let left = left.map(|command| RawDocumentBuf::try_from(&command));
        left.transpose().map_err(|_| malformed(object))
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
        fn run(&mut self, _: &str, command: &RawDocument) -> Result<(), TransferError> {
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
        let mut log = Log::default();
        let mut replay = Replay {
            server: &mut log,
            indexes: &mut DeferredIndexes::default(),
            batch: RawArrayBuf::new(),
            count: 0,
            open: HashMap::new(),
        };
        for entry in entries {
            replay.entry(entry).expect("applied");
        }
        replay.flush().expect("applied");
        log.0
    }

    fn insert(namespace: &str) -> RawDocumentBuf {
        rawdoc! { "op": "i", "ns": namespace, "ui": 1, "o": { "_id": 1 } }
    }

    fn of_transaction(number: i64, object: RawDocumentBuf) -> RawDocumentBuf {
        rawdoc! { "op": "c", "ns": "admin.$cmd", "lsid": { "id": 1 }, "txnNumber": number, "o": object }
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
