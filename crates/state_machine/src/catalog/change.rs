//! Catalog updates, in memory only: the caller writes the records to the engine.

use std::sync::Arc;

use bson::RawDocumentBuf;
use md5::{Digest, Md5};

use super::{
    Attachment, Catalog, CollectionEntry, CountersCell, IndexEntry, IndexRequest, IndexState,
    Layout, Namespace, Rules, collation,
};

impl Catalog {
    /// An empty catalog.
    pub(crate) fn empty() -> Catalog {
        Catalog {
            next_collection_id: 1,
            // Index id 0 is reserved for indexes without entries, such as a clustered `_id_`.
            next_index_id: 1,
            ..Catalog::default()
        }
    }

    /// Inserts a collection, replacing any with the same id, even under another name.
    pub(crate) fn put(&mut self, collection: Arc<CollectionEntry>) {
        let old = self.unlist(collection.id);
        let old_ids = || old.iter().flat_map(|it| it.index_ids());
        // Most changes keep the ids, such as a rename or a step of an index build.
        if !old_ids().eq(collection.index_ids()) {
            for id in old_ids() {
                self.index_owners.remove(&id);
            }
            for id in collection.index_ids() {
                self.index_owners.insert(id, collection.id);
            }
        }
        for id in collection.indexes.iter().flat_map(|it| it.unfinished_ids()) {
            self.building.insert(id, collection.id);
        }
        if collection.array_scan_position().is_some() {
            self.unscanned.insert(collection.id, ());
        }
        let name = Arc::new(collection.namespace.clone());
        for property in collection.properties() {
            let key = (property, Arc::clone(&name));
            self.by_property.insert(key, Arc::clone(&collection));
        }
        self.names.insert(collection.id, Arc::clone(&name));
        self.collections.insert(name, collection);
    }

    pub(crate) fn remove(&mut self, collection_id: u32) {
        let old = self.unlist(collection_id);
        for id in old.iter().flat_map(|it| it.index_ids()) {
            self.index_owners.remove(&id);
        }
    }

    /// Removes a collection from every map but `index_owners`.
    fn unlist(&mut self, collection_id: u32) -> Option<Arc<CollectionEntry>> {
        self.unscanned.remove(&collection_id);
        let name = self.names.remove(&collection_id)?;
        let collection = self.collections.remove(&name)?;
        for id in collection.indexes.iter().flat_map(|it| it.unfinished_ids()) {
            self.building.remove(&id);
        }
        for property in collection.properties() {
            self.by_property.remove(&(property, Arc::clone(&name)));
        }
        Some(collection)
    }

    pub(crate) fn take_collection_id(&mut self) -> u32 {
        let id = self.next_collection_id;
        self.next_collection_id += 1;
        id
    }

    pub(crate) fn take_index_id(&mut self) -> u32 {
        let id = self.next_index_id;
        self.next_index_id += 1;
        id
    }
}

/// A collection with only the `_id_` index. Its UUID is derived from the creating log position.
pub(crate) fn new_collection(
    id: u32,
    namespace: Namespace,
    options: RawDocumentBuf,
    (index, term): (u64, u64),
) -> CollectionEntry {
    let mut digest = Md5::new();
    digest.update(namespace.to_string().as_bytes());
    digest.update(id.to_be_bytes());
    digest.update(index.to_be_bytes());
    digest.update(term.to_be_bytes());
    let mut uuid: [u8; 16] = digest.finalize().into();
    // Sets the UUID version to 8 (vendor-defined content) and the variant to that of RFC 9562.
    uuid[6] = (uuid[6] & 0x0f) | 0x80;
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    let id_index = IndexRequest::of_id().into_entry(0, IndexState::Ready);
    CollectionEntry {
        id,
        namespace,
        uuid,
        rules: Arc::new(Rules::of(&options)),
        collation: collation::of_options(&options),
        options,
        layout: Layout::Clustered,
        indexes: vec![Arc::new(id_index)],
        search_indexes: Vec::new(),
        has_write_journal: false,
        has_long_keys: false,
        counters: Arc::new(CountersCell::default()),
        attached: Attachment::default(),
        local_settings: Attachment::default(),
    }
}

impl CollectionEntry {
    /// This collection with one index replaced (by id) or added.
    pub(crate) fn with_index(&self, index: IndexEntry) -> CollectionEntry {
        self.with_index_replacing(index.id, index)
    }

    /// Like `with_index`, for an index whose id was `old_id`.
    pub(crate) fn with_index_replacing(&self, old_id: u32, index: IndexEntry) -> CollectionEntry {
        let mut changed = self.clone();
        changed.attached = Attachment::default();
        let place = changed
            .indexes
            .iter()
            .position(|existing| existing.id == old_id);
        match place {
            Some(place) => changed.indexes[place] = Arc::new(index),
            None => changed.indexes.push(Arc::new(index)),
        }
        changed
    }

    /// Gives this new collection an `_id_` index that has entries, stored under `index_id`, and
    /// that uses the collection's default collation.
    pub(crate) fn with_id_entries(mut self, index_id: u32) -> CollectionEntry {
        let request = IndexRequest {
            collation: self.collation.clone(),
            ..IndexRequest::of_id()
        };
        self.indexes[0] = Arc::new(request.into_entry(index_id, IndexState::Ready));
        self
    }

    /// A copy of this collection with its options replaced.
    pub(crate) fn with_options(&self, options: RawDocumentBuf) -> CollectionEntry {
        CollectionEntry {
            rules: Arc::new(Rules::of(&options)),
            options,
            ..self.clone()
        }
    }

    /// This collection without one index.
    pub(crate) fn without_index(&self, index_id: u32) -> CollectionEntry {
        let mut changed = self.clone();
        changed.attached = Attachment::default();
        changed.indexes.retain(|index| index.id != index_id);
        changed
    }

    /// The index with this id.
    #[inline]
    pub fn index_by_id(&self, index_id: u32) -> Option<&Arc<IndexEntry>> {
        self.indexes.iter().find(|index| index.id == index_id)
    }
}
