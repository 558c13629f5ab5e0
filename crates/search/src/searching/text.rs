//! `$search` and `$searchMeta`. They read exactly the documents of their snapshot, so results and
//! scores are the same on every member, regardless of its indexing lag.

use std::cell::Cell;
use std::vec::IntoIter;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use document::DocumentError;
use query::{QueryError, SearchKind, SearchOutput, SearchRequest, SearchRow};
use query_language::resources::{MEMORY_BYTES_MAX, MemoryShare};
use state_machine::SearchIndexKind;
use text_search::{Hit, Position, Presenter, Query, Results, Source, Stage, Wanted};

use super::snapshot_segments::SnapshotSegments;
use super::{Search, nearest, no_results};
use crate::definition::Mapping;
use crate::documents::{Key, parsed};
use crate::memory::Page;

/// The number of hits computed initially when there is no `$limit`. The search is repeated for the
/// following hits only if the client reads further.
const FIRST_HITS: usize = 1_000;
/// The peak memory of one hit while it is ranked, without its sort key and score details.
const HIT_BYTES: usize = 160;
/// An ordinary first page is bounded by the number of cursors. Charging it would reject cursors that
/// earlier releases accept.
const FREE_PAGE_BYTES_MAX: usize = FIRST_HITS * HIT_BYTES;
/// How often a search is repeated after segments that it could not read have been built again.
const REPAIRS_MAX: usize = 8;

pub(super) fn parse(kind: SearchKind, specification: &RawDocument) -> Result<Query, DocumentError> {
    match kind {
        SearchKind::TextMeta => Query::parse(Stage::SearchMeta, specification),
        _ => Query::parse(Stage::Search, specification),
    }
}

pub(super) fn run(
    request: &SearchRequest,
    open: impl Fn(&str, SearchIndexKind) -> Result<Option<Search>, QueryError>,
) -> Result<SearchOutput, QueryError> {
    let query = parse(request.kind, &request.specification)?;
    let Some(search) = open(query.index_name(), SearchIndexKind::Search)? else {
        return Ok(no_results(query.meta_without_index()));
    };
    let mut nearest = Vec::new();
    if let Some(operator) = query.nearest()
        && let Some(vectors) = open(query.index_name(), SearchIndexKind::VectorSearch)?
    {
        (nearest, _) = with_source(&search, &query, |text| {
            nearest::find(&vectors, operator, text)
        })?;
    }
    let mut memory = MemoryShare::of_operation();
    let hits = match (request.kind, request.rows_wanted) {
        (SearchKind::TextMeta, _) => 0,
        (_, None) => FIRST_HITS,
        (_, Some(rows)) => rows.min(page_hits(&memory, 0, HIT_BYTES)),
    };
    let wanted = Wanted {
        hits: Some(hits),
        meta: request.wants_meta,
        sequence_tokens: request.wants_sequence_tokens,
    };
    memory.insist(hits * HIT_BYTES);
    let (found, searched) = find(&search, &query, &nearest, wanted, None)?;
    let statistics = request
        .wants_statistics
        .then(|| statistics(&search, &found, &searched));
    let mut rows = Rows {
        wants_sequence_tokens: request.wants_sequence_tokens,
        hits: Vec::new().into_iter(),
        presenter: found.presenter,
        after: None,
        found_hits: 0,
        hit_bytes: HIT_BYTES,
        memory,
        page: Page::new(search.indexes.clone()),
        search,
        query,
        nearest,
    };
    rows.keep(found.hits, found.last, hits);
    Ok(SearchOutput {
        rows: Box::new(rows),
        meta: found.meta,
        statistics,
    })
}

/// The number of hits to compute at once: what the spare query memory holds, and at least as many
/// as were found before, so that a long cursor repeats its search rarely.
fn page_hits(memory: &MemoryShare, found_hits: usize, hit_bytes: usize) -> usize {
    let bytes = memory.spare_bytes().max(found_hits * hit_bytes);
    FIRST_HITS.max(bytes.min(MEMORY_BYTES_MAX) / hit_bytes)
}

/// Computes the hits page by page, and fetches them lazily.
struct Rows {
    search: Search,
    query: Query,
    /// The documents of `knnBeta`. They are found once, as another vector search could differ.
    nearest: Vec<(Key, f32)>,
    presenter: Presenter,
    hits: IntoIter<Hit>,
    /// The end of the current page; `None` if no hit follows it.
    after: Option<Position>,
    /// The number of hits in all pages so far.
    found_hits: usize,
    /// The estimated peak memory of one hit of the next page.
    hit_bytes: usize,
    memory: MemoryShare,
    page: Page,
    wants_sequence_tokens: bool,
}

impl Rows {
    /// Makes `hits` the current page, for which `wanted` hits were requested.
    fn keep(&mut self, hits: Vec<Hit>, last: Option<Position>, wanted: usize) {
        let owned_bytes = |hit: &Hit| {
            let details = hit.score_details.as_ref();
            details.map_or(0, |it| it.as_bytes().len())
                + hit.sequence_token.as_ref().map_or(0, String::len)
        };
        let owned_bytes: usize = hits.iter().map(owned_bytes).sum();
        let slots_bytes = hits.capacity() * size_of::<Hit>();
        let bytes = Some(slots_bytes + owned_bytes).filter(|it| *it > FREE_PAGE_BYTES_MAX);
        let keys_bytes: usize = hits.iter().map(|it| it.key.len()).sum();
        self.memory.insist(bytes.map_or(0, |it| it + keys_bytes));
        self.page.resize(slots_bytes + owned_bytes + keys_bytes);
        let key_bytes = last.as_ref().map_or(0, Position::bytes);
        self.hit_bytes = HIT_BYTES + key_bytes + (keys_bytes + 2 * owned_bytes) / hits.len().max(1);
        self.after = last.filter(|_| hits.len() == wanted);
        self.found_hits += hits.len();
        self.hits = hits.into_iter();
    }

    /// The order at one snapshot is total and repeatable, so a page starts where the last has ended.
    fn turn_page(&mut self, after: &Position) -> Result<(), QueryError> {
        self.hits = Vec::new().into_iter();
        let hits = page_hits(&self.memory, self.found_hits, self.hit_bytes);
        self.memory.insist(hits * self.hit_bytes);
        let wanted = Wanted {
            hits: Some(hits),
            meta: false,
            sequence_tokens: self.wants_sequence_tokens,
        };
        let (found, _) = find(
            &self.search,
            &self.query,
            &self.nearest,
            wanted,
            Some(after),
        )?;
        self.keep(found.hits, found.last, hits);
        Ok(())
    }

    fn next_row(&mut self) -> Result<Option<SearchRow>, QueryError> {
        if let Some(after) = self.after.take_if(|_| self.hits.len() == 0) {
            self.turn_page(&after)?;
        }
        let Some(hit) = self.hits.next() else {
            return Ok(None);
        };
        let document = self.search.fetch_result(&hit.key)?;
        let document = parsed(&document)?;
        Ok(Some(SearchRow {
            document: self.presenter.present(document),
            score: hit.score.into(),
            highlights: self.presenter.highlights(document),
            score_details: hit.score_details,
            sequence_token: hit.sequence_token,
        }))
    }
}

impl Iterator for Rows {
    type Item = Result<SearchRow, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

fn find(
    search: &Search,
    query: &Query,
    nearest: &[(Key, f32)],
    wanted: Wanted,
    after: Option<&Position>,
) -> Result<(Results, SnapshotSegments), QueryError> {
    let (results, searched) = with_source(search, query, |source| {
        let source = Source { nearest, ..*source };
        Ok(text_search::search(query, &source, wanted, after)?)
    })?;
    search.interrupt.examined(results.hits.len() as u64, 0);
    Ok((results, searched))
}

/// Runs `read` on the snapshot's segments, and again if they prove unreadable or outdated.
fn with_source<T>(
    search: &Search,
    query: &Query,
    read: impl Fn(&Source<'_>) -> Result<T, QueryError>,
) -> Result<(T, SnapshotSegments), QueryError> {
    let name = &search.name;
    let Mapping::Text(definition) = &search.definition.mapping else {
        let message = format!("search index '{name}' has type vectorSearch; use $vectorSearch");
        return Err(DocumentError::location(8, message).into());
    };
    let synonyms = search.synonyms(definition, query)?;
    let (index, mut repairs) = (search.followed_index()?, 0);
    let mut predecessor = index
        .as_ref()
        .and_then(|it| search.indexes.registry.lock().predecessor(it));
    loop {
        let (earlier, remapped) = predecessor.take().map(|it| (it.index, it.remapped)).unzip();
        let searched = match earlier {
            Some(earlier) => match search.indexed_segments(&earlier) {
                Ok(Some(searched)) => searched,
                _ => continue,
            },
            None => search.snapshot_segments(index.as_deref())?,
        };
        let (failure, needs_new_mapping) = (Cell::new(None), Cell::new(false));
        let source = Source {
            definition,
            parts: searched.segments.parts(),
            synonyms: &synonyms,
            nearest: &[],
            document: &|key| {
                let document = search.fetch_result(key);
                let document = document.and_then(|it| Ok(parsed(&it)?.to_owned()));
                document.map_err(|error| failure.set(Some(error))).ok()
            },
            reads: &|path| {
                needs_new_mapping
                    .update(|it| it || remapped.as_ref().is_some_and(|it| it.affects(path)))
            },
            stop: &|| needs_new_mapping.get() || search.is_stopped(),
        };
        let result = read(&source);
        search.check_interrupt()?;
        match searched.segments.fault() {
            Some(fault) if repairs == REPAIRS_MAX => {
                let message = format!("search index '{name}' cannot read its files: {fault}");
                return Err(DocumentError::location(1, message).into());
            }
            Some(_) => repairs += 1,
            None if needs_new_mapping.get() => {}
            None => {
                failure.take().map_or(Ok(()), Err)?;
                return Ok((result?, searched));
            }
        }
    }
}

/// The field `explain` of the stage, for the first page of hits. The first two entries are Atlas's.
fn statistics(search: &Search, results: &Results, searched: &SnapshotSegments) -> RawDocumentBuf {
    let parts = searched.segments.parts();
    let rows: i64 = parts.iter().map(|it| i64::from(it.segment().rows())).sum();
    rawdoc! {
        "metadata": { "indexName": &*search.name, "totalLuceneDocs": rows },
        "collectors": { "allCollectorStats": { "invocationCounts": { "collect": results.collected as i64 } } },
        "segments": parts.len() as i64,
        "unindexedDocuments": i64::from(searched.analyzed),
    }
}
