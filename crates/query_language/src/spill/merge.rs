//! A stable k-way merge: for equal keys, the earlier source comes first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bson::RawDocumentBuf;
use document::DocumentError;

use crate::resources::Records;

/// A document and its sort key.
#[derive(Debug, PartialEq)]
pub(crate) struct KeyedDocument {
    pub key: Vec<u8>,
    pub document: RawDocumentBuf,
}

/// Documents in the order of their keys.
pub(crate) type KeyedStream = Box<dyn Iterator<Item = Result<KeyedDocument, DocumentError>> + Send>;

impl KeyedDocument {
    /// Encodes the key and the document into `record`, for [`KeyedDocument::read`].
    pub fn write(&self, record: &mut Vec<u8>) {
        let length = u32::try_from(self.key.len()).expect("a key is far smaller than 4 GiB");
        record.clear();
        record.extend_from_slice(&length.to_le_bytes());
        record.extend_from_slice(&self.key);
        record.extend_from_slice(self.document.as_bytes());
    }

    fn read(record: &[u8]) -> Result<KeyedDocument, DocumentError> {
        let (length, rest) = record.split_first_chunk().ok_or_else(corrupt_file)?;
        let length = u32::from_le_bytes(*length) as usize;
        let (key, document) = rest.split_at_checked(length).ok_or_else(corrupt_file)?;
        Ok(KeyedDocument {
            key: key.to_vec(),
            document: RawDocumentBuf::from_bytes(document.to_vec())?,
        })
    }
}

pub(super) fn corrupt_file() -> DocumentError {
    DocumentError::bad_value("a temporary spill file is corrupt: try again")
}

/// The documents of a run.
pub(super) fn stored(records: Records) -> KeyedStream {
    Box::new(records.map(|record| KeyedDocument::read(&record?)))
}

/// Merges `sources`, buffering one document from each.
pub(super) fn merged(sources: Vec<KeyedStream>) -> Result<KeyedStream, DocumentError> {
    let mut merge = Merge {
        heads: BinaryHeap::with_capacity(sources.len()),
        sources,
    };
    for source in 0..merge.sources.len() {
        merge.refill(source)?;
    }
    Ok(Box::new(merge))
}

struct Merge {
    sources: Vec<KeyedStream>,
    heads: BinaryHeap<Reverse<Head>>,
}

/// The next document of a source.
struct Head {
    keyed: KeyedDocument,
    source: usize,
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Head {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (&self.keyed.key, self.source).cmp(&(&other.keyed.key, other.source))
    }
}

impl Merge {
    fn refill(&mut self, source: usize) -> Result<(), DocumentError> {
        if let Some(next) = self.sources[source].next() {
            let keyed = next?;
            self.heads.push(Reverse(Head { keyed, source }));
        }
        Ok(())
    }
}

impl Iterator for Merge {
    type Item = Result<KeyedDocument, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse(head) = self.heads.pop()?;
        match self.refill(head.source) {
            Ok(()) => Some(Ok(head.keyed)),
            Err(error) => {
                self.heads.clear();
                Some(Err(error))
            }
        }
    }
}
