//! `$changeStreamSplitLargeEvent`: splits an event that exceeds the document size limit into
//! fragments, each with some of its fields and its own resume token.

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::raw::DocumentWriter;

use super::token::{Position, Token};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_OVERHEAD_BYTES};
use crate::{Error, ErrorKind};

pub(super) const STAGE: &str = "$changeStreamSplitLargeEvent";

/// The largest document that can be sent to a client.
const EVENT_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + DOCUMENT_OVERHEAD_BYTES;
/// Space reserved for `_id`, `splitEvent` and BSON framing.
const ENVELOPE_BYTES: usize = 512;

/// A field's size in bytes, name and value.
type Field<'a> = (usize, &'a str, RawBsonRef<'a>);

/// Removes the stage from the end of a pipeline. Returns whether it was present.
pub(super) fn take_stage(stages: &mut Vec<&RawDocument>) -> Result<bool, Error> {
    let is_split =
        |stage: &RawDocument| matches!(stage.iter().next(), Some(Ok((name, _))) if name == STAGE);
    let Some(place) = stages.iter().position(|stage| is_split(stage)) else {
        return Ok(false);
    };
    if place + 1 < stages.len() {
        return Err(Error::numbered(
            7182802,
            format!("{STAGE} must be the last stage in the pipeline"),
        ));
    }
    match stages.pop().map(|stage| stage.get(STAGE)) {
        Some(Ok(Some(RawBsonRef::Document(options)))) if options.is_empty() => Ok(true),
        _ => Err(Error::numbered(
            7182800,
            format!("{STAGE} spec should be an empty object"),
        )),
    }
}

/// Splits the event if necessary, and skips the first `told` fragments, which the client has
/// already received.
pub(super) fn split(
    event: RawDocumentBuf,
    token: &Token,
    told: u8,
) -> Result<Vec<RawDocumentBuf>, Error> {
    let mut parts = match event.as_bytes().len() <= EVENT_BYTES_MAX {
        true => vec![event],
        false => fragments(&event, token)?,
    };
    if usize::from(told) >= parts.len() {
        return Err(ErrorKind::StreamFailed("Attempted to resume from a split event, but the resumed stream produced a different split. Ensure that the pipeline used to \
             resume is exactly the same as the original".to_owned()).into());
    }
    Ok(parts.split_off(usize::from(told)))
}

/// Distributes the event's fields over fragments. Small fields come first, so that the first
/// fragment identifies the event.
fn fragments(event: &RawDocument, token: &Token) -> Result<Vec<RawDocumentBuf>, Error> {
    let mut fields = Vec::new();
    for element in event.iter_elements() {
        let element = element?;
        let name = element.key().as_str();
        if name != "_id" {
            fields.push((element.size() + name.len() + 2, name, element.value()?));
        }
    }
    fields.sort_by_key(|(bytes, ..)| *bytes);
    let mut groups: Vec<(usize, Vec<Field<'_>>)> = vec![(ENVELOPE_BYTES, Vec::new())];
    for field in fields {
        if field.0 + ENVELOPE_BYTES > EVENT_BYTES_MAX {
            return Err(Error::invalid(
                document::ErrorKind::BsonObjectTooLarge,
                format!(
                    "Splitting change event failed: field {} is {} bytes, which exceeds the document size limit",
                    field.1, field.0
                ),
            ));
        }
        let (bytes, last) = groups.last_mut().expect("there is always one");
        if *bytes + field.0 <= EVENT_BYTES_MAX {
            *bytes += field.0;
            last.push(field);
        } else {
            groups.push((ENVELOPE_BYTES + field.0, vec![field]));
        }
    }
    let count = groups.len();
    let fragments = groups.iter().enumerate().map(|(place, (bytes, fields))| {
        let token = match u8::try_from(place + 1) {
            Ok(fragment) if place + 1 < count => Token {
                position: Position {
                    fragment,
                    ..token.position
                },
                ..*token
            },
            _ => *token,
        };
        write(&token, (place + 1, count), fields, *bytes)
    });
    fragments.collect()
}

fn write(
    token: &Token,
    (place, count): (usize, usize),
    fields: &[Field<'_>],
    bytes: usize,
) -> Result<RawDocumentBuf, Error> {
    let mut fragment = DocumentWriter::with_capacity(bytes);
    fragment.document("_id", &token.document());
    fragment.open_document("splitEvent");
    fragment.i32("fragment", place as i32);
    fragment.i32("of", count as i32);
    fragment.close();
    for (_, name, value) in fields {
        fragment.value(name, *value);
    }
    Ok(fragment.finish())
}
