//! Which leading stages are a find, after filters were moved forward.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use document::DocumentError;

use super::column_demand::ColumnDemand;
use super::group_ends::GroupEnds;
use super::leading_sample::LeadingSample;
use super::pipeline::Pipeline;
use super::pushdown::{self, conjunction};
use super::stage::{CountShape, Stage};
use crate::filter::Filter;
use crate::sort::SortSpec;

/// What a planner can do in place of the first stages: filter, then sort, then skip, then limit.
#[derive(Debug)]
pub struct LeadingFind {
    /// All leading `$match` stages.
    pub filter: Filter,
    /// The same as a document.
    pub filter_document: RawDocumentBuf,
    /// The leading `$sort`.
    pub sort: Option<SortSpec>,
    /// Documents to leave out.
    pub skip: u64,
    /// Documents to give at most, after `skip`; `Some(0)` gives none.
    pub limit: Option<u64>,
    /// What follows only counts: the documents themselves need not be read. The result is one
    /// document with this field (none at all when the count is zero), then the rest of the pipeline
    /// runs on it.
    pub count: Option<CountShape>,
    /// The top-level fields that the rest of the pipeline looks at: documents with nothing else do
    /// as well. `None` if that may be anything.
    pub needed: Option<BTreeSet<String>>,
    /// Set if the rest begins with a `$group` that needs only the ends of each group.
    pub group_ends: Option<GroupEnds>,
    /// Set if the rest begins with a `$group` that can take columns.
    pub column_demand: Option<ColumnDemand>,
    /// Set if the rest begins with `$sample`.
    pub sample: Option<LeadingSample>,
}

impl Pipeline {
    /// Takes the leading stages that a planner can do better, after filters were moved before the
    /// stages that they do not depend on; the rest is to be run on what it finds.
    pub fn split_leading(&self) -> Result<(LeadingFind, Pipeline), DocumentError> {
        split(self)
    }

    /// All stages, in the order in which they run after [`Pipeline::split_leading`].
    pub(super) fn reordered(self) -> Result<Pipeline, DocumentError> {
        let placed = pushdown::reorder(&self.stages, &self.written, &self.context)?;
        let (stages, written) = placed.into_iter().unzip();
        Ok(Pipeline {
            stages,
            written,
            context: self.context,
        })
    }
}

/// Takes leading `$match`, `$sort`, `$skip` and `$limit` stages, as far as one find can stand for
/// them, and a count behind them.
fn split(pipeline: &Pipeline) -> Result<(LeadingFind, Pipeline), DocumentError> {
    let mut placed = pushdown::reorder(&pipeline.stages, &pipeline.written, &pipeline.context)?;
    let mut filters: Vec<&RawDocumentBuf> = Vec::new();
    let mut sort = None;
    let mut skip = 0u64;
    let mut limit = None;
    let mut count = None;
    let mut taken = 0;
    for (stage, _) in &placed {
        let sliced = skip > 0 || limit.is_some();
        match stage.as_ref() {
            // Filtering before the sort gives the same rows in the same order.
            Stage::Match { specification, .. } if !sliced => filters.push(specification),
            Stage::Sort(fields) if !sliced && sort.is_none() => sort = Some(fields.clone()),
            Stage::Skip(rows) => {
                skip = skip.saturating_add(*rows);
                limit = limit.map(|limit: u64| limit.saturating_sub(*rows));
            }
            Stage::Limit(rows) => limit = Some(limit.unwrap_or(u64::MAX).min(*rows)),
            Stage::Other(other) => {
                count = other.count_shape();
                taken += usize::from(count.is_some());
                break;
            }
            _ => break,
        }
        taken += 1;
    }
    let mut filter_document = conjunction(&filters);
    if let Some((stage, _)) = placed.get_mut(taken)
        && let Stage::Other(other) = stage.as_ref()
        && let Some((search, rest)) = other.without_search()?
    {
        filter_document = search;
        *stage = Arc::new(rest);
    }
    if sort.is_none()
        && (skip, limit, &count) == (0, None, &None)
        && let Some((stage, _)) = placed.get_mut(taken)
        && let Stage::Other(other) = stage.as_ref()
        && let Some((order, rest)) = other.without_sort()
    {
        sort = Some(order);
        *stage = Arc::new(Stage::Other(rest));
    }
    let (group_ends, column_demand, sample) =
        match placed.get(taken).map(|(stage, _)| stage.as_ref()) {
            Some(Stage::Other(next)) if count.is_none() => {
                (next.group_ends(), next.column_demand(), next.sample())
            }
            _ => (None, None, None),
        };
    let (stages, written) = placed.into_iter().skip(taken).unzip();
    let rest = Pipeline {
        stages,
        written,
        context: pipeline.context.clone(),
    };
    let leading = LeadingFind {
        filter: Filter::parse_in(&filter_document, &pipeline.context)?,
        filter_document,
        sort,
        skip,
        limit,
        // The stages after a count read its result, not the documents.
        needed: rest.needs().filter(|_| count.is_none()),
        count,
        group_ends,
        column_demand,
        sample,
    };
    Ok((leading, rest))
}
