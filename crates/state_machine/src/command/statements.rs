//! The change events of a transaction's statements, as its commit entry carries them.

use bson::{RawBson, RawDocumentBuf};
use query_language::update::Diff;

use crate::fields::{DecodeError, Input, Output};

/// How a commit produces change events.
#[derive(Debug, Clone, PartialEq)]
pub enum EventOrder {
    /// One event for the net change of each document. Each number is a position in the document
    /// changes of all collections, concatenated. The only form before command format 6.
    Documents(Vec<u32>),
    /// One event for each write, paired with the position of its collection in the commit.
    Statements(Vec<(u32, StatementEvent<DocumentVersion>)>),
}

/// What a statement did to one document or collection. `D` represents the resulting document.
#[derive(Debug, Clone, PartialEq)]
pub enum StatementEvent<D> {
    /// Created the collection.
    Create,
    /// Inserted a document.
    Insert(D),
    /// Replaced a document.
    Replace(D),
    /// Changed fields of a document.
    Update(Box<UpdateEvent<D>>),
    /// Deleted the document with this `_id`.
    Delete(Box<RawBson>),
}

/// The content of [`StatementEvent::Update`].
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateEvent<D> {
    /// The document's `_id`.
    pub id: RawBson,
    /// The fields that the update changed.
    pub diff: Diff,
    /// The post-image, if the collection has `changeStreamPreAndPostImages` enabled.
    pub after: Option<D>,
}

/// The version of a document that one statement produced.
#[derive(Debug, Clone, PartialEq)]
pub enum DocumentVersion {
    /// The version that is committed, given by its position in `CollectionChanges::documents`.
    Final(u32),
    /// An intermediate version, which a later statement changed or deleted.
    Superseded(RawDocumentBuf),
}

impl<D> StatementEvent<D> {
    /// A copy of this event with `convert` applied to its document.
    pub(crate) fn map<E>(&self, convert: impl FnOnce(&D) -> E) -> StatementEvent<E> {
        match self {
            StatementEvent::Create => StatementEvent::Create,
            StatementEvent::Insert(document) => StatementEvent::Insert(convert(document)),
            StatementEvent::Replace(document) => StatementEvent::Replace(convert(document)),
            StatementEvent::Update(update) => StatementEvent::Update(Box::new(UpdateEvent {
                id: update.id.clone(),
                diff: update.diff.clone(),
                after: update.after.as_ref().map(convert),
            })),
            StatementEvent::Delete(id) => StatementEvent::Delete(id.clone()),
        }
    }

    pub(crate) fn document_mut(&mut self) -> Option<&mut D> {
        match self {
            StatementEvent::Insert(document) | StatementEvent::Replace(document) => Some(document),
            StatementEvent::Update(update) => update.after.as_mut(),
            StatementEvent::Create | StatementEvent::Delete(_) => None,
        }
    }
}

/// From this command format on, an encoded `EventOrder` begins with a flag for its variant.
pub(super) const VERSION_OF_STATEMENTS: u8 = 6;

mod kind {
    pub(super) const CREATE: u8 = 0;
    pub(super) const INSERT: u8 = 1;
    pub(super) const REPLACE: u8 = 2;
    pub(super) const DELETE: u8 = 3;
    pub(super) const UPDATE: u8 = 4;
}

pub(super) fn encode(output: &mut Output, order: &EventOrder, version: u8) {
    if version >= VERSION_OF_STATEMENTS {
        output.bool(matches!(order, EventOrder::Statements(_)));
    }
    match order {
        EventOrder::Documents(places) => {
            output.count(places.len());
            places.iter().for_each(|place| output.u32(*place));
        }
        EventOrder::Statements(events) => {
            output.count(events.len());
            for (collection, event) in events {
                output.u32(*collection);
                encode_event(output, event);
            }
        }
    }
}

pub(super) fn decode(input: &mut Input<'_>, version: u8) -> Result<EventOrder, DecodeError> {
    if version >= VERSION_OF_STATEMENTS && input.bool("form of order")? {
        let count = input.count(5, "statements")?;
        let events = (0..count).map(|_| Ok((input.u32("collection")?, decode_event(input)?)));
        return events.collect::<Result<_, _>>().map(EventOrder::Statements);
    }
    let count = input.count(4, "order")?;
    let places = (0..count).map(|_| input.u32("place"));
    places.collect::<Result<_, _>>().map(EventOrder::Documents)
}

fn encode_event(output: &mut Output, event: &StatementEvent<DocumentVersion>) {
    match event {
        StatementEvent::Create => output.u8(kind::CREATE),
        StatementEvent::Insert(document) => {
            output.u8(kind::INSERT);
            encode_document(output, document);
        }
        StatementEvent::Replace(document) => {
            output.u8(kind::REPLACE);
            encode_document(output, document);
        }
        StatementEvent::Update(update) => {
            output.u8(kind::UPDATE);
            output.value(update.id.as_raw_bson_ref());
            output.document(update.diff.as_document());
            output.optional(update.after.as_ref(), encode_document);
        }
        StatementEvent::Delete(id) => {
            output.u8(kind::DELETE);
            output.value(id.as_raw_bson_ref());
        }
    }
}

fn decode_event(input: &mut Input<'_>) -> Result<StatementEvent<DocumentVersion>, DecodeError> {
    const FIELD: &str = "statement";
    Ok(match input.u8(FIELD)? {
        kind::CREATE => StatementEvent::Create,
        kind::INSERT => StatementEvent::Insert(decode_document(input)?),
        kind::REPLACE => StatementEvent::Replace(decode_document(input)?),
        kind::UPDATE => StatementEvent::Update(Box::new(UpdateEvent {
            id: input.value("_id")?.into(),
            diff: Diff::from_document(input.document("diff")?.to_owned()),
            after: input.optional("post-image", decode_document)?,
        })),
        kind::DELETE => StatementEvent::Delete(Box::new(input.value("_id")?.into())),
        value => {
            return Err(DecodeError::UnknownValue {
                field: FIELD,
                value,
            });
        }
    })
}

fn encode_document(output: &mut Output, document: &DocumentVersion) {
    output.bool(matches!(document, DocumentVersion::Superseded(_)));
    match document {
        DocumentVersion::Final(position) => output.u32(*position),
        DocumentVersion::Superseded(document) => output.document(document),
    }
}

fn decode_document(input: &mut Input<'_>) -> Result<DocumentVersion, DecodeError> {
    Ok(if input.bool("form of document")? {
        DocumentVersion::Superseded(input.document("document")?.to_owned())
    } else {
        DocumentVersion::Final(input.u32("position of document")?)
    })
}
