//! Limits the searches that wait for a build on a thread. The host lets the others wait before they
//! take a thread or a snapshot, so that they delay no other query.

use std::cell::Cell;
use std::sync::Arc;

use bson::{RawArray, RawBsonRef, RawDocument};
use query_language::aggregation::syntax;
use state_machine::Namespace;
use text_search::{Query, Source, Stage, Wanted};

use crate::definition::{Mapping, Remapped};
use crate::index::Index;
use crate::indexes::SearchIndexes;

/// One search builds the index at a normal priority, and another takes over if that one ends.
const ADMITTED_MAX: usize = 2;

/// The text searches of a pipeline whose indexes are not built.
#[derive(Default)]
pub struct Awaited<'p>(Vec<(Arc<Index>, &'p RawDocument)>);

/// The outcome of [`SearchIndexes::admit`].
pub enum Admission {
    /// The pipeline's places among the searches that wait. Dropping them frees them.
    Granted(Vec<Arc<()>>),
    /// Enough searches wait for one of its indexes.
    Deferred,
    /// An index was dropped or updated, so the pipeline must be examined again.
    Outdated,
}

impl Awaited<'_> {
    /// Whether the pipeline can run at once.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl SearchIndexes {
    /// Adds the searches of a pipeline and its sub-pipelines. This is cheap.
    pub fn find_awaited<'p>(
        &self,
        namespace: &Namespace,
        pipeline: &'p RawArray,
        awaited: &mut Awaited<'p>,
    ) {
        for stage in syntax::stages(pipeline) {
            match stage {
                syntax::Stage::Other("$search" | "$searchMeta", RawBsonRef::Document(search)) => {
                    let unbuilt = self.unbuilt(namespace, search);
                    awaited.0.extend(unbuilt.map(|index| (index, search)));
                }
                syntax::Stage::Branches(branches) => {
                    for branch in branches.iter() {
                        self.find_awaited(namespace, branch, awaited);
                    }
                }
                syntax::Stage::Join(join) => {
                    if let (Some(name), Some(inner)) = (join.collection, join.pipeline) {
                        let joined = Namespace::new(&namespace.database, name);
                        self.find_awaited(&joined, inner, awaited);
                    }
                }
                _ => {}
            }
        }
    }

    /// Removes the searches that the previous version of their index can answer. This parses them.
    pub fn exclude_served(&self, awaited: &mut Awaited<'_>) {
        awaited.0.retain(|(index, search)| {
            let predecessor = self.registry.lock().predecessor(index);
            predecessor.is_none_or(|it| reads_remapped(index, search, &it.remapped))
        });
    }

    /// Decides whether the pipeline may run now.
    pub fn admit(&self, awaited: &Awaited<'_>) -> Admission {
        let (registry, mut places) = (self.current_registry(), Vec::new());
        for (index, _) in &awaited.0 {
            if registry.get(&index.entry).is_none() {
                return Admission::Outdated;
            } else if index.is_exact() || places.iter().any(|it| Arc::ptr_eq(it, &index.admitted)) {
                continue;
            } else if Arc::strong_count(&index.admitted) > ADMITTED_MAX {
                return Admission::Deferred;
            }
            places.push(index.admitted.clone());
        }
        Admission::Granted(places)
    }

    fn unbuilt(&self, namespace: &Namespace, search: &RawDocument) -> Option<Arc<Index>> {
        let (state, name) = (
            self.host.snapshot(),
            search.get_str("index").unwrap_or("default"),
        );
        let entry = state.catalog().collection(namespace)?.search_index(name)?;
        let registered = self.current_registry().get(entry)?.clone().ok()?;
        registered.first().filter(|it| !it.is_exact()).cloned()
    }
}

/// A search of no segments shows which fields the query reads. An invalid one fails without waiting.
fn reads_remapped(index: &Index, search: &RawDocument, remapped: &Remapped) -> bool {
    let (Mapping::Text(definition), Ok(query)) = (
        &index.definition.mapping,
        Query::parse(Stage::Search, search),
    ) else {
        return false;
    };
    let is_affected = Cell::new(false);
    let source = Source {
        definition,
        parts: &[],
        synonyms: &Vec::from_iter(
            query
                .synonym_mappings()
                .into_iter()
                .map(|it| (it, Arc::default())),
        ),
        nearest: &[],
        document: &|_| None,
        reads: &|path| is_affected.update(|it| it || remapped.affects(path)),
        stop: &|| is_affected.get(),
    };
    let wanted = Wanted {
        hits: Some(0),
        meta: false,
        sequence_tokens: false,
    };
    drop(query.nearest().map(|it| it.select(&source)));
    drop(text_search::search(&query, &source, wanted, None));
    is_affected.get()
}
