//! Lists the rows of one window that match a plan, including removed ones.

use std::ops::Range;

use search_segments::{Cursor, Field, PACK, Postings, ValueRange};

use super::corpus::Corpus;
use super::plan::{Match, Plan, Scorer, ValueTest};
use super::pruning::MARGIN;
use crate::definition::scope::DESCENDANTS;
use crate::query::geo::Position;
use crate::query::operator::Origin;
use crate::syntax::Result;

/// Testing the values of one row costs about as much as searching this many rows of a column.
const ROWS_PER_TEST: usize = 16;

/// The rows of the window to which an evaluation is restricted; `None` for all.
pub(super) type Within<'a> = Option<&'a [Match]>;

pub(super) struct Evaluator<'a> {
    pub corpus: &'a Corpus<'a>,
    pub part: usize,
    pub rows: Range<u32>,
}

pub(super) fn with_score_one(numbers: impl Iterator<Item = u32>) -> Vec<Match> {
    let mut matches = Vec::with_capacity(numbers.size_hint().0);
    numbers.for_each(|number| matches.push(Match { number, score: 1.0 }));
    matches
}

/// The matches at and after the row `number`.
#[inline]
fn skip_to(mut matches: &[Match], number: u32) -> &[Match] {
    // Galloping (exponential) search is cheap both for near and for distant numbers.
    let mut step = 1;
    while matches.first().is_some_and(|it| it.number < number) {
        let can_jump = matches.get(step - 1).is_some_and(|it| it.number < number);
        (matches, step) = if can_jump {
            (&matches[step..], step * 2)
        } else {
            (matches, step / 2)
        };
    }
    matches
}

/// Returns a function that looks up a row's score in `matches`. It must be called with ascending
/// numbers.
pub(super) fn ascending_lookup(mut matches: &[Match]) -> impl FnMut(u32) -> Option<f32> {
    move |number| {
        matches = skip_to(matches, number);
        let found = matches.first().filter(|it| it.number == number);
        found.map(|it| it.score)
    }
}

impl<'a> Evaluator<'a> {
    pub fn new(corpus: &'a Corpus<'a>, part: usize, rows: Range<u32>) -> Evaluator<'a> {
        Evaluator { corpus, part, rows }
    }

    /// The expected number of rows in the window, of `count` in its part.
    pub fn share_of(&self, count: u32) -> usize {
        let all = self.corpus.parts[self.part].segment().rows();
        (count as usize * self.rows.len()).div_ceil(all as usize)
    }

    pub fn matches(&self, plan: &Plan<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        self.leading(plan, within, 0.0)
    }

    /// Like [`Evaluator::matches`], except that a match with a score below `floor` may be missing,
    /// or have too low a score.
    pub fn leading(&self, plan: &Plan<'_>, within: Within<'_>, floor: f64) -> Result<Vec<Match>> {
        let matches = match plan {
            _ if within.is_some_and(<[Match]>::is_empty) => Vec::new(),
            Plan::All => match within {
                Some(within) => with_score_one(within.iter().map(|it| it.number)),
                None => self.roots(),
            },
            Plan::Term(slot, scorer) => match &slot.postings[self.part] {
                Some(postings) => self.term(postings, scorer, within, floor)?,
                None => Vec::new(),
            },
            Plan::Phrase {
                slots,
                slop,
                scorer,
            } => {
                let found = self.phrase(slots, *slop, scorer, within, floor)?;
                found.iter().map(|it| it.scored(scorer)).collect()
            }
            Plan::SpelledPhrase {
                slots,
                lasts,
                scorer,
            } => {
                let found = self.spelled_phrase(slots, lasts, scorer, within)?;
                found.iter().map(|it| it.scored(scorer)).collect()
            }
            Plan::Span {
                slots,
                span,
                scorer,
            } => {
                let found = self.span(slots, span, scorer, within)?;
                found.iter().map(|it| it.scored(scorer)).collect()
            }
            Plan::Rows(sets) => self.rows_in(&sets[self.part], within)?,
            Plan::Values {
                columns,
                ranges,
                test,
            } => match columns[self.part] {
                Some(field) => {
                    self.test_values(field, *test, self.values(field, ranges, within)?)?
                }
                None => Vec::new(),
            },
            Plan::Join(join) => self.join(join, within, floor)?,
            Plan::Nearest(matches) => self.restricted(&matches[self.part], within),
            Plan::Boolean(boolean) => self.boolean(boolean, within, floor)?,
            Plan::Rescored {
                inner,
                function,
                fields,
            } => {
                // Subnormal scores round by more than the margin.
                let factor = function.factor().filter(|_| floor > 1e-20);
                let floor = factor.map_or(0.0, |it| floor / it / MARGIN);
                let mut matches = self.leading(inner, within, floor)?;
                let columns = fields
                    .iter()
                    .map(|it| Some(it.columns[self.part]?.column()));
                let mut columns = Vec::from_iter(columns);
                for found in &mut matches {
                    self.corpus.poll(4 + fields.len())?;
                    found.score = function.apply(found.score, &mut |slot| {
                        let greatest = columns[slot].as_mut()?.values_of(found.number).next_back();
                        Some(fields[slot].kind.decode_number(greatest?))
                    });
                }
                matches
            }
        };
        self.corpus.poll(16 + matches.len())?;
        Ok(matches)
    }

    fn roots(&self) -> Vec<Match> {
        let segment = self.corpus.parts[self.part].segment();
        if segment.field(DESCENDANTS).is_none() {
            return with_score_one(self.rows.clone());
        }
        let mut roots = Vec::new();
        segment.keys().each_row(self.rows.clone(), |number, _, _| {
            roots.push(Match { number, score: 1.0 })
        });
        roots
    }

    fn restricted(&self, matches: &[Match], within: Within<'_>) -> Vec<Match> {
        let mut lookup = ascending_lookup(within.unwrap_or(matches));
        let rest = skip_to(matches, self.rows.start).iter().copied();
        rest.take_while(|it| it.number < self.rows.end)
            .filter(|it| lookup(it.number).is_some())
            .collect()
    }

    pub fn term(
        &self,
        postings: &Postings<'_>,
        scorer: &Scorer,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        let expected = self.share_of(postings.count());
        let work = within.map_or(expected, |within| within.len().min(expected));
        self.corpus.poll(64 + work)?;
        let (mut matches, floor) = (Vec::with_capacity(work.min(8 * PACK)), floor as f32);
        if let Some(within) = within {
            self.each_shared(postings, within, |number, cursor| {
                let (frequency, norm) = cursor.details();
                let score = scorer.score(frequency as f32, norm);
                matches.extend((score >= floor).then_some(Match { number, score }));
            });
            return Ok(matches);
        }
        let (mut cursor, mut scores) = (postings.cursor(), [0.0; PACK]);
        while cursor.next_pack(self.rows.clone(), |it| {
            floor <= 0.0 || scorer.best(it) >= floor
        }) {
            let scored = self.score_pack(&mut cursor, scorer, &mut scores);
            if floor > 0.0 {
                matches.extend(scored.filter(|it| it.score >= floor));
            } else {
                matches.extend(scored);
            }
        }
        Ok(matches)
    }

    /// The postings of the current pack that are in the window.
    #[inline]
    pub fn score_pack<'p>(
        &self,
        cursor: &'p mut Cursor<'_>,
        scorer: &Scorer,
        scores: &'p mut [f32; PACK],
    ) -> impl Iterator<Item = Match> + use<'p> {
        let mut pack = cursor.pack();
        if pack[0][0] < self.rows.start || pack[0][pack[0].len() - 1] >= self.rows.end {
            let below = |bound: u32| pack[0].partition_point(|it| *it < bound);
            let range = below(self.rows.start)..below(self.rows.end);
            pack = pack.map(|it| &it[range.clone()]);
        }
        let [numbers, frequencies, norms] = pack;
        scorer.score_all(frequencies, norms, scores);
        (numbers.iter().zip(scores.iter())).map(|(&number, &score)| Match { number, score })
    }

    /// Visits the postings of the rows in `within`.
    #[inline]
    pub fn each_shared(
        &self,
        postings: &Postings<'_>,
        mut within: &[Match],
        mut visit: impl FnMut(u32, &mut Cursor<'_>),
    ) {
        let mut cursor = postings.cursor();
        while let Some((candidate, rest)) = within.split_first()
            && let Some(number) = cursor.seek(candidate.number)
        {
            if number == candidate.number {
                visit(number, &mut cursor);
            }
            within = skip_to(rest, number);
        }
    }

    fn values(
        &self,
        field: Field<'_>,
        ranges: &[ValueRange],
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        let (mut column, mut matches) = (field.column(), Vec::new());
        let mut add = |number| matches.push(Match { number, score: 1.0 });
        let (rows, poll) = (self.rows.clone(), |work| self.corpus.poll(work));
        match within {
            None => column.select(rows, ranges, poll, add)?,
            Some(within) if (within.len() - 1) * ROWS_PER_TEST >= rows.len() => {
                let mut lookup = ascending_lookup(within);
                column.select(rows, ranges, poll, |number| {
                    if lookup(number).is_some() {
                        add(number);
                    }
                })?;
            }
            Some(within) => {
                for candidate in within {
                    let mut values = column.values_of(candidate.number);
                    poll(8 + values.len())?;
                    if values.any(|value| ValueRange::any_contains(ranges, value)) {
                        add(candidate.number);
                    }
                }
            }
        }
        Ok(matches)
    }

    fn test_values(
        &self,
        field: Field<'_>,
        test: ValueTest<'_>,
        candidates: Vec<Match>,
    ) -> Result<Vec<Match>> {
        let (mut column, mut matches) = (field.column(), Vec::new());
        for &Match { number, .. } in &candidates {
            let score = match test {
                ValueTest::None => return Ok(candidates),
                ValueTest::Geo(test) => test
                    .matches(column.values_of(number), |work| self.corpus.poll(work))?
                    .then_some(1.0),
                ValueTest::Near {
                    kind,
                    origin,
                    pivot,
                } => {
                    let values = column.values_of(number);
                    self.corpus.poll(16 * values.len())?;
                    let distances = values.filter_map(|value| match origin {
                        Origin::Number(origin) => Some((kind.decode_number(value) - origin).abs()),
                        Origin::Date(origin) => {
                            Some((kind.decode_number(value) - origin as f64).abs())
                        }
                        Origin::Point(origin) => Some(origin.meters_to(Position::decode(value)?)),
                    });
                    // `max` turns NaN into 0.
                    distances
                        .reduce(f64::min)
                        .map(|distance| ((pivot / (pivot + distance)) as f32).max(0.0))
                }
            };
            matches.extend(score.map(|score| Match { number, score }));
        }
        Ok(matches)
    }
}
