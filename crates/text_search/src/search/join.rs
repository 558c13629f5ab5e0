//! `embeddedDocument`: finds the parents of matching children, like Lucene's block join. A parent is
//! the next row of its scope, and stores the number of its descendants. Its children can therefore
//! be evaluated with it, even if they precede the window.

use std::ops::Range;

use search_segments::{Column, Field};

use super::corpus::PerPart;
use super::evaluate::{Evaluator, Within, ascending_lookup};
use super::plan::{Match, Plan};
use crate::query::score::Aggregate;
use crate::syntax::Result;

const WINDOW_ROWS_MIN: usize = 1024;

pub(super) struct Join<'a> {
    pub children: Box<Plan<'a>>,
    /// The numbers of descendants in the outer scope.
    pub parents: PerPart<Option<Field<'a>>>,
    pub aggregate: Aggregate,
}

impl<'a> Evaluator<'a> {
    pub fn join(&self, join: &Join<'_>, within: Within<'_>, floor: f64) -> Result<Vec<Match>> {
        let Some((evaluator, mut parents)) = self.for_children(join) else {
            return Ok(Vec::new());
        };
        let candidates = within.map(|it| evaluator.descendants_of_all(&mut parents, it));
        self.corpus
            .poll(within.map_or(0, <[_]>::len) + candidates.as_ref().map_or(0, Vec::len))?;
        // Only a maximum is unaffected by children with low scores.
        let floor = if join.aggregate == Aggregate::Maximum {
            floor
        } else {
            0.0
        };
        // One parent can have far more children than a window has rows.
        let (mut children, step) = (Vec::new(), WINDOW_ROWS_MIN.max(2 * self.rows.len()));
        for start in evaluator.rows.clone().step_by(step) {
            let rows = start..evaluator.rows.end.min(start + step as u32);
            let candidates = candidates.as_deref().map(|all| {
                let below = |bound| all.partition_point(|it| it.number < bound);
                &all[below(rows.start)..below(rows.end)]
            });
            let window = Evaluator::new(self.corpus, self.part, rows);
            children.extend(window.leading(&join.children, candidates, floor)?);
        }
        let (mut rest, mut matches) = (&children[..], Vec::new());
        while let Some(first) = rest.first()
            && let Some(parent) = parents.next_row(first.number)
            && self.rows.contains(&parent)
        {
            let siblings;
            (siblings, rest) =
                rest.split_at(rest.iter().take_while(|it| it.number <= parent).count());
            let score = join
                .aggregate
                .apply(siblings.iter().map(|it| it.score.into()));
            matches.push(Match::summed(parent, score));
        }
        // Only a corrupt segment has other parents, but callers rely on a subset.
        if let Some(mut lookup) = within.map(ascending_lookup) {
            matches.retain(|it| lookup(it.number).is_some());
        }
        Ok(matches)
    }

    pub fn bound_of_join(&self, join: &Join<'_>) -> Result<f64> {
        let Some((evaluator, mut parents)) = self.for_children(join) else {
            return Ok(0.0);
        };
        let (mut summands_max, mut start) = (1, self.rows.start);
        while join.aggregate == Aggregate::Sum
            && start < self.rows.end
            && let Some(block) = parents.block_from(start)
        {
            self.corpus.poll(64 + block.distinct())?;
            let counts = (0..block.distinct()).map(|it| decode_count(block.value(it)));
            (summands_max, start) = (counts.fold(summands_max, u32::max), block.end());
        }
        let bound = evaluator.bound(&join.children)? * f64::from(summands_max);
        Ok(bound.min(f32::MAX.into()))
    }

    /// An evaluator for the descendants of the window's parents, if it has any, and their column.
    pub fn for_children<'j>(&self, join: &Join<'j>) -> Option<(Evaluator<'a>, Column<'j>)> {
        let mut parents = join.parents[self.part]?.column();
        let first = parents
            .next_row(self.rows.start)
            .filter(|it| *it < self.rows.end)?;
        let rows = descendants(&mut parents, first).start..self.rows.end;
        Some((Evaluator::new(self.corpus, self.part, rows), parents))
    }

    fn descendants_of_all(&self, parents: &mut Column<'_>, within: &[Match]) -> Vec<Match> {
        let (mut all, mut start) = (Vec::new(), self.rows.start);
        for parent in within {
            let rows = descendants(parents, parent.number);
            all.extend(
                (rows.start.max(start)..rows.end).map(|number| Match { number, score: 0.0 }),
            );
            // The candidates of a nested join include its own children, which have no descendants here.
            if !rows.is_empty() {
                start = start.max(rows.end);
            }
        }
        all
    }
}

fn descendants(parents: &mut Column<'_>, parent: u32) -> Range<u32> {
    parent.saturating_sub(parents.values_of(parent).next().map_or(0, decode_count))..parent
}

fn decode_count(value: &[u8]) -> u32 {
    value.try_into().map_or(0, u32::from_be_bytes)
}
