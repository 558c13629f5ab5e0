//! Evaluates a query in three steps: `bind` resolves it against the mappings and the statistics of
//! all parts, `evaluate` lists the matches of each window, and `ranking` and `facets` collect them.

mod bind;
mod bind_text;
mod bind_values;
mod boolean;
mod corpus;
mod evaluate;
mod explain;
mod facets;
mod fuzzy;
mod highlight;
mod join;
mod like_terms;
mod phrase;
mod plan;
mod pruning;
mod ranking;
mod row_set;
mod selection;
mod spelled_phrase;
mod spellings;
mod string_counts;
mod union;
mod windows;

use std::cell::Cell;
use std::sync::Arc;

use bson::{RawArrayBuf, RawDocument, RawDocumentBuf};
use document::DocumentError;
use document::raw::DocumentWriter;
use search_segments::Part;

use crate::definition::Definition;
use crate::query::Query;
use crate::synonyms::Synonyms;
use crate::syntax::invalid;
use bind::Binder;
use corpus::Corpus;
use evaluate::Evaluator;
use highlight::Highlighter;
use plan::Plan;
use ranking::Ranking;
pub use selection::Selection;

/// The limit on the total size of `scoreDetails`, which are held in memory for all hits at once.
const SCORE_DETAILS_BYTES_MAX: usize = 64 << 20;

/// What a search reads.
pub struct Source<'a> {
    /// The definition by which the parts were built.
    pub definition: &'a Arc<Definition>,
    /// Their keys must be distinct. The caller checks them for faults after the search.
    pub parts: &'a [Part],
    /// The rules for each name in [`Query::synonym_mappings`] that the definition has.
    pub synonyms: &'a [(&'a str, Arc<Synonyms>)],
    /// The distinct keys and the scores of the documents that [`Query::nearest`] asks for.
    pub nearest: &'a [(Arc<[u8]>, f32)],
    /// Reads a document by its key, to sort by strings that are indexed only as text. `None` fails
    /// the search.
    pub document: &'a dyn Fn(&[u8]) -> Option<RawDocumentBuf>,
    /// Receives each path that the search reads, followed by NUL, or a prefix of those that it may read.
    pub reads: &'a dyn Fn(&str),
    /// Is called regularly; true fails the search.
    pub stop: &'a dyn Fn() -> bool,
}

/// A matching document.
#[derive(Debug, Clone, PartialEq)]
pub struct Hit {
    /// The key of the document, which breaks ties in the sort order.
    pub key: Box<[u8]>,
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
    /// The place of the last hit, where another search can continue.
    pub last: Option<Position>,
    /// The metadata document `{count, facet}`, if it was requested.
    pub meta: Option<RawDocumentBuf>,
    /// The number of matches that were ranked or counted. Others were skipped for their low scores.
    pub collected: u64,
    /// Projects and highlights the hits' documents once the caller has fetched them.
    pub presenter: Presenter,
}

/// Applies `returnStoredSource` and `highlight` to fetched documents. It needs no index.
pub struct Presenter {
    /// Set if the query has `returnStoredSource`.
    projection: Option<Arc<Definition>>,
    highlighter: Option<Highlighter>,
}

/// Returns the hits that follow `after`, the end of an earlier search with the same query and documents.
///
/// Fails if the query does not fit the mappings, or has too many terms.
pub fn search(
    query: &Query,
    source: &Source<'_>,
    wanted: Wanted,
    after: Option<&Position>,
) -> Result<Results, DocumentError> {
    let definition = source.definition;
    if query.returns_stored_source && definition.stored_source.is_none() {
        return Err(invalid(
            "\"returnStoredSource\" requires an index that defines \"storedSource\"",
        ));
    }
    let work_until_poll = Cell::new(0);
    let corpus = Corpus::new(source, &work_until_poll);
    let highlighter = query
        .highlight
        .as_ref()
        .map(|it| Highlighter::new(definition, it));
    let mut binder = Binder::new(corpus, highlighter.transpose()?, None);
    let plan = binder.bind(&query.operator)?;
    let mut facets = facets::bind(&corpus, &query.facets, &query.operator)?;
    let (limit, mut collected) = (wanted.hits.unwrap_or(usize::MAX), 0);
    let mut ranking = Ranking::new(corpus, &query.order, limit, after)?;
    let floor = if wanted.meta || !query.order.leads_with_best_score() {
        None
    } else if after.is_some() || query.order.start.is_some() {
        Some(0.0)
    } else {
        Some(pruning::first_floor(&corpus, &plan, limit)?)
    };
    corpus.each_window(&plan, floor, |part, matches| {
        collected += matches.len() as u64;
        for facet in facets.iter_mut().filter(|it| wanted.meta && !it.is_exempt) {
            facet.count(&corpus, part, matches)?;
        }
        ranking.add(part, matches)?;
        Ok(ranking.score_min)
    })?;
    let (mut hits, last) = ranking.finish(wanted.sequence_tokens);
    if query.wants_score_details {
        add_score_details(&corpus, &plan, &mut hits)?;
    }
    let mut meta = None;
    if wanted.meta {
        let mut out = DocumentWriter::new();
        out.open_document("count");
        out.i64(query.count_name, collected as i64);
        out.close();
        facets::write(&corpus, facets, &query.operator, &plan, &mut out)?;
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
        collected,
        presenter,
    })
}

fn add_score_details(
    corpus: &Corpus<'_>,
    plan: &Plan<'_>,
    hits: &mut [Hit],
) -> Result<(), DocumentError> {
    let mut bytes = 0;
    for hit in hits {
        let evaluator = Evaluator::new(corpus, hit.part, hit.number..hit.number + 1);
        hit.score_details = explain::explain(&evaluator, plan, hit.number)?;
        bytes += (hit.score_details.as_ref()).map_or(0, |it| it.as_bytes().len());
        if bytes > SCORE_DETAILS_BYTES_MAX {
            return Err(invalid(format!(
                "\"scoreDetails\" of all hits exceed {SCORE_DETAILS_BYTES_MAX} bytes; add a $limit"
            )));
        }
    }
    Ok(())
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
