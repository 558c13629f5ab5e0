//! A hash of a collection's contents, identical on every member at the same log index.

use md5::{Digest, Md5};
use storage_engine::StorageFault;

use super::{FullScan, Snapshot};
use crate::catalog::{CollectionEntry, IndexState, Namespace};

impl Snapshot {
    /// MD5 over the collection's name, its indexes in order of name, and its documents in key
    /// order. `None` if there is no such collection. Reads the whole collection.
    pub fn collection_hash(&self, namespace: &Namespace) -> Result<Option<[u8; 16]>, StorageFault> {
        let inspect = |it| Ok(self.inspect(it, false, &FullScan::default())?.hash);
        self.collection(namespace).map(|it| inspect(it)).transpose()
    }
}

/// Starts a collection's hash with its name and indexes; the caller adds the documents.
pub fn begin_digest(collection: &CollectionEntry) -> Md5 {
    let mut digest = Md5::new();
    digest.update(collection.namespace.to_string().as_bytes());
    let mut indexes: Vec<_> = collection.indexes.iter().collect();
    indexes.sort_by(|left, right| left.name.cmp(&right.name));
    for index in indexes {
        digest.update(index.spec.as_bytes());
        digest.update([u8::from(index.state == IndexState::Ready)]);
    }
    digest
}
