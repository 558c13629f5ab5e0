//! Finds the start of a `$lookup`'s sub-pipeline that uses no variable of `let`, and so need run
//! only once. The plan is optimized first, so a condition that can reach an index does so, and
//! leaves no start.

use std::sync::Arc;

use bson::RawArrayBuf;

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::consumption::{Consumption, has_limit};
use crate::aggregation::dependencies;
use crate::aggregation::stage::Stage;
use crate::aggregation::step::{Source, Step};
use crate::context::Context;
use crate::filter::written::Dependence;
use crate::wanted::Wanted;

/// A sub-pipeline that was parsed with its variables as parameters, and with their uses recorded.
pub struct Parameterized<'a> {
    pub steps: Vec<Step>,
    /// The further stages, of which the first cannot be parsed without the values of the variables.
    pub unparsed: &'a [Arc<Source>],
    pub variables: &'a [&'a str],
    pub context: Context,
    /// Whether two runs of a stage may differ.
    pub is_random: bool,
}

/// The two parts of a sub-pipeline.
pub struct Division {
    pub start: RawArrayBuf,
    pub rest: RawArrayBuf,
    /// The part of the start's rows that the rest reads.
    pub read: Wanted,
    pub selection: Option<Selection>,
}

/// The first stages of the rest, which decide for each row alone whether it is discarded. They can
/// run on a small part of each row beforehand, so that only the other rows are copied.
pub struct Selection {
    pub stages: RawArrayBuf,
    /// The part of a row that they read.
    pub read: Wanted,
}

impl Parameterized<'_> {
    /// The start and the rest, if running the start to its end costs no more than one whole run.
    /// `wanted` is the part of the output that is read.
    pub fn divide(&self, wanted: &Wanted) -> Option<Division> {
        let is_whole = self.unparsed.is_empty();
        let position = self.steps.iter().position(|it| self.is_correlated(it));
        let position = position.or((!is_whole).then_some(self.steps.len()))?;
        let (start, rest) = self.steps.split_at(position);

        let is_one_find = |step: &Step| matches!(**step, Stage::Match(_) | Stage::Sort(_));
        let is_filtered_next = rest.first().is_some_and(|it| it.as_match().is_some());
        if start.iter().all(|it| it.matches_all())
            || is_filtered_next && start.iter().all(is_one_find)
            || has_faster_input(start, rest)
        {
            return None;
        }
        // An index may provide the order of a leading sort, which then reads only as far as it is
        // asked.
        let after_find = start.iter().take_while(|it| is_one_find(it)).count();
        let consumption = Consumption::of(&start[after_find..]);
        let may_end_early = consumption == Consumption::Streamed && (!is_whole || has_limit(rest));
        if may_end_early || self.reads_metadata(rest) {
            return None;
        }
        let mut division = Division {
            start: start.iter().filter_map(Step::text).collect(),
            rest: rest.iter().filter_map(Step::text).collect(),
            read: dependencies::of_stages(rest, wanted.clone()).or_whole(is_whole),
            selection: selection(rest).filter(|_| !self.is_random),
        };
        for source in self.unparsed {
            division.rest.push(source.text());
        }
        let mut filters = rest.iter().filter_map(|it| it.as_match());
        filters
            .all(|it| it.is_portable(&self.context))
            .then_some(division)
    }

    fn is_correlated(&self, step: &Step) -> bool {
        match (step.source(), step.as_match()) {
            (Some(source), _) => source.uses.has_any(self.variables),
            (None, filter) => filter.is_some_and(|it| it.may_read_parameters()),
        }
    }

    /// The cached rows have no metadata.
    fn reads_metadata(&self, rest: &[Step]) -> bool {
        let mut sources = rest.iter().filter_map(Step::source).chain(self.unparsed);
        // A filter that the optimizer has built has no recorded uses, and its text may have a
        // `$meta` that its tree has folded away.
        let is_opaque = |step: &Step| {
            let filter = step.as_match().filter(|_| step.source().is_none());
            filter.is_some_and(|it| !matches!(it.dependence(), Dependence::Paths(_)))
        };
        sources.any(|it| it.uses.reads_metadata)
            || self.context.has_read_metadata() && rest.iter().any(is_opaque)
    }
}

/// Whether the stage only filters or reshapes each row.
fn is_simple(step: &Step) -> bool {
    let stage = step.as_other().and_then(|it| it.batch_stage());
    step.as_match().is_some() || matches!(stage, Some(BatchStage::Reshape(..)))
}

fn selection(rest: &[Step]) -> Option<Selection> {
    let count = rest.iter().take_while(|it| is_simple(it)).count();
    let stages = &rest[..=rest[..count]
        .iter()
        .rposition(|it| it.as_match().is_some())?];
    let read = dependencies::of_stages(stages, Wanted::shape());
    (!read.is_whole()).then(|| Selection {
        stages: stages.iter().filter_map(Step::text).collect(),
        read,
    })
}

/// Whether `rest` groups rows that it could take from column vectors or from the ends of index
/// runs, which beats cached documents. That is not so if it compares a field that `start` computes.
fn has_faster_input(start: &[Step], rest: &[Step]) -> bool {
    fn batch_stage(stage: &Stage) -> Option<BatchStage<'_>> {
        stage.as_other()?.batch_stage()
    }
    let groups = |stage: &Stage| matches!(batch_stage(stage), Some(BatchStage::Consume(_)));
    let feeds = |stage: &Stage| {
        matches!(stage, Stage::Match(_) | Stage::Sort(_))
            || batch_stage(stage).is_some() && !groups(stage)
    };
    let computes = |step: &Step| matches!(batch_stage(step), Some(BatchStage::Reshape(..)));
    let compares_computed = start.last().is_some_and(computes)
        && rest.first().is_some_and(|it| it.as_match().is_some());
    !compares_computed
        && start.iter().all(|it| feeds(it))
        && rest
            .iter()
            .find(|it| !feeds(it))
            .is_some_and(|it| groups(it))
}
