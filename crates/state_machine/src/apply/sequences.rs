//! The stored counter of a collection's auto-increment field.

use bson::RawDocumentBuf;
use storage_engine::StorageFault;

use super::overlay::Overlay;
use super::{OrFault, Stop};
use crate::catalog::{Namespace, Sequence};
use crate::fields::{Input, Output};
use crate::keyspace;
use crate::reply::Reply;

/// Calls [`Sequence::number`] with the stored counter, and stores the counter again if it advanced.
pub(super) fn assign_number(
    overlay: &mut Overlay<'_>,
    collection_id: u32,
    sequence: &Sequence,
    document: RawDocumentBuf,
) -> Result<RawDocumentBuf, Stop> {
    let next = next_number(overlay, collection_id, sequence)?;
    let (document, advanced) = sequence.number(document, next)?;
    if let Some(next) = advanced {
        advance(overlay, collection_id, next);
    }
    Ok(document)
}

/// The next value of the sequence.
pub(super) fn next_number(
    overlay: &Overlay<'_>,
    collection_id: u32,
    sequence: &Sequence,
) -> Result<i64, Stop> {
    let key = keyspace::sequence_key(collection_id);
    match overlay.get(&key).or_fault()? {
        Some(bytes) => read_next(&bytes).or_fault(),
        None => Ok(sequence.start),
    }
}

pub(super) fn advance(overlay: &mut Overlay<'_>, collection_id: u32, next: i64) {
    overlay.put(keyspace::sequence_key(collection_id), encode_next(next));
}

/// Reserves `count` values for a transaction's inserts. Reserves none if the collection does not
/// exist or has no auto-increment field.
pub(super) fn draw_numbers(
    overlay: &mut Overlay<'_>,
    namespace: &Namespace,
    least: i64,
    count: u32,
) -> Result<Reply, Stop> {
    let Some(collection) = overlay.collection(namespace) else {
        return Ok(Reply::NumbersDrawn { first: None });
    };
    let Some(sequence) = &collection.rules.sequence else {
        return Ok(Reply::NumbersDrawn { first: None });
    };
    let first = next_number(overlay, collection.id, sequence)?.max(least);
    advance(overlay, collection.id, sequence.after(first, count)?);
    Ok(Reply::NumbersDrawn { first: Some(first) })
}

/// Encodes a sequence's record, which holds its next value.
pub fn encode_next(next: i64) -> Vec<u8> {
    let mut record = Output::default();
    record.u8(SEQUENCE_VERSION);
    record.i64(next);
    record.bytes
}

const SEQUENCE_VERSION: u8 = 1;

/// Decodes the next value from a sequence's record.
pub fn read_next(record: &[u8]) -> Result<i64, StorageFault> {
    Input::of_version(record, SEQUENCE_VERSION)
        .and_then(|mut input| input.i64("next number"))
        .map_err(|error| crate::catalog::damaged("reading a sequence", error))
}
