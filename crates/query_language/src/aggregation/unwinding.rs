//! The documents that `$unwind` produces, from an array or directly from the matches of a join.

use std::iter::{empty, once};
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::path::Path;
use document::{DocumentError, raw};

use super::nested_field::with_field;
use crate::context::DocumentStream;

/// The options of an `$unwind` stage.
#[derive(Debug)]
pub(super) struct Unwinding {
    pub path: Path,
    /// `includeArrayIndex`.
    pub index_path: Option<Path>,
    /// `preserveNullAndEmptyArrays`.
    pub preserve_empty: bool,
}

impl Unwinding {
    /// One document for each member of the array in `document`, built as they are pulled.
    pub fn of_array(self: &Arc<Self>, document: RawDocumentBuf) -> DocumentStream {
        match self.path.get(&document) {
            Some(RawBsonRef::Array(array)) => {
                let members: Vec<RawBson> = raw::members(array).map(raw::owned).collect();
                self.of_members(&document, members.into_iter().map(Ok))
            }
            None | Some(RawBsonRef::Null | RawBsonRef::Undefined) if !self.preserve_empty => {
                Box::new(empty())
            }
            _ => Box::new(once(Ok(self.with_index(document, None)))),
        }
    }

    /// The same as if the array consisted of `matches`, which are never in memory together.
    pub fn of_matches(
        self: &Arc<Self>,
        document: &RawDocument,
        matches: DocumentStream,
    ) -> DocumentStream {
        self.of_members(document, matches.map(|row| row.map(RawBson::Document)))
    }

    fn of_members(
        self: &Arc<Self>,
        document: &RawDocument,
        members: impl Iterator<Item = Result<RawBson, DocumentError>> + Send + 'static,
    ) -> DocumentStream {
        let mut members = members.peekable();
        if members.peek().is_none() {
            let preserved = self
                .preserve_empty
                .then(|| Ok(self.with_index(with_field(document, &self.path, None), None)));
            return Box::new(preserved.into_iter());
        }
        let unwinding = Arc::clone(self);
        let outer = with_field(document, &self.path, Some(RawBsonRef::Null));
        Box::new(members.zip(0i64..).map(move |(member, index)| {
            let row = with_field(&outer, &unwinding.path, Some(member?.as_raw_bson_ref()));
            Ok(unwinding.with_index(row, Some(index)))
        }))
    }

    fn with_index(&self, document: RawDocumentBuf, index: Option<i64>) -> RawDocumentBuf {
        let Some(path) = &self.index_path else {
            return document;
        };
        let index = index.map_or(RawBsonRef::Null, RawBsonRef::Int64);
        with_field(&document, path, Some(index))
    }
}
