//! What is known about the next entry before it is evaluated, for the limits that its caller applies.

use state_machine::{Outline, StatementKind};

use super::WritePlanner;
use crate::bulk::COMMAND_BYTES_MAX;
use crate::statement::Work;

/// The approximate size of a document's step in the log, besides the change itself.
const STEP_BYTES: usize = 32;

impl WritePlanner {
    /// The positions of the statements that the next entry is expected to hold.
    fn next_places(&self) -> impl Iterator<Item = usize> {
        let is_alone = self.first.as_ref().is_some_and(|it| it.is_alone);
        let open = (self.bulk.first_open..self.bulk.work.len())
            .filter(|it| self.bulk.outcomes[*it].is_none());
        let mut bytes = 0;
        let open = open.take(if is_alone { 1 } else { self.statements_max });
        open.take_while(move |place| {
            let has_room = bytes < COMMAND_BYTES_MAX;
            bytes += self.bulk.work[*place].bytes();
            has_room
        })
    }

    fn first_candidates(&self) -> usize {
        self.first.as_ref().map_or(0, |it| it.targets.ids.len())
    }

    /// The statements that the next entry is expected to hold.
    pub fn outlines(&self) -> impl Iterator<Item = Outline> {
        self.next_places().filter_map(|place| {
            let kind = match &self.bulk.work[place] {
                Work::Refused(_) => return None,
                Work::Insert(_) => StatementKind::Insert,
                Work::Change(change) if change.is_delete() => StatementKind::Delete,
                Work::Change(_) => StatementKind::Update,
            };
            Some(Outline {
                kind,
                multi: self.bulk.work[place].is_multi(),
                candidates: self.first_candidates() * usize::from(place == self.bulk.first_open),
            })
        })
    }

    /// The approximate size of the next entry, without the statements that an earlier call has counted.
    pub fn take_new_bytes(&mut self) -> usize {
        let end = self
            .next_places()
            .last()
            .map_or(0, |place| place + 1)
            .max(self.counted_to);
        let new = &self.bulk.work[std::mem::replace(&mut self.counted_to, end)..end];
        STEP_BYTES * (new.len() + self.first_candidates())
            + new.iter().map(Work::bytes).sum::<usize>()
    }

    /// The size of the documents that the next chunk of an update rewrites, judging by those that its
    /// search has kept.
    pub fn rewritten_bytes(&self) -> usize {
        let (Some(first), Some(_)) = (&self.first, &self.bulk.search) else {
            return 0;
        };
        let (kept, ids) = (&first.targets.documents, &first.targets.ids);
        match self.bulk.work[self.bulk.first_open].change().is_delete() {
            true => 0,
            false => kept.iter().map(|it| it.len()).sum::<usize>() / kept.len().max(1) * ids.len(),
        }
    }

    /// Frees the memory that only saves reads: the documents that the search has kept, and the scan's
    /// buffers and iterators, which keep flushed memtables alive.
    pub fn release_search(&mut self) {
        if let Some(first) = &mut self.first {
            first.targets.documents = Vec::new();
        }
        if let Some(rows) = self.bulk.search.as_ref().and_then(|it| it.rows.as_ref()) {
            rows.suspend();
        }
    }
}
