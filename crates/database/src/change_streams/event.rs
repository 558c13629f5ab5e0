//! Builds the event for a change, with MongoDB's fields in MongoDB's order.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::difference::Difference;
use document::raw::DocumentWriter;
use state_machine::{Cap, Change, ChangeKind, ChangedEntry, Namespace};

use super::chunk::FedEntry;
use super::options::{Image, StreamOptions};
use super::token::Token;
use crate::Error;

/// Looks up the current version of a document by `_id`.
pub(super) type Lookup<'a> =
    dyn Fn(&Change, RawBsonRef<'_>) -> Result<Option<RawDocumentBuf>, Error> + 'a;

/// The `operationType` of a change. `None` if the event requires `showExpandedEvents` and
/// `is_expanded` is false.
pub(super) fn name(kind: &ChangeKind, is_expanded: bool) -> Option<&'static str> {
    let expanded = |name| is_expanded.then_some(name);
    match kind {
        ChangeKind::Insert { .. } => Some("insert"),
        ChangeKind::Update { .. } => Some("update"),
        ChangeKind::Replace { .. } => Some("replace"),
        ChangeKind::Delete { .. } => Some("delete"),
        ChangeKind::Drop => Some("drop"),
        ChangeKind::DropDatabase => Some("dropDatabase"),
        ChangeKind::Rename { .. } => Some("rename"),
        ChangeKind::Create { .. } => expanded("create"),
        ChangeKind::Modify { .. } => expanded("modify"),
        ChangeKind::CreateIndexes { .. } => expanded("createIndexes"),
        ChangeKind::DropIndexes { .. } => expanded("dropIndexes"),
    }
}

/// Builds the event for a change. A missing image is null, even if the stream requires it.
pub(super) fn of_change(
    options: &StreamOptions,
    token: &Token,
    entry: &FedEntry,
    change: &Change,
    lookup: &Lookup<'_>,
) -> Result<RawDocumentBuf, Error> {
    let mut event = DocumentWriter::with_capacity(512);
    let is_gone = options.scope.is_left_by(change);
    let name = name(
        if is_gone {
            &ChangeKind::Drop
        } else {
            &change.kind
        },
        true,
    )
    .unwrap_or_default();
    begin(&mut event, token, name, &entry.changed);
    if options.is_expanded && !matches!(change.kind, ChangeKind::DropDatabase) {
        event.uuid("collectionUUID", &change.uuid);
    }
    event.date("wallTime", entry.changed.time_ms);
    match &change.kind {
        ChangeKind::Insert { document } | ChangeKind::Replace { document, .. } => {
            event.document("fullDocument", document);
        }
        ChangeKind::Update { id, images, .. } => {
            let after = images.as_ref().map(|images| &*images.1);
            let id = id.as_raw_bson_ref();
            write_after(&mut event, options, change, id, after, lookup)?;
        }
        _ => {}
    }
    write_namespace(&mut event, "ns", &change.namespace);
    if !is_gone {
        write_rest(&mut event, options, change)?;
    }
    Ok(event.finish())
}

/// Builds the `invalidate` event, which is the last event of a stream.
pub(super) fn invalidate(token: &Token, entry: &FedEntry) -> Result<RawDocumentBuf, Error> {
    let mut event = DocumentWriter::new();
    begin(&mut event, token, "invalidate", &entry.changed);
    event.date("wallTime", entry.changed.time_ms);
    Ok(event.finish())
}

fn begin(event: &mut DocumentWriter, token: &Token, name: &str, changed: &ChangedEntry) {
    write_transaction(event, changed);
    event.document("_id", &token.document());
    event.string("operationType", name);
    event.timestamp("clusterTime", token.time);
}

fn write_transaction(event: &mut DocumentWriter, changed: &ChangedEntry) {
    let Some(session) = &changed.transaction else {
        return;
    };
    event.i64("txnNumber", session.txn_number);
    event.open_document("lsid");
    if let Ok(id) = session.lsid.as_slice().try_into() {
        event.uuid("id", id);
    }
    event.close();
}

fn write_namespace(event: &mut DocumentWriter, field: &str, namespace: &Namespace) {
    event.open_document(field);
    event.string("db", &namespace.database);
    if !namespace.collection.is_empty() {
        event.string("coll", &namespace.collection);
    }
    event.close();
}

/// Writes the `fullDocument` field of an update event.
fn write_after(
    event: &mut DocumentWriter,
    options: &StreamOptions,
    change: &Change,
    id: RawBsonRef<'_>,
    after: Option<&RawDocument>,
    lookup: &Lookup<'_>,
) -> Result<(), Error> {
    match (options.full_document, after) {
        (Image::Default, _) => {}
        (Image::Lookup, _) => match lookup(change, id)? {
            Some(document) => event.document("fullDocument", &document),
            None => event.null("fullDocument"),
        },
        (_, Some(document)) => event.document("fullDocument", document),
        (_, None) => event.null("fullDocument"),
    }
    Ok(())
}

fn write_rest(
    event: &mut DocumentWriter,
    options: &StreamOptions,
    change: &Change,
) -> Result<(), Error> {
    let is_expanded = options.is_expanded;
    match &change.kind {
        ChangeKind::Insert { document } => write_key(event, id_of(document)),
        ChangeKind::Replace { document, before } => {
            write_key(event, id_of(document));
            write_before(event, options, before.as_deref());
        }
        ChangeKind::Update {
            id,
            difference,
            images,
        } => {
            write_key(event, id.as_raw_bson_ref());
            write_difference(event, &difference.paths(), is_expanded);
            let before = images.as_ref().map(|images| &*images.0);
            write_before(event, options, before);
        }
        ChangeKind::Delete { id, before } => {
            write_key(event, id.as_raw_bson_ref());
            write_before(event, options, before.as_deref());
        }
        ChangeKind::Rename { to, dropped } => {
            write_namespace(event, "to", to);
            if is_expanded {
                event.open_document("operationDescription");
                write_namespace(event, "to", to);
                if let Some(dropped) = dropped {
                    event.uuid("dropTarget", dropped);
                }
                event.close();
            }
        }
        ChangeKind::Create { options } => {
            event.open_document("operationDescription");
            for option in options {
                let (name, value) = option?;
                event.value(name.as_str(), value);
            }
            if options.get("timeseries")?.is_none() {
                write_id_index(event);
            }
            event.close();
            let is_view = options.get("viewOn")?.is_some();
            event.string("nsType", if is_view { "view" } else { "collection" });
        }
        ChangeKind::Modify {
            options,
            before,
            index,
        } => write_modification(event, options, before, index.as_deref())?,
        ChangeKind::CreateIndexes { indexes } | ChangeKind::DropIndexes { indexes } => {
            event.open_document("operationDescription");
            event.open_array("indexes");
            indexes.iter().for_each(|index| event.push_document(index));
            event.close();
            event.close();
        }
        ChangeKind::Drop | ChangeKind::DropDatabase => {}
    }
    Ok(())
}

fn write_modification(
    event: &mut DocumentWriter,
    options: &RawDocument,
    before: &RawDocument,
    index: Option<&state_machine::IndexModification>,
) -> Result<(), Error> {
    event.open_document("operationDescription");
    if index.is_none() || options != before {
        for option in &Cap::as_coll_mod(options, before) {
            let (name, value) = option?;
            event.value(name.as_str(), value);
        }
    }
    if let Some(index) = index {
        event.document("index", &index.change);
    }
    event.close();
    event.open_document("stateBeforeChange");
    event.document("collectionOptions", before);
    if let Some(index) = index {
        event.document("indexOptions", &index.before);
    }
    event.close();
    Ok(())
}

fn write_id_index(event: &mut DocumentWriter) {
    event.open_document("idIndex");
    event.i32("v", 2);
    event.open_document("key");
    event.i32("_id", 1);
    event.close();
    event.string("name", "_id_");
    event.close();
}

fn id_of(document: &RawDocument) -> RawBsonRef<'_> {
    let id = document.get("_id").ok().flatten();
    id.unwrap_or(RawBsonRef::Null)
}

fn write_key(event: &mut DocumentWriter, id: RawBsonRef<'_>) {
    event.open_document("documentKey");
    event.value("_id", id);
    event.close();
}

/// Writes the `fullDocumentBeforeChange` field, if the stream asks for it.
fn write_before(event: &mut DocumentWriter, options: &StreamOptions, before: Option<&RawDocument>) {
    match (options.before_change, before) {
        (Image::Default, _) => {}
        (_, Some(document)) => event.document("fullDocumentBeforeChange", document),
        (_, None) => event.null("fullDocumentBeforeChange"),
    }
}

fn write_difference(event: &mut DocumentWriter, difference: &Difference, is_expanded: bool) {
    event.open_document("updateDescription");
    event.document("updatedFields", &difference.updated);
    event.open_array("removedFields");
    difference
        .removed
        .iter()
        .for_each(|path| event.push_string(path));
    event.close();
    event.open_array("truncatedArrays");
    for (path, length) in &difference.truncated {
        event.push_open_document();
        event.string("field", path);
        event.i32("newSize", *length);
        event.close();
    }
    event.close();
    if is_expanded {
        event.document("disambiguatedPaths", &difference.ambiguous);
    }
    event.close();
}
