//! Change records: the per-document changes of an applied command, for change streams. They depend
//! only on the log and the state, so they are identical on every member. Their contents depend on
//! the entry's `Edition`, the version of the apply rules that its command format selects.
//!
//! Each applied entry produces one record, whose format is private to this crate:
//!
//! ```text
//! version u8 · time i64 · [cluster times, in version 2]
//! transaction: presence u8 [lsid bytes · number i64]
//! then items, each led by its kind byte: a collection, followed by the changes in it
//! ```

mod decoder;
mod description;
mod index_modification;
mod pending;

use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::Edition;
use document::difference::Difference;
use query_language::update::Diff;

use crate::catalog::{CollectionEntry, Namespace};
use crate::cluster_time::ChangeTimes;
use crate::command::SessionStamp;
use crate::fields::{DecodeError, Input, Output};

pub use decoder::ChangeDecoder;
pub use description::UpdateDescription;
pub(crate) use description::{DocumentWrite, UpdateForm};
pub use index_modification::IndexModification;
pub(crate) use pending::{PendingEvent, PendingEvents};

const VERSION: u8 = 1;
/// The version of records that carry cluster times, written once the cluster clock has started.
const VERSION_WITH_TIMES: u8 = 2;
/// The third edition limits the size of the paths that describe an update. Older entries had no
/// such limit, so they keep listing full paths until their record reaches this size, which is twice
/// what a change event can deliver. Beyond it, an update over the limit lists only top-level
/// fields.
const UNBUDGETED_RECORD_BYTES: usize = 32 << 20;
/// The initial capacity of a record. It fits the header and the event of a typical update, so that
/// such a record is allocated only once.
const SMALL_RECORD_BYTES: usize = 256;

/// The changes made by one log entry.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangedEntry {
    /// The leader's clock when it planned the command, in milliseconds since the epoch. A command
    /// without a planning time inherits the most recent one in the log.
    pub time_ms: i64,
    /// The cluster times of the changes. `None` before the cluster clock started; the entry's time
    /// is then its log index.
    pub times: Option<ChangeTimes>,
    /// The transaction that this entry commits.
    pub transaction: Option<SessionStamp>,
    /// The changes, in execution order.
    pub changes: Vec<Change>,
}

/// One change.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// The collection; only the database name for a dropped database.
    pub namespace: Namespace,
    /// The collection's client-visible UUID.
    pub uuid: [u8; 16],
    /// The type of change and its payload.
    pub kind: ChangeKind,
}

/// The type of a change and its payload.
#[derive(Debug, Clone, PartialEq)]
pub enum ChangeKind {
    /// A document was inserted.
    Insert {
        /// The document.
        document: RawDocumentBuf,
    },
    /// Fields of a document were changed.
    Update {
        /// Its `_id`.
        id: RawBson,
        /// The changed fields.
        difference: UpdateDescription,
        /// The pre-image and post-image, if the collection records images.
        images: Option<Box<(RawDocumentBuf, RawDocumentBuf)>>,
    },
    /// A document was replaced.
    Replace {
        /// The replacement.
        document: RawDocumentBuf,
        /// The pre-image, if the collection records images.
        before: Option<RawDocumentBuf>,
    },
    /// A document was removed.
    Delete {
        /// Its `_id`.
        id: RawBson,
        /// The pre-image, if the collection records images.
        before: Option<RawDocumentBuf>,
    },
    /// The collection was created.
    Create {
        /// Its options.
        options: RawDocumentBuf,
    },
    /// The collection's options were modified.
    Modify {
        /// All options after the change.
        options: RawDocumentBuf,
        /// All options before the change.
        before: RawDocumentBuf,
        /// The change to one of its indexes, if any.
        index: Option<Box<IndexModification>>,
    },
    /// The collection was dropped.
    Drop,
    /// The database was dropped; follows the drops of its collections.
    DropDatabase,
    /// The collection was renamed.
    Rename {
        /// The new name.
        to: Namespace,
        /// The UUID of the target collection that the rename dropped.
        dropped: Option<[u8; 16]>,
    },
    /// Indexes were created.
    CreateIndexes {
        /// Their specifications.
        indexes: Vec<RawDocumentBuf>,
    },
    /// Indexes were dropped.
    DropIndexes {
        /// Their specifications.
        indexes: Vec<RawDocumentBuf>,
    },
}

mod kind {
    pub(super) const COLLECTION: u8 = 0;
    pub(super) const INSERT: u8 = 1;
    /// An update, described by dotted paths.
    pub(super) const UPDATE: u8 = 2;
    pub(super) const REPLACE: u8 = 3;
    pub(super) const DELETE: u8 = 4;
    pub(super) const CREATE: u8 = 5;
    pub(super) const MODIFY: u8 = 6;
    pub(super) const DROP: u8 = 7;
    pub(super) const DROP_DATABASE: u8 = 8;
    pub(super) const RENAME: u8 = 9;
    pub(super) const CREATE_INDEXES: u8 = 10;
    pub(super) const DROP_INDEXES: u8 = 11;
    /// An update, described by a nested diff; used from the third edition on.
    pub(super) const UPDATE_DIFF: u8 = 12;
    /// A [`MODIFY`] that also describes the change to an index; used from the third edition on.
    pub(super) const MODIFY_INDEX: u8 = 13;
}

/// The number of changes that an entry made, by type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeCounts {
    /// Documents inserted.
    pub inserted: u64,
    /// Documents changed or replaced.
    pub updated: u64,
    /// Documents removed.
    pub deleted: u64,
    /// Changes of collections and indexes.
    pub others: u64,
}

impl ChangeCounts {
    /// The total number of changes, each of which gets its own cluster time.
    pub(crate) fn total(&self) -> u64 {
        self.inserted + self.updated + self.deleted + self.others
    }

    fn add(&mut self, kind: u8) {
        match kind {
            kind::INSERT => self.inserted += 1,
            kind::UPDATE | kind::UPDATE_DIFF | kind::REPLACE => self.updated += 1,
            kind::DELETE => self.deleted += 1,
            _ => self.others += 1,
        }
    }
}

/// Builds the change record of the command that is being applied.
pub struct ChangeRecord {
    output: Output,
    edition: Edition,
    /// Counts of the changes recorded so far.
    pub counts: ChangeCounts,
    /// The id of the last change's collection.
    collection: Option<u32>,
    transaction: Option<SessionStamp>,
    /// Set while a statement of an open transaction is evaluated. Its events are then collected
    /// here instead of being encoded into `output`.
    pending: Option<PendingEvents>,
}

impl Default for ChangeRecord {
    fn default() -> ChangeRecord {
        ChangeRecord::new(Edition::LAST_FROZEN)
    }
}

impl ChangeRecord {
    /// An empty record for an entry of `edition`.
    pub fn new(edition: Edition) -> ChangeRecord {
        ChangeRecord {
            output: Output::default(),
            edition,
            counts: ChangeCounts::default(),
            collection: None,
            transaction: None,
            pending: None,
        }
    }

    /// The size of the record so far.
    pub(crate) fn bytes(&self) -> usize {
        self.output.bytes.len()
    }

    /// A record for a statement of an open transaction, which only collects events for the commit.
    pub(crate) fn pending() -> ChangeRecord {
        ChangeRecord {
            pending: Some(PendingEvents::default()),
            ..ChangeRecord::default()
        }
    }

    /// The events collected by a record that was created with `pending`.
    pub(crate) fn into_pending(self) -> PendingEvents {
        self.pending.unwrap_or_default()
    }

    /// Reports a write to the document at `key`. Ignored for a time series collection, and in a
    /// commit, which records its own events.
    pub(crate) fn written(
        &mut self,
        collection: &CollectionEntry,
        key: &[u8],
        write: DocumentWrite<'_>,
    ) {
        if collection.time_series().is_some() {
            return;
        }
        if let Some(pending) = &mut self.pending {
            pending.write(collection, key, write);
        } else if self.transaction.is_none() {
            self.record(collection, write);
        }
    }

    /// Marks the record as a transaction's commit.
    pub(crate) fn of_transaction(&mut self, session: SessionStamp) {
        self.transaction = Some(session);
    }

    fn begin(&mut self, collection: &CollectionEntry, kind: u8) -> &mut Output {
        if self.output.bytes.is_empty() {
            self.output.bytes.reserve(SMALL_RECORD_BYTES);
        }
        if self.collection != Some(collection.id) {
            self.collection = Some(collection.id);
            self.name(&collection.namespace, &collection.uuid);
        }
        self.counts.add(kind);
        self.output.u8(kind);
        &mut self.output
    }

    fn name(&mut self, namespace: &Namespace, uuid: &[u8; 16]) {
        self.output.u8(kind::COLLECTION);
        self.output.namespace(namespace);
        self.output.bytes.extend_from_slice(uuid);
    }

    pub(crate) fn insert(&mut self, collection: &CollectionEntry, document: &RawDocument) {
        self.begin(collection, kind::INSERT).document(document);
    }

    /// Records a write, with its images if the collection keeps them.
    pub(crate) fn record(&mut self, collection: &CollectionEntry, write: DocumentWrite<'_>) {
        let image = |document| collection.rules.keeps_images.then_some(document);
        match write {
            DocumentWrite::Insert(after) => self.insert(collection, after),
            DocumentWrite::Delete(before) => self.delete(collection, id_of(before), image(before)),
            DocumentWrite::Update(before, after, form) => {
                let images = image(before).map(|before| (before, after));
                let compared =
                    matches!(form, UpdateForm::Compared).then(|| self.compare(before, after));
                if let UpdateForm::Diff(diff) = form {
                    self.update(collection, id_of(before), &diff, images);
                } else if let Some(difference) = compared.flatten() {
                    let output = self.begin(collection, kind::UPDATE);
                    output.value(id_of(before));
                    write_difference(output, &difference);
                    write_images(output, images);
                } else {
                    self.replace(collection, image(before), after);
                }
            }
        }
    }

    fn compare(&self, before: &RawDocument, after: &RawDocument) -> Option<Difference> {
        if self.edition >= Edition::Third {
            return Difference::between(before, after);
        }
        let allowance = UNBUDGETED_RECORD_BYTES.saturating_sub(self.bytes());
        Difference::with_allowance(before, after, allowance)
    }

    pub(crate) fn update(
        &mut self,
        collection: &CollectionEntry,
        id: RawBsonRef<'_>,
        diff: &Diff,
        images: Option<(&RawDocument, &RawDocument)>,
    ) {
        let output = self.begin(collection, kind::UPDATE_DIFF);
        output.value(id);
        output.document(diff.as_document());
        write_images(output, images);
    }

    pub(crate) fn replace(
        &mut self,
        collection: &CollectionEntry,
        pre_image: Option<&RawDocument>,
        after: &RawDocument,
    ) {
        let output = self.begin(collection, kind::REPLACE);
        output.document(after);
        output.optional(pre_image, Output::document);
    }

    pub(crate) fn delete(
        &mut self,
        collection: &CollectionEntry,
        id: RawBsonRef<'_>,
        pre_image: Option<&RawDocument>,
    ) {
        let output = self.begin(collection, kind::DELETE);
        output.value(id);
        output.optional(pre_image, Output::document);
    }

    pub(crate) fn create(&mut self, collection: &CollectionEntry) {
        if let Some(pending) = &mut self.pending {
            return pending.create(collection);
        }
        self.begin(collection, kind::CREATE)
            .document(&collection.options);
    }

    pub(crate) fn modify(&mut self, collection: &CollectionEntry, before: &RawDocument) {
        let output = self.begin(collection, kind::MODIFY);
        output.document(&collection.options);
        output.document(before);
    }

    pub(crate) fn drop_collection(&mut self, collection: &CollectionEntry) {
        self.begin(collection, kind::DROP);
    }

    pub(crate) fn drop_database(&mut self, database: &str) {
        self.collection = None;
        self.name(&Namespace::new(database, ""), &[0; 16]);
        self.counts.add(kind::DROP_DATABASE);
        self.output.u8(kind::DROP_DATABASE);
    }

    pub(crate) fn rename(
        &mut self,
        collection: &CollectionEntry,
        to: &Namespace,
        dropped: Option<&CollectionEntry>,
    ) {
        let output = self.begin(collection, kind::RENAME);
        output.namespace(to);
        let uuid = dropped.map(|dropped| dropped.uuid);
        output.optional(uuid, |output, uuid| output.bytes.extend_from_slice(&uuid));
        // Later changes must carry the new name.
        self.collection = None;
    }

    pub(crate) fn create_indexes(&mut self, collection: &CollectionEntry, new: &[RawDocumentBuf]) {
        self.indexes(collection, kind::CREATE_INDEXES, new);
    }

    pub(crate) fn drop_indexes(&mut self, collection: &CollectionEntry, gone: &[RawDocumentBuf]) {
        self.indexes(collection, kind::DROP_INDEXES, gone);
    }

    /// From the third edition on, each index is a change with its own cluster time, as in MongoDB.
    fn indexes(&mut self, collection: &CollectionEntry, kind: u8, specs: &[RawDocumentBuf]) {
        if self.edition < Edition::Third {
            return self.begin(collection, kind).documents(specs);
        }
        for spec in specs.chunks(1) {
            self.begin(collection, kind).documents(spec);
        }
    }

    /// The encoded record; empty if nothing changed.
    pub(crate) fn finish(self, time_ms: i64, times: Option<ChangeTimes>) -> Vec<u8> {
        if self.output.bytes.is_empty() {
            return Vec::new();
        }
        let mut record = Output::with_capacity(48);
        record.u8(times.map_or(VERSION, |_| VERSION_WITH_TIMES));
        record.i64(time_ms);
        if let Some(times) = times {
            times.encode(&mut record);
        }
        record.optional(self.transaction.as_ref(), |record, session| {
            record.bytes(&session.lsid);
            record.i64(session.txn_number);
        });
        // In place: a second copy of a large record would double the peak memory.
        let mut bytes = self.output.bytes;
        bytes.splice(..0, record.bytes);
        bytes
    }
}

fn id_of(document: &RawDocument) -> RawBsonRef<'_> {
    let id = document.get("_id").ok().flatten();
    id.unwrap_or(RawBsonRef::Null)
}

fn write_images(output: &mut Output, images: Option<(&RawDocument, &RawDocument)>) {
    output.optional(images, |output, (before, after)| {
        output.document(before);
        output.document(after);
    });
}

fn write_difference(output: &mut Output, difference: &Difference) {
    output.document(&difference.updated);
    output.count(difference.removed.len());
    difference.removed.iter().for_each(|path| output.str(path));
    output.count(difference.truncated.len());
    for (path, length) in &difference.truncated {
        output.str(path);
        output.i32(*length);
    }
    output.document(&difference.ambiguous);
}

fn read_difference(input: &mut Input<'_>) -> Result<Difference, DecodeError> {
    Ok(Difference {
        updated: input.document("updated fields")?.to_owned(),
        removed: {
            let count = input.count(4, "removed fields")?;
            (0..count)
                .map(|_| Ok(input.str("removed field")?.to_owned()))
                .collect::<Result<_, DecodeError>>()?
        },
        truncated: {
            let count = input.count(8, "truncated arrays")?;
            (0..count)
                .map(|_| Ok((input.str("array")?.to_owned(), input.i32("length")?)))
                .collect::<Result<_, DecodeError>>()?
        },
        ambiguous: input.document("ambiguous paths")?.to_owned(),
    })
}

impl ChangedEntry {
    /// Decodes only the planning time of a record.
    pub fn time_ms(record: &[u8]) -> Option<i64> {
        let mut input = Input::new(record);
        input.u8("version").ok()?;
        input.i64("time").ok()
    }

    /// Decodes a record returned by [`crate::StateMachine::changes`].
    pub fn decode(mut record: &[u8]) -> Result<ChangedEntry, DecodeError> {
        let mut decoder = ChangeDecoder::new(&mut record)?;
        let mut changes = Vec::new();
        while !record.is_empty() {
            changes.push(decoder.next_change(&mut record)?);
        }
        Ok(decoder.entry(changes))
    }
}

fn uuid(input: &mut Input<'_>) -> Result<[u8; 16], DecodeError> {
    let bytes = input.take(16, "uuid")?;
    Ok(bytes.try_into().expect("take gives 16 bytes"))
}

fn read_kind(input: &mut Input<'_>, kind: u8) -> Result<ChangeKind, DecodeError> {
    let image = |input: &mut Input<'_>| Ok(input.document("document before")?.to_owned());
    let id = |input: &mut Input<'_>| Ok::<_, DecodeError>(RawBson::from(input.value("_id")?));
    Ok(match kind {
        kind::INSERT => ChangeKind::Insert {
            document: input.document("document")?.to_owned(),
        },
        kind::UPDATE | kind::UPDATE_DIFF => ChangeKind::Update {
            id: id(input)?,
            difference: if kind == kind::UPDATE {
                UpdateDescription::Paths(Box::new(read_difference(input)?))
            } else {
                UpdateDescription::Diff(Diff::from_document(input.document("diff")?.to_owned()))
            },
            images: input.optional("images", |input| {
                Ok(Box::new((
                    image(input)?,
                    input.document("document after")?.to_owned(),
                )))
            })?,
        },
        kind::REPLACE => ChangeKind::Replace {
            document: input.document("document")?.to_owned(),
            before: input.optional("image", image)?,
        },
        kind::DELETE => ChangeKind::Delete {
            id: id(input)?,
            before: input.optional("image", image)?,
        },
        kind::CREATE => ChangeKind::Create {
            options: input.document("options")?.to_owned(),
        },
        kind::MODIFY => ChangeKind::Modify {
            options: input.document("options")?.to_owned(),
            before: input.document("options before")?.to_owned(),
            index: None,
        },
        kind::MODIFY_INDEX => index_modification::decode(input)?,
        kind::DROP => ChangeKind::Drop,
        kind::DROP_DATABASE => ChangeKind::DropDatabase,
        kind::RENAME => ChangeKind::Rename {
            to: input.namespace()?,
            dropped: input.optional("dropped collection", uuid)?,
        },
        kind::CREATE_INDEXES => ChangeKind::CreateIndexes {
            indexes: input.documents("indexes")?,
        },
        kind::DROP_INDEXES => ChangeKind::DropIndexes {
            indexes: input.documents("indexes")?,
        },
        value => {
            return Err(DecodeError::UnknownValue {
                field: "kind",
                value,
            });
        }
    })
}
