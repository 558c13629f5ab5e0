//! Executes a query: selects candidates in an index, and scores documents exactly.
//!
//! For an exact search, a document is a candidate if and only if it has a score. Every candidate of
//! an approximate search also has a score.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use fixedbitset::FixedBitSet;
use search_syntax::invalid;
use vector_index::{Vector, Wanted};

use crate::definition::{Definition, Level, VectorField};
use crate::filter::Filter;
use crate::index::{Index, RowGraph};
use crate::query::{Method, Query, ScoreMode, Scores};
use crate::vector;

/// A query that is valid for a definition.
#[derive(Debug)]
pub struct BoundQuery {
    definition: Arc<Definition>,
    /// The index of the searched field in the definition's `vectors`.
    pub(crate) field: usize,
    pub(crate) vector: Vector,
    pub(crate) limit: usize,
    pub(crate) method: Method,
    pub(crate) document_filter: Filter,
    /// The filter on children (the documents at `nestedRoot`). It matches everything unless the
    /// vector field is nested.
    pub(crate) child_filter: Filter,
    pub(crate) score_mode: ScoreMode,
    returns_stored_source: bool,
}

impl Query {
    /// Checks the path, vector and filters against a definition, in order to execute the query.
    /// Rejects `explainOptions`, which is valid only under `explain`.
    pub fn bind(&self, definition: &Arc<Definition>) -> Result<BoundQuery, DocumentError> {
        let error = |message: &str| invalid(format!("$vectorSearch: {message}"));
        let path = &self.path;
        let mut fields = definition.vectors.iter().enumerate();
        let Some((position, field)) = fields.find(|(_, field)| field.path.full == *path) else {
            return Err(error(&format!("\"{path}\" is not indexed as vector")));
        };
        let (indexed, queried) = (field.graph.dimensions, vector::dimensions(&self.vector));
        if indexed != queried {
            return Err(error(&format!(
                "\"{path}\" is indexed with {indexed} dimensions but queried with {queried}"
            )));
        }
        vector::check(&self.vector, field.graph.similarity)
            .map_err(|problem| error(&format!("\"queryVector\" {problem}")))?;
        if self.returns_stored_source && definition.stored_source.is_none() {
            return Err(error(
                "\"returnStoredSource\" needs an index with storedSource",
            ));
        }
        if self.score_mode.is_some() && field.path.level != Level::Child {
            return Err(error(
                "\"nestedOptions\" needs a path below the index's nestedRoot",
            ));
        }
        if self.has_explain_options {
            return Err(error("\"explainOptions\" is allowed only in explain"));
        }
        let filter = self.filter.bind(definition, field.path.level)?;
        let parent_filter = self.parent_filter.bind(definition, Level::Document)?;
        let (document_filter, child_filter) = match field.path.level {
            Level::Document => (
                Filter::all_of(vec![filter, parent_filter]),
                Filter::EVERYTHING,
            ),
            Level::Child => (parent_filter, filter),
        };
        Ok(BoundQuery {
            definition: Arc::clone(definition),
            field: position,
            vector: self.vector.clone(),
            limit: self.limit,
            method: self.method,
            document_filter,
            child_filter,
            score_mode: self.score_mode.unwrap_or(ScoreMode::Max),
            returns_stored_source: self.returns_stored_source,
        })
    }
}

impl BoundQuery {
    /// The distinct documents to fetch and score: not removed, not `masked`, and passing the
    /// filters. An exact search returns all of them in ascending order. An approximate one returns
    /// the best `limit`, plus the margin that quantization needs.
    ///
    /// `index` must have the definition that the query is bound to. `masked` can be in any order.
    pub fn candidates(&self, index: &Index, masked: &[u32]) -> Vec<u32> {
        self.candidates_until(index, masked, &|| false)
    }

    /// Like [`BoundQuery::candidates`], but calls `stop` between passes over the index. Once `stop`
    /// returns true, the result is empty and the caller must fail the search.
    pub fn candidates_until(
        &self,
        index: &Index,
        masked: &[u32],
        stop: &dyn Fn() -> bool,
    ) -> Vec<u32> {
        let field = self.field();
        let graph = index.graph(self.field, &self.vector);
        let (allowed, allowed_count) = self.allowed_nodes(index, graph, masked, stop);
        if allowed_count == 0 {
            return Vec::new();
        }
        let document = |node: u32| index.document_of(field.path.level, graph.row(node));
        let Method::Approximate { candidates } = self.method else {
            let mut documents: Vec<u32> = allowed.ones().map(|it| document(it as u32)).collect();
            documents.dedup();
            return documents;
        };
        let wanted = match self.score_mode {
            ScoreMode::Max => vector_index::rescored(self.limit),
            // A document's nearest child says little about its average score, so all candidates are
            // scored.
            ScoreMode::Average => vector_index::rescored(self.limit).max(candidates),
        };
        let explored = if field.is_flat {
            allowed_count
        } else {
            candidates
        };
        let search = |wanted: Wanted| {
            (graph.nodes()).search(&self.vector, wanted, explored, &allowed, allowed_count)
        };
        if field.path.level == Level::Document {
            let nodes = search(Wanted::for_best(self.limit));
            return nodes.into_iter().map(document).collect();
        }
        // Many of the nearest children may belong to the same few documents, so widen the search
        // until it yields enough distinct documents.
        let mut count = wanted.max(candidates);
        while !stop() {
            let mut seen = BTreeSet::new();
            let (ranks, mut documents): (Vec<usize>, Vec<u32>) = (1..)
                .zip(search(count.into()).into_iter().map(document))
                .filter(|(_, it)| seen.insert(*it))
                .take(wanted)
                .unzip();
            if documents.len() == wanted || count >= allowed_count {
                if graph.nodes().is_binary() && documents.len() == wanted {
                    // One-bit codes need a wider margin, for the children that yield `limit` documents.
                    let more = search(Wanted::for_best(ranks[self.limit - 1]));
                    documents.extend(more.into_iter().map(document).filter(|it| seen.insert(*it)));
                }
                return documents;
            }
            count = count.saturating_mul(4).min(allowed_count);
        }
        Vec::new()
    }

    /// The exact score; `None` if the document fails the filters or has no usable vector of the
    /// query vector's element type.
    pub fn score(&self, document: &RawDocument) -> Option<f32> {
        let filters = &self.definition.filters;
        if !self.document_filter.matches(filters, document) {
            return None;
        }
        if self.field().path.level == Level::Document {
            return self.score_row(document);
        }
        let children = self.definition.children(document).into_iter();
        let matching = children.filter(|child| self.child_filter.matches(filters, child));
        let mut scores = Scores::default();
        for score in matching.filter_map(|child| self.score_row(child)) {
            scores.add(score);
        }
        scores.combined(self.score_mode)
    }

    /// The document to return: a copy, or its stored source with `returnStoredSource`.
    pub fn present(&self, document: &RawDocument) -> RawDocumentBuf {
        match &self.definition.stored_source {
            Some(stored) if self.returns_stored_source => stored.project(document),
            _ => document.to_owned(),
        }
    }

    pub(crate) fn field(&self) -> &VectorField {
        &self.definition.vectors[self.field]
    }

    fn score_row(&self, row: &RawDocument) -> Option<f32> {
        let field = self.field();
        let vector = field.read(row)?;
        (vector::element_type(&vector) == vector::element_type(&self.vector))
            .then(|| vector_index::score(field.graph.similarity, &self.vector, &vector))
    }

    /// The live nodes that pass the filters and are not masked, and their number. Without filters
    /// and masks, this takes constant time.
    fn allowed_nodes<'i>(
        &self,
        index: &Index,
        graph: &'i RowGraph,
        masked: &[u32],
        stop: &dyn Fn() -> bool,
    ) -> (Cow<'i, FixedBitSet>, usize) {
        let level = self.field().path.level;
        let (mut allowed, mut count) = match self.matching_rows(index, stop) {
            None => (Cow::Borrowed(graph.live()), graph.live_count()),
            Some(rows) => {
                let nodes = graph.live_nodes_of(rows);
                let count = nodes.count_ones(..);
                (Cow::Owned(nodes), count)
            }
        };
        let rows = masked.iter().flat_map(|it| index.rows_of(level, *it));
        for node in rows.filter_map(|row| graph.node(row)) {
            if allowed.contains(node) {
                allowed.to_mut().remove(node);
                count -= 1;
            }
        }
        (allowed, count)
    }

    /// The rows of the vector field's level that pass the filters; `None` if there is no filter.
    /// No row passes once `stop` returns true.
    fn matching_rows(&self, index: &Index, stop: &dyn Fn() -> bool) -> Option<FixedBitSet> {
        let select = |filter: &Filter, level| {
            (!filter.is_everything()).then(|| index.select(filter, level, stop).unwrap_or_default())
        };
        let documents = select(&self.document_filter, Level::Document);
        if self.field().path.level == Level::Document {
            return documents;
        }
        let children = select(&self.child_filter, Level::Child);
        let Some(documents) = documents else {
            return children;
        };
        let mut rows = index.children_of(&documents);
        if let Some(children) = children {
            rows.intersect_with(&children);
        }
        Some(rows)
    }
}
