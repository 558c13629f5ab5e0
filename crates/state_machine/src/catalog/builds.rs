//! Index builds. A *build* is a group of indexes that become ready together or not at all.
//!
//! The indexes of one `StartIndexBuild` share a build id until they are ready. An index that the
//! older `CreateIndexes` command started has no build id, and is built on its own.

use std::sync::Arc;

use bson::RawDocument;
use document::Edition;

use super::{CollectionEntry, IndexEntry, IndexState, parse_index_spec};

impl IndexEntry {
    /// The id of the index's build; `None` once the index is ready, or if it was started below
    /// feature level 9.
    pub fn build(&self) -> Option<u32> {
        self.build
    }
}

impl CollectionEntry {
    /// The indexes of the build that `index` belongs to, including `index`.
    pub(crate) fn build_members<'c>(
        &'c self,
        index: &'c IndexEntry,
    ) -> impl Iterator<Item = &'c Arc<IndexEntry>> {
        self.indexes.iter().filter(move |other| {
            other.id == index.id || (index.build.is_some() && other.build == index.build)
        })
    }

    /// The index that is furthest behind in the build that `index` belongs to, and the last
    /// document key that it has indexed. `None` if every index of the build has indexed all
    /// documents.
    pub(crate) fn slowest_build_member<'c>(
        &'c self,
        index: &'c IndexEntry,
    ) -> Option<(&'c Arc<IndexEntry>, Option<&'c [u8]>)> {
        let scanning = self.build_members(index).filter_map(|it| match &it.state {
            IndexState::Building {
                scanned,
                complete: false,
            } => Some((it, scanned.as_deref())),
            _ => None,
        });
        scanning.min_by_key(|(_, scanned)| *scanned)
    }

    /// The id of the index that `spec` describes, if the collection has it.
    pub(crate) fn existing_index_id(&self, spec: &RawDocument) -> Option<u32> {
        let request = parse_index_spec(spec, Edition::Third).ok()?;
        request.of_collection(self).ok()?.existing(self).ok()?
    }

    /// Whether the index that `spec` describes exists and is ready.
    pub fn has_ready_index(&self, spec: &RawDocument) -> bool {
        // `existing_index_id` returns 0 for `_id_` whatever its real id, so the lookup may find
        // nothing. `_id_` is always ready.
        let is_ready = |id| self.index_by_id(id).is_none_or(|index| index.is_ready());
        self.existing_index_id(spec).is_some_and(is_ready)
    }
}
