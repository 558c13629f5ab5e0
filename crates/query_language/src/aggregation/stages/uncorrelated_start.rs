//! Caches the rows of the [start](crate::aggregation::optimizer::hoisting) of a `$lookup`'s
//! sub-pipeline. Like the join cache, they take only memory that the pool can spare.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawArrayBuf;
use bson::raw::RawArray;
use document::DocumentError;

use super::join_cache;
use super::other_collections::ForeignCollection;
use crate::aggregation::optimizer::hoisting::Division;
use crate::context::{Context, DocumentStream};
use crate::resources::MemoryShare;

const ROWS_BYTES_MAX: usize = 32 << 20;

/// The start of one sub-pipeline, which is looked for at the second input document, because the first
/// may be the only one.
#[derive(Debug, Default)]
pub(super) struct UncorrelatedStart {
    has_run: AtomicBool,
    /// `None` if there is no start, if its rows are too large or random, or if it has failed.
    result: OnceLock<Option<StartResult>>,
}

#[derive(Debug)]
struct StartResult {
    rows: Arc<RawArrayBuf>,
    _share: MemoryShare,
    rest: RawArrayBuf,
}

impl UncorrelatedStart {
    /// The output of the start, and the stages to run on it. `None` if the caller must run the whole
    /// sub-pipeline.
    pub fn rows(
        &self,
        divide: impl FnOnce() -> Option<Division>,
        from: &ForeignCollection,
        context: &Context,
    ) -> Option<(DocumentStream, &RawArray)> {
        if self.has_run.swap(true, Ordering::Relaxed) && self.result.get().is_none() {
            let result = divide().and_then(|division| {
                // The start alone may fail on a document that the whole sub-pipeline never reaches.
                // Any other error recurs there.
                let (rows, _share) = collect(&division, from, context).ok()??;
                Some(StartResult {
                    rows,
                    _share,
                    rest: division.rest,
                })
            });
            self.result.get_or_init(|| result);
        }
        let result = self.result.get()?.as_ref()?;
        Some((join_cache::replay(Arc::clone(&result.rows)), &result.rest))
    }
}

fn collect(
    division: &Division,
    from: &ForeignCollection,
    context: &Context,
) -> Result<Option<(Arc<RawArrayBuf>, MemoryShare)>, DocumentError> {
    let drawn = || context.random_numbers().map(|it| it.drawn());
    let (before, mut rows) = (drawn(), RawArrayBuf::new());
    let mut share = context.resources().optional_share(ROWS_BYTES_MAX);
    for row in from.aggregate(&division.start, context)? {
        let row = division.read.narrow(row?);
        if !share.hold(rows.as_bytes().len() + row.as_bytes().len()) {
            return Ok(None);
        }
        rows.push(row);
    }
    Ok((drawn() == before).then(|| (Arc::new(rows), share)))
}
