//! The documents that `$unwind` produces, from an array or directly from the matches of a join.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::ElementType;
use document::path::{Path, split_first};
use document::{DocumentError, raw};

use super::nested_field::with_field;
use crate::context::DocumentStream;

/// The size of the fields beside the array from which it pays to leave them out of rows.
const OMITTED_BYTES_MIN: usize = 4 << 10;

/// The options of an `$unwind` stage.
#[derive(Debug, Clone)]
pub(super) struct Unwinding {
    pub path: Path,
    /// The option `includeArrayIndex`.
    pub index_path: Option<Path>,
    /// The option `preserveNullAndEmptyArrays`.
    pub preserve_empty: bool,
    /// The only fields that are read in the rows of a document after its first, if that is known.
    pub repeated_fields: Option<BTreeSet<String>>,
}

impl Unwinding {
    /// The top-level fields in which the rows of one document differ.
    pub fn written_fields(&self) -> BTreeSet<String> {
        let paths = self.index_path.iter().chain([&self.path]);
        paths
            .map(|it| split_first(it.as_str()).0.to_owned())
            .collect()
    }

    /// The repeated fields of a document whose array is at `slot`, if they are much smaller.
    fn narrow(&self, document: &RawDocument, slot: &Slot) -> Option<(RawDocumentBuf, Slot)> {
        let fields = self.repeated_fields.as_ref()?;
        let beside = Some(document.as_bytes().len() - slot.value.len())
            .filter(|it| *it >= OMITTED_BYTES_MIN)?;
        let kept = || raw::elements(document).filter(|it| fields.contains(it.name));
        let kept_bytes: usize = kept().map(|it| it.bytes.len()).sum();
        if kept_bytes - slot.value.len() > beside / 4 {
            return None;
        }
        let mut narrow = raw::DocumentWriter::with_capacity(kept_bytes + 8);
        kept().for_each(|it| narrow.copy(&it));
        let (narrow, mut slot) = (narrow.finish(), Slot::default());
        slot.locate(&narrow, &self.path)?;
        Some((narrow, slot))
    }

    /// Lazily produces one document for each array member in each input document.
    pub fn of_arrays(self: &Arc<Self>, input: DocumentStream) -> DocumentStream {
        Box::new(Members {
            unwinding: Arc::clone(self),
            input,
            document: RawDocumentBuf::new(),
            slot: Slot::default(),
            narrow: None,
            remaining: Vec::new(),
            index: 0,
        })
    }

    /// Unwinds `document` as if its array consisted of `matches`, without collecting the matches in
    /// memory.
    pub fn of_matches(
        self: &Arc<Self>,
        document: &RawDocument,
        matches: DocumentStream,
    ) -> DocumentStream {
        let mut matches = matches.peekable();
        if matches.peek().is_none() {
            let preserved = self
                .preserve_empty
                .then(|| Ok(self.without_array(document)));
            return Box::new(preserved.into_iter());
        }
        let unwinding = Arc::clone(self);
        let outer = with_field(document, &self.path, Some(RawBsonRef::Null));
        let mut slot = Slot::default();
        slot.locate(&outer, &self.path)
            .expect("it was just written");
        Box::new(matches.zip(0i64..).map(move |(member, index)| {
            let row = slot.filled(&outer, ElementType::EmbeddedDocument, member?.as_bytes());
            Ok(unwinding.with_index(row, Some(index)))
        }))
    }

    fn without_array(&self, document: &RawDocument) -> RawDocumentBuf {
        self.with_index(with_field(document, &self.path, None), None)
    }

    fn with_index(&self, document: RawDocumentBuf, index: Option<i64>) -> RawDocumentBuf {
        let Some(path) = &self.index_path else {
            return document;
        };
        let index = index.map_or(RawBsonRef::Null, RawBsonRef::Int64);
        with_field(&document, path, Some(index))
    }
}

/// The output of an `$unwind` stage.
struct Members {
    unwinding: Arc<Unwinding>,
    input: DocumentStream,
    /// The document that is being unwound.
    document: RawDocumentBuf,
    /// The position of the array in `document`.
    slot: Slot,
    /// See [`Unwinding::narrow`].
    narrow: Option<(RawDocumentBuf, Slot)>,
    /// The types and byte ranges of the members not yet returned, in reverse order.
    remaining: Vec<(ElementType, Range<usize>)>,
    index: i64,
}

impl Members {
    /// Begins to unwind `document`. If it has no array members but still belongs in the output,
    /// returns its single output row.
    fn begin(&mut self, document: RawDocumentBuf) -> Option<RawDocumentBuf> {
        let unwinding = &*self.unwinding;
        let array = match self.slot.locate(&document, &unwinding.path) {
            Some(RawBsonRef::Array(array)) => array,
            None | Some(RawBsonRef::Null | RawBsonRef::Undefined) if !unwinding.preserve_empty => {
                return None;
            }
            _ => return Some(unwinding.with_index(document, None)),
        };
        let members = raw::elements(raw::array_as_document(array));
        let members = members.map(|it| (it.kind(), range_in(&document, it.value_bytes())));
        self.remaining.extend(members);
        if self.remaining.is_empty() {
            return unwinding
                .preserve_empty
                .then(|| unwinding.without_array(&document));
        }
        self.remaining.reverse();
        self.narrow = (self.remaining.len() > 4)
            .then(|| unwinding.narrow(&document, &self.slot))
            .flatten();
        self.document = document;
        self.index = 0;
        None
    }
}

impl Iterator for Members {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((kind, member)) = self.remaining.pop() {
                let member = &self.document.as_bytes()[member];
                let (unwinding, index) = (&self.unwinding, self.index);
                self.index += 1;
                let (document, slot) = match &self.narrow {
                    Some((narrow, slot)) if index > 0 => (narrow, slot),
                    _ => (&self.document, &self.slot),
                };
                let row = slot.filled(document, kind, member);
                return Some(Ok(unwinding.with_index(row, Some(index))));
            }
            let row = self.input.next()?.map(|document| self.begin(document));
            if let Some(row) = row.transpose() {
                return Some(row);
            }
        }
    }
}

/// The position of a value in a document, so that it can be replaced without parsing again.
#[derive(Default)]
struct Slot {
    /// The offset of each document that encloses the value, and its length excluding the value.
    enclosing: Vec<(usize, usize)>,
    type_offset: usize,
    value: Range<usize>,
}

impl Slot {
    /// Finds the same value as [`Path::get`], and records its position.
    fn locate<'d>(&mut self, document: &'d RawDocument, path: &Path) -> Option<RawBsonRef<'d>> {
        self.enclosing.clear();
        let mut value = RawBsonRef::Document(document);
        for name in path.components() {
            let parent = value.as_document()?;
            let element = raw::elements(parent).find(|element| element.name == name)?;
            let range = range_in(document, parent.as_bytes());
            self.enclosing.push((range.start, range.len()));
            self.type_offset = range_in(document, element.bytes).start;
            self.value = range_in(document, element.value_bytes());
            value = element.value();
        }
        for (_, length) in &mut self.enclosing {
            *length -= self.value.len();
        }
        Some(value)
    }

    /// A copy of `document`, as passed to `locate`, with the located value replaced by `value`.
    fn filled(&self, document: &RawDocument, kind: ElementType, value: &[u8]) -> RawDocumentBuf {
        let bytes = document.as_bytes();
        let mut row = [&bytes[..self.value.start], value, &bytes[self.value.end..]].concat();
        row[self.type_offset] = kind as u8;
        for &(offset, length) in &self.enclosing {
            let length = i32::try_from(length + value.len());
            let length = length.expect("documents between stages are far below 2 GiB");
            row[offset..offset + size_of::<i32>()].copy_from_slice(&length.to_le_bytes());
        }
        RawDocumentBuf::from_bytes(row).expect("the length was just written")
    }
}

/// The byte range of `part`, which must be a slice of `document`.
fn range_in(document: &RawDocument, part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - document.as_bytes().as_ptr().addr();
    start..start + part.len()
}
