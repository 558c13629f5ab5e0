//! The current partition of the sorted input. Documents are read only when a function accesses
//! them, and are buffered, on disk if necessary, until no function needs them any more.

use std::iter::Peekable;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::key_encoding::{self, Direction};
use document::path::Path;
use document::{DocumentError, ErrorKind, raw};

use crate::expression::{Expression, Value};
use crate::resources::{MemoryShare, QueryResources};
use crate::sort::SortSpec;
use crate::spill::{DocumentBuffer, KeyedDocument, KeyedStream};

/// The current partition. Its documents are indexed from 0.
pub(super) struct Partition {
    input: Peekable<KeyedStream>,
    /// Whether the keys of the input begin with the value of `partitionBy`.
    is_partitioned: bool,
    /// The key prefix of this partition, once its first document has been read.
    id: Option<Vec<u8>>,
    documents: DocumentBuffer,
    /// The sort field, if there is exactly one.
    sort_field: Option<(Path, Direction)>,
    /// If set, it replaces each document as the source of the sort fields.
    current: Option<RawDocumentBuf>,
    /// The memory reservation for the state of all functions.
    functions: MemoryShare,
    /// The memory usage of all functions except the one being computed.
    other_functions_bytes: usize,
}

impl Partition {
    /// The first partition of `input`.
    pub fn first(
        input: KeyedStream,
        is_partitioned: bool,
        sort: Option<&SortSpec>,
        current: Option<RawDocumentBuf>,
        resources: &QueryResources,
    ) -> Partition {
        let sort_field = match sort.map(SortSpec::fields) {
            Some([only]) if !only.by_score => {
                Some((Path::parse(only.path.as_str()), only.direction))
            }
            _ => None,
        };
        Partition {
            input: input.peekable(),
            is_partitioned,
            id: None,
            documents: DocumentBuffer::new("$setWindowFields", resources),
            sort_field,
            current,
            functions: resources.share(),
            other_functions_bytes: 0,
        }
    }

    /// Call before computing a function; `other_bytes` is the memory usage of the other functions.
    pub fn begin_function(&mut self, other_bytes: usize) {
        self.other_functions_bytes = other_bytes;
    }

    /// Reserves `bytes` for the state of the function being computed. May wait for memory.
    pub fn charge_function(&mut self, bytes: usize) -> Result<(), DocumentError> {
        self.functions.require(self.other_functions_bytes + bytes)
    }

    /// Advances past a fully read partition; false if it was the last.
    pub fn advance(&mut self) -> bool {
        self.documents.clear();
        self.id = None;
        self.input.peek().is_some()
    }

    /// The size of the partition, or `limit` if that is smaller.
    pub fn len_up_to(&mut self, limit: usize) -> Result<usize, DocumentError> {
        while self.documents.len() < limit {
            let belongs = |row: &Result<KeyedDocument, DocumentError>| match (row, &self.id) {
                (Ok(row), Some(id)) if self.is_partitioned => partition_id(&row.key, true) == id,
                _ => true,
            };
            let Some(row) = self.input.next_if(belongs).transpose()? else {
                return Ok(self.documents.len());
            };
            self.id
                .get_or_insert_with(|| partition_id(&row.key, self.is_partitioned).to_vec());
            self.documents.push(row.document).map_err(window_error)?;
        }
        Ok(limit)
    }

    /// Whether there is a document at `index`.
    pub fn has(&mut self, index: usize) -> Result<bool, DocumentError> {
        Ok(self.len_up_to(index.saturating_add(1))? > index)
    }

    /// The document at `index`, which must have been read and not yet released.
    pub fn document(&mut self, index: usize) -> Result<&RawDocument, DocumentError> {
        self.documents.get(index)
    }

    /// The value of an expression for the document at `index`; `None` if it is missing.
    pub fn evaluate(
        &mut self,
        expression: &Expression,
        index: usize,
    ) -> Result<Option<RawBson>, DocumentError> {
        let value = expression.evaluate(self.document(index)?)?;
        Ok(value.map(Value::into_owned))
    }

    /// The key by which the document at `index` ties with others.
    pub fn sort_key(&mut self, sort: &SortSpec, index: usize) -> Result<Vec<u8>, DocumentError> {
        match &self.current {
            Some(current) if !sort.is_by_score() => sort.key(current),
            _ => sort.key(self.documents.get(index)?),
        }
    }

    /// The value of the only sort field; null if it is missing.
    pub fn sort_value(&mut self, index: usize) -> Result<RawBson, DocumentError> {
        let document = match &self.current {
            Some(current) => current,
            None => self.documents.get(index)?,
        };
        let value = self.sort_field.as_ref().and_then(|it| it.0.get(document));
        Ok(raw::owned(value.unwrap_or(RawBsonRef::Null)))
    }

    /// Whether the partition is sorted by one ascending field.
    pub fn is_ascending(&self) -> bool {
        matches!(self.sort_field, Some((_, Direction::Ascending)))
    }

    /// Declares that the documents before `index` will not be read again.
    pub fn release_before(&mut self, index: usize) {
        self.documents.release_before(index);
    }
}

fn partition_id(key: &[u8], is_partitioned: bool) -> &[u8] {
    if !is_partitioned {
        return &[];
    }
    let bytes = key_encoding::skip(key, Direction::Ascending);
    &key[..bytes.expect("the key begins with the partition")]
}

/// Maps the error for exceeding memory without `allowDiskUse` to MongoDB's code for windows.
fn window_error(error: DocumentError) -> DocumentError {
    match error.kind {
        ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed => {
            DocumentError::location(5_643_011, error.message)
        }
        _ => error,
    }
}
