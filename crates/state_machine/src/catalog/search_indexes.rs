//! The definitions of a collection's search indexes.
//!
//! Only the definitions are replicated; each member builds the indexes itself, outside apply. This
//! crate never parses a definition, so the syntax can change without a new command format.

use std::sync::Arc;

use bson::RawDocumentBuf;

use super::CollectionEntry;
use crate::error::CommandError;
use crate::fields::{DecodeError, Input, Output};

/// Which stages a search index serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchIndexKind {
    /// `$search` and `$searchMeta`; its definition has `mappings`.
    Search,
    /// `$vectorSearch`; its definition has `fields`.
    VectorSearch,
}

impl SearchIndexKind {
    /// MongoDB's name for the index type.
    pub fn name(self) -> &'static str {
        match self {
            SearchIndexKind::Search => "search",
            SearchIndexKind::VectorSearch => "vectorSearch",
        }
    }

    /// The inverse of [`SearchIndexKind::name`].
    pub fn from_name(name: &str) -> Option<SearchIndexKind> {
        let kinds = [SearchIndexKind::Search, SearchIndexKind::VectorSearch];
        kinds.into_iter().find(|kind| kind.name() == name)
    }

    pub(crate) fn encode(self, output: &mut Output) {
        output.u8(match self {
            SearchIndexKind::Search => 0,
            SearchIndexKind::VectorSearch => 1,
        });
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Result<SearchIndexKind, DecodeError> {
        let field = "search index type";
        match input.u8(field)? {
            0 => Ok(SearchIndexKind::Search),
            1 => Ok(SearchIndexKind::VectorSearch),
            value => Err(DecodeError::UnknownValue { field, value }),
        }
    }
}

/// One search index. Within a cluster's history, `id` and `version` together identify one definition
/// on one collection.
#[derive(Debug, Clone, PartialEq)]
pub struct SearchIndexEntry {
    /// The index id, from the same sequence as the ids of regular indexes; never reused.
    pub id: u32,
    /// The index name, unique among the collection's search indexes.
    pub name: String,
    /// The index type, which never changes.
    pub kind: SearchIndexKind,
    /// The definition, as the client wrote it.
    pub definition: RawDocumentBuf,
    /// The version of the definition: 0 at creation, and incremented by each update.
    pub version: u32,
    /// The leader's time when this version was requested, in milliseconds since the epoch.
    pub defined_ms: i64,
}

impl SearchIndexEntry {
    pub(super) fn encode(&self, output: &mut Output) {
        output.u32(self.id);
        output.str(&self.name);
        self.kind.encode(output);
        output.document(&self.definition);
        output.u32(self.version);
        output.i64(self.defined_ms);
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<SearchIndexEntry, DecodeError> {
        Ok(SearchIndexEntry {
            id: input.u32("search index id")?,
            name: input.str("search index name")?.to_owned(),
            kind: SearchIndexKind::decode(input)?,
            definition: input.document("search index definition")?.to_owned(),
            version: input.u32("search index version")?,
            defined_ms: input.i64("search index time")?,
        })
    }
}

impl CollectionEntry {
    /// The search index of this name.
    pub fn search_index(&self, name: &str) -> Option<&Arc<SearchIndexEntry>> {
        self.search_indexes.iter().find(|index| index.name == name)
    }

    /// Fails for a view and for a time series, which cannot have search indexes.
    pub fn check_searchable(&self) -> Result<(), CommandError> {
        if self.is_view() {
            let namespace = self.namespace.clone();
            return Err(CommandError::NotOnView { namespace });
        }
        if self.time_series().is_some() {
            let what = format!(
                "a search index on the time series collection {}",
                self.namespace
            );
            return Err(CommandError::NotSupported { what });
        }
        Ok(())
    }
}
