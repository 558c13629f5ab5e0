//! Turns the reply to an entry into the outcomes of its statements. A statement that the entry has not
//! finished stays open.

use bson::RawDocumentBuf;
use state_machine::{CommandError, Reply, StatementResult};

use super::{Bulk, Proposed};
use crate::invariants;
use crate::outcome::StatementOutcome;
use crate::statement::Work;

/// Maximum retries of an upsert that lost a race on a unique index.
const UPSERT_RACES_MAX: u32 = 16;

/// How far an entry of whole statements has come.
#[derive(Debug, Clone, Copy)]
pub struct Reached {
    /// The number of its statements.
    pub proposed: usize,
    /// How many of them have a result.
    pub answered: usize,
    /// How many of those stay open.
    pub open: usize,
}

impl Bulk {
    /// Supplies the reply to the proposed command. A reply without results means that nothing was
    /// done, and the command is planned again. An error means that the whole command was rejected,
    /// and ends the write.
    pub fn applied(&mut self, reply: Reply) -> Result<Option<Reached>, CommandError> {
        let in_flight = std::mem::replace(&mut self.in_flight, Proposed::Nothing);
        let collection_id = self.collection_id.take();
        let reply = match reply {
            Reply::Write(reply) => reply,
            Reply::Failed(error @ CommandError::CollectionGone { .. }) => {
                return self.collection_gone(&in_flight, error).map(|()| None);
            }
            Reply::Failed(error) => return Err(error),
            other => panic!("unexpected reply to a write: {other:?}"),
        };
        match in_flight {
            Proposed::Nothing => panic!("no command was proposed"),
            Proposed::Statements(proposed) => {
                let count = reply.results.len();
                invariants::reply_fits_entry(count, &proposed);
                self.stale_attempts = self.stale_attempts.saturating_add(1);
                let mut open = 0;
                for (index, (_, result)) in proposed.iter().zip(reply.results) {
                    open += usize::from(!self.absorb(*index, result));
                    if let Some(search) = self.suspended.get_mut(index) {
                        search.collection_id = collection_id;
                    }
                }
                Ok(Some(Reached {
                    proposed: proposed.len(),
                    answered: count,
                    open,
                }))
            }
            Proposed::Chunk => {
                match reply.results.into_iter().next() {
                    Some((_, result)) => self.absorb_chunk(result),
                    // Nothing was done, so search again on a newer snapshot.
                    None => self.search = None,
                }
                Ok(None)
            }
        }
    }

    /// Records the result of a statement; false if it has to be planned again.
    fn absorb(&mut self, index: usize, result: StatementResult) -> bool {
        let outcome = match result {
            StatementResult::Inserted => StatementOutcome::Inserted,
            // The candidates no longer match. Search again before inserting,
            // since other documents may match.
            StatementResult::Updated {
                matched: 0,
                upserted: None,
                ..
            } if self.is_upsert_of_many(index) => return false,
            StatementResult::Updated {
                matched,
                modified,
                upserted,
                image,
            } => {
                let outcome = StatementOutcome::Updated {
                    matched,
                    modified,
                    upserted,
                };
                self.keep_image(image)
                    .map_or(outcome, StatementOutcome::Failed)
            }
            StatementResult::Deleted { n, image } => {
                let outcome = StatementOutcome::Deleted { count: n };
                self.keep_image(image)
                    .map_or(outcome, StatementOutcome::Failed)
            }
            StatementResult::Failed(error) if self.is_lost_race(index, &error) => return false,
            StatementResult::Failed(error) => StatementOutcome::Failed(error),
            StatementResult::Stale => {
                self.note_stale(index);
                return false;
            }
            StatementResult::Suspended { .. } => {
                let search = self.suspended.entry(index).or_default();
                search.is_complete = true;
                search.add(result);
                return false;
            }
        };
        self.finish(index, outcome);
        true
    }

    /// Handles a stale statement. A direct statement is stale only if its collection has a collation or
    /// is a time series. All later statements are then searched too, so that each does not waste an
    /// entry on the same discovery.
    pub(crate) fn note_stale(&mut self, index: usize) {
        let Work::Change(change) = &self.work[index] else {
            return;
        };
        if !change.is_direct() {
            return;
        }
        for (place, work) in self.work.iter_mut().enumerate().skip(index) {
            if let Work::Change(change) = work
                && !self.suspended.contains_key(&place)
            {
                change.make_searched();
            }
        }
    }

    pub(crate) fn is_upsert_of_many(&self, index: usize) -> bool {
        matches!(&self.work[index], Work::Change(change) if change.multi && change.upsert && !change.is_direct())
    }

    /// Whether an upsert failed only because a concurrent upsert inserted first. If so, counts the
    /// attempt toward `UPSERT_RACES_MAX`.
    pub(crate) fn is_lost_race(&mut self, index: usize, error: &CommandError) -> bool {
        let CommandError::DuplicateKey { key_value, .. } = error else {
            return false;
        };
        let Work::Change(change) = &mut self.work[index] else {
            return false;
        };
        let is_lost = change.races < UPSERT_RACES_MAX
            && change.lost_upsert_race(key_value, &self.options.terms);
        change.races += u32::from(is_lost);
        is_lost
    }

    /// Projects and stores the document of a `findAndModify`. Returns the error if the projection
    /// fails.
    fn keep_image(&mut self, image: Option<RawDocumentBuf>) -> Option<CommandError> {
        let (Some(image), Some(projection)) = (&image, &self.projection) else {
            self.value = image;
            return None;
        };
        match projection.apply_to_match(image, self.matched_by.as_ref()) {
            Ok(projected) => {
                self.value = Some(projected);
                None
            }
            Err(error) => Some(error.into()),
        }
    }
}
