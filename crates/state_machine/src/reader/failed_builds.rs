//! The errors of recently failed index builds. They are kept here because a failed build leaves
//! nothing in the catalog, and the failing step may not have been proposed by the client that waits
//! for the build. The list is local to this member, and apply never reads it.

use std::collections::VecDeque;

use crate::catalog::Catalog;
use crate::error::CommandError;

/// The number of failures kept. A waiting client looks up its error right after its next build
/// step; if the error was evicted by then, the build is reported as aborted.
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
