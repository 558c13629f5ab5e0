//! Finds the occurrences of phrases and spans. As in Lucene, each is weighted by `1 / (1 + slack)`,
//! where the slack is its distance in positions from an exact match.

use std::collections::{BTreeMap, BTreeSet};

use search_segments::Cursor;

use super::evaluate::{Evaluator, Within};
use super::plan::{Match, Scorer, Slot};
use super::union::Union;
use crate::query::span::Span;
use crate::syntax::{Result, invalid};

/// The maximum number of positions that a span's terms may have in one document, because all of
/// them are held in memory at once.
const SPAN_POSITIONS_MAX: usize = 1 << 22;

/// How often a query occurs in a document, and the encoded length of the field.
pub(super) struct Occurrences {
    pub number: u32,
    pub frequency: f32,
    pub norm: u8,
}

/// A candidate occurrence of a phrase: one chosen position for each slot (term of the phrase).
/// Slots with the same term have strictly ascending positions.
struct Window<'a> {
    slots: &'a [Place],
    positions: &'a [Vec<u32>],
    chosen: &'a mut [usize],
}

/// One position of a phrase.
struct Place {
    offset: u32,
    /// The next place with the same terms.
    repeated_by: Option<usize>,
    /// The last place with the same terms, which has their positions.
    source: usize,
}

impl Occurrences {
    pub fn scored(&self, scorer: &Scorer) -> Match {
        Match {
            number: self.number,
            score: scorer.score(self.frequency, self.norm),
        }
    }
}

impl Evaluator<'_> {
    pub fn phrase(
        &self,
        slots: &[Slot<'_>],
        slop: u32,
        scorer: &Scorer,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Occurrences>> {
        let groups = Vec::from_iter(slots.chunk_by(|a, b| a.offset == b.offset));
        let places = places(&groups);
        let mut sources = Vec::from_iter((0..places.len()).filter(|it| places[*it].source == *it));
        sources.sort_by_key(|at| {
            groups[*at]
                .iter()
                .map(|it| u64::from(it.count(self.part)))
                .sum::<u64>()
        });
        // An exact phrase occurs at most as often as each of its terms.
        let is_plain = slop == 0 && sources.len() == slots.len();
        let floor = if is_plain { floor } else { 0.0 };
        let candidates = self.with_any(groups[sources[0]], scorer, within, floor)?;
        if candidates.is_empty() {
            return Ok(Vec::new());
        }
        // The rarest term is known to be there, so it is sought last.
        sources.rotate_left(1);
        let cursors = sources
            .iter()
            .map(|at| self.cursors(groups[*at]).flatten().collect());
        let mut cursors: Vec<Vec<_>> = cursors.collect();
        let (mut positions, mut more) = (vec![Vec::new(); places.len()], Vec::new());
        let (mut chosen, mut found, mut norm) = (vec![0; places.len()], Vec::new(), 0);
        for Match { number, .. } in candidates {
            self.corpus.poll(slots.len())?;
            let mut may_match = |cursor: &mut Cursor<'_>| {
                cursor.seek(number) == Some(number) && {
                    let frequency;
                    (frequency, norm) = cursor.details();
                    scorer.score(frequency as f32, norm) >= floor as f32
                }
            };
            if !cursors
                .iter_mut()
                .all(|it| it.iter_mut().any(&mut may_match))
            {
                continue;
            }
            for (at, alternatives) in sources.iter().zip(&mut cursors) {
                read_positions(alternatives, number, &mut positions[*at], &mut more);
                self.corpus.poll(positions[*at].len())?;
            }
            let window = Window {
                slots: &places,
                positions: &positions,
                chosen: &mut chosen,
            };
            let frequency = if is_plain {
                window.exact_frequency()
            } else {
                self.phrase_frequency(window, slop.into(), places.len() < slots.len())?
            };
            if frequency > 0.0 {
                found.push(Occurrences {
                    number,
                    frequency,
                    norm,
                });
            }
        }
        Ok(found)
    }

    /// The rows that have any of the terms.
    pub fn with_any(
        &self,
        slots: &[Slot<'_>],
        scorer: &Scorer,
        within: Within<'_>,
        floor: f64,
    ) -> Result<Vec<Match>> {
        let mut union = Union::new(self.rows.clone());
        for postings in slots.iter().flat_map(|it| &it.postings[self.part]) {
            union.add(self.term(postings, scorer, within, floor)?);
        }
        Ok(union.finish(1))
    }

    pub fn cursors<'s>(&self, slots: &[Slot<'s>]) -> impl Iterator<Item = Option<Cursor<'s>>> {
        slots
            .iter()
            .map(|it| Some(it.postings[self.part].as_ref()?.cursor()))
    }

    pub fn span(
        &self,
        slots: &[Slot<'_>],
        span: &Span,
        scorer: &Scorer,
        within: Within<'_>,
    ) -> Result<Vec<Occurrences>> {
        let mut cursors = Vec::from_iter(self.cursors(slots));
        let mut positions = vec![Vec::new(); slots.len()];
        let mut found = Vec::new();
        for Match { number, .. } in self.with_any(slots, scorer, within, 0.0)? {
            // Skip removed documents, which must not trigger the limit error below.
            if self.corpus.parts[self.part].is_removed(number) {
                continue;
            }
            let (mut norm, mut total) = (0, 0);
            for (cursor, out) in cursors.iter_mut().zip(&mut positions) {
                out.clear();
                if let Some(cursor) = cursor
                    && cursor.seek(number) == Some(number)
                {
                    total += cursor.details().0 as usize;
                    if total > SPAN_POSITIONS_MAX {
                        return Err(invalid(format!(
                            "the terms of a span occur more than {SPAN_POSITIONS_MAX} times in one document"
                        )));
                    }
                    cursor.read_positions(out);
                    norm = cursor.details().1;
                }
            }
            self.corpus.poll(slots.len() + total)?;
            let extents = span.extents(&positions, &|work| self.corpus.poll(work))?;
            if !extents.is_empty() {
                let frequency = extents
                    .iter()
                    .map(|(start, end)| 1.0 / (end - start) as f32)
                    .sum();
                found.push(Occurrences {
                    number,
                    frequency,
                    norm,
                });
            }
        }
        Ok(found)
    }

    /// Places that share only some of their terms are not kept apart as repeats. This gives each its
    /// own position within the slop, by bipartite matching; `None` if that is impossible.
    fn slack_without_sharing(
        &self,
        window: &Window<'_>,
        lagging: usize,
        slop: i64,
    ) -> Result<Option<i64>> {
        let (first, count) = (window.start(lagging), window.slots.len());
        let slack = |position: u32, slot: usize| {
            i64::from(position) - i64::from(window.slots[slot].offset) - first
        };
        let options = Vec::from_iter((0..count).map(|slot| {
            let rest = &window.positions[window.slots[slot].source][window.chosen[slot]..];
            let rest = &rest[..rest.len().min(if slot == lagging { 1 } else { count })];
            &rest[..rest.partition_point(|it| slack(*it, slot) <= slop)]
        }));
        let mut owners = BTreeMap::new();
        for slot in 0..count {
            if !self.assign(slot, &options, &mut owners, &mut BTreeSet::new())? {
                return Ok(None);
            }
        }
        Ok(owners
            .into_iter()
            .map(|(position, slot)| slack(position, slot))
            .max())
    }

    /// Gives `slot` a free position, or one whose owner can move to another.
    fn assign(
        &self,
        slot: usize,
        options: &[&[u32]],
        owners: &mut BTreeMap<u32, usize>,
        tried: &mut BTreeSet<u32>,
    ) -> Result<bool> {
        self.corpus.poll(16 * options[slot].len())?;
        let free = options[slot].iter().find(|it| !owners.contains_key(it));
        for position in free.into_iter().chain(options[slot]) {
            if free.is_some()
                || tried.insert(*position)
                    && self.assign(owners[position], options, owners, tried)?
            {
                owners.insert(*position, slot);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Computes the sloppy phrase frequency by repeatedly advancing the slot with the lowest start.
    /// Whenever another slot becomes the lowest, the tightest window since the previous switch
    /// counts as an occurrence if it is within the slop.
    fn phrase_frequency(
        &self,
        mut window: Window<'_>,
        slop: i64,
        has_alternatives: bool,
    ) -> Result<f32> {
        let slots = 0..window.slots.len();
        window.chosen.fill(0);
        if !slots.clone().all(|slot| window.separate_repeats(slot)) {
            return Ok(0.0);
        }
        let mut frequency = 0.0;
        loop {
            let lagging = slots
                .clone()
                .min_by_key(|slot| window.start(*slot))
                .unwrap_or(0);
            let others = slots.clone().filter(|slot| *slot != lagging);
            let next_start = others
                .map(|slot| window.start(slot))
                .min()
                .unwrap_or(i64::MIN);
            let mut slack = i64::MAX;
            let continues = loop {
                self.corpus.poll(slots.len())?;
                let last_start = slots
                    .clone()
                    .map(|slot| window.start(slot))
                    .max()
                    .unwrap_or(0);
                let candidate = last_start - window.start(lagging);
                if !has_alternatives {
                    slack = slack.min(candidate);
                }
                while candidate <= slop.min(slack - 1)
                    && let Some(tighter) =
                        self.slack_without_sharing(&window, lagging, slop.min(slack - 1))?
                {
                    slack = tighter;
                }
                window.chosen[lagging] += 1;
                let continues = window.separate_repeats(lagging);
                if !continues || window.start(lagging) > next_start {
                    break continues;
                }
            };
            if slack <= slop {
                frequency += 1.0 / (1.0 + slack as f32);
            }
            if !continues {
                return Ok(frequency);
            }
        }
    }
}

fn places(groups: &[&[Slot<'_>]]) -> Vec<Place> {
    let (mut next_with_terms, mut places) = (BTreeMap::new(), Vec::new());
    for (at, group) in groups.iter().enumerate().rev() {
        let terms = Vec::from_iter(group.iter().map(|it| &it.term));
        let (source, next) = next_with_terms.entry(terms).or_insert((at, None));
        places.push(Place {
            offset: group[0].offset,
            repeated_by: next.replace(at),
            source: *source,
        });
    }
    places.reverse();
    places
}

/// Replaces `out` with the positions of any of the terms in the row `number`.
#[inline]
fn read_positions(terms: &mut [Cursor<'_>], number: u32, out: &mut Vec<u32>, more: &mut Vec<u32>) {
    if let [only] = terms {
        return only.read_positions(out);
    }
    out.clear();
    for cursor in terms {
        if cursor.seek(number) == Some(number) {
            cursor.read_positions(more);
            out.append(more);
        }
    }
    out.sort_unstable();
    out.dedup();
}

impl Window<'_> {
    /// Counts the occurrences of a phrase without slop and without repeated terms.
    fn exact_frequency(self) -> f32 {
        self.chosen.fill(0);
        let is_start = |first: &&u32| {
            let others = self.slots.iter().zip(self.positions).zip(&mut *self.chosen);
            others.skip(1).all(|((slot, positions), at)| {
                let wanted = first.saturating_add(slot.offset - self.slots[0].offset);
                *at += positions[*at..]
                    .iter()
                    .take_while(|it| **it < wanted)
                    .count();
                let is_there = positions.get(*at) == Some(&wanted);
                *at += usize::from(is_there);
                is_there
            })
        };
        self.positions[0].iter().filter(is_start).count() as f32
    }

    /// The start position of the phrase that this slot's chosen position implies.
    fn start(&self, slot: usize) -> i64 {
        i64::from(self.positions[self.slots[slot].source][self.chosen[slot]])
            - i64::from(self.slots[slot].offset)
    }

    /// Moves later slots with the same term past `slot`. False if a slot has no position left.
    fn separate_repeats(&mut self, mut slot: usize) -> bool {
        while self.chosen[slot] < self.positions[self.slots[slot].source].len() {
            match self.slots[slot].repeated_by {
                Some(next) if self.chosen[next] <= self.chosen[slot] => {
                    self.chosen[next] = self.chosen[slot] + 1;
                    slot = next;
                }
                _ => return true,
            }
        }
        false
    }
}
