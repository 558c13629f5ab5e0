//! The catalog of collections and indexes. It is immutable: a change creates a new catalog that
//! shares the unchanged entries, and is published together with the applied index, so that a
//! reader's catalog and data are always consistent.
//!
//! A database exists while it has a collection. Every collection has the index `_id_`. In a
//! clustered collection that is the order of the documents themselves and has no entries of its own.
//! It is a unique index with entries like any other in a collection with record ids, and in one
//! that was created with a default collation in the third edition.

mod array_paths;
mod attachment;
mod builds;
mod capped;
mod change;
mod changed_fields;
mod collation;
mod counters;
mod default_layout;
mod expiry;
pub mod geo;
mod geo_keys;
mod keys;
mod kind;
mod layout;
mod names;
mod option_versions;
mod options;
mod partial;
mod record;
mod search_indexes;
mod shadow;
mod spec;
mod spec_check;
#[cfg(test)]
mod tests;
mod text;
pub mod time_series;
mod views;
mod wildcard;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawDocumentBuf;
use document::key_encoding::Direction;
use document::path::Path;
use document::{Collation, Edition};
use parking_lot::Mutex;

pub use crate::error::describe;
pub use crate::namespace::Namespace;
pub use array_paths::path_prefixes;
pub use attachment::Attachment;
pub use capped::{Cap, CappedWindow};
pub use counters::CollectionCounts;
pub use default_layout::DefaultLayout;
pub use expiry::parse_seconds as parse_expire_after_seconds;
pub use kind::IndexKind;
pub use layout::{IdKey, Layout, StoredDocument};
pub(crate) use names::validate_namespace_in;
pub use names::{validate_database_name, validate_namespace};
pub use options::{OWN_OPTIONS, Rules, Sequence, Timestamps, ValidationLevel, Validator, View};
pub use partial::PartialFilter;
pub use search_indexes::{SearchIndexEntry, SearchIndexKind};
pub use spec_check::check_index_specs;
pub use text::TextIndex;
pub use wildcard::Wildcard;

pub(crate) use array_paths::{ArrayPaths, NewArrays};
pub(crate) use change::new_collection;
pub(crate) use changed_fields::ChangedFields;
pub(crate) use counters::{CountersCell, CountsChange};
pub(crate) use layout::next_record_id;
pub(crate) use option_versions::option_versions;
pub(crate) use options::ParsedValidator;
pub(crate) use record::{
    damaged, decode_collection, encode_collection, encode_counts, encode_next_ids, load,
};
pub(crate) use shadow::{Holders, Shadow, ShadowState};
pub(crate) use spec::{IndexRequest, duplicate_key, format_of, parse_index_spec};

/// Whether an index can answer queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexState {
    /// Complete, and maintained by every write.
    Ready,
    /// Writes maintain it, but documents after `scanned` may be missing. Queries must not use it.
    Building {
        /// The last document key that was indexed; `None` before the first chunk.
        scanned: Option<Vec<u8>>,
        /// Whether every document has been indexed.
        complete: bool,
    },
}

/// One index.
#[derive(Debug, Clone)]
pub struct IndexEntry {
    /// Never reused; 0 for an `_id_` that has no entries.
    pub id: u32,
    /// Unique within the collection.
    pub name: String,
    /// The key pattern as given.
    pub key: RawDocumentBuf,
    /// Its fields in order: dotted path and direction.
    pub fields: Vec<(Path, Direction)>,
    /// The index type.
    pub kind: IndexKind,
    /// No two documents share a key. True for `_id_`.
    pub unique: bool,
    /// Excludes documents that have none of the fields.
    pub sparse: bool,
    /// Only documents that match this filter are indexed.
    pub partial: Option<PartialFilter>,
    /// The string order; `None` compares bytes.
    pub collation: Option<Collation>,
    /// Not to be chosen by the planner.
    pub hidden: bool,
    /// The TTL, counted from the date in its single field; never negative.
    pub expire_after_seconds: Option<i32>,
    /// Whether queries may use it.
    pub state: IndexState,
    /// The id of the first index of its build, until that is ready.
    pub(crate) build: Option<u32>,
    /// The documents that its build has indexed since this member loaded the catalog. Not stored.
    pub documents_indexed: u64,
    /// Whether any document ever had an array along a field: one document may then have several
    /// entries, and bounds need care. Never goes back to false.
    pub multikey: bool,
    /// Where those arrays were; see [`IndexEntry::may_be_array`].
    pub(crate) array_paths: ArrayPaths,
    /// Its entries in the other layout, while its uniqueness is being changed.
    pub(crate) shadow: Option<Shadow>,
    /// What `listIndexes` shows: `{v: 2, key, name, …}`.
    pub spec: RawDocumentBuf,
    /// Member-local data of readers.
    pub attached: Attachment,
}

impl IndexEntry {
    /// Whether this is an `_id_` without entries; documents are then looked up directly, by
    /// [`crate::keyspace::document_key`].
    pub fn is_id(&self) -> bool {
        self.id == 0
    }

    /// Whether this is `_id_`, with or without entries. It is created and dropped with its
    /// collection.
    pub fn is_primary_key(&self) -> bool {
        self.name == "_id_"
    }

    /// Whether its build is complete. Does not consider `hidden`.
    pub fn is_ready(&self) -> bool {
        self.state == IndexState::Ready
    }
}

/// One collection.
#[derive(Debug, Clone)]
pub struct CollectionEntry {
    /// Never reused; part of its documents' keys.
    pub id: u32,
    /// Its name.
    pub namespace: Namespace,
    /// The id clients see; the same on every member.
    pub uuid: [u8; 16],
    /// The options it was created with.
    pub options: RawDocumentBuf,
    /// The parsed options.
    pub rules: Arc<Rules>,
    /// The default collation; `None` compares bytes.
    pub collation: Option<Collation>,
    /// The order of its documents.
    pub layout: Layout,
    /// `_id_` first, then in order of creation.
    pub indexes: Vec<Arc<IndexEntry>>,
    /// In order of creation.
    pub search_indexes: Vec<Arc<SearchIndexEntry>>,
    /// Whether a claim has ever started its write journal.
    pub(crate) has_write_journal: bool,
    /// Whether an `_id` or index key was ever longer than earlier editions allow.
    pub has_long_keys: bool,
    pub(crate) counters: Arc<CountersCell>,
    /// Member-local data of readers about its current indexes; reset when one of them changes.
    pub attached: Attachment,
    /// Operator settings for it on this member. Unlike `attached`, they survive index changes.
    pub local_settings: Attachment,
}

impl CollectionEntry {
    /// An estimate from the live counters, so it must not affect the result of a command.
    pub fn average_document_bytes(&self) -> usize {
        let counts = self.counters.get();
        (counts.bytes / counts.documents.max(1)) as usize
    }

    /// Whether an entry of `edition` may write long keys. Once the collection has one, or record
    /// ids, no member that would reject them can hold it, and entries of earlier editions may too.
    pub(crate) fn takes_long_keys(&self, edition: Edition) -> bool {
        edition >= Edition::Third || self.has_long_keys || self.layout != Layout::Clustered
    }

    /// The index of this name.
    pub fn index(&self, name: &str) -> Option<&Arc<IndexEntry>> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// Whether this is a view, which has no documents of its own.
    pub fn is_view(&self) -> bool {
        self.rules.view.is_some()
    }

    /// Indexes queries may use.
    pub fn ready_indexes(&self) -> impl Iterator<Item = &Arc<IndexEntry>> {
        self.indexes.iter().filter(|index| index.is_ready())
    }
}

/// All collections as of one log index.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    collections: BTreeMap<Namespace, Arc<CollectionEntry>>,
    names: BTreeMap<u32, Namespace>,
    /// Building indexes and shadows, and their collections.
    building: BTreeMap<u32, u32>,
    /// Collections with an index whose array paths have not been scanned yet.
    unscanned: BTreeSet<u32>,
    pub(crate) next_collection_id: u32,
    pub(crate) next_index_id: u32,
    /// Records the names that a strict transaction looks up, whether they exist or not.
    pub(crate) looked_up: Option<Arc<Mutex<BTreeSet<Namespace>>>>,
}

impl Catalog {
    /// The collection of this name.
    pub fn collection(&self, namespace: &Namespace) -> Option<&Arc<CollectionEntry>> {
        if let Some(looked_up) = &self.looked_up {
            looked_up.lock().insert(namespace.clone());
        }
        self.collections.get(namespace)
    }

    /// Whether this namespace is a view.
    pub fn is_view(&self, namespace: &Namespace) -> bool {
        self.collection(namespace)
            .is_some_and(|collection| collection.is_view())
    }

    /// The collection with this id.
    pub fn collection_by_id(&self, id: u32) -> Option<&Arc<CollectionEntry>> {
        self.collections.get(self.names.get(&id)?)
    }

    /// All collections in order of name.
    pub fn collections(&self) -> impl Iterator<Item = &Arc<CollectionEntry>> {
        self.collections.values()
    }

    /// The collections of one database in order of name.
    pub fn collections_of<'a>(
        &'a self,
        database: &'a str,
    ) -> impl Iterator<Item = &'a Arc<CollectionEntry>> {
        self.collections
            .range(Namespace::new(database, "")..)
            .map(|(_, collection)| collection)
            .take_while(move |collection| collection.namespace.database == database)
    }

    /// The names of all databases, in order.
    pub fn databases(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self
            .collections
            .keys()
            .map(|namespace| namespace.database.as_str())
            .collect();
        names.dedup();
        names
    }

    /// The id of a collection that needs a `ScanForArrays`.
    pub(crate) fn unscanned_collection(&self) -> Option<u32> {
        self.unscanned.first().copied()
    }

    /// Indexes and shadows that are being built: index id and collection.
    pub fn building_indexes(&self) -> impl Iterator<Item = (u32, &Arc<CollectionEntry>)> {
        self.building
            .iter()
            .filter_map(|(index, collection)| Some((*index, self.collection_by_id(*collection)?)))
    }
}
