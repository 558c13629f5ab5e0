//! Limits the searches that wait for a build on a thread. The host lets the others wait before they
//! take a thread or a snapshot, so that they delay no other query.

use std::cell::Cell;
use std::sync::Arc;

use bson::{RawArray, RawDocument};
use document::raw;
use query::SearchKind;
use state_machine::Namespace;
use text_search::{Query, Source, Stage, Wanted};

use crate::definition::Mapping;
use crate::index::Index;
use crate::indexes::SearchIndexes;

/// One search builds the index at a normal priority, and another takes over if that one ends.
const ADMITTED_MAX: usize = 2;

/// A pipeline's places among the searches that wait for builds. Dropping it frees them.
#[derive(Default)]
pub struct Admission(Vec<Arc<()>>);

impl SearchIndexes {
    /// `None` if the pipeline begins with a search that would wait for a build, as enough others do.
    pub fn admit(&self, namespace: &Namespace, pipeline: &RawArray) -> Option<Admission> {
        let (mut admission, searches) = (Admission::default(), leading_searches(pipeline));
        for search in searches {
            if let Some(index) = self.awaited(namespace, search)
                && !admission
                    .0
                    .iter()
                    .any(|it| Arc::ptr_eq(it, &index.admitted))
            {
                admission.0.push(index.admitted.clone());
                if Arc::strong_count(&index.admitted) > 1 + ADMITTED_MAX {
                    return None;
                }
            }
        }
        Some(admission)
    }

    fn awaited(&self, namespace: &Namespace, search: &RawDocument) -> Option<Arc<Index>> {
        let (state, name) = (
            self.host.snapshot(),
            search.get_str("index").unwrap_or("default"),
        );
        let entry = state.catalog().collection(namespace)?.search_index(name)?;
        let index = self
            .current_registry()
            .get(entry)?
            .as_ref()
            .ok()?
            .first()?
            .clone();
        let (Mapping::Text(definition), false) = (&index.definition.mapping, index.is_exact())
        else {
            return None;
        };
        let Some(predecessor) = self.registry.lock().predecessor(&index) else {
            return Some(index);
        };
        // A search of no segments shows which fields the query reads.
        let is_affected = Cell::new(false);
        let source = Source {
            definition,
            parts: &[],
            synonyms: &[],
            nearest: &[],
            document: &|_| None,
            reads: &|path| is_affected.update(|it| it || predecessor.remapped.affects(path)),
            stop: &|| is_affected.get(),
        };
        let wanted = Wanted {
            hits: Some(0),
            meta: false,
            sequence_tokens: false,
        };
        let query = Query::parse(Stage::SearchMeta, search).ok()?;
        drop(text_search::search(&query, &source, wanted, None));
        is_affected.get().then_some(index)
    }
}

/// The argument of the first stage if that is a text search, or those in the inputs of a fusion.
fn leading_searches(pipeline: &RawArray) -> Vec<&RawDocument> {
    let first = raw::members(pipeline)
        .next()
        .and_then(|it| raw::elements(it.as_document()?).next());
    let Some((name, Some(argument))) = first.map(|it| (it.name, it.value().as_document())) else {
        return Vec::new();
    };
    match SearchKind::of_stage(name) {
        Some(SearchKind::Text | SearchKind::TextMeta) => vec![argument],
        _ if matches!(name, "$rankFusion" | "$scoreFusion") => {
            let inputs = argument
                .get_document("input")
                .and_then(|it| it.get_document("pipelines"));
            let inputs = inputs.into_iter().flat_map(raw::elements);
            inputs
                .filter_map(|it| it.value().as_array())
                .flat_map(leading_searches)
                .collect()
        }
        _ => Vec::new(),
    }
}
