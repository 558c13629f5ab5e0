//! The synonyms of a search, as of its snapshot. Analyzed mappings are cached. An entry is valid if
//! the write stamps of its source collection are unchanged, or else the hash of all its documents.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use document::DocumentError;
use parking_lot::Mutex;
use query::QueryError;
use state_machine::{Layout, Namespace, STAMPED_RECORDS, keyspace};
use text_search::{Definition, Query, SynonymMapping, Synonyms};
use xxhash_rust::xxh3::Xxh3Default;

use super::Search;
use crate::documents::Documents;

/// The cache takes at most `1 / CACHE_SHARE` of the memory limit, besides its largest entry.
const CACHE_SHARE: u64 = 8;
const CACHE_BYTES_MIN: u64 = 8 << 20;
const ENTRIES_MAX: usize = 1_024;

/// The analyzed mappings, the most recently used first.
#[derive(Default)]
pub(crate) struct SynonymCache {
    entries: Mutex<VecDeque<Entry>>,
    /// Held during an analysis, which concurrent searches would otherwise repeat.
    analyzing: Mutex<()>,
}

struct Entry {
    definition: Weak<Definition>,
    name: String,
    stamp: Option<Stamp>,
    hash: u128,
    synonyms: Arc<Synonyms>,
}

/// Snapshots with equal stamps have the same documents in a collection.
#[derive(Clone, Copy, PartialEq)]
struct Stamp {
    collection_id: u32,
    /// The first and the last block of record ids.
    blocks: [u64; 2],
    written_at: u64,
}

impl Search {
    /// The mappings that both the query and the definition name. A missing collection has no rules.
    pub(super) fn synonyms<'q>(
        &self,
        definition: &Arc<Definition>,
        query: &'q Query,
    ) -> Result<Vec<(&'q str, Arc<Synonyms>)>, QueryError> {
        let Documents { state, collection } = &self.documents;
        let mut all = Vec::new();
        for name in query.synonym_mappings() {
            let Some(mapping) = definition.synonym_mapping(name) else {
                continue;
            };
            let namespace = Namespace::new(&collection.namespace.database, &mapping.collection);
            if state.catalog().is_view(&namespace)
                || state.catalog().time_series(&namespace).is_some()
            {
                let message =
                    format!("the synonym source {namespace} must be an ordinary collection");
                return Err(DocumentError::location(166, message).into());
            }
            let synonyms = state.catalog().collection(&namespace).map(|source| {
                state.note_collection_read(source.id);
                let (state, collection) = (state.clone(), source.clone());
                self.cached(definition, name, mapping, &Documents { state, collection })
            });
            all.push((name, synonyms.transpose()?.unwrap_or_default()));
        }
        Ok(all)
    }

    fn cached(
        &self,
        definition: &Arc<Definition>,
        name: &str,
        mapping: &SynonymMapping,
        source: &Documents,
    ) -> Result<Arc<Synonyms>, QueryError> {
        let (cache, stamp) = (&self.indexes.synonyms, Stamp::of(source));
        let definition = Arc::downgrade(definition);
        let is_own = |it: &Entry| it.definition.ptr_eq(&definition) && it.name == name;
        if let Some(found) = cache.find(stamp, |it| {
            is_own(it) && stamp.is_some() && it.stamp == stamp
        }) {
            return Ok(found);
        }
        let documents = || {
            source.scan().map(|entry| {
                self.check_interrupt()?;
                self.interrupt.examined(0, 1);
                Ok::<_, QueryError>(entry?.1)
            })
        };
        let mut hasher = Xxh3Default::new();
        for document in documents() {
            hasher.update(&document?);
        }
        let hash = hasher.digest128();
        let by_hash = || cache.find(stamp, |it| is_own(it) && it.hash == hash);
        if let Some(found) = by_hash() {
            return Ok(found);
        }
        let _turn = self.lock(&cache.analyzing)?;
        if let Some(found) = by_hash() {
            return Ok(found);
        }
        let synonyms = Arc::new(mapping.analyze(documents())?);
        let entry = Entry {
            definition,
            name: name.to_owned(),
            stamp,
            hash,
            synonyms: synonyms.clone(),
        };
        cache.keep(
            entry,
            CACHE_BYTES_MIN.max(self.indexes.memory_bytes_max / CACHE_SHARE),
        );
        self.indexes.divide_memory(0);
        Ok(synonyms)
    }
}

impl SynonymCache {
    /// The memory of the entries, after those of dropped indexes have been freed.
    pub fn memory_bytes(&self) -> u64 {
        let mut entries = self.entries.lock();
        entries.retain(|it| it.definition.strong_count() > 0);
        entries
            .iter()
            .map(|it| it.synonyms.memory_bytes() as u64)
            .sum()
    }

    /// Notes `stamp` in the entry that it finds.
    fn find(
        &self,
        stamp: Option<Stamp>,
        is_valid: impl Fn(&Entry) -> bool,
    ) -> Option<Arc<Synonyms>> {
        let mut entries = self.entries.lock();
        let position = entries.iter().position(is_valid)?;
        let mut entry = entries.remove(position)?;
        entry.stamp = stamp.or(entry.stamp);
        entries.push_front(entry);
        Some(entries[0].synonyms.clone())
    }

    /// One earlier version of the mapping stays, for searches at other snapshots.
    fn keep(&self, new: Entry, bytes_max: u64) {
        let mut entries = self.entries.lock();
        let mut largest = new.synonyms.memory_bytes();
        let (mut total, mut versions) = (largest, 0);
        entries.retain(|it| {
            let is_version = it.definition.ptr_eq(&new.definition) && it.name == new.name;
            versions += usize::from(is_version);
            let bytes = it.synonyms.memory_bytes();
            let stays = it.definition.strong_count() > 0
                && (!is_version || versions == 1)
                && (total + bytes - largest.max(bytes)) as u64 <= bytes_max;
            if stays {
                (total, largest) = (total + bytes, largest.max(bytes));
            }
            stays
        });
        entries.push_front(new);
        entries.truncate(ENTRIES_MAX);
    }
}

impl Stamp {
    /// `None` in a transaction, at a snapshot before the last write, and if a scan is cheaper. That
    /// scan also reports any read error.
    fn of(source: &Documents) -> Option<Stamp> {
        let Documents { state, collection } = source;
        state
            .derived_cache()
            .filter(|_| matches!(collection.layout, Layout::RecordId { .. }))?;
        let ends = [source.scan().next()?, source.scan().next_back()?];
        let [first, last] = ends.map(|it| keyspace::record_id(&it.ok()?.0));
        let blocks = [first?, last?].map(|it| it / STAMPED_RECORDS);
        (blocks[1] - blocks[0] <= 16 * source.count()).then_some(())?;
        let stamps = (blocks[0]..=blocks[1])
            .map(|it| state.records_written_at(collection.id, it * STAMPED_RECORDS));
        Some(Stamp {
            collection_id: collection.id,
            blocks,
            written_at: stamps.max().filter(|it| *it <= state.as_of())?,
        })
    }
}
