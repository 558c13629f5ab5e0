//! The input pipelines of a fusion, and what they report about a document.

use bson::{RawArrayBuf, RawDocumentBuf};

#[derive(Debug)]
pub(super) struct Input {
    pub name: String,
    pub stages: RawArrayBuf,
    pub weight: f64,
}

/// The index of an input pipeline that returned a document, and the metadata of that row. The hits
/// of a document are ordered by the index.
pub(super) type Hit = (usize, RawDocumentBuf);

/// The hit of the input pipeline at `position`, if it returned the document.
pub(super) fn hit_of(hits: &[Hit], position: usize) -> Option<&Hit> {
    let found = hits.binary_search_by_key(&position, |(input, _)| *input);
    found.ok().map(|index| &hits[index])
}
