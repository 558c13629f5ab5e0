//! The errors of recently failed index builds. A failed build leaves nothing in the catalog, and
//! the step that hits the error need not come from the client that waits for it. Local to this
//! member: no entry reads it.

use std::collections::VecDeque;

use crate::catalog::Catalog;
use crate::error::CommandError;

/// A client asks right after its next step. If its failure was evicted by then, it reports the
/// build as aborted.
const FAILURES_MAX: usize = 64;

/// The ids of each failed build's indexes and its error, oldest first.
#[derive(Default)]
pub(crate) struct FailedBuilds(VecDeque<(Vec<u32>, CommandError)>);

impl FailedBuilds {
    /// Records a build step that failed and changed the catalog from `before` to `after`.
    pub(crate) fn record(&mut self, before: &Catalog, after: &Catalog, error: &CommandError) {
        let ids = before.building_indexes().map(|(id, _)| id);
        let dropped = ids.filter(|id| after.building_indexes().all(|(other, _)| other != *id));
        if self.0.len() == FAILURES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((dropped.collect(), error.clone()));
    }

    pub(crate) fn error_of(&self, index_id: u32) -> Option<CommandError> {
        let failure = self.0.iter().find(|(ids, _)| ids.contains(&index_id));
        failure.map(|(_, error)| error.clone())
    }
}
