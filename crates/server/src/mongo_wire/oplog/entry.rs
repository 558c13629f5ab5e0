//! Builds oplog entries, with MongoDB's short field names, from the records of the change history.
//! A record holds the changes of one Raft log entry; a large record is read in several *pieces*.
//!
//! Each change is an entry with its own `ts`. A transaction is an `applyOps` entry, or a chain of
//! them if it exceeds the document limit; the last entry has the time of the commit. A record from
//! before the cluster's clock started has only one time, so all its changes form one entry.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, Timestamp};
use database::Error;
use database::change_streams::FedEntry;
use document::raw::DocumentWriter;
use state_machine::{Cap, Change, ChangeKind, is_wall_time, timestamp_of};

use super::difference;
use crate::limits::DOCUMENT_BYTES_MAX;

/// The term `t` of every entry. It is a constant, because the history does not record Raft terms.
const TERM: i64 = 1;
/// The bytes reserved for the BSON type and key of each element of the `applyOps` array.
const ARRAY_KEY_BYTES: usize = 16;

/// Where in a record the next entry starts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecordProgress {
    /// The number of the record's changes that earlier entries contain.
    pub changes: usize,
    /// The number of operations in those entries. The last entry of a transaction's chain reports
    /// the total as `count`.
    operations: usize,
}

/// Builds one entry from consecutive changes of a record.
pub(super) struct EntryWriter {
    entry: DocumentWriter,
    layout: Layout,
    start: RecordProgress,
    end: RecordProgress,
}

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    /// A single operation, without `applyOps`.
    Plain,
    /// An `applyOps` with the operations of one change.
    Change,
    /// An `applyOps` with as many of a transaction's changes as fit in a document.
    Transaction,
    /// An `applyOps` with all changes of the record.
    Record,
}

impl EntryWriter {
    /// Begins an entry at `start`, which must lie in `piece`. `has_more` is true if further pieces
    /// of the record follow.
    pub(super) fn new(piece: &FedEntry, start: RecordProgress, has_more: bool) -> EntryWriter {
        let mut entry = DocumentWriter::with_capacity(512);
        let changed = &piece.changed;
        if let Some(session) = &changed.transaction {
            entry.open_document("lsid");
            if let Ok(id) = session.lsid.as_slice().try_into() {
                entry.uuid("id", id);
            }
            entry.close();
            entry.i64("txnNumber", session.txn_number);
        }
        let rest = changed.changes[start.changes - piece.first_place..].iter();
        let is_one = |changes| {
            let operations = rest.clone().take(changes).flat_map(Operation::all_of);
            operations.count() == 1
        };
        let layout = match changed.times {
            Some(_) if changed.transaction.is_some() => Layout::Transaction,
            Some(_) if is_one(1) => Layout::Plain,
            Some(_) => Layout::Change,
            None if !has_more && rest.len() == 1 && is_one(1) => Layout::Plain,
            None => Layout::Record,
        };
        if layout != Layout::Plain {
            entry.string("op", "c");
            entry.string("ns", "admin.$cmd");
            entry.open_document("o");
            entry.open_array("applyOps");
        }
        EntryWriter {
            entry,
            layout,
            start,
            end: start,
        }
    }

    /// Adds the changes of `piece` that belong to this entry. Returns whether a later piece may
    /// hold more of them.
    pub(super) fn push(&mut self, piece: &FedEntry) -> Result<bool, Error> {
        for change in &piece.changed.changes[self.end.changes - piece.first_place..] {
            for operation in Operation::all_of(change) {
                if self.layout == Layout::Plain {
                    operation.write(&mut self.entry)?;
                    continue;
                }
                let mut nested = DocumentWriter::new();
                operation.write(&mut nested)?;
                if self.layout == Layout::Transaction
                    && operation.is_first
                    && self.end.changes > self.start.changes
                    && self.bytes() + nested.len() + ARRAY_KEY_BYTES > DOCUMENT_BYTES_MAX
                {
                    return Ok(false);
                }
                self.entry.push_document(&nested.finish());
                self.end.operations += 1;
            }
            self.end.changes += 1;
            if matches!(self.layout, Layout::Plain | Layout::Change) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn bytes(&self) -> usize {
        self.entry.len()
    }

    /// Where the following entry starts.
    pub(super) fn end(&self) -> RecordProgress {
        self.end
    }

    /// Completes the entry. `is_last` is true if the record has no further changes.
    pub(super) fn finish(self, piece: &FedEntry, is_last: bool) -> RawDocumentBuf {
        let mut entry = self.entry;
        // An entry has the time of its last change.
        let time_after = |progress: RecordProgress| {
            Some(piece.changed.times?.at(progress.changes.checked_sub(1)?))
        };
        let previous = time_after(self.start);
        if self.layout != Layout::Plain {
            entry.close();
            if self.layout == Layout::Transaction && !is_last {
                entry.bool("partialTxn", true);
            } else if self.layout == Layout::Transaction && previous.is_some() {
                entry.i64("count", self.end.operations as i64);
            }
            entry.close();
        }
        let time = time_after(self.end).unwrap_or(timestamp_of(piece.index));
        write_time(&mut entry, time);
        entry.date("wall", piece.changed.time_ms);
        if self.layout == Layout::Transaction {
            let none = Timestamp {
                time: 0,
                increment: 0,
            };
            entry.open_document("prevOpTime");
            entry.timestamp("ts", previous.unwrap_or(none));
            entry.i64("t", previous.map_or(-1, |_| TERM));
            entry.close();
        }
        entry.finish()
    }
}

/// The no-op entry that precedes the retained changes, so that the oplog is never empty. Consumers
/// compare its `time` with their checkpoint to detect that they have missed changes.
pub(super) fn beginning(time: Timestamp) -> RawDocumentBuf {
    let mut entry = DocumentWriter::new();
    entry.string("op", "n");
    entry.string("ns", "");
    entry.open_document("o");
    entry.string("msg", "earlier changes are not kept");
    entry.close();
    write_time(&mut entry, time);
    if is_wall_time(time) {
        entry.date("wall", i64::from(time.time) * 1_000);
    }
    entry.finish()
}

fn write_time(entry: &mut DocumentWriter, time: Timestamp) {
    entry.timestamp("ts", time);
    entry.i64("t", TERM);
    entry.i64("v", 2);
}

/// One oplog operation: a whole change or, if the change creates or drops indexes, its part for one
/// index, since MongoDB logs each index separately.
struct Operation<'a> {
    change: &'a Change,
    index: Option<&'a RawDocument>,
    /// Whether this is the first operation of its change.
    is_first: bool,
}

impl<'a> Operation<'a> {
    fn all_of(change: &'a Change) -> Vec<Operation<'a>> {
        match &change.kind {
            ChangeKind::CreateIndexes { indexes } | ChangeKind::DropIndexes { indexes } => indexes
                .iter()
                .enumerate()
                .map(|(place, index)| Operation {
                    is_first: place == 0,
                    change,
                    index: Some(index),
                })
                .collect(),
            _ => vec![Operation {
                change,
                index: None,
                is_first: true,
            }],
        }
    }

    fn write(&self, entry: &mut DocumentWriter) -> Result<(), Error> {
        write_operation(entry, self.change, self.index)
    }
}

fn write_operation(
    entry: &mut DocumentWriter,
    change: &Change,
    index: Option<&RawDocument>,
) -> Result<(), Error> {
    let namespace = change.namespace.to_string();
    let mut begin = |operation: &str, namespace: &str| {
        entry.string("op", operation);
        entry.string("ns", namespace);
        if change.kind != ChangeKind::DropDatabase {
            entry.uuid("ui", &change.uuid);
        }
    };
    match &change.kind {
        ChangeKind::Insert { document } => {
            begin("i", &namespace);
            entry.document("o", document);
            write_id(entry, "o2", id_of(document));
        }
        ChangeKind::Replace { document, .. } => {
            begin("u", &namespace);
            entry.document("o", document);
            write_id(entry, "o2", id_of(document));
        }
        ChangeKind::Update { id, difference, .. } => {
            begin("u", &namespace);
            entry.open_document("o");
            entry.i32("$v", 2);
            entry.document("diff", &difference::document(difference));
            entry.close();
            write_id(entry, "o2", id.as_raw_bson_ref());
        }
        ChangeKind::Delete { id, .. } => {
            begin("d", &namespace);
            write_id(entry, "o", id.as_raw_bson_ref());
        }
        _ => {
            begin("c", &format!("{}.$cmd", change.namespace.database));
            write_command(entry, change, index)?;
            if let (ChangeKind::DropIndexes { .. }, Some(index)) = (&change.kind, index) {
                entry.document("o2", index);
            }
        }
    }
    Ok(())
}

fn id_of(document: &RawDocument) -> RawBsonRef<'_> {
    let id = document.get("_id").ok().flatten();
    id.unwrap_or(RawBsonRef::Null)
}

fn write_id(entry: &mut DocumentWriter, field: &str, id: RawBsonRef<'_>) {
    entry.open_document(field);
    entry.value("_id", id);
    entry.close();
}

/// Writes the command that would make the same catalog change.
fn write_command(
    entry: &mut DocumentWriter,
    change: &Change,
    index: Option<&RawDocument>,
) -> Result<(), Error> {
    let collection = &change.namespace.collection;
    entry.open_document("o");
    match &change.kind {
        ChangeKind::Create { options } => {
            entry.string("create", collection);
            write_fields(entry, options)?;
        }
        ChangeKind::Modify {
            options,
            before,
            index,
        } => {
            entry.string("collMod", collection);
            if index.is_none() || options != before {
                write_fields(entry, &Cap::as_coll_mod(options, before))?;
            }
            if let Some(index) = index {
                entry.document("index", &index.change);
            }
        }
        ChangeKind::Drop => entry.string("drop", collection),
        ChangeKind::DropDatabase => entry.i32("dropDatabase", 1),
        ChangeKind::Rename { to, dropped } => {
            entry.string("renameCollection", &change.namespace.to_string());
            entry.string("to", &to.to_string());
            entry.bool("stayTemp", false);
            if let Some(dropped) = dropped {
                entry.uuid("dropTarget", dropped);
            }
        }
        ChangeKind::CreateIndexes { .. } => {
            entry.string("createIndexes", collection);
            index.map_or(Ok(()), |index| write_fields(entry, index))?;
        }
        ChangeKind::DropIndexes { .. } => {
            entry.string("dropIndexes", collection);
            if let Some(name) = index.map(|index| index.get_str("name")) {
                entry.string("index", name?);
            }
        }
        ChangeKind::Insert { .. }
        | ChangeKind::Update { .. }
        | ChangeKind::Replace { .. }
        | ChangeKind::Delete { .. } => {}
    }
    entry.close();
    Ok(())
}

fn write_fields(entry: &mut DocumentWriter, fields: &RawDocument) -> Result<(), Error> {
    for field in fields {
        let (name, value) = field?;
        entry.value(name.as_str(), value);
    }
    Ok(())
}
