//! Converts the application's values to and from raw BSON, within the limits of size and nesting
//! that the server applies to a request.

use bson::{Bson, Document, RawDocument, RawDocumentBuf};
use database::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_OVERHEAD_BYTES};
use document::validate::{REQUEST_NESTING_MAX, well_formed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Translate;
use crate::stack::on_large_stack;
use crate::{Error, Result};

/// The nesting limit for results. It exceeds the limit for stored documents, because pipeline
/// stages can add levels.
const RESULT_NESTING_MAX: usize = 1_000;
/// The minimum encoded size of one nesting level: a type byte, an empty name, a length and a
/// terminator. Small documents therefore need no depth check.
const LEVEL_BYTES_MIN: usize = 7;

/// Encodes a filter, an update or another argument.
pub(crate) fn argument(document: Document) -> Result<RawDocumentBuf> {
    on_large_stack(|| {
        let levels = REQUEST_NESTING_MAX;
        if document.values().any(|value| is_deeper(value, levels)) {
            drop_iteratively(document);
            let message = format!("an argument is nested more than {levels} levels deep");
            return Err(Error::Rejected(message));
        }
        let raw = RawDocumentBuf::try_from(document)?;
        check_size(raw.as_bytes().len())?;
        Ok(raw)
    })
}

/// Builds `{name: value}`. Unlike `doc!`, it moves the value, because a recursive copy of deeply
/// nested input could overflow the stack.
pub(crate) fn field(name: &str, value: impl Into<Bson>) -> Document {
    Document::from_iter([(name.to_owned(), value.into())])
}

/// Moves `documents` into a BSON array, without a recursive copy.
pub(crate) fn array(documents: impl IntoIterator<Item = Document>) -> Bson {
    Bson::Array(documents.into_iter().map(Bson::Document).collect())
}

pub(crate) fn serialize<T: Serialize>(value: &T) -> Result<RawDocumentBuf> {
    on_large_stack(|| {
        let raw = bson::serialize_to_raw_document_buf(value)?;
        check_size(raw.as_bytes().len())?;
        well_formed(&raw, REQUEST_NESTING_MAX).translate()?;
        Ok(raw)
    })
}

pub(crate) fn deserialize<T: DeserializeOwned>(raw: &RawDocument) -> Result<T> {
    on_large_stack(|| {
        if raw.as_bytes().len() > RESULT_NESTING_MAX * LEVEL_BYTES_MIN {
            well_formed(raw, RESULT_NESTING_MAX).translate()?;
        }
        Ok(bson::deserialize_from_slice(raw.as_bytes())?)
    })
}

/// Checks the size of one statement or argument.
pub(crate) fn check_size(bytes: usize) -> Result<()> {
    if bytes > DOCUMENT_BYTES_MAX + DOCUMENT_OVERHEAD_BYTES {
        let message = format!("{bytes} bytes exceed the document limit of {DOCUMENT_BYTES_MAX}");
        return Err(Error::Rejected(message));
    }
    Ok(())
}

fn is_deeper(value: &Bson, levels: usize) -> bool {
    let is_below = |inner| is_deeper(inner, levels - 1);
    match value {
        Bson::Document(document) => levels == 0 || document.values().any(is_below),
        Bson::Array(array) => levels == 0 || array.iter().any(is_below),
        Bson::JavaScriptCodeWithScope(code) => levels == 0 || code.scope.values().any(is_below),
        _ => false,
    }
}

fn drop_iteratively(document: Document) {
    let mut values = vec![Bson::Document(document)];
    while let Some(value) = values.pop() {
        match value {
            Bson::Document(document) => values.extend(document.into_iter().map(|field| field.1)),
            Bson::Array(array) => values.extend(array),
            Bson::JavaScriptCodeWithScope(code) => values.push(Bson::Document(code.scope)),
            _ => {}
        }
    }
}
