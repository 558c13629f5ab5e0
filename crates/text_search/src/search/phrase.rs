//! Finds the occurrences of phrases and spans. As in Lucene, each is weighted by `1 / (1 + slack)`,
//! where the slack is its distance in positions from an exact match.

use super::evaluate::{Evaluator, Within};
use super::plan::{Match, Scorer, Slot};
use super::union::Union;
use crate::index::Cursor;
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
    slots: &'a [Slot<'a>],
    /// For each slot, the index of its list in `positions`. Slots with the same term share a list.
    sources: &'a [usize],
    positions: &'a [Vec<u32>],
    chosen: &'a mut [usize],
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
        within: Within<'_>,
    ) -> Result<Vec<Occurrences>> {
        let postings: Option<Vec<_>> = slots.iter().map(|slot| slot.postings[self.part]).collect();
        let Some(rarest) = postings.iter().flatten().min_by_key(|it| it.len()) else {
            return Ok(Vec::new());
        };
        let mut cursors: Vec<Cursor<'_>> =
            postings.iter().flatten().map(|it| it.cursor()).collect();
        let mut positions = vec![Vec::new(); slots.len()];
        let mut chosen = vec![0; slots.len()];
        let mut sources = vec![0; slots.len()];
        for (at, slot) in slots.iter().enumerate().rev() {
            sources[at] = slot.repeated_by.map_or(at, |next| sources[next]);
        }
        let mut found = Vec::new();
        for Match { number, .. } in self.postings(rarest, within, |_| 0.0)? {
            self.corpus.poll(slots.len())?;
            if !cursors.iter_mut().all(|cursor| cursor.seek(number)) {
                continue;
            }
            for at in (0..slots.len()).filter(|at| sources[*at] == *at) {
                cursors[at].read_positions(&mut positions[at]);
                self.corpus.poll(positions[at].len())?;
            }
            let window = Window {
                slots,
                sources: &sources,
                positions: &positions,
                chosen: &mut chosen,
            };
            let frequency = self.phrase_frequency(window, slop.into())?;
            if frequency > 0.0 {
                found.push(Occurrences {
                    number,
                    frequency,
                    norm: cursors[0].norm,
                });
            }
        }
        Ok(found)
    }

    pub fn span(
        &self,
        slots: &[Slot<'_>],
        span: &Span,
        within: Within<'_>,
    ) -> Result<Vec<Occurrences>> {
        let mut candidates = Union::new(self.documents());
        for postings in slots.iter().filter_map(|slot| slot.postings[self.part]) {
            candidates.add(&self.postings(postings, within, |_| 0.0)?);
        }
        let mut cursors: Vec<_> = slots
            .iter()
            .map(|slot| Some(slot.postings[self.part]?.cursor()))
            .collect();
        let mut positions = vec![Vec::new(); slots.len()];
        let mut found = Vec::new();
        for Match { number, .. } in candidates.finish(1) {
            // Skip removed and masked documents, which must not trigger the limit error below.
            if !self.corpus.parts[self.part].contains(number) {
                continue;
            }
            let (mut norm, mut total) = (0, 0);
            for (cursor, out) in cursors.iter_mut().zip(&mut positions) {
                out.clear();
                if let Some(cursor) = cursor
                    && cursor.seek(number)
                {
                    total += cursor.frequency as usize;
                    if total > SPAN_POSITIONS_MAX {
                        return Err(invalid(format!(
                            "the terms of a span occur more than {SPAN_POSITIONS_MAX} times in one document"
                        )));
                    }
                    cursor.read_positions(out);
                    norm = cursor.norm;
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

    /// Computes the sloppy phrase frequency by repeatedly advancing the slot with the lowest start.
    /// Whenever another slot becomes the lowest, the tightest window since the previous switch
    /// counts as an occurrence if it is within the slop.
    fn phrase_frequency(&self, mut window: Window<'_>, slop: i64) -> Result<f32> {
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
                slack = slack.min(last_start - window.start(lagging));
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

impl Window<'_> {
    /// The start position of the phrase that this slot's chosen position implies.
    fn start(&self, slot: usize) -> i64 {
        i64::from(self.positions[self.sources[slot]][self.chosen[slot]])
            - i64::from(self.slots[slot].offset)
    }

    /// Moves later slots with the same term past `slot`. False if a slot has no position left.
    fn separate_repeats(&mut self, mut slot: usize) -> bool {
        while self.chosen[slot] < self.positions[self.sources[slot]].len() {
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
