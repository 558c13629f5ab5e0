//! Caches the rows of the [start](crate::aggregation::optimizer::hoisting) of a `$lookup`'s
//! sub-pipeline. Like the join cache, they take only memory that the pool can spare.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bson::{RawArray, RawArrayBuf};
use document::DocumentError;

use super::join_cache::Replay;
use super::other_collections::ForeignCollection;
use super::prepared_pipeline::Run;
use crate::aggregation::optimizer::hoisting::{Division, Selection};
use crate::context::{Context, DocumentStream};
use crate::resources::MemoryShare;

const ROWS_BYTES_MAX: usize = 32 << 20;
/// A selection runs twice for the rows that pass it, so it pays only for rows of this average size,
/// and only if it reads a small part of them.
const SELECTED_ROW_BYTES_MIN: usize = 1 << 10;
const SELECTED_PART_MAX: usize = 4;

/// The start of one sub-pipeline.
#[derive(Debug, Default)]
pub(super) struct UncorrelatedStart {
    has_run: AtomicBool,
    /// `None` if there is no start, if its rows are too large or random, or if it has failed.
    cached: OnceLock<Option<Cached>>,
}

/// The output of the start, and the stages to run on it.
pub(super) struct Started {
    pub rows: DocumentStream,
    pub rest: Arc<RawArrayBuf>,
    /// If not, the start may still fail on a document that the whole sub-pipeline never reaches.
    pub is_complete: bool,
}

#[derive(Debug)]
struct Cached {
    rows: Arc<RawArrayBuf>,
    /// The stages of the [`Selection`], and the part of each row that they read.
    selection: Option<(RawArrayBuf, Arc<RawArrayBuf>)>,
    rest: Arc<RawArrayBuf>,
    _share: MemoryShare,
}

impl UncorrelatedStart {
    /// `None` if the caller must run the whole sub-pipeline. `parse` prepares the stages of a
    /// [`Selection`] with the values of the variables.
    pub fn rows(
        &self,
        divide: impl FnOnce() -> Option<Division>,
        from: &ForeignCollection,
        context: &Context,
        parse: impl FnOnce(&RawArray) -> Option<Run>,
    ) -> Option<Started> {
        // The first input document may be the only one, and filling the cache would then be wasted.
        if self.has_run.swap(true, Ordering::Relaxed) && self.cached.get().is_none() {
            // The start alone may fail on a document that the whole sub-pipeline never reaches.
            // Any other error recurs there.
            let (cached, once) = match divide().and_then(|it| run(it, from, context).ok()) {
                Some(Outcome::Cached(cached)) => (Some(cached), None),
                Some(Outcome::Once(started)) => (None, Some(started)),
                None => (None, None),
            };
            self.cached.get_or_init(|| cached);
            if once.is_some() {
                return once;
            }
        }
        let cached = self.cached.get()?.as_ref()?;
        let all = || Box::new(Replay::new(Arc::clone(&cached.rows))) as DocumentStream;
        Some(Started {
            rows: cached.selected(parse).unwrap_or_else(all),
            rest: Arc::clone(&cached.rest),
            is_complete: true,
        })
    }
}

enum Outcome {
    Cached(Cached),
    /// The rows are too large or random, and serve only the current input document.
    Once(Started),
}

fn run(
    division: Division,
    from: &ForeignCollection,
    context: &Context,
) -> Result<Outcome, DocumentError> {
    let drawn = || context.random_numbers().map(|it| it.drawn());
    let (before, mut rows, mut count) = (drawn(), RawArrayBuf::new(), 0);
    let mut share = context.resources().optional_share(ROWS_BYTES_MAX);
    let (mut input, mut excess) = (from.aggregate(&division.start, context)?.fuse(), None);
    for row in input.by_ref() {
        let row = division.read.narrow(row?);
        if !share.hold(rows.as_bytes().len() + row.as_bytes().len()) {
            excess = Some(row);
            break;
        }
        rows.push(row);
        count += 1;
    }
    let (rows, rest) = (Arc::new(rows), Arc::new(division.rest));
    if excess.is_some() || drawn() != before {
        // The share is released with the rows that it accounts for.
        let held = Replay::new(rows).inspect(move |_| _ = &share);
        return Ok(Outcome::Once(Started {
            rows: Box::new(held.chain(excess.map(Ok)).chain(input)),
            rest,
            is_complete: false,
        }));
    }
    let are_large = rows.as_bytes().len() >= count * SELECTED_ROW_BYTES_MIN;
    let selection = division.selection.filter(|_| are_large);
    Ok(Outcome::Cached(Cached {
        selection: selection.and_then(|it| narrowed(it, &rows, &mut share)),
        rows,
        rest,
        _share: share,
    }))
}

/// The value of [`Cached::selection`]; `None` if it would be too large.
fn narrowed(
    selection: Selection,
    rows: &Arc<RawArrayBuf>,
    share: &mut MemoryShare,
) -> Option<(RawArrayBuf, Arc<RawArrayBuf>)> {
    let (bytes, mut parts) = (rows.as_bytes().len(), RawArrayBuf::new());
    for row in Replay::new(Arc::clone(rows)) {
        let part = selection.read.narrow(row.ok()?);
        let parts_bytes = parts.as_bytes().len() + part.as_bytes().len();
        if parts_bytes * SELECTED_PART_MAX > bytes || !share.hold(bytes + parts_bytes) {
            return None;
        }
        parts.push(part);
    }
    Some((selection.stages, Arc::new(parts)))
}

impl Cached {
    /// The rows that pass the selection, without a copy of the others.
    fn selected(&self, parse: impl FnOnce(&RawArray) -> Option<Run>) -> Option<DocumentStream> {
        let (stages, parts) = self.selection.as_ref()?;
        let selection = parse(stages)?;
        // The stages stream, so a row that leaves them stems from the part that entered last.
        let entered = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&entered);
        let parts = Replay::new(Arc::clone(parts))
            .inspect(move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
        let passed = selection(Box::new(parts));
        let mut rows = Replay::new(Arc::clone(&self.rows));
        Some(Box::new(passed.map(move |part| {
            part?;
            let skipped = entered.swap(0, Ordering::Relaxed) - 1;
            rows.nth(skipped).expect("each part has a row")
        })))
    }
}
