//! The change events of an open transaction, which reach the history only when it commits.

use bson::{RawBson, RawBsonRef, RawDocument};
use document::work::value_bytes;
use storage_engine::Slice;

use super::{DocumentWrite, UpdateForm};
use crate::catalog::CollectionEntry;
use crate::command::{StatementEvent, UpdateEvent};
use crate::limits::TRANSACTION_BYTES_PER_EVENT;

/// One write of a statement.
#[derive(Debug)]
pub(crate) struct PendingEvent {
    pub collection: u32,
    /// The document's key; empty for the creation of a collection.
    pub key: Box<[u8]>,
    pub event: StatementEvent<Slice>,
}

/// The writes of one command, in order.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    pub events: Vec<PendingEvent>,
    /// The size of the events, not counting the whole documents that they hold.
    pub bytes: usize,
    pub pre_image_bytes: usize,
}

impl PendingEvents {
    pub(super) fn create(&mut self, collection: &CollectionEntry) {
        self.push(collection, &[], StatementEvent::Create);
    }

    pub(super) fn write(
        &mut self,
        collection: &CollectionEntry,
        key: &[u8],
        write: DocumentWrite<'_>,
    ) {
        let keeps_images = collection.rules.keeps_images;
        let copy = |document: &RawDocument| Slice::from(document.as_bytes());
        let (before, event) = match write {
            DocumentWrite::Insert(after) => (None, StatementEvent::Insert(copy(after))),
            DocumentWrite::Delete(before) => {
                let id = Box::new(self.id_of(before));
                (Some(before), StatementEvent::Delete(id))
            }
            DocumentWrite::Update(before, after, UpdateForm::Diff(diff)) => {
                self.bytes += diff.as_document().as_bytes().len();
                let update = UpdateEvent {
                    id: self.id_of(before),
                    diff,
                    after: keeps_images.then(|| copy(after)),
                };
                (Some(before), StatementEvent::Update(Box::new(update)))
            }
            // In these editions the commit reports only each document's net change. It needs just
            // the order in which the keys were written, so the event has no contents.
            DocumentWrite::Update(before, _, UpdateForm::Compared) => (
                Some(before),
                StatementEvent::Replace(Slice::from(Vec::new())),
            ),
            DocumentWrite::Update(before, after, UpdateForm::Replacement) => {
                (Some(before), StatementEvent::Replace(copy(after)))
            }
        };
        if let Some(before) = before.filter(|_| keeps_images) {
            self.pre_image_bytes += before.as_bytes().len();
        }
        self.push(collection, key, event);
    }

    fn id_of(&mut self, document: &RawDocument) -> RawBson {
        let id = document::raw::field(document, "_id").unwrap_or(RawBsonRef::Null);
        self.bytes += value_bytes(id);
        id.into()
    }

    fn push(&mut self, collection: &CollectionEntry, key: &[u8], event: StatementEvent<Slice>) {
        self.bytes += TRANSACTION_BYTES_PER_EVENT + key.len();
        self.events.push(PendingEvent {
            collection: collection.id,
            key: key.into(),
            event,
        });
    }
}
