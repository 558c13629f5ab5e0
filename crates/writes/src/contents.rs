//! The bytes of one version of a document, shared without copying, whether they were read from the
//! engine or built by a write.

use std::ops::Deref;
use std::sync::Arc;

use bson::RawDocument;
use state_machine::Slice;

/// The most spare capacity that a buffer may keep. It covers the room that an update reserves for
/// growth, so that a typical buffer is not reallocated.
const SPARE_BYTES_MAX: usize = 128;

/// A document as raw BSON, or the record of an auto-increment counter. Cheap to clone, and compared
/// by its bytes.
#[derive(Clone)]
pub(crate) enum Contents {
    Shared(Slice),
    /// The buffer in which a write built the document. Converting it to a [`Slice`] would copy it.
    Built(Arc<Vec<u8>>),
}

impl Contents {
    pub(crate) fn as_document(&self) -> Option<&RawDocument> {
        RawDocument::from_bytes(&self[..]).ok()
    }
}

impl From<Slice> for Contents {
    fn from(bytes: Slice) -> Contents {
        Contents::Shared(bytes)
    }
}

impl From<Vec<u8>> for Contents {
    fn from(mut bytes: Vec<u8>) -> Contents {
        // Release spare capacity, which the memory limits do not count. The buffer of a document
        // that has shrunk can be as large as the previous version.
        if bytes.capacity() - bytes.len() > SPARE_BYTES_MAX {
            bytes.shrink_to_fit();
        }
        Contents::Built(Arc::new(bytes))
    }
}

impl Deref for Contents {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Contents::Shared(bytes) => bytes,
            Contents::Built(bytes) => bytes,
        }
    }
}

impl PartialEq for Contents {
    fn eq(&self, other: &Contents) -> bool {
        **self == **other
    }
}
