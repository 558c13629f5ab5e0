//! `$search` and `$searchMeta`. Documents whose indexed version differs from the snapshot's are
//! masked in the main index and put into a small temporary index, and the two are searched
//! together. Results and scores are therefore the same on every member, regardless of its indexing
//! lag.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::vec::IntoIter;

use bson::{RawDocument, RawDocumentBuf};
use document::DocumentError;
use query::{QueryError, SearchKind, SearchOutput, SearchRequest, SearchRow};
use query_language::resources::{MEMORY_BYTES_MAX, MemoryShare};
use text_search::{Hit, Part, Position, Presenter, Query, Results, Stage, Wanted};

use super::{Pinned, Search, no_results};
use crate::backlog::Coverage;
use crate::contents::Contents;
use crate::documents::{Key, key_of, parsed};
use crate::index::{Index, LOCK_POLL, memory_error};
use crate::indexer::{Driver, WAIT_MAX};
use crate::indexes::Progress;
use crate::memory::Reservation;

/// The number of hits computed initially when there is no `$limit`. The search is repeated for the
/// following hits only if the client reads further.
const FIRST_HITS: usize = 1_000;
/// The peak memory of one hit while it is ranked, without its sort key and score details.
const HIT_BYTES: usize = 160;
/// An ordinary first page is bounded by the number of cursors. Charging it would reject cursors that
/// earlier releases accept.
const FREE_PAGE_BYTES_MAX: usize = FIRST_HITS * HIT_BYTES;
/// The number of indexing steps without progress after which a search stops waiting for the build
/// and scans the collection instead.
const IDLE_STEPS_MAX: usize = 100;

pub(super) fn parse(kind: SearchKind, specification: &RawDocument) -> Result<Query, DocumentError> {
    match kind {
        SearchKind::TextMeta => Query::parse(Stage::SearchMeta, specification),
        _ => Query::parse(Stage::Search, specification),
    }
}

pub(super) fn run(
    request: &SearchRequest,
    open: impl Fn(&str) -> Result<Option<Search>, QueryError>,
) -> Result<SearchOutput, QueryError> {
    let query = parse(request.kind, &request.specification)?;
    let Some(search) = open(query.index_name())? else {
        return Ok(no_results(query.meta_without_index()));
    };
    if search.definition.text.is_none() {
        let name = &search.name;
        let message = format!("search index '{name}' has type vectorSearch; use $vectorSearch");
        return Err(DocumentError::location(8, message).into());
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
    let found = find(&search, &query, wanted, None)?;
    let mut rows = Rows {
        wants_sequence_tokens: request.wants_sequence_tokens,
        hits: Vec::new().into_iter(),
        presenter: found.presenter,
        after: None,
        found_hits: 0,
        hit_bytes: HIT_BYTES,
        memory,
        search,
        query,
    };
    rows.keep(found.hits, found.last, hits);
    Ok(SearchOutput {
        rows: Box::new(rows),
        meta: found.meta,
        statistics: None,
    })
}

/// The number of hits to compute at once: what the spare query memory holds, and at least as many
/// as were found before, so that a long cursor repeats its search rarely.
fn page_hits(memory: &MemoryShare, found_hits: usize, hit_bytes: usize) -> usize {
    let bytes = memory.spare_bytes().max(found_hits * hit_bytes);
    FIRST_HITS.max(bytes.min(MEMORY_BYTES_MAX) / hit_bytes)
}

struct Found {
    hits: Vec<(Key, Hit)>,
    last: Option<Position>,
    meta: Option<RawDocumentBuf>,
    presenter: Presenter,
}

/// Computes the hits page by page, and fetches them lazily.
struct Rows {
    search: Search,
    query: Query,
    presenter: Presenter,
    hits: IntoIter<(Key, Hit)>,
    /// The end of the current page; `None` if no hit follows it.
    after: Option<Position>,
    /// The number of hits in all pages so far.
    found_hits: usize,
    /// The estimated peak memory of one hit of the next page.
    hit_bytes: usize,
    memory: MemoryShare,
    wants_sequence_tokens: bool,
}

impl Rows {
    /// Makes `hits` the current page, for which `wanted` hits were requested.
    fn keep(&mut self, hits: Vec<(Key, Hit)>, last: Option<Position>, wanted: usize) {
        let owned_bytes = |(_, hit): &(Key, Hit)| {
            let details = hit.score_details.as_ref();
            details.map_or(0, |it| it.as_bytes().len())
                + hit.sequence_token.as_ref().map_or(0, String::len)
        };
        let owned_bytes: usize = hits.iter().map(owned_bytes).sum();
        let slots_bytes = hits.capacity() * size_of::<(Key, Hit)>();
        let bytes = Some(slots_bytes + owned_bytes).filter(|it| *it > FREE_PAGE_BYTES_MAX);
        self.memory.insist(bytes.unwrap_or(0));
        let key_bytes = last.as_ref().map_or(0, Position::bytes);
        self.hit_bytes = HIT_BYTES + key_bytes + 2 * owned_bytes / hits.len().max(1);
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
        let found = find(&self.search, &self.query, wanted, Some(after))?;
        self.keep(found.hits, found.last, hits);
        Ok(())
    }

    fn next_row(&mut self) -> Result<Option<SearchRow>, QueryError> {
        if let Some(after) = self.after.take_if(|_| self.hits.len() == 0) {
            self.turn_page(&after)?;
        }
        let Some((key, hit)) = self.hits.next() else {
            return Ok(None);
        };
        let document = self.search.fetch_result(&key)?;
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
    wanted: Wanted,
    after: Option<&Position>,
) -> Result<Found, QueryError> {
    if let Some(index) = search.followed_index()? {
        catch_up(search, &index)?;
    }
    let mut temporary = Temporary::new(search);
    let found = search.with_index(|Pinned { contents, changed }| {
        let mut masked = Vec::new();
        for key in changed {
            let document = search.fetch(&key)?;
            let document = document.as_ref().map(parsed).transpose()?;
            let (number, indexed) = contents.find(&key).unzip();
            if indexed != document.map(|it| search.definition.fingerprint(it)) {
                masked.extend(number);
                document.map_or(Ok(()), |it| temporary.add(key, it))?;
            }
        }
        masked.sort_unstable();
        let parts = [(contents, &masked[..]), (&temporary.contents, &[])];
        search_parts(search, query, &parts, wanted, after)
    })?;
    if let Some(found) = found {
        return Ok(found);
    }
    search.scan(|document| temporary.add(key_of(document)?, parsed(document)?))?;
    search_parts(search, query, &[(&temporary.contents, &[])], wanted, after)
}

/// Runs indexing steps on the search's thread until the index is built and its backlog is short.
/// The amount of backlog to process is fixed once, so concurrent writes cannot prolong the call.
fn catch_up(search: &Search, index: &Index) -> Result<(), QueryError> {
    let (indexes, mut goal, mut idle_steps) = (&search.indexes, None, 0);
    while idle_steps < IDLE_STEPS_MAX && indexes.registry.lock().contains(index) {
        search.check_interrupt()?;
        if let Some(failure) = index.failure.lock().clone() {
            return Err(failure.error(&search.name).into());
        }
        let backlog = index.backlog.lock();
        let (coverage, pending) = (backlog.coverage(), backlog.pending().len());
        drop(backlog);
        if coverage == Coverage::Exact {
            let taken = index.gauges.taken.load(Relaxed);
            // Stop helping if the indexer is blocked. The exception is a lock wait that has reached
            // `WAIT_MAX`: then the backlog itself makes searches slow, so they keep reducing it.
            let is_held_up = idle_steps > 0
                || index.is_in_maintenance.load(Relaxed)
                || index.held_up_for.lock().is_some_and(|it| it < WAIT_MAX);
            if pending <= indexes.sizes.pending_documents()
                || taken >= *goal.get_or_insert(taken + pending as u64)
                || is_held_up
            {
                break;
            }
        }
        if indexes.enforce_memory_limit()
            && let Some(mut work) = index.work.try_lock_for(LOCK_POLL)
            && indexes.advance(index, &mut work, Driver::Search, &|| search.is_stopped())?
                == Progress::Idle
        {
            idle_steps += 1;
        }
    }
    Ok(())
}

/// A temporary text index over some documents, in their versions at the search's snapshot.
struct Temporary<'a> {
    search: &'a Search,
    contents: Contents,
    memory: Reservation<'a>,
}

impl<'a> Temporary<'a> {
    fn new(search: &'a Search) -> Self {
        Temporary {
            search,
            contents: Contents::without_vectors(&search.definition),
            memory: search.indexes.reservation(),
        }
    }

    fn add(&mut self, key: Key, document: &RawDocument) -> Result<(), QueryError> {
        let before = self.contents.memory_bytes();
        // The document may share its fields and terms with the earlier ones, so the sizes do not add up.
        let reserve = &mut |index_bytes, analysis_bytes| {
            self.memory.resize(before.max(index_bytes), analysis_bytes)
        };
        // The fingerprint is a dummy: those of a temporary index are never compared.
        if !self.contents.put(key, 0, document, reserve)
            || !self.memory.resize(self.contents.memory_bytes(), 0)
        {
            let limit_bytes = self.search.indexes.memory_bytes_max;
            return Err(memory_error(&self.search.name, limit_bytes).into());
        }
        Ok(())
    }
}

/// Searches several indexes as one. Each part is an index and the document numbers to exclude from
/// it.
fn search_parts(
    search: &Search,
    query: &Query,
    parts: &[(&Contents, &[u32])],
    wanted: Wanted,
    after: Option<&Position>,
) -> Result<Found, QueryError> {
    let keys: Vec<_> = (parts.iter())
        .map(|&(contents, _)| move |number| contents.key(number).map_or(&[][..], |key| key))
        .collect();
    let failure = Cell::new(None);
    let read = |key: &[u8]| {
        let document = search.fetch_result(key);
        let document = document.and_then(|it| Ok(parsed(&it)?.to_owned()));
        document.map_err(|error| failure.set(Some(error))).ok()
    };
    let documents: Vec<_> = (keys.iter())
        .map(|key| move |number| read(key(number)))
        .collect();
    let searched = parts.iter().zip(&keys).zip(&documents);
    let searched = searched.map(|((&(contents, masked), key), document)| Part {
        index: contents.text.as_ref().expect("its definition has one"),
        masked,
        key,
        document,
    });
    let searched: Vec<Part<'_>> = searched.collect();
    let results =
        text_search::search_after(query, &searched, wanted, after, &|| search.is_stopped());
    search.check_interrupt()?;
    failure.take().map_or(Ok(()), Err)?;
    let Results {
        hits,
        last,
        meta,
        presenter,
    } = results?;
    search.interrupt.examined(hits.len() as u64, 0);
    let with_key = |hit: Hit| {
        let key = parts[hit.part].0.key(hit.number);
        (key.expect("a removed document is no hit").clone(), hit)
    };
    Ok(Found {
        hits: hits.into_iter().map(with_key).collect(),
        last,
        meta,
        presenter,
    })
}
