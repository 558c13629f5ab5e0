//! Keeps a search definition out of the catalog while some member could not parse it.

use bson::{RawBsonRef, RawDocument};
use document::raw;
use state_machine::{FEATURE_LEVEL_ANALYZERS, FormatTooNew};

use crate::{Database, Error, proposals};

/// The `lucene.*` analyzers below that level.
const EARLIER_ANALYZERS: &str = "standard simple whitespace keyword arabic danish dutch english \
    finnish french german greek hungarian italian norwegian portuguese romanian russian spanish \
    swedish turkish";

/// The definition must be valid, which bounds its depth.
pub(crate) async fn check(database: &Database, definition: &RawDocument) -> Result<(), Error> {
    let needed = FEATURE_LEVEL_ANALYZERS;
    if database.feature_level() < needed && is_new(definition) {
        let present = proposals::await_announcements(database).await;
        if present < needed {
            return Err(FormatTooNew { needed, present }.into());
        }
    }
    Ok(())
}

fn is_new(definition: &RawDocument) -> bool {
    let has_new_option = raw::elements(definition).any(|it| match (it.name, it.value()) {
        ("analyzers" | "synonyms", RawBsonRef::Array(list)) => !list.is_empty(),
        // With vectors, even a single path had to be in an array.
        ("storedSource", RawBsonRef::Document(lists)) => {
            raw::elements(lists).any(|it| it.value().as_str().is_some())
                && has_string(definition, |name, it| {
                    name == "type" && matches!(it, "vector" | "knnVector")
                })
        }
        _ => false,
    });
    has_new_option
        || has_string(definition, |name, analyzer| {
            matches!(name, "analyzer" | "searchAnalyzer")
                && !EARLIER_ANALYZERS
                    .split(' ')
                    .any(|it| analyzer.strip_prefix("lucene.") == Some(it))
        })
}

/// Whether `test` accepts the name and value of a string at any depth.
fn has_string(document: &RawDocument, test: fn(&str, &str) -> bool) -> bool {
    raw::elements(document).any(|field| match field.value() {
        RawBsonRef::String(text) => test(field.name, text),
        other => raw::as_container(other).is_some_and(|it| has_string(it, test)),
    })
}
