//! Keeps a statement that changes all of its matches on the collection on which it began.
//!
//! Its commands carry the collection's id. If that is gone before the statement has changed
//! anything, the statement is planned again; afterwards it fails. As in MongoDB, each later
//! statement of the write goes to the collection that has the name then. A statement on one
//! document needs no id, since apply checks its filter and asks for a new search otherwise.

use std::sync::Arc;

use state_machine::{Catalog, CommandError};

use super::{InFlight, Search, WritePlanner};
use crate::write::outcome::StatementOutcome;

impl WritePlanner {
    /// Offers the latest catalog before a step, for statements that list their `_id`s and are
    /// planned without a snapshot. Not for a transaction, whose catalog is its own.
    pub fn note_latest_catalog(&mut self, catalog: impl FnOnce() -> Arc<Catalog>) {
        if self.has_multi && self.snapshot.is_none() {
            self.note_collection(&catalog());
        }
    }

    pub(super) fn note_collection(&mut self, catalog: &Catalog) {
        if self.has_multi {
            self.collection_id = catalog.collection(&self.options.namespace).map(|it| it.id);
        }
    }

    /// The collection id that the command for the statements at these positions requires.
    pub(super) fn expected_collection(&self, places: &[usize]) -> Option<u32> {
        if let Some(search) = &self.search {
            return search.collection_id;
        }
        let has_multi = || places.iter().any(|place| self.work[*place].is_multi());
        self.collection_id.filter(|_| has_multi())
    }

    /// Handles a command that was rejected, without any effect, for its collection's id.
    pub(super) fn collection_gone(
        &mut self,
        in_flight: &InFlight,
        error: CommandError,
    ) -> Result<(), CommandError> {
        // The caller has asked for this collection and no other.
        if self.options.terms.collection_id.is_some() {
            return Err(error);
        }
        if *in_flight == InFlight::Chunk {
            let has_begun = |search: &Search| search.matched + search.deleted > 0;
            if self.search.as_ref().is_some_and(has_begun) {
                self.finish_search(StatementOutcome::Failed(error));
            } else {
                self.search = None;
            }
        }
        Ok(())
    }
}
