//! Converts the server's reports, such as statistics and plans, to plain JSON.

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw;
use serde_json::Value;

use crate::literal;

/// Containers under a name in `as_text` become literals, because JavaScript would reorder their
/// fields and round their numbers.
pub(super) fn object(document: &RawDocument, as_text: &[&str]) -> Value {
    let fields = raw::elements(document).map(|element| {
        if raw::is_container(element.kind()) && as_text.contains(&element.name) {
            (element.name, text(element.name, element.value()).into())
        } else {
            (element.name, plain(element.value(), as_text))
        }
    });
    fields.collect()
}

pub(super) fn list(documents: &[RawDocumentBuf], as_text: &[&str]) -> Value {
    documents.iter().map(|it| object(it, as_text)).collect()
}

/// A value's literal. A command is shown without the fields that drivers add to every command.
fn text(name: &str, value: RawBsonRef<'_>) -> String {
    let ("command", RawBsonRef::Document(command)) = (name, value) else {
        return literal::line(value);
    };
    let mut shown = raw::DocumentWriter::new();
    for element in raw::elements(command) {
        if !matches!(element.name, "lsid" | "$clusterTime" | "$db") {
            shown.copy(&element);
        }
    }
    literal::line(RawBsonRef::Document(&shown.finish()))
}

fn plain(value: RawBsonRef<'_>, as_text: &[&str]) -> Value {
    match value {
        RawBsonRef::Document(document) => object(document, as_text),
        RawBsonRef::Array(array) => raw::members(array).map(|it| plain(it, as_text)).collect(),
        RawBsonRef::String(text) => text.into(),
        RawBsonRef::Int32(number) => number.into(),
        RawBsonRef::Int64(number) => number.into(),
        RawBsonRef::Double(number) => number.into(),
        RawBsonRef::Boolean(truth) => truth.into(),
        RawBsonRef::DateTime(date) => date.timestamp_millis().into(),
        RawBsonRef::Null => Value::Null,
        _ => literal::line(value).into(),
    }
}
