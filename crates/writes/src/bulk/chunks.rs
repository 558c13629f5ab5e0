//! Splits a statement that affects many documents into several commands, fed by one search.

use bson::{RawBson, RawDocument};
use document::{DocumentError, ErrorKind, work};
use query::{FindCursor, QueryError, Row, find};
use query_language::filter::Filter;
use state_machine::{CommandError, Slice, StatementResult};

use super::Bulk;
use super::moved::MovedMeasurements;
use crate::evaluate::Targets;
use crate::outcome::StatementOutcome;
use crate::request::Environment;
use crate::statement::{Change, Work};

/// Maximum candidates per command.
pub(super) const CHUNK_CANDIDATES_MAX: usize = 1_000;
/// The maximum total size of the documents that one command rewrites; the last document may exceed
/// it.
const REWRITTEN_BYTES_MAX: usize = 64 << 20;
/// The maximum total size of the `_id`s that one statement names; the last `_id` may exceed it.
pub(crate) const CANDIDATE_ID_BYTES_MAX: usize = 4 << 20;
/// The maximum total size of the documents that a command carries from the search to its
/// evaluation, to save a second read. For larger documents, rereading costs little compared with
/// changing them.
pub(crate) const KEPT_BYTES_MAX: usize = 1 << 20;

/// The progress of the first open statement, if it affects many documents.
#[derive(Debug, Default)]
pub struct Search {
    pub(crate) rows: Option<FindCursor>,
    /// The log index and the collection id that `rows` are from.
    pub(super) read_at: Option<(u64, u32)>,
    /// The id of the collection on which the statement began.
    pub(super) collection_id: Option<u32>,
    /// Candidates that the last command did not reach; they come before `rows`.
    pub(super) remaining: Vec<RawBson>,
    /// Whether a command stopped before its last candidate, which may mean that `rows` are
    /// outdated.
    pub(super) was_suspended: bool,
    /// There are no candidates besides `remaining`.
    pub(super) is_complete: bool,
    /// Set if `rows` are measurements of a time series.
    pub(super) moved: Option<MovedMeasurements>,
    pub(super) matched: u64,
    pub(super) modified: u64,
    pub(super) deleted: u64,
}

impl Search {
    /// Whether the search still has to be started on a snapshot.
    pub(crate) fn is_unopened(&self) -> bool {
        self.rows.is_none() && !self.is_complete
    }

    /// Adds the counts of one command, and keeps the candidates that it did not reach.
    pub(crate) fn add(&mut self, result: StatementResult) {
        match result {
            StatementResult::Updated {
                matched, modified, ..
            } => {
                self.matched += matched;
                self.modified += modified;
            }
            StatementResult::Deleted { n, .. } => self.deleted += n,
            StatementResult::Suspended { done, remaining } => {
                self.remaining = remaining;
                if let Some(moved) = &mut self.moved {
                    moved.collect(&mut self.remaining);
                }
                self.add(*done);
            }
            StatementResult::Inserted | StatementResult::Failed(_) | StatementResult::Stale => {}
        }
    }
}

/// The candidates of one command.
#[derive(Default)]
struct Chunk {
    ids: Vec<RawBson>,
    /// The documents of the leading `ids`, as the search read them.
    documents: Vec<Slice>,
}

impl Bulk {
    /// Fits the next chunks to [`crate::EvaluationOptions::size_max`]. Candidates that an entry does
    /// not reach would have to be read again.
    pub fn limit_chunks(&mut self, size_max: Option<usize>) {
        self.chunk_candidates_max = size_max
            .unwrap_or(usize::MAX)
            .clamp(1, CHUNK_CANDIDATES_MAX);
    }

    /// The next chunk of the first open statement. `None` if it has finished without one, or needs a
    /// new search. `filter` is the statement's, if it is parsed already.
    pub fn next_targets(
        &mut self,
        filter: Option<&Filter>,
        environment: &Environment<'_>,
    ) -> Result<Option<Targets>, QueryError> {
        match self.next_chunk(filter, environment) {
            Ok(Some(Chunk { ids, documents })) => {
                let search = self.search.as_ref().expect("begun before");
                // In another collection of that name, the documents would look like divergence.
                let expected = self.options.terms.collection_id.or(search.collection_id);
                let read_at = search.read_at.filter(|(_, id)| expected == Some(*id));
                Ok(Some(Targets {
                    ids,
                    is_searched: true,
                    documents,
                    read_at: read_at.map(|(index, _)| index),
                    index_id: self.work[self.first_open].change().index_id,
                    ..Targets::default()
                }))
            }
            Ok(None) => {
                if let Some(search) = &mut self.search
                    && search
                        .moved
                        .as_mut()
                        .is_some_and(MovedMeasurements::next_round)
                {
                    (search.rows, self.snapshot) = (None, None);
                    return Ok(None);
                }
                let outcome = self.outcome_of_search();
                self.finish_search(outcome);
                Ok(None)
            }
            Err(QueryError::Command(error)) => {
                self.finish_search(StatementOutcome::Failed(error));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The documents of the next command; `None` when there is nothing left to do.
    fn next_chunk(
        &mut self,
        filter: Option<&Filter>,
        environment: &Environment<'_>,
    ) -> Result<Option<Chunk>, QueryError> {
        let change = self.work[self.first_open].change_mut();
        let search = self.search.as_mut().expect("begun before");
        search.collection_id = search.collection_id.or(self.collection_id);
        if !search.remaining.is_empty() {
            search.was_suspended = true;
            return Ok(Some(Chunk {
                ids: std::mem::take(&mut search.remaining),
                documents: Vec::new(),
            }));
        }
        if search.is_complete {
            return Ok(None);
        }
        let rows = match &mut search.rows {
            Some(rows) => rows,
            none => {
                let snapshot = self.snapshot.as_ref().expect("asked for before");
                let mut request = change.search(&self.options, environment.now_ms);
                request.parsed_filter = filter.cloned();
                change.index_id =
                    query::restricting_index(&**snapshot, &request).map(|(index, _)| index.id);
                // A time series is searched again for measurements that have moved, so check that
                // the name still refers to the same collection.
                if let Some(id) = search.collection_id {
                    snapshot.catalog().check_identity(&request.namespace, id)?;
                }
                if snapshot.catalog().time_series(&request.namespace).is_some() {
                    search.moved.get_or_insert_default();
                }
                let collection = snapshot.catalog().collection(&request.namespace);
                search.read_at = collection.map(|it| (snapshot.as_of(), it.id));
                none.insert(find(&**snapshot, request)?)
            }
        };
        let moved = search.moved.as_ref();
        let rows = rows.filter(|row| match (row, moved) {
            (Ok(row), Some(moved)) => moved.is_wanted(row),
            _ => true,
        });
        let keeps_documents = moved.is_none() && !search.was_suspended;
        let chunk = take_chunk(rows, self.chunk_candidates_max, keeps_documents)?;
        let inserts = change.upsert && search.matched == 0;
        Ok((!chunk.ids.is_empty() || inserts).then_some(chunk))
    }

    fn outcome_of_search(&self) -> StatementOutcome {
        let search = self.search.as_ref().expect("begun before");
        match &self.work[self.first_open] {
            Work::Change(change) if change.is_delete() => StatementOutcome::Deleted {
                count: search.deleted,
            },
            _ => StatementOutcome::Updated {
                matched: search.matched,
                modified: search.modified,
                upserted: None,
            },
        }
    }

    pub(crate) fn finish_search(&mut self, outcome: StatementOutcome) {
        self.search = None;
        self.finish(self.first_open, outcome);
    }

    pub(crate) fn absorb_chunk(&mut self, result: StatementResult) {
        let search = self.search.as_mut().expect("a chunk belongs to a search");
        match result {
            StatementResult::Updated {
                upserted: Some(id), ..
            } => self.finish_search(StatementOutcome::Updated {
                matched: 0,
                modified: 0,
                upserted: Some(id),
            }),
            StatementResult::Updated { .. } => {
                search.add(result);
                // The candidates no longer match. Search again: the upsert may
                // insert only if no other document matches.
                if search.matched == 0 && self.is_upsert_of_many(self.first_open) {
                    self.search = None;
                }
            }
            StatementResult::Deleted { .. } | StatementResult::Suspended { .. } => {
                search.add(result)
            }
            // The search found nothing, but a document has appeared under a listed `_id`.
            StatementResult::Stale if search.matched == 0 => {
                self.search = None;
                self.note_stale(self.first_open);
            }
            StatementResult::Stale => {}
            StatementResult::Inserted => unreachable!("inserts are not searched for"),
            StatementResult::Failed(error) => self.chunk_failed(error),
        }
    }

    fn chunk_failed(&mut self, error: CommandError) {
        match self.is_lost_race(self.first_open, &error) {
            true => self.search = None,
            false => self.finish_search(StatementOutcome::Failed(error)),
        }
    }
}

/// The outcome of a statement without a match.
pub fn nothing_matched(change: &Change) -> StatementOutcome {
    if change.is_delete() {
        StatementOutcome::Deleted { count: 0 }
    } else {
        StatementOutcome::Updated {
            matched: 0,
            modified: 0,
            upserted: None,
        }
    }
}

fn take_chunk(
    mut rows: impl Iterator<Item = Result<Row, QueryError>>,
    candidates_max: usize,
    keeps_documents: bool,
) -> Result<Chunk, QueryError> {
    let (mut chunk, mut bytes, mut id_bytes) = (Chunk::default(), 0, 0);
    while chunk.ids.len() < candidates_max
        && bytes < REWRITTEN_BYTES_MAX
        && id_bytes < CANDIDATE_ID_BYTES_MAX
    {
        let Some(row) = rows.next() else { break };
        let row = row?;
        bytes += row.as_bytes().len();
        let id = document_id(&row)?;
        id_bytes += work::value_bytes(id.as_raw_bson_ref());
        chunk.ids.push(id);
        if keeps_documents && bytes <= KEPT_BYTES_MAX {
            chunk.documents.push(row.into_slice());
        }
    }
    Ok(chunk)
}

/// The `_id` of a stored document.
pub(crate) fn document_id(document: &RawDocument) -> Result<RawBson, DocumentError> {
    match document.get("_id")? {
        Some(id) => Ok(id.into()),
        None => Err(DocumentError::new(
            ErrorKind::InvalidBson,
            "a stored document has no _id",
        )),
    }
}
