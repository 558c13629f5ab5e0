//! One entry, with MongoDB's short field names.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use database::change_streams::FedEntry;
use database::{Error, timestamp_of};
use document::raw::DocumentWriter;
use state_machine::{Change, ChangeKind};

use super::difference;

/// Builds the oplog entry of one log entry, whose changes may come in several pieces.
pub(super) struct EntryWriter {
    entry: DocumentWriter,
    is_apply_ops: bool,
}

impl EntryWriter {
    /// `has_more`: further pieces follow `first`.
    pub(super) fn new(first: &FedEntry, has_more: bool) -> EntryWriter {
        let mut entry = DocumentWriter::with_capacity(512);
        if let Some(session) = &first.changed.transaction {
            entry.open_document("lsid");
            if let Ok(id) = session.lsid.as_slice().try_into() {
                entry.uuid("id", id);
            }
            entry.close();
            entry.i64("txnNumber", session.txn_number);
        }
        let operations = first.changed.changes.iter().flat_map(Operation::all_of);
        let is_apply_ops = has_more || operations.take(2).count() != 1;
        if is_apply_ops {
            entry.string("op", "c");
            entry.string("ns", "admin.$cmd");
            entry.open_document("o");
            entry.open_array("applyOps");
        }
        EntryWriter {
            entry,
            is_apply_ops,
        }
    }

    pub(super) fn push(&mut self, piece: &FedEntry) -> Result<(), Error> {
        for operation in piece.changed.changes.iter().flat_map(Operation::all_of) {
            if self.is_apply_ops {
                self.entry.push_open_document();
            }
            operation.write(&mut self.entry)?;
            if self.is_apply_ops {
                self.entry.close();
            }
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.entry.len()
    }

    pub(super) fn finish(self, first: &FedEntry) -> Result<RawDocumentBuf, Error> {
        let mut entry = self.entry;
        if self.is_apply_ops {
            entry.close();
            entry.close();
        }
        entry.timestamp("ts", timestamp_of(first.index));
        entry.i64("t", 1);
        entry.i64("v", 2);
        entry.date("wall", first.changed.time_ms);
        Ok(entry.finish())
    }
}

/// The entry that stands before all changes that are kept: a log that nobody has written to yet is not
/// empty either.
pub(super) fn beginning(since: u64) -> Result<RawDocumentBuf, Error> {
    let mut entry = DocumentWriter::new();
    entry.string("op", "n");
    entry.string("ns", "");
    entry.open_document("o");
    entry.string("msg", "earlier changes are not kept");
    entry.close();
    entry.timestamp("ts", timestamp_of(since));
    entry.i64("t", 1);
    entry.i64("v", 2);
    Ok(entry.finish())
}

/// A change, or what of it concerns one index: MongoDB tells of each by itself.
struct Operation<'a> {
    change: &'a Change,
    index: Option<&'a RawDocument>,
}

impl<'a> Operation<'a> {
    fn all_of(change: &'a Change) -> Vec<Operation<'a>> {
        match &change.kind {
            ChangeKind::CreateIndexes { indexes } | ChangeKind::DropIndexes { indexes } => indexes
                .iter()
                .map(|index| Operation {
                    change,
                    index: Some(index),
                })
                .collect(),
            _ => vec![Operation {
                change,
                index: None,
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
        entry.uuid("ui", &change.uuid);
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

/// What would do the same to the catalog.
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
        ChangeKind::Modify { options, .. } => {
            entry.string("collMod", collection);
            write_fields(entry, options)?;
        }
        ChangeKind::Drop => entry.string("drop", collection),
        ChangeKind::DropDatabase => entry.i32("dropDatabase", 1),
        ChangeKind::Rename { to, dropped } => {
            entry.string("renameCollection", &change.namespace.to_string());
            entry.string("to", &to.to_string());
            match dropped {
                Some(dropped) => entry.uuid("dropTarget", dropped),
                None => entry.bool("dropTarget", false),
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
