//! Extracts the leading stages that can run as a find, after predicate pushdown.

use std::collections::BTreeSet;

use document::DocumentError;

use super::column_demand::ColumnDemand;
use super::consumption::Consumption;
use super::group_ends::GroupEnds;
use super::leading_sample::LeadingSample;
use super::needs::add_sorted;
use super::optimizer::narrowing::Hints;
use super::pipeline::Pipeline;
use super::stage::{CountShape, Stage};
use super::step::Step;
use super::{dependencies, optimizer};
use crate::filter::partial::PartialFilter;
use crate::filter::written::WrittenFilter;
use crate::projection::TopLevelFields;
use crate::sort::SortSpec;
use crate::wanted::Wanted;

/// The leading stages as a query for the planner: filter, then sort, skip and limit. "The rest"
/// below means the stages of the pipeline that follow them.
#[derive(Debug)]
pub struct LeadingFind {
    /// The conjunction of all leading `$match` stages.
    pub filter: WrittenFilter,
    /// The leading `$sort`.
    pub sort: Option<SortSpec>,
    /// The number of documents to skip.
    pub skip: u64,
    /// The maximum number of documents after `skip`; `Some(0)` returns none.
    pub limit: Option<u64>,
    /// Set if the next stage only counts, so the documents need not be fetched. The query then
    /// returns one document of this shape (none if the count is zero) as the input of the rest.
    pub count: Option<CountShape>,
    /// The top-level fields that the rest of the pipeline reads; other fields may be omitted.
    /// `None` if it may read any.
    pub needed: Option<BTreeSet<String>>,
    /// Like `needed`, but with dotted paths where only part of a field is read.
    pub needed_paths: Option<BTreeSet<String>>,
    /// Whether the result is the same in whichever order the documents are found.
    pub ignores_order: bool,
    /// How the rest reads the rows.
    pub consumption: Consumption,
    /// The top-level fields that the filter, the sort and the rest read; `None` if they may read
    /// any field.
    pub stored_fields: Option<BTreeSet<String>>,
    /// Set if the rest begins with a `$group` that needs only each group's first or last document.
    pub group_ends: Option<GroupEnds>,
    /// Set if the rest begins with a `$group` that accepts columnar input.
    pub column_demand: Option<ColumnDemand>,
    /// Set if the rest begins with `$sample`.
    pub sample: Option<LeadingSample>,
}

impl Pipeline {
    /// Pushes filters down, then splits off the leading stages that the planner can execute. The
    /// returned pipeline runs on the planner's output.
    pub fn split_leading(&self) -> Result<(LeadingFind, Pipeline), DocumentError> {
        split(self)
    }

    /// The `$match` conditions that can run before all other stages.
    pub fn partial_filter(&self) -> PartialFilter {
        let leading = split(self).ok();
        PartialFilter::of(leading.as_ref().map(|(leading, _)| &*leading.filter))
    }
}

/// Takes the leading `$match`, `$sort`, `$skip` and `$limit` stages that one find can replace, and
/// a count that follows them.
fn split(pipeline: &Pipeline) -> Result<(LeadingFind, Pipeline), DocumentError> {
    let context = &pipeline.context;
    let is_worthwhile = |filter: &WrittenFilter| {
        let needed = dependencies::needed_paths(&pipeline.stages);
        !context
            .collections()
            .is_some_and(|it| it.fetches_too_much(filter.document(), needed, context))
    };
    let mut steps = optimizer::rewritten(pipeline.stages.clone(), context, &is_worthwhile);
    let mut filters: Vec<&WrittenFilter> = Vec::new();
    let mut sort = None;
    let mut skip = 0u64;
    let mut limit = None;
    let mut count = None;
    let mut taken = 0;
    for step in &steps {
        let sliced = skip > 0 || limit.is_some();
        match &**step {
            // Filtering before the sort gives the same rows in the same order.
            Stage::Match(filter) if !sliced => filters.push(filter),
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
    let mut filter = WrittenFilter::all(&filters, context.edition());
    let mut steps = steps.split_off(taken);
    if let Some(step) = steps.first_mut()
        && let Some(other) = step.as_other()
        && let Some((search, rest)) = other.without_search()?
    {
        filter = search;
        step.replace(rest);
    }
    if sort.is_none()
        && (skip, limit, &count) == (0, None, &None)
        && let Some(other) = steps.first().and_then(|it| it.as_other())
        && other.holds_rows()
        && let Some((order, rest)) = other.without_sort(sorts_partitions(&steps))
    {
        sort = Some(order);
        steps[0].replace(Stage::Other(rest));
    }
    let (group_ends, column_demand, sample) = match steps.first().and_then(|it| it.as_other()) {
        Some(next) if count.is_none() => (next.group_ends(), next.column_demand(), next.sample()),
        _ => (None, None, None),
    };
    let (hints, wanted) = Hints::plan(&mut steps, Wanted::Whole);
    let rest = Pipeline {
        stages: steps,
        hints,
        ..pipeline.clone()
    };
    // The stages after a count read its result, not the documents.
    let needed = wanted.top_level().filter(|_| count.is_none());
    let later = count
        .as_ref()
        .map_or_else(|| needed.clone(), |_| Some(BTreeSet::new()));
    let stored_fields = later.and_then(|mut fields| {
        let is_known =
            sort.iter().all(|it| add_sorted(it, &mut fields)) && filter.add_needs(&mut fields);
        is_known.then_some(fields)
    });
    let is_whole = sort.is_none() && (skip, limit) == (0, None);
    let leading = LeadingFind {
        needed_paths: match count {
            Some(_) => Some(BTreeSet::new()),
            None => dependencies::needed_paths(&rest.stages),
        },
        ignores_order: is_whole && (count.is_some() || !dependencies::needs_order(&rest.stages)),
        consumption: match count {
            Some(_) => Consumption::Whole,
            None => Consumption::of(&rest.stages),
        },
        filter,
        sort,
        skip,
        limit,
        needed,
        stored_fields,
        count,
        group_ends,
        column_demand,
        sample,
    };
    Ok((leading, rest))
}

/// Whether the find should sort for the first of `stages`, if that is a partitioned window. An
/// index on the partition visits the documents at random, and takes up to twice as long as a scan
/// and a sort, so a limit must end the read. Without an index, the find's rows must be as narrow as
/// the window's.
fn sorts_partitions(stages: &[Step]) -> bool {
    matches!(Consumption::of(&stages[1..]), Consumption::About(_)) && is_narrowed_by_find(stages)
}

/// Whether a find, which drops only top-level fields, drops all that `stages` do not read.
fn is_narrowed_by_find(stages: &[Step]) -> bool {
    let wanted = dependencies::of_stages(stages, Wanted::Whole);
    let fields = wanted.top_level();
    wanted.is_of_whole_fields() && fields.is_none_or(|it| TopLevelFields::new(&it).is_some())
}
