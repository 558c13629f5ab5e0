//! Documents as trees of text for the pages. A tree has a bounded size, whatever its document's, and
//! a page requests the omitted parts when the user opens them.
//!
//! A path is a list of positions, because field names can repeat or contain dots.

use std::collections::VecDeque;
use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::display::type_name;
use document::raw;
use parking_lot::Mutex;
use platform::{Entropy, OsEntropy};
use serde_json::{Value, json};

use crate::error::Error;
use crate::literal;

/// The number of a container's children in one reply.
const CHILDREN_MAX: usize = 100;
/// Nested containers are included until a tree has this many nodes.
const NODES_MAX: usize = 300;
const TEXT_BYTES_MAX: usize = 300;
/// The limit for all sessions together. The oldest documents are evicted.
const RETAINED_BYTES_MAX: usize = 128 << 20;

/// One session's view of the recent documents whose trees are incomplete. They are retained because
/// the output of a pipeline or change stream cannot be fetched again.
#[derive(Default)]
pub(crate) struct LargeDocuments {
    owner: u64,
    retained: Arc<Mutex<Retained>>,
}

#[derive(Default)]
struct Retained {
    /// Owner, version and document, oldest first.
    documents: VecDeque<(u64, String, Arc<RawDocumentBuf>)>,
    bytes: usize,
}

impl LargeDocuments {
    pub fn for_new_owner(&self) -> LargeDocuments {
        LargeDocuments {
            owner: OsEntropy.next_u64(),
            retained: self.retained.clone(),
        }
    }

    /// A document's tree, `_id` and version.
    pub fn show(&self, document: RawDocumentBuf) -> Value {
        let mut builder = Builder::default();
        let mut tree = builder.node("", RawBsonRef::Document(&document));
        let version = version(&document);
        tree["id"] = raw::field(&document, "_id").map(literal::line).into();
        tree["version"] = version.as_str().into();
        tree["bytes"] = document.as_bytes().len().into();
        if builder.is_incomplete {
            let mut retained = self.retained.lock();
            retained.bytes += document.as_bytes().len();
            retained
                .documents
                .push_back((self.owner, version, Arc::new(document)));
            while retained.bytes > RETAINED_BYTES_MAX
                && let Some((_, _, oldest)) = retained.documents.pop_front()
            {
                retained.bytes -= oldest.as_bytes().len();
            }
        }
        tree
    }

    pub fn find(&self, version: &str) -> Result<Arc<RawDocumentBuf>, Error> {
        let retained = self.retained.lock();
        let found = retained
            .documents
            .iter()
            .rfind(|(owner, it, _)| *owner == self.owner && it == version);
        let (_, _, document) =
            found.ok_or_else(|| Error::invalid("this result has expired; run the query again"))?;
        Ok(document.clone())
    }
}

/// A digest of the document's bytes.
pub(crate) fn version(document: &RawDocument) -> String {
    format!("{:032x}", xxhash_rust::xxh3::xxh3_128(document.as_bytes()))
}

pub(crate) fn value_at<'d>(
    document: &'d RawDocument,
    path: &[usize],
) -> Result<RawBsonRef<'d>, Error> {
    let child = |value, position: &usize| {
        Some(
            raw::elements(raw::as_container(value)?)
                .nth(*position)?
                .value(),
        )
    };
    path.iter()
        .try_fold(RawBsonRef::Document(document), child)
        .ok_or(Error::NotFound)
}

/// The trees of a container's children, after the first `skip`.
pub(crate) fn children(container: &RawDocument, skip: usize) -> Value {
    Builder::default().children(container, skip)
}

/// The text of a value, or `Err` with a summary if it is long.
pub(crate) fn short_text(value: RawBsonRef<'_>) -> Result<String, String> {
    match value {
        RawBsonRef::String(text) if text.len() > TEXT_BYTES_MAX => {
            Err(literal::line(RawBsonRef::String(&shortened(text))))
        }
        RawBsonRef::Binary(it) if it.bytes.len() > TEXT_BYTES_MAX => Err(format!(
            "BinData({}, {} bytes)",
            u8::from(it.subtype),
            it.bytes.len()
        )),
        RawBsonRef::Document(it) if it.as_bytes().len() > TEXT_BYTES_MAX => Err("{…}".to_owned()),
        RawBsonRef::Array(it) if it.as_bytes().len() > TEXT_BYTES_MAX => Err("[…]".to_owned()),
        _ => match literal::line(value) {
            text if text.len() > 2 * TEXT_BYTES_MAX => Err(shortened(&text)),
            text => Ok(text),
        },
    }
}

pub(crate) fn shortened(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}

#[derive(Default)]
struct Builder {
    nodes: usize,
    is_incomplete: bool,
}

impl Builder {
    fn node(&mut self, name: &str, value: RawBsonRef<'_>) -> Value {
        let text = short_text(value);
        let (Ok(shown) | Err(shown)) = &text;
        let mut node = json!({ "name": shortened(name), "type": type_name(value.element_type()), "text": shown });
        if let Some(container) = raw::as_container(value) {
            let count = raw::elements(container).count();
            let has_room = self.nodes < NODES_MAX;
            self.is_incomplete |= !has_room || count > CHILDREN_MAX;
            self.nodes += count.min(CHILDREN_MAX);
            node["count"] = count.into();
            node["children"] = if has_room {
                self.children(container, 0)
            } else {
                json!([])
            };
        } else if text.is_err() {
            self.is_incomplete = true;
            node["shortened"] = true.into();
        }
        node
    }

    fn children(&mut self, container: &RawDocument, skip: usize) -> Value {
        let shown = raw::elements(container).skip(skip).take(CHILDREN_MAX);
        shown
            .map(|element| self.node(element.name, element.value()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_document_has_a_small_tree_that_only_its_session_can_expand() {
        let row = raw::array_of((0..300).map(RawBsonRef::Int32));
        let rows = raw::array_of((0..300).map(|_| RawBsonRef::Array(&row)));
        let document = bson::rawdoc! { "rows": rows, "text": "€".repeat(300_000) };
        let own = LargeDocuments::default();
        assert!(own.show(document.clone()).to_string().len() < 32 << 10);
        assert!(own.for_new_owner().find(&version(&document)).is_err());
        let retained = own.find(&version(&document)).expect("retained");
        let last = raw::as_container(value_at(&retained, &[0, 299]).expect("exists"));
        assert_eq!(children(last.expect("an array"), 299)[0]["text"], "299");
        assert!(value_at(&retained, &[1, 0]).is_err());
    }
}
