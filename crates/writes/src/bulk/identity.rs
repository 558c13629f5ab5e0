//! Keeps a multi-document statement on the collection on which it began, even if the name is reused
//! for another collection.
//!
//! The statement's commands carry the collection's id. If that collection is gone before the
//! statement has changed anything, the statement is planned again; otherwise it fails. As in
//! MongoDB, each later statement of the write uses whichever collection has the name at that time.
//! A single-document statement needs no id, since apply rechecks its filter and requests a new
//! search if no candidate matches.

use std::sync::Arc;

use state_machine::{Catalog, CommandError};

use super::{Bulk, Proposed, Search};
use crate::outcome::StatementOutcome;

impl Bulk {
    /// Supplies the latest catalog, so that statements that are planned without a snapshot get a
    /// collection id. Do not call it in a transaction, which has its own catalog.
    pub fn note_latest_catalog(&mut self, catalog: impl FnOnce() -> Arc<Catalog>) {
        if self.has_multi && self.snapshot.is_none() {
            self.note_collection(&catalog());
        }
    }

    pub(crate) fn note_collection(&mut self, catalog: &Catalog) {
        if self.has_multi {
            self.collection_id = catalog.collection(&self.options.namespace).map(|it| it.id);
        }
    }

    /// The collection id that the command for the statements at these positions requires.
    pub fn expected_collection(&self, places: &[usize]) -> Option<u32> {
        if let Some(search) = &self.search {
            return search.collection_id;
        }
        let has_multi = || places.iter().any(|place| self.work[*place].is_multi());
        self.collection_id.filter(|_| has_multi())
    }

    /// Handles a command that was rejected, without any effect, because its collection id no longer
    /// matches the namespace.
    pub(crate) fn collection_gone(
        &mut self,
        in_flight: &Proposed,
        error: CommandError,
    ) -> Result<(), CommandError> {
        // The caller required this specific collection id, so the write cannot be planned again on
        // another collection.
        if self.options.terms.collection_id.is_some() {
            return Err(error);
        }
        if *in_flight == Proposed::Chunk {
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
