//! The hash of a shape, and the shape as a short text.

use bson::{RawBsonRef, RawDocument};
use document::raw;

const SUMMARY_BYTES_MAX: usize = 400;

/// The `queryShapeHash` of a shape.
pub fn hash_text(hash: u64) -> String {
    format!("{hash:016X}")
}

/// For example `filter: {a: ?number}, sort: {b: -1}`.
pub(crate) fn summary(shape: &RawDocument) -> String {
    let mut text = String::new();
    write_elements(shape, true, &mut text);
    if text.len() > SUMMARY_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SUMMARY_BYTES_MAX));
        text.push('…');
    }
    text
}

fn write_elements(elements: &RawDocument, has_names: bool, text: &mut String) {
    for (at, element) in raw::elements(elements).enumerate() {
        text.extend((at > 0).then_some(", "));
        if has_names {
            text.extend([element.name, ": "]);
        }
        let value = element.value();
        match (value, raw::as_container(value)) {
            (RawBsonRef::String(name), _) => text.push_str(name),
            (_, None) => text.push_str(&document::display::value(value)),
            (_, Some(inner)) => {
                let is_document = value.as_document().is_some();
                text.push(if is_document { '{' } else { '[' });
                write_elements(inner, is_document, text);
                text.push(if is_document { '}' } else { ']' });
            }
        }
    }
}
