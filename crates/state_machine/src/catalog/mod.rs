//! The catalog of collections and indexes. It is immutable: a change creates a new catalog that
//! shares the unchanged entries, and is published together with the applied index, so that a
//! reader's catalog and data are always consistent.
//!
//! A database exists while it has a collection. Every collection except a time series has the index
//! `_id_`. In a clustered collection the documents themselves are stored in `_id` order, so `_id_`
//! has no index entries. `_id_` is an ordinary unique index if the collection uses record ids, or
//! was created with a default collation under the third edition or later.
//!
//! An *edition* (`document::Edition`) is the set of rules under which a log entry is applied.

mod ambiguous_names;
mod array_paths;
mod attachment;
mod builds;
mod capped;
mod change;
mod changed_fields;
mod collation;
mod counters;
mod default_layout;
mod entry_types;
mod expiry;
pub mod geo;
mod geo_keys;
mod keys;
mod kind;
mod layout;
mod lookup;
mod names;
mod option_versions;
mod options;
mod partial;
mod partial_equivalence;
pub(crate) mod record;
mod search_indexes;
mod shadow;
mod shared_map;
mod spec;
mod spec_check;
#[cfg(test)]
mod tests;
mod text;
pub mod time_series;
mod unique_entries;
mod views;
mod wildcard;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use document::key_encoding::Direction;
use document::path::Path;
use document::{Collation, Edition};
use parking_lot::Mutex;

use shared_map::SharedMap;

pub use crate::namespace::Namespace;
pub use array_paths::path_prefixes;
pub use attachment::Attachment;
pub use capped::{Cap, CappedWindow};
pub use counters::CollectionCounts;
pub use default_layout::DefaultLayout;
pub use entry_types::StoredTypes;
pub use expiry::parse_seconds as parse_expire_after_seconds;
pub use kind::IndexKind;
pub use layout::{IdKey, Layout, StoredDocument};
pub use lookup::Property;
pub(crate) use names::validate_namespace_in;
pub use names::{validate_database_name, validate_namespace, validate_renamed};
pub use options::{OWN_OPTIONS, Rules, Sequence, Timestamps, ValidationLevel, Validator, View};
pub use partial::PartialFilter;
pub use search_indexes::{SearchIndexEntry, SearchIndexKind};
pub use spec::is_known_option;
pub use spec_check::check_index_specs;
pub use text::TextIndex;
pub use wildcard::Wildcard;

pub(crate) use array_paths::{ArrayPaths, NewArrays};
pub(crate) use change::new_collection;
pub use changed_fields::ChangedFields;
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
    /// Writes maintain the index, but documents after `scanned` may be missing from it. Queries
    /// must not use it.
    Building {
        /// The last document key that was indexed; `None` before the first chunk.
        scanned: Option<Vec<u8>>,
        /// Whether every document has been indexed.
        complete: bool,
    },
}

/// The catalog entry of one index.
#[derive(Debug, Clone)]
pub struct IndexEntry {
    /// The index id, which is never reused; 0 for an index without entries, such as the `_id_` of a
    /// clustered collection.
    pub id: u32,
    /// The index name, unique within the collection.
    pub name: String,
    /// The key pattern as given, except that text fields are replaced by `_fts` and `_ftsx`.
    pub key: RawDocumentBuf,
    /// The dotted path and direction of each indexed field, in key order.
    pub fields: Vec<(Path, Direction)>,
    /// The index type.
    pub kind: IndexKind,
    /// Whether duplicate keys are rejected. True for `_id_`.
    pub unique: bool,
    /// Excludes documents that have none of the fields.
    pub sparse: bool,
    /// Only documents that match this filter are indexed.
    pub partial: Option<PartialFilter>,
    /// The collation for strings; `None` compares bytes.
    pub collation: Option<Collation>,
    /// The types that its entries store beside their keys.
    pub types: StoredTypes,
    /// Set if the entries point to the series of a time series, and not to its measurements.
    pub per_series: Option<time_series::SeriesIndex>,
    /// Set for a wildcard index that was created at feature level 10; see `ambiguous_names.rs`.
    pub(crate) records_ambiguous_names: bool,
    /// Whether the index is hidden from the planner.
    pub hidden: bool,
    /// The TTL, counted from the date in the indexed field; never negative.
    pub expire_after_seconds: Option<i32>,
    /// Whether queries may use it.
    pub state: IndexState,
    /// The id of the build that this index belongs to, which is the id of the build's first index.
    /// Cleared when the build finishes.
    pub(crate) build: Option<u32>,
    /// The number of documents that the build has indexed since this member loaded the catalog. Not
    /// persisted.
    pub documents_indexed: u64,
    /// Whether any document ever had an array along an indexed path. A document may then have
    /// several entries, which restricts the index bounds that the planner can use. Never reset to
    /// false.
    pub multikey: bool,
    /// The paths at which documents have had arrays; see [`IndexEntry::may_be_array`].
    pub(crate) array_paths: ArrayPaths,
    /// A copy of the entries in the opposite (unique or non-unique) key layout, kept while the
    /// index's uniqueness is being changed. See `shadow.rs`.
    pub(crate) shadow: Option<Shadow>,
    /// What `listIndexes` shows: `{v: 2, key, name, …}`.
    pub spec: RawDocumentBuf,
    /// In-memory data that readers attach to the index, such as usage counters. Not replicated.
    pub attached: Attachment,
}

impl IndexEntry {
    /// Whether this is an `_id_` without entries; documents are then looked up directly, by
    /// [`crate::keyspace::document_key`]. Also true for the automatic index of a time series, which
    /// has no entries either.
    pub fn is_id(&self) -> bool {
        self.id == 0
    }

    /// Whether this is `_id_`, with or without entries. It is created and dropped with its
    /// collection.
    #[inline]
    pub fn is_primary_key(&self) -> bool {
        self.name == "_id_"
    }

    /// Whether the index has finished building. Does not consider `hidden`.
    pub fn is_ready(&self) -> bool {
        self.state == IndexState::Ready
    }
}

/// The catalog entry of one collection or view.
#[derive(Debug, Clone)]
pub struct CollectionEntry {
    /// The collection id, which is part of every document key. Never reused.
    pub id: u32,
    /// Its name.
    pub namespace: Namespace,
    /// The UUID that clients see; the same on every member.
    pub uuid: [u8; 16],
    /// The collection options, as `listCollections` shows them.
    pub options: RawDocumentBuf,
    /// The parsed options.
    pub rules: Arc<Rules>,
    /// The default collation; `None` compares bytes.
    pub collation: Option<Collation>,
    /// The key by which the documents are stored and ordered.
    pub layout: Layout,
    /// The indexes: `_id_` first (a time series has none), then in order of creation.
    pub indexes: Vec<Arc<IndexEntry>>,
    /// The search indexes, in order of creation.
    pub search_indexes: Vec<Arc<SearchIndexEntry>>,
    /// Whether the collection has ever had a write journal. Sorted writes of command format 6 start
    /// one; see `write_journal.rs`.
    pub(crate) has_write_journal: bool,
    /// Whether an `_id` or index key ever exceeded `KEY_BYTES_MAX`. Editions before the third
    /// reject such keys.
    pub has_long_keys: bool,
    pub(crate) counters: Arc<CountersCell>,
    /// In-memory data that readers derive from the current indexes, such as cached plans. Not
    /// replicated, and reset when an index changes.
    pub attached: Attachment,
    /// This member's in-memory settings for the collection, such as index filters. Unlike
    /// `attached`, they survive index changes.
    pub local_settings: Attachment,
}

impl CollectionEntry {
    /// The average document size. It is estimated from the in-memory counters, so it must not
    /// affect the result of a command.
    pub fn average_document_bytes(&self) -> usize {
        let counts = self.counters.get();
        (counts.bytes / counts.documents.max(1)) as usize
    }

    /// Whether a log entry of `edition` may write keys longer than `KEY_BYTES_MAX`. Editions before
    /// the third may do so only if the collection already has a long key or is not clustered:
    /// releases that would reject long keys cannot load such a collection.
    pub(crate) fn takes_long_keys(&self, edition: Edition) -> bool {
        edition >= Edition::Third || self.has_long_keys || self.layout != Layout::Clustered
    }

    /// The index of this name.
    pub fn index(&self, name: &str) -> Option<&Arc<IndexEntry>> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// Whether this is a view, which has no documents of its own.
    #[inline]
    pub fn is_view(&self) -> bool {
        self.rules.view.is_some()
    }

    /// Indexes queries may use.
    pub fn ready_indexes(&self) -> impl Iterator<Item = &Arc<IndexEntry>> {
        self.indexes.iter().filter(|index| index.is_ready())
    }

    /// The number of indexes in the replies of `createIndexes`, `dropIndexes` and `drop`. MongoDB
    /// lists the key of a clustered collection as an index, but does not count it.
    pub(crate) fn reported_index_count(&self) -> u32 {
        let has_clustered_key = self.options.get_document("clusteredIndex").is_ok();
        (self.indexes.len() as u32).saturating_sub(u32::from(has_clustered_key))
    }
}

/// All collections as of one log index. A clone takes constant time.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    collections: SharedMap<Arc<Namespace>, Arc<CollectionEntry>>,
    names: SharedMap<u32, Arc<Namespace>>,
    by_property: SharedMap<(Property, Arc<Namespace>), Arc<CollectionEntry>>,
    /// Maps each of a collection's [`CollectionEntry::index_ids`] to the collection's id.
    index_owners: SharedMap<u32, u32>,
    /// Maps the id of each unfinished index or shadow (`shadow.rs`), and the series id of each
    /// index that is being converted, to its collection's id.
    building: SharedMap<u32, u32>,
    /// Collections with an index whose array paths have not been scanned yet.
    unscanned: SharedMap<u32, ()>,
    pub(crate) next_collection_id: u32,
    pub(crate) next_index_id: u32,
    /// If set, records every name that a strict (serializable) transaction looks up, whether or not
    /// the collection exists.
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
    #[inline]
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
        self.collections.iter().map(|(_, collection)| collection)
    }

    /// The number of collections, including views.
    pub fn collection_count(&self) -> usize {
        self.collections.len()
    }

    /// The collections of one database in order of name.
    pub fn collections_of<'a>(
        &'a self,
        database: &'a str,
    ) -> impl Iterator<Item = &'a Arc<CollectionEntry>> {
        self.collections
            .iter_after(&|name| name.database.as_str() < database)
            .map(|(_, collection)| collection)
            .take_while(move |collection| collection.namespace.database == database)
    }

    /// The names of all databases, in order.
    pub fn databases(&self) -> Vec<&str> {
        let first = self.collections.iter().next();
        let first_of_each = std::iter::successors(first, |(previous, _)| {
            self.collections
                .iter_after(&|name| name.database <= previous.database)
                .next()
        });
        first_of_each
            .map(|(name, _)| name.database.as_str())
            .collect()
    }

    /// The id of a collection that needs a `ScanForArrays`.
    pub(crate) fn unscanned_collection(&self) -> Option<u32> {
        self.unscanned.iter().next().map(|(id, ())| *id)
    }

    /// The id and collection of each index or shadow (`shadow.rs`) that is being built.
    pub fn building_indexes(&self) -> impl Iterator<Item = (u32, &Arc<CollectionEntry>)> {
        self.building
            .iter()
            .filter_map(|(index, collection)| Some((*index, self.collection_by_id(*collection)?)))
    }

    /// Whether indexes are being built, and none of them looks up its own entries.
    pub(crate) fn builds_without_lookups(&self) -> bool {
        let mut indexes = self.building_indexes().map(|(id, it)| it.index_by_id(id));
        !self.building.is_empty()
            && indexes.all(|index| index.is_some_and(|it| !it.unique && it.per_series.is_none()))
    }
}
