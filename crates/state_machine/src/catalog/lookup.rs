//! Finds collections by an index, a key or a property, without visiting the other collections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Catalog, CollectionEntry};
use crate::keyspace::{self, PREFIX_BYTES};

/// Selects collections in [`Catalog::collections_with`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// Is a view.
    View,
    /// Is capped.
    Capped,
    /// Is a time series.
    TimeSeries,
    /// Has the option `clusteredIndex`.
    ClusteredIndex,
    /// Has `expireAfterSeconds`, in its options or in an index that may be unfinished.
    Ttl,
    /// Has a search index.
    SearchIndex,
    /// Has a collation, as its default or in an index.
    Collation,
}

impl Catalog {
    /// The collection that stores index entries under this id.
    pub fn collection_of_index(&self, index_id: u32) -> Option<&Arc<CollectionEntry>> {
        self.collection_by_id(*self.index_owners.get(&index_id)?)
    }

    /// The collections with a property, in order of name.
    pub fn collections_with(
        &self,
        property: Property,
    ) -> impl Iterator<Item = &Arc<CollectionEntry>> {
        self.by_property
            .iter_after(&|(other, _)| *other < property)
            .take_while(move |((other, _), _)| *other == property)
            .map(|(_, collection)| collection)
    }

    /// The views of one database, in order of name.
    pub(super) fn views_of<'a>(
        &'a self,
        database: &'a str,
    ) -> impl Iterator<Item = &'a Arc<CollectionEntry>> {
        let wanted = (Property::View, database);
        self.by_property
            .iter_after(&|(property, name)| (*property, name.database.as_str()) < wanted)
            .take_while(move |((property, name), _)| (*property, name.database.as_str()) == wanted)
            .map(|(_, view)| view)
    }

    /// The collections that have one of these ids, in order of name.
    pub(crate) fn collections_among(&self, ids: BTreeSet<u32>) -> Vec<&Arc<CollectionEntry>> {
        let mut by_name = BTreeMap::new();
        for collection in ids.into_iter().filter_map(|id| self.collection_by_id(id)) {
            by_name.insert(&collection.namespace, collection);
        }
        by_name.into_values().collect()
    }

    /// The ids of the collections that can have documents at or after the key `from`, in order.
    pub(crate) fn collection_ids_from(&self, from: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        self.names
            .iter_after(&|id| ends_before(keyspace::documents_prefix(*id), from))
            .map(|(id, _)| *id)
    }

    /// The index ids that can have entries at or after the key `from`, in order, each with its
    /// collection's id.
    pub(crate) fn index_ids_from(&self, from: &[u8]) -> impl Iterator<Item = (u32, u32)> + use<'_> {
        self.index_owners
            .iter_after(&|id| ends_before(keyspace::index_prefix(*id), from))
            .copied()
    }
}

impl CollectionEntry {
    pub(super) fn properties(&self) -> impl Iterator<Item = Property> {
        let series = self.time_series();
        let expires = self
            .indexes
            .iter()
            .any(|it| it.expire_after_seconds.is_some())
            || series.is_some_and(|it| it.expire_after_seconds.is_some())
            || self.id_expiry_seconds().is_some();
        let is_clustered = self.options.get_document("clusteredIndex").is_ok();
        let all = [
            (Property::View, self.is_view()),
            (Property::Capped, self.cap().is_some()),
            (Property::TimeSeries, series.is_some()),
            (Property::ClusteredIndex, is_clustered),
            (Property::Ttl, expires),
            (Property::SearchIndex, !self.search_indexes.is_empty()),
            (Property::Collation, self.collations().next().is_some()),
        ];
        all.into_iter()
            .filter_map(|(property, holds)| holds.then_some(property))
    }
}

/// Whether all keys with this prefix are less than `key`.
fn ends_before(prefix: [u8; PREFIX_BYTES], key: &[u8]) -> bool {
    prefix[..] < key[..key.len().min(PREFIX_BYTES)]
}
