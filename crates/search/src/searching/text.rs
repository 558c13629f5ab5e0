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
use text_search::{Hit, Part, Presenter, Query, Results, Stage, Wanted};

use super::{Pinned, Search, no_results};
use crate::backlog::Coverage;
use crate::contents::Contents;
use crate::documents::{Key, key_of, parsed};
use crate::index::{Index, LOCK_POLL, memory_error};
use crate::indexer::{Driver, WAIT_MAX};
use crate::indexes::Progress;
use crate::memory::Reservation;

/// The number of hits computed initially when there is no `$limit`. The search is repeated for all
/// hits only if the client reads further.
const FIRST_HITS: usize = 1_000;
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
    let hits = match request.kind {
        SearchKind::TextMeta => 0,
        _ => request.rows_wanted.unwrap_or(FIRST_HITS),
    };
    let query = parse(request.kind, &request.specification)?;
    let Some(search) = open(query.index_name())? else {
        return Ok(no_results(query.meta_without_index()));
    };
    if search.definition.text.is_none() {
        let name = &search.name;
        let message = format!("search index '{name}' has type vectorSearch; use $vectorSearch");
        return Err(DocumentError::location(8, message).into());
    }
    let wanted = Wanted {
        hits: Some(hits),
        meta: request.wants_meta,
        sequence_tokens: request.wants_sequence_tokens,
    };
    let found = find(&search, &query, wanted)?;
    let rows = Rows {
        may_have_more: hits > 0 && found.hits.len() == hits,
        wants_sequence_tokens: request.wants_sequence_tokens,
        hits: found.hits.into_iter(),
        presenter: found.presenter,
        first_hits: hits,
        search,
        query,
    };
    Ok(SearchOutput {
        rows: Box::new(rows),
        meta: found.meta,
    })
}

struct Found {
    hits: Vec<(Key, Hit)>,
    meta: Option<RawDocumentBuf>,
    presenter: Presenter,
}

/// Fetches the hits lazily.
struct Rows {
    search: Search,
    query: Query,
    presenter: Presenter,
    hits: IntoIter<(Key, Hit)>,
    first_hits: usize,
    may_have_more: bool,
    wants_sequence_tokens: bool,
}

impl Rows {
    fn next_row(&mut self) -> Result<Option<SearchRow>, QueryError> {
        if self.hits.len() == 0 && std::mem::take(&mut self.may_have_more) {
            let wanted = Wanted {
                hits: None,
                meta: false,
                sequence_tokens: self.wants_sequence_tokens,
            };
            // The order at one snapshot is total and repeatable, so the hits that were already
            // returned can be skipped by count.
            self.hits = find(&self.search, &self.query, wanted)?.hits.into_iter();
            self.hits.nth(self.first_hits - 1);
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

fn find(search: &Search, query: &Query, wanted: Wanted) -> Result<Found, QueryError> {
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
        search_parts(search, query, &parts, wanted)
    })?;
    if let Some(found) = found {
        return Ok(found);
    }
    search.scan(|document| temporary.add(key_of(document)?, parsed(document)?))?;
    search_parts(search, query, &[(&temporary.contents, &[])], wanted)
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
    let results = text_search::search(query, &searched, wanted, &|| search.is_stopped());
    search.check_interrupt()?;
    failure.take().map_or(Ok(()), Err)?;
    let Results {
        hits,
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
        meta,
        presenter,
    })
}
