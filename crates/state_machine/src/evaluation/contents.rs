//! One version of a document, shared without a copy wherever it came from.

use std::ops::Deref;
use std::sync::Arc;

use storage_engine::Slice;

/// Covers the room that an update reserves for growth.
const SPARE_BYTES_MAX: usize = 128;

/// Raw BSON, or the record of a sequence. Cheap to clone, and compared by its bytes.
#[derive(Clone)]
pub(super) enum Contents {
    Shared(Slice),
    /// The buffer in which a write built it. A [`Slice`] cannot take over a buffer.
    Built(Arc<Vec<u8>>),
}

impl From<Slice> for Contents {
    fn from(bytes: Slice) -> Contents {
        Contents::Shared(bytes)
    }
}

impl From<Vec<u8>> for Contents {
    fn from(mut bytes: Vec<u8>) -> Contents {
        // Memory limits count lengths, and a buffer can be as large as the version it replaces.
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
