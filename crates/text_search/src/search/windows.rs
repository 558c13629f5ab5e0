//! Evaluates a plan on one range of rows (a *window*) at a time, so that the memory of a search does
//! not depend on the number of its matches, and the hits so far can rule out later rows.

use super::corpus::Corpus;
use super::evaluate::Evaluator;
use super::plan::{Boolean, Match, Plan, Slot};
use crate::syntax::Result;

/// The expected number of postings in the first window of a search that prunes, and in the largest.
const POSTINGS_MIN: u64 = 1 << 10;
const POSTINGS_MAX: u64 = 1 << 17;
/// Each window opens every list again, which costs about as much as decoding a tenth of this.
const POSTINGS_PER_LIST: u64 = 512;
/// Bounds the memory where the postings are spread unevenly.
const ROWS_MAX: u64 = 1 << 18;

/// The lists that a plan reads in one part, and their total length.
#[derive(Default)]
struct Size {
    lists: u64,
    postings: u64,
}

impl Corpus<'_> {
    /// Passes the matches of each window, and their part, to `collect`. That returns the least score
    /// that it still needs, which raises `floor`. Without a floor, no match is skipped.
    pub fn each_window(
        &self,
        plan: &Plan<'_>,
        mut floor: Option<f64>,
        mut collect: impl FnMut(usize, &[Match]) -> Result<f32>,
    ) -> Result<()> {
        let mut postings = floor.map_or(POSTINGS_MAX, |_| POSTINGS_MIN);
        for (at, part) in self.parts.iter().enumerate() {
            let (rows, mut size) = (part.segment().rows(), Size::default());
            size.add(plan, at, rows);
            let mut start = 0;
            while start < rows && size.postings > 0 {
                let wanted = postings.max(size.lists * POSTINGS_PER_LIST);
                let length =
                    (u64::from(rows).saturating_mul(wanted) / size.postings).clamp(1, ROWS_MAX);
                let end = rows.min(start + length as u32);
                let mut matches = Evaluator::new(self, at, start..end).leading(
                    plan,
                    None,
                    floor.unwrap_or(0.0),
                )?;
                if part.has_removals() {
                    matches.retain(|it| !part.is_removed(it.number));
                }
                let needed = collect(at, &matches)?;
                floor = floor.map(|it| it.max(needed.into()));
                (start, postings) = (end, POSTINGS_MAX.min(postings * 4));
            }
        }
        Ok(())
    }
}

impl Size {
    fn add(&mut self, plan: &Plan<'_>, part: usize, rows: u32) {
        let mut add_list = |count: u32| {
            self.lists += u64::from(count > 0);
            self.postings += u64::from(count);
        };
        let count = |slot: &Slot<'_>| slot.count(part);
        match plan {
            Plan::All => add_list(rows),
            Plan::Term(slot, _) => add_list(count(slot)),
            Plan::Phrase { slots, .. }
            | Plan::Span { slots, .. }
            | Plan::SpelledPhrase { slots, .. } => {
                slots.iter().map(count).for_each(add_list);
            }
            Plan::Rows(sets) => sets[part].counts().for_each(add_list),
            Plan::Values { columns, .. } => add_list(columns[part].map_or(0, |it| it.rows())),
            Plan::Join(join) => self.add(&join.children, part, rows),
            Plan::Nearest(matches) => add_list(matches[part].len() as u32),
            Plan::Rescored { inner, .. } => self.add(inner, part, rows),
            Plan::Boolean(Boolean {
                must,
                filter,
                should,
                must_not,
                ..
            }) => {
                for clause in [must, filter, should, must_not].into_iter().flatten() {
                    self.add(clause, part, rows);
                }
            }
        }
    }
}
