//! Change streams: what the log's entries have changed, told to clients as they happen.
//!
//! ```text
//! node's history ── chunk (decoded) ── feed (shared cache) ── reader (one cursor's position)
//!   ── stream (scope, options, pipeline) ── a cursor's batches
//! ```
//!
//! Every member tells the same events under the same tokens, for a token names a place in the log.
//! Only what a majority has is applied, and only what is applied is told.

mod chunk;
pub(crate) mod earlier;
mod event;
mod fairness;
mod feed;
mod large_events;
mod options;
mod reader;
mod split;
mod stream;
pub(super) mod subscriptions;
mod tail;
mod token;
pub(crate) mod transfer;

use bson::raw::RawDocument;

use super::batches;
use super::dispatch::{Answer, Invocation};
use super::failure::{Code, Failure};
use super::request::Request;

pub(crate) use chunk::FedEntry;
pub(crate) use fairness::{Limiter, admit};
pub(crate) use feed::ChangeFeed;
pub(crate) use large_events::{LargeEventGate, LargeEventPermit};
pub(crate) use options::StreamOptions;
pub(crate) use reader::{HistoryReader, Scan, await_backfill};
pub(crate) use stream::ChangeStream;
pub(crate) use subscriptions::Interest;
pub(crate) use tail::{Look, Tail};

/// Whether an `aggregate` opens a stream.
pub(crate) fn is_asked_for(request: &Request<'_>) -> bool {
    let stages = request.documents("pipeline").ok().flatten();
    let first = stages.and_then(|stages| stages.first()?.iter().next());
    matches!(first, Some(Ok((name, _))) if name == "$changeStream")
}

/// The options of a pipeline that is a change stream.
pub(crate) fn options<'a>(
    pipeline: &[&'a RawDocument],
) -> Result<Option<&'a RawDocument>, Failure> {
    const STAGE: &str = "$changeStream";
    for (place, stage) in pipeline.iter().enumerate() {
        let Some(first) = stage.iter().next() else {
            continue;
        };
        let (name, value) = first?;
        if name == STAGE && place > 0 {
            return Err(Failure::new(
                Code::Location(40602),
                format!("{STAGE} is only valid as the first stage in a pipeline"),
            ));
        }
        if name == STAGE {
            return Ok(Some(super::values::document(STAGE, value)?));
        }
    }
    Ok(None)
}

/// Opens a stream, and answers with the events that are there already.
pub(crate) async fn open(
    invocation: &Invocation<'_>,
    options: StreamOptions,
    stages: &[&RawDocument],
) -> Result<Answer, Failure> {
    if invocation.transaction.is_some() {
        return Err(Failure::new(
            Code::OperationNotSupportedInTransaction,
            "$changeStream cannot be used in a transaction",
        ));
    }
    let stream = ChangeStream::open(invocation, options, stages).await?;
    let _admitted = admit(stream.limiter()).await?;
    batches::first_changes(invocation, stream)
}
