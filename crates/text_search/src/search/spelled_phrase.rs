//! Finds a phrase in any of its [spellings](super::spellings), without enumerating them.

use super::evaluate::{Evaluator, Within};
use super::phrase::Occurrences;
use super::plan::{Match, Scorer, Slot};
use crate::syntax::Result;

/// The ways in which the words before one position of the query match a document.
#[derive(Clone, Default)]
struct Reach {
    /// Whether the phrase can begin here.
    is_start: bool,
    /// For each way, the position in the document minus that in the query.
    shifts: Vec<i64>,
}

impl Evaluator<'_> {
    /// Each slot stands for the positions from its offset to its element of `lasts`.
    pub fn spelled_phrase(
        &self,
        slots: &[Slot<'_>],
        lasts: &[u32],
        scorer: &Scorer,
        within: Within<'_>,
    ) -> Result<Vec<Occurrences>> {
        let mut cursors = Vec::from_iter(self.cursors(slots));
        let after = |position: u32| slots.partition_point(|it| it.offset <= position);
        let (mut found, mut positions, mut norm) = (Vec::new(), Vec::new(), 0);
        for Match { number, .. } in self.with_any(slots, scorer, within, 0.0)? {
            self.corpus.poll(slots.len())?;
            let mut reached = vec![Reach::default(); slots.len() + 1];
            reached[0].is_start = true;
            let mut first = 0;
            while let Some(&Slot { offset, .. }) = slots.get(first) {
                let (here, end) = (reached[first].take(), after(offset));
                for at in (first..end).filter(|_| here.is_start || !here.shifts.is_empty()) {
                    if let Some(cursor) = &mut cursors[at]
                        && cursor.seek(number) == Some(number)
                    {
                        norm = cursor.details().1;
                        cursor.read_positions(&mut positions);
                        self.corpus.poll(positions.len())?;
                        let shifts = positions
                            .iter()
                            .map(|it| i64::from(*it) - i64::from(offset));
                        let shifts = shifts
                            .filter(|it| here.is_start || here.shifts.binary_search(it).is_ok());
                        let saved = i64::from(lasts[at] - offset);
                        reached[after(lasts[at])]
                            .shifts
                            .extend(shifts.map(|it| it - saved));
                    }
                }
                // A later filter has removed the first part, so continue with the others too.
                if lasts[first..end].iter().all(|last| *last > offset) {
                    reached[end].is_start |= here.is_start;
                    reached[end].shifts.extend(here.shifts);
                }
                first = end;
            }
            if let count @ 1.. = reached[slots.len()].take().shifts.len() {
                found.push(Occurrences {
                    number,
                    frequency: count as f32,
                    norm,
                });
            }
        }
        Ok(found)
    }
}

impl Reach {
    fn take(&mut self) -> Reach {
        self.shifts.sort_unstable();
        self.shifts.dedup();
        std::mem::take(self)
    }
}
