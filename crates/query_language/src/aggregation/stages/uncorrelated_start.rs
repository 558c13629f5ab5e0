//! Runs the start of a `$lookup`'s sub-pipeline only once, if it uses no variable of `let`.
//!
//! The start must end in a stage that reads all of its input, or that computes the field which the
//! join compares. Otherwise a later `$match` might have used an index. Like the join cache, it takes
//! only memory that the pool can spare.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBsonRef};
use document::{DocumentError, raw};

use super::join_cache;
use super::mentions::{mentions, mentions_variable};
use super::other_collections::ForeignCollection;
use crate::aggregation::metadata_propagation::GROUPING_STAGES;
use crate::aggregation::stage::name_of;
use crate::context::{Context, DocumentStream};
use crate::resources::MemoryShare;

const ROWS_BYTES_MAX: usize = 32 << 20;

/// A sub-pipeline, divided into its start and the rest.
#[derive(Debug)]
pub(super) struct UncorrelatedStart {
    start: RawArrayBuf,
    pub rest: RawArrayBuf,
    has_run: AtomicBool,
    /// `None` if the rows are too large or random, or the start has failed.
    rows: OnceLock<Option<(Arc<RawArrayBuf>, MemoryShare)>>,
}

impl UncorrelatedStart {
    pub fn of(pipeline: &RawArray, variables: &[&str]) -> Option<Self> {
        let stages = Vec::from_iter(raw::members(pipeline));
        let correlated = stages
            .iter()
            .position(|it| mentions_variable(*it, variables))?;
        let groups = |it: &RawBsonRef<'_>| {
            it.as_document()
                .is_some_and(|it| GROUPING_STAGES.contains(&name_of(it)))
        };
        let (before, after) = stages.split_at(correlated);
        let grouped = before.iter().rposition(groups).map(|it| it + 1);
        let computed = || compares_computed(*before.last()?, after)?.then_some(correlated);
        let (start, rest) = stages.split_at(grouped.or_else(computed)?);
        let is_metadata = |text: &str| text == "$meta" || text.starts_with("$$SEARCH_META");
        (!rest.iter().any(|it| mentions(*it, &is_metadata))).then(|| UncorrelatedStart {
            start: raw::array_of(start.iter().copied()),
            rest: raw::array_of(rest.iter().copied()),
            has_run: AtomicBool::new(false),
            rows: OnceLock::new(),
        })
    }

    /// The output of the start. `None` if the caller must run the whole sub-pipeline, as it does for the
    /// first document, which may be the only one.
    pub fn rows(
        &self,
        from: &ForeignCollection,
        context: &Context,
    ) -> Result<Option<DocumentStream>, DocumentError> {
        if self.has_run.swap(true, Ordering::Relaxed) && self.rows.get().is_none() {
            // The start alone may fail on a document that a later `$match` keeps from it in the
            // whole sub-pipeline. Any other error recurs there.
            let rows = self.collect(from, context).unwrap_or(None);
            self.rows.get_or_init(|| rows);
        }
        let rows = self.rows.get().and_then(Option::as_ref);
        Ok(rows.map(|(rows, _)| join_cache::replay(Arc::clone(rows))))
    }

    fn collect(
        &self,
        from: &ForeignCollection,
        context: &Context,
    ) -> Result<Option<(Arc<RawArrayBuf>, MemoryShare)>, DocumentError> {
        let drawn = || context.random_numbers().map(|it| it.drawn());
        let (before, mut rows) = (drawn(), RawArrayBuf::new());
        let mut share = context.resources().optional_share(ROWS_BYTES_MAX);
        for row in from.aggregate(&self.start, context)? {
            let row = row?;
            if !share.hold(rows.as_bytes().len() + row.as_bytes().len()) {
                return Ok(None);
            }
            rows.push(row);
        }
        Ok((drawn() == before).then(|| (Arc::new(rows), share)))
    }
}

/// Whether `rest` begins by comparing a field that `stage` computes, and so needs all of its rows.
fn compares_computed(stage: RawBsonRef<'_>, rest: &[RawBsonRef<'_>]) -> Option<bool> {
    let ("$addFields" | "$set" | "$project", RawBsonRef::Document(fields)) = only_field(stage)?
    else {
        return None;
    };
    let (_, filter) = only_field(rest[0]).filter(|it| it.0 == "$match")?;
    let (_, comparison) = only_field(filter).filter(|it| it.0 == "$expr")?;
    let ("$eq" | "$ne" | "$lt" | "$lte" | "$gt" | "$gte" | "$in", operands) =
        only_field(comparison)?
    else {
        return None;
    };
    let is_computed = |operand: RawBsonRef<'_>| {
        let value = raw::field(fields, operand.as_str()?.strip_prefix('$')?)?;
        Some(only_field(value)?.0.starts_with('$'))
    };
    // A filter may move ahead of `stage`, and a limit may end the scan.
    let saves_rows =
        |it: &RawBsonRef<'_>| mentions(*it, &|name| matches!(name, "$match" | "$limit"));
    Some(
        raw::members(operands.as_array()?).any(|it| is_computed(it) == Some(true))
            && !rest[1..].iter().any(saves_rows),
    )
}

fn only_field(value: RawBsonRef<'_>) -> Option<(&str, RawBsonRef<'_>)> {
    let mut fields = raw::elements(value.as_document()?);
    let first = fields.next().filter(|_| fields.next().is_none())?;
    Some((first.name, first.value()))
}
