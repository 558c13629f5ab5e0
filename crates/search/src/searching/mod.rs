//! Answers the search stages as of a snapshot.

mod catch_up;
mod nearest;
mod snapshot_segments;
mod synonyms;
mod text;
mod vector;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query::{Interrupt, QueryError, SearchKind, SearchOutput, SearchRequest};
use state_machine::{CollectionEntry, Namespace, ReadableState, SearchIndexKind, Slice};

use crate::backlog::Differences;
use crate::definition::Definition;
use crate::documents::{Documents, Key};
use crate::graph::Graph;
use crate::history::read_changes;
use crate::index::{Contents, Index, LOCK_POLL};
use crate::indexes::SearchIndexes;
use crate::segments::Segments;
pub(crate) use synonyms::SynonymCache;

/// Validates a stage's argument as far as is possible without the index definition.
pub fn check_query(kind: SearchKind, specification: &RawDocument) -> Result<(), DocumentError> {
    match kind {
        SearchKind::Text | SearchKind::TextMeta => text::parse(kind, specification).map(drop),
        SearchKind::Vector => vector_search::Query::parse(specification).map(drop),
    }
}

impl SearchIndexes {
    /// Runs a search stage. As in MongoDB, a missing collection or index gives no results.
    pub fn search(
        self: &Arc<Self>,
        state: &Arc<dyn ReadableState>,
        namespace: &Namespace,
        request: &SearchRequest,
        interrupt: &Interrupt,
    ) -> Result<SearchOutput, QueryError> {
        let Some(collection) = state.catalog().collection(namespace) else {
            check_query(request.kind, &request.specification)?;
            return Ok(no_results(None));
        };
        let open = |name: &str, kind| Search::open(self, state, collection, name, kind, interrupt);
        match request.kind {
            SearchKind::Text | SearchKind::TextMeta => text::run(request, open),
            SearchKind::Vector => vector::run(request, open),
        }
    }
}

/// One index as of one snapshot.
struct Search {
    indexes: Arc<SearchIndexes>,
    documents: Documents,
    name: String,
    definition: Definition,
    /// The index, which is freed if its definition is changed or dropped after the snapshot. The
    /// reference is weak so that an idle cursor does not keep the index in memory.
    index: Weak<Index>,
    interrupt: Interrupt,
}

/// Contents that do not change during a search.
enum Pinned<'a> {
    Segments(Arc<Segments>),
    Graph(&'a Graph),
}

impl Search {
    /// Opens the text or the vector index of a definition. If it has only the other, opens that.
    fn open(
        indexes: &Arc<SearchIndexes>,
        state: &Arc<dyn ReadableState>,
        collection: &Arc<CollectionEntry>,
        name: &str,
        kind: SearchIndexKind,
        interrupt: &Interrupt,
    ) -> Result<Option<Search>, QueryError> {
        let Some(entry) = collection.search_indexes.iter().find(|it| it.name == name) else {
            return Ok(None);
        };
        state.note_collection_read(collection.id);
        let registered = indexes.current_registry().get(entry).cloned().transpose()?;
        let index = registered.and_then(|it| {
            it.iter()
                .max_by_key(|it| it.definition.kind() == kind)
                .cloned()
        });
        let definition = match &index {
            Some(index) => {
                index.gauges.queries.fetch_add(1, Relaxed);
                index.definition.clone()
            }
            None => (Definition::parse(entry.kind, &entry.definition)?.into_iter())
                .max_by_key(|it| it.kind() == kind)
                .expect("a definition has an index"),
        };
        let (state, collection) = (state.clone(), collection.clone());
        Ok(Some(Search {
            indexes: indexes.clone(),
            documents: Documents { state, collection },
            name: name.to_owned(),
            definition,
            index: index.as_ref().map_or_else(Weak::new, Arc::downgrade),
            interrupt: interrupt.clone(),
        }))
    }

    fn is_stopped(&self) -> bool {
        self.interrupt.reason().is_some()
    }

    fn check_interrupt(&self) -> Result<(), QueryError> {
        let reason = self.interrupt.reason();
        reason.map_or(Ok(()), |it| Err(QueryError::Interrupted(it)))
    }

    /// Brings the backlog up to the snapshot, and returns the index if that succeeded.
    fn followed_index(&self) -> Result<Option<Arc<Index>>, QueryError> {
        let as_of = self.documents.state.as_of();
        let is_followed = self.indexes.follow(as_of, &|| self.is_stopped());
        self.check_interrupt()?;
        Ok(self.index.upgrade().filter(|_| is_followed))
    }

    /// Calls `search` with the contents of a followed index, and the sorted keys of the documents in
    /// which they may differ from the snapshot. Returns `None` if those are unknown; the caller must
    /// then scan the collection.
    fn with_index<T>(
        &self,
        index: &Index,
        search: impl FnOnce(Pinned<'_>, Vec<Key>) -> Result<T, QueryError>,
    ) -> Result<Option<T>, QueryError> {
        let state = &self.documents.state;
        let own = state.uncommitted_ids(index.collection_id)?;
        let mut changed: Vec<Key> = own.iter().map(|id| id.as_bytes().into()).collect();
        let mut read_until = state.as_of();
        loop {
            self.check_interrupt()?;
            let earlier = index.contents();
            let graph = match &earlier {
                Contents::Graph(_) if index.is_shrinking.load(Relaxed) => return Ok(None),
                Contents::Graph(graph) => graph.try_read_for(LOCK_POLL),
                Contents::Segments(_) => None,
            };
            // The backlog describes only the contents that are current while it is locked.
            let backlog = index.backlog.lock();
            let pinned = match (index.contents(), &graph) {
                (Contents::Segments(segments), _) => Pinned::Segments(segments),
                (Contents::Graph(current), Some(graph))
                    if std::ptr::eq(current.data_ptr(), &**graph) =>
                {
                    Pinned::Graph(graph)
                }
                _ => continue,
            };
            let differences = backlog.differences(state.as_of());
            drop(backlog);
            let Some(Differences {
                keys,
                incomplete_until,
            }) = differences
            else {
                return Ok(None);
            };
            if incomplete_until <= read_until {
                changed.extend(keys);
                changed.sort_unstable();
                changed.dedup();
                return search(pinned, changed).map(Some);
            }
            // Release the lock first: an old snapshot can require reading a long history, which
            // must not block the indexer.
            drop(pinned);
            drop(graph);
            match self.read_history(read_until, incomplete_until, &mut changed)? {
                Some(until) => read_until = until,
                None => return Ok(None),
            }
        }
    }

    /// Adds to `changed` the documents that changed after `after`, at least up to `until`. Returns
    /// the log index reached; `None` if the history is lost, or a scan has become cheaper.
    fn read_history(
        &self,
        mut after: u64,
        until: u64,
        changed: &mut Vec<Key>,
    ) -> Result<Option<u64>, QueryError> {
        let changes_max = self.documents.count().max(100_000);
        while after < until {
            self.check_interrupt()?;
            let read = read_changes(&*self.indexes.host, after, |change| {
                if change.collection == self.documents.collection.uuid {
                    changed.push(change.id.as_bytes().into());
                }
            });
            match read {
                Ok(read) if read > after && changed.len() as u64 <= changes_max => after = read,
                _ => return Ok(None),
            }
        }
        Ok(Some(after))
    }

    fn fetch(&self, key: &[u8]) -> Result<Option<Slice>, QueryError> {
        self.check_interrupt()?;
        self.interrupt.examined(0, 1);
        self.documents.get(key)
    }

    /// Fetches a result, which the snapshot must have.
    fn fetch_result(&self, key: &[u8]) -> Result<Slice, QueryError> {
        let missing = || {
            let message = format!("search index '{}' names a missing document", self.name);
            DocumentError::location(1, message).into()
        };
        self.fetch(key)?.ok_or_else(missing)
    }

    /// Passes every document of the collection to `visit`.
    fn scan(
        &self,
        mut visit: impl FnMut(&Slice) -> Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        for entry in self.documents.scan() {
            self.check_interrupt()?;
            self.interrupt.examined(0, 1);
            visit(&entry?.1)?;
        }
        Ok(())
    }
}

fn no_results(meta: Option<RawDocumentBuf>) -> SearchOutput {
    let rows = Box::new(std::iter::empty());
    SearchOutput {
        rows,
        meta,
        statistics: None,
    }
}
