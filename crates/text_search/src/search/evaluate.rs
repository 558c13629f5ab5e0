//! Lists the documents of one part (index) that match a plan, including removed and masked ones.
//!
//! Clauses are evaluated one at a time. A conjunction starts with its rarest clause and looks up
//! only the remaining candidates in the other clauses, so its cost is proportional to the rarest
//! clause. Scores are still summed in query order, because the rarest clause can differ between
//! parts and floating-point sums depend on the order.

use super::corpus::Corpus;
use super::plan::{Boolean, Match, Plan, Slot, ValueTest};
use super::union::Union;
use crate::index::{Column, Cursor, Postings, ValueRange, row_of};
use crate::query::geo::Position;
use crate::query::operator::Origin;
use crate::syntax::Result;

/// The candidates to which an evaluation is restricted; `None` for all documents.
pub(super) type Within<'a> = Option<&'a [Match]>;

pub(super) struct Evaluator<'a> {
    pub corpus: &'a Corpus<'a>,
    pub part: usize,
}

fn with_score_one(numbers: impl Iterator<Item = u32>) -> Vec<Match> {
    numbers.map(|number| Match { number, score: 1.0 }).collect()
}

/// Returns a function that looks up a document's score in `matches`. It must be called with
/// ascending document numbers.
fn ascending_lookup(mut matches: &[Match]) -> impl FnMut(u32) -> Option<f32> {
    move |number| {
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
            .first()
            .filter(|it| it.number == number)
            .map(|it| it.score)
    }
}

impl Evaluator<'_> {
    pub fn documents(&self) -> u32 {
        self.corpus.parts[self.part].index.count
    }

    pub fn matches(&self, plan: &Plan<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        let matches = match plan {
            Plan::All => match within {
                Some(within) => with_score_one(within.iter().map(|it| it.number)),
                None => with_score_one(0..self.documents()),
            },
            Plan::Term(slot, scorer) => match slot.postings[self.part] {
                Some(postings) => self.postings(postings, within, |it| {
                    scorer.score(it.frequency as f32, it.norm)
                })?,
                None => Vec::new(),
            },
            Plan::Phrase {
                slots,
                slop,
                scorer,
            } => self
                .phrase(slots, *slop, within)?
                .iter()
                .map(|it| it.scored(scorer))
                .collect(),
            Plan::Span {
                slots,
                span,
                scorer,
            } => self
                .span(slots, span, within)?
                .iter()
                .map(|it| it.scored(scorer))
                .collect(),
            Plan::AnyTerm(lists) => {
                self.any_of(&lists[self.part], |it| self.postings(it, within, |_| 1.0))?
            }
            Plan::AnyField(lists) => {
                self.any_of(&lists[self.part], |it| self.listed(it, within))?
            }
            Plan::Values {
                columns,
                ranges,
                test,
            } => match columns[self.part] {
                Some(column) => self.values(column, ranges, *test, within)?,
                None => Vec::new(),
            },
            Plan::Boolean(boolean) => self.boolean(boolean, within)?,
            Plan::Rescored {
                inner,
                function,
                fields,
            } => {
                let mut matches = self.matches(inner, within)?;
                for found in &mut matches {
                    self.corpus.poll(4 + fields.len())?;
                    found.score = function.apply(found.score, &|slot| {
                        fields[slot].get(self.part, found.number)
                    });
                }
                matches
            }
        };
        self.corpus.poll(16 + matches.len())?;
        Ok(matches)
    }

    pub fn postings(
        &self,
        postings: &Postings,
        within: Within<'_>,
        score: impl Fn(&Cursor<'_>) -> f32,
    ) -> Result<Vec<Match>> {
        let length = postings.len() as usize;
        let work = within.map_or(length, |within| within.len().min(length));
        self.corpus.poll(8 + work)?;
        let mut matches = Vec::with_capacity(work);
        let mut add = |cursor: &Cursor<'_>| {
            matches.push(Match {
                number: cursor.number,
                score: score(cursor),
            })
        };
        let mut cursor = postings.cursor();
        match within {
            None => {
                while cursor.advance() {
                    add(&cursor);
                }
            }
            Some(within) if within.len() <= length => {
                for candidate in within {
                    if cursor.seek(candidate.number) {
                        add(&cursor);
                    }
                }
            }
            Some(within) => {
                let mut lookup = ascending_lookup(within);
                while cursor.advance() {
                    if lookup(cursor.number).is_some() {
                        add(&cursor);
                    }
                }
            }
        }
        Ok(matches)
    }

    fn listed(&self, numbers: &[u32], within: Within<'_>) -> Result<Vec<Match>> {
        self.corpus
            .poll(within.map_or(numbers.len(), |within| within.len().min(numbers.len())))?;
        Ok(match within {
            None => with_score_one(numbers.iter().copied()),
            Some(within) if within.len() <= numbers.len() => with_score_one(
                within
                    .iter()
                    .map(|it| it.number)
                    .filter(|it| row_of(numbers, *it).is_some()),
            ),
            Some(within) => {
                let mut lookup = ascending_lookup(within);
                with_score_one(numbers.iter().copied().filter(|it| lookup(*it).is_some()))
            }
        })
    }

    fn any_of<T>(
        &self,
        lists: &[T],
        matches: impl Fn(&T) -> Result<Vec<Match>>,
    ) -> Result<Vec<Match>> {
        if let [only] = lists {
            return matches(only);
        }
        let mut union = Union::new(self.documents());
        for list in lists {
            union.add(&matches(list)?);
        }
        Ok(with_score_one(union.finish(1).iter().map(|it| it.number)))
    }

    fn values(
        &self,
        column: &Column,
        ranges: &[ValueRange],
        test: ValueTest<'_>,
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        let mut matches = Vec::new();
        let mut consider = |number| {
            let values = column.values_of(number);
            let score = match test {
                ValueTest::None => Some(1.0),
                ValueTest::Geo(test) => test
                    .matches(values, |work| self.corpus.poll(work))?
                    .then_some(1.0),
                ValueTest::Near {
                    kind,
                    origin,
                    pivot,
                } => {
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
            Result::Ok(())
        };
        match within {
            Some(within) => {
                for candidate in within {
                    let mut values = column.values_of(candidate.number);
                    self.corpus.poll(4 + values.len())?;
                    if values.any(|value| ValueRange::any_contains(ranges, value)) {
                        consider(candidate.number)?;
                    }
                }
            }
            None => {
                let numbers = column.select(ranges, |work| self.corpus.poll(work))?;
                if let ValueTest::None = test {
                    return Ok(with_score_one(numbers.into_iter()));
                }
                numbers.into_iter().try_for_each(consider)?;
            }
        }
        Ok(matches)
    }

    fn boolean(&self, boolean: &Boolean<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        let mut matches = if boolean.must.is_empty() && boolean.filter.is_empty() {
            self.disjunction(&boolean.should, boolean.should_min, within)?
        } else {
            let mut required = self.conjunction(boolean, within)?;
            if !boolean.should.is_empty() {
                let optional =
                    self.disjunction(&boolean.should, boolean.should_min, Some(&required))?;
                let mut lookup = ascending_lookup(&optional);
                required.retain_mut(|found| {
                    let extra = lookup(found.number);
                    found.score = (found.score + extra.unwrap_or(0.0)).min(f32::MAX);
                    extra.is_some() || boolean.should_min == 0
                });
            }
            required
        };
        for clause in &boolean.must_not {
            self.corpus.poll(matches.len())?;
            let excluded = self.matches(clause, Some(&matches))?;
            let mut lookup = ascending_lookup(&excluded);
            matches.retain(|found| lookup(found.number).is_none());
        }
        Ok(matches)
    }

    fn disjunction(
        &self,
        clauses: &[Plan<'_>],
        count_min: usize,
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        if let [only] = clauses {
            return self.matches(only, within);
        }
        if within.is_none()
            && let Some(matches) = self.union_of_frequent_terms(clauses, count_min.max(1))?
        {
            return Ok(matches);
        }
        let mut union = Union::new(self.documents());
        for clause in clauses {
            union.add(&self.matches(clause, within)?);
        }
        Ok(union.finish(count_min.max(1)))
    }

    fn conjunction(&self, boolean: &Boolean<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        // Filters come first, to leave fewer documents to score.
        let clauses: Vec<_> = boolean.filter.iter().chain(&boolean.must).collect();
        let mut rarest = 0;
        if clauses.len() > 1 && within.is_none() {
            let estimates = clauses
                .iter()
                .map(|it| self.estimate(it))
                .collect::<Result<Vec<_>>>()?;
            rarest = (0..clauses.len())
                .min_by_key(|at| estimates[*at])
                .unwrap_or(0);
        }
        let mut leading = self.matches(clauses[rarest], within)?;
        let mut candidates = leading.clone();
        let mut sums = vec![0.0; candidates.len()];
        for (at, clause) in clauses.iter().enumerate() {
            let matches = if at == rarest {
                std::mem::take(&mut leading)
            } else {
                self.matches(clause, Some(&candidates))?
            };
            let mut lookup = ascending_lookup(&matches);
            let mut kept = 0;
            for row in 0..candidates.len() {
                if let Some(score) = lookup(candidates[row].number) {
                    let score = if at < boolean.filter.len() {
                        0.0
                    } else {
                        f64::from(score)
                    };
                    (candidates[kept], sums[kept]) = (candidates[row], sums[row] + score);
                    kept += 1;
                }
            }
            candidates.truncate(kept);
        }
        Ok(candidates
            .iter()
            .zip(sums)
            .map(|(it, sum)| Match::summed(it.number, sum))
            .collect())
    }

    /// An upper bound of the number of matches.
    fn estimate(&self, plan: &Plan<'_>) -> Result<usize> {
        let length = |slot: &Slot<'_>| slot.postings[self.part].map_or(0, |it| it.len() as usize);
        self.corpus.poll(64)?;
        Ok(match plan {
            Plan::All => self.documents() as usize,
            Plan::Term(slot, _) => length(slot),
            Plan::Phrase { slots, .. } => slots.iter().map(length).min().unwrap_or(0),
            Plan::Span { slots, .. } => slots.iter().map(length).sum(),
            Plan::AnyTerm(lists) => lists[self.part].iter().map(|it| it.len() as usize).sum(),
            Plan::AnyField(lists) => lists[self.part].iter().map(|it| it.len()).sum(),
            Plan::Values {
                columns, ranges, ..
            } => {
                self.corpus.poll(ranges.len() * 1024)?;
                columns[self.part].map_or(0, |column| column.estimate(ranges))
            }
            Plan::Rescored { inner, .. } => self.estimate(inner)?,
            Plan::Boolean(Boolean {
                must,
                filter,
                should,
                ..
            }) if must.is_empty() && filter.is_empty() => should
                .iter()
                .map(|it| self.estimate(it))
                .sum::<Result<_>>()?,
            Plan::Boolean(Boolean { must, filter, .. }) => {
                let mut required = must.iter().chain(filter);
                required.try_fold(usize::MAX, |least, it| {
                    self.estimate(it).map(|it| it.min(least))
                })?
            }
        })
    }
}
