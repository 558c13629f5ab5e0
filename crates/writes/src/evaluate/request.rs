//! What the caller of an evaluation supplies: a header, and parsed statements with their documents.

use bson::{RawBson, RawDocument, RawDocumentBuf};
use document::{Collation, DocumentError};
use query_language::Context;
use query_language::filter::{Filter, may_read_any};
use query_language::sort::SortSpec;
use query_language::update::Update;
use state_machine::{EmptyTimestamps, Image, Namespace, SessionStamp, Slice, Upsert, WriteTerms};

/// What the statements of one entry share.
pub struct WriteHeader {
    /// The collection; created implicitly by the first insert.
    pub namespace: Namespace,
    /// Set for a retryable write.
    pub session: Option<SessionStamp>,
    /// Whether to stop at the first statement that fails.
    pub ordered: bool,
    /// The time of the evaluation, in milliseconds since the epoch.
    pub now_ms: i64,
    /// If set, apply rejects the entry unless its collection has this id.
    pub collection_id: Option<u32>,
    /// No statement has a lower id.
    pub lowest_id: i32,
    /// Set if a statement may read what an earlier one writes.
    pub chain: Option<Chain>,
    pub(super) request_ms: i64,
    pub(super) bypass_validation: bool,
    pub(super) empty_timestamps: EmptyTimestamps,
    pub(super) supplied: bool,
}

/// What is known in advance about statements that may depend on each other.
#[derive(Clone, Copy)]
pub struct Chain {
    /// Whether a statement may store a document, which can collide with another or evict it.
    pub stores_documents: bool,
    /// Whether a statement after the first may need a search.
    pub has_searches: bool,
}

impl WriteHeader {
    /// The header of an ordered write of independent statements, without a session.
    pub fn new(namespace: Namespace, terms: &WriteTerms, now_ms: i64) -> WriteHeader {
        WriteHeader {
            namespace,
            session: None,
            ordered: true,
            now_ms,
            collection_id: terms.collection_id,
            lowest_id: i32::MIN,
            chain: None,
            request_ms: terms.request_ms.unwrap_or(now_ms),
            bypass_validation: terms.bypass_validation,
            empty_timestamps: terms.empty_timestamps,
            supplied: terms.supplied,
        }
    }
}

/// An update or a delete, parsed with its collection's collation and text index.
#[derive(Debug)]
pub struct ParsedChange {
    /// The filter.
    pub filter: Filter,
    /// See [`ParsedChange::uncollated`].
    pub uncollated: Option<Filter>,
    /// The query memory that `filter` holds.
    pub filter_bytes: usize,
    /// The collation in effect.
    pub collation: Option<Collation>,
    /// `None` for a delete.
    pub update: Option<Update>,
    /// The order whose first match is changed.
    pub sort: Option<SortSpec>,
    /// Whether all matches are changed, instead of one.
    pub multi: bool,
    /// Whether the client has asked for an insert if nothing matches.
    pub is_upsert: bool,
    /// The document to insert then, unless it derives from the filter and the update.
    pub supplied: Option<RawDocumentBuf>,
    /// The image that the result carries.
    pub image: Image,
}

impl ParsedChange {
    /// For a collection with a collation, which hides the strings that `filter` lists as `_id`s:
    /// `query` without a collation, if that lists `_id`s.
    pub fn uncollated(
        query: &RawDocument,
        filter: &Filter,
        context: &Context,
    ) -> Result<Option<Filter>, DocumentError> {
        if filter.exact_ids().is_some() || !may_read_any(query, &|name| name == "_id") {
            return Ok(None);
        }
        let uncollated = Filter::parse_in(query, &context.clone().with_collation(None))?;
        Ok(uncollated.exact_ids().is_some().then_some(uncollated))
    }
}

/// The documents on which a statement is evaluated.
#[derive(Debug, Clone, Default)]
pub struct Targets {
    /// The *candidates*: the matches that a search has found, in its order. If there are none, the
    /// `_id`s that the filter lists are used.
    pub ids: Vec<RawBson>,
    /// Whether there was a search. A statement without one is stale unless it lists its `_id`s.
    pub is_searched: bool,
    /// Whether the search has stopped early, so that there may be more matches.
    pub is_cut: bool,
    /// The leading candidates as the search has read them, which saves a second read. If one is
    /// outdated, apply rejects the change to it.
    pub documents: Vec<Slice>,
    /// The log index of the state that `documents` are from.
    pub read_at: Option<u64>,
    /// Whether the search had a hint, so that only the search can tell which documents it finds.
    pub is_hinted: bool,
    /// The id of the hinted index, if it may omit matches.
    pub index_id: Option<u32>,
    /// Set if earlier statements may have changed the order of the candidates. MongoDB leaves the order
    /// of a `multi` statement open, but it decides about duplicate keys and about what precedes an
    /// error. The statement is stale if it fails, may meet a duplicate key, or does not finish.
    pub has_old_order: bool,
    /// Set if the statement inserts when none of these documents matches.
    pub upsert: Option<Upsert>,
}
