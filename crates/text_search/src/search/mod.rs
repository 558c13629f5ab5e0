//! Evaluates a query in three steps: `bind` resolves it against the mappings and the statistics of
//! all parts, `evaluate` lists the matches of each part, and `ranking` and `facets` merge them.

mod bind;
mod bind_text;
mod bind_values;
mod corpus;
mod evaluate;
mod explain;
mod facets;
mod fuzzy;
mod highlight;
mod like_terms;
mod phrase;
mod plan;
mod pruning;
mod ranking;
mod union;

use std::sync::Arc;

use bson::{RawArrayBuf, RawDocument, RawDocumentBuf};
use document::DocumentError;
use document::raw::DocumentWriter;

use crate::definition::Definition;
use crate::index::Index;
use crate::query::Query;
use crate::syntax::invalid;
use bind::Binder;
use corpus::Corpus;
use highlight::Highlighter;

/// The limit on the total size of `scoreDetails`, which are held in memory for all hits at once.
const SCORE_DETAILS_BYTES_MAX: usize = 64 << 20;

/// One of the indexes that are searched together. All have the same definition.
pub struct Part<'a> {
    /// The index, whose documents are searched unless they are removed or masked.
    pub index: &'a Index,
    /// The numbers of the documents to exclude from this search, in any order. Duplicates and
    /// removed documents are allowed.
    pub masked: &'a [u32],
    /// Maps a document number to its key, which must be unique among the searched documents and
    /// breaks ties in the sort order.
    pub key: &'a dyn Fn(u32) -> &'a [u8],
    /// Reads a document, to sort by strings that are indexed only as text. `None` fails the search.
    pub document: &'a dyn Fn(u32) -> Option<RawDocumentBuf>,
}

/// A matching document.
#[derive(Debug, Clone, PartialEq)]
pub struct Hit {
    /// The index of the document's part in the `parts` that were searched.
    pub part: usize,
    /// The document's number within that part.
    pub number: u32,
    /// The score, which is finite and not negative.
    pub score: f32,
    /// The pagination token, if [`Wanted::sequence_tokens`] was set.
    pub sequence_token: Option<String>,
    /// Set if the query has `scoreDetails`.
    pub score_details: Option<RawDocumentBuf>,
}

/// The outputs that the caller requests from a search.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The maximum number of hits to return; `None` for all.
    pub hits: Option<usize>,
    /// Whether to compute the count and the facets. They require all matches, which slows down a
    /// search for only a few hits.
    pub meta: bool,
    /// Whether each hit gets a token for `searchAfter` and `searchBefore`.
    pub sequence_tokens: bool,
}

/// The place of a hit in the order of one query.
#[derive(Debug, Clone)]
pub struct Position(Vec<u8>);

impl Position {
    /// The size of the hit's sort key.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// The outcome of [`search`].
pub struct Results {
    /// The hits in the order of the query's `sort`, by default by descending score.
    pub hits: Vec<Hit>,
    /// The place of the last hit, for [`search_after`].
    pub last: Option<Position>,
    /// The metadata document `{count, facet}`, if it was requested.
    pub meta: Option<RawDocumentBuf>,
    /// Projects and highlights the hits' documents once the caller has fetched them.
    pub presenter: Presenter,
}

/// Applies `returnStoredSource` and `highlight` to fetched documents. It needs no index.
pub struct Presenter {
    /// Set if the query has `returnStoredSource`.
    projection: Option<Arc<Definition>>,
    highlighter: Option<Highlighter>,
}

/// Searches the documents of `parts`, of which there must be at least one.
///
/// Fails if the query does not fit the mappings, has too many terms, or `stop` returns true.
pub fn search(
    query: &Query,
    parts: &[Part<'_>],
    wanted: Wanted,
    stop: &dyn Fn() -> bool,
) -> Result<Results, DocumentError> {
    search_after(query, parts, wanted, None, stop)
}

/// Like [`search`], but returns only hits that follow one from an earlier search with the same
/// query and documents.
pub fn search_after(
    query: &Query,
    parts: &[Part<'_>],
    wanted: Wanted,
    after: Option<&Position>,
    stop: &dyn Fn() -> bool,
) -> Result<Results, DocumentError> {
    let definition = &parts
        .first()
        .ok_or_else(|| invalid("there is no index to search"))?
        .index
        .definition;
    if query.returns_stored_source && definition.stored_source.is_none() {
        return Err(invalid(
            "\"returnStoredSource\" requires an index that defines \"storedSource\"",
        ));
    }
    let corpus = Corpus::new(definition, parts, stop);
    let highlighter = query
        .highlight
        .as_ref()
        .map(|it| Highlighter::new(definition, it));
    let mut binder = Binder::new(&corpus, highlighter.transpose()?, None);
    let plan = binder.bind(&query.operator)?;
    let facets = facets::bind(&corpus, &query.facets)?;
    let matches = match wanted.hits {
        Some(limit)
            if !wanted.meta
                && after.is_none()
                && query.order.start.is_none()
                && query.order.leads_with_best_score() =>
        {
            pruning::leading_matches(&corpus, &plan, limit)?
        }
        _ => corpus.matches(&plan)?,
    };
    let (mut hits, last) = ranking::rank(&corpus, &query.order, &matches, wanted, after, parts)?;
    if query.wants_score_details {
        let mut bytes = 0;
        for hit in &mut hits {
            hit.score_details = explain::explain(&corpus.evaluator(hit.part), &plan, hit.number)?;
            bytes += hit
                .score_details
                .as_ref()
                .map_or(0, |it| it.as_bytes().len());
            if bytes > SCORE_DETAILS_BYTES_MAX {
                return Err(invalid(format!(
                    "\"scoreDetails\" of all hits exceed {SCORE_DETAILS_BYTES_MAX} bytes; add a $limit"
                )));
            }
        }
    }
    let mut meta = None;
    if wanted.meta {
        let mut out = DocumentWriter::new();
        out.open_document("count");
        out.i64(
            query.count_name,
            matches.iter().map(|it| it.len() as i64).sum(),
        );
        out.close();
        facets::write(&corpus, &facets, &query.operator, &matches, &mut out)?;
        meta = Some(out.finish());
    }
    let presenter = Presenter {
        projection: query.returns_stored_source.then(|| definition.clone()),
        highlighter: binder.highlighter,
    };
    Ok(Results {
        hits,
        last,
        meta,
        presenter,
    })
}

impl Presenter {
    /// The value of `{$meta: "searchHighlights"}` for a whole document; `None` unless the query has
    /// `highlight`.
    pub fn highlights(&self, document: &RawDocument) -> Option<RawArrayBuf> {
        Some(self.highlighter.as_ref()?.highlights(document))
    }

    /// The document to return: only its stored fields with `returnStoredSource`, otherwise all of
    /// it.
    pub fn present(&self, document: &RawDocument) -> RawDocumentBuf {
        match self
            .projection
            .as_ref()
            .and_then(|it| it.stored_source.as_ref())
        {
            Some(stored_source) => stored_source.project(document),
            None => document.to_owned(),
        }
    }
}
