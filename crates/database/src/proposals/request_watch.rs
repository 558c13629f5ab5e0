//! A request's [`Watch`], which collects the writes proposed since its snapshot. A claim (a write
//! of the first match in a sort order) must consider these writes as well as the snapshot, and so
//! must the later statements of an ordered write.

use std::fmt;
use std::sync::Arc;

use node::Term;
use parking_lot::Mutex;
use state_machine::{Namespace, Watch, WriteCommand};

use crate::Database;

/// A command this short stops watching if one entry holds all of it, because a new search is cheap.
const SHORT_STATEMENTS_MAX: usize = 16;

/// The watch and the term in which it began. A watch sees only this member's proposals, so it is
/// complete only within that term.
#[derive(Default)]
pub(crate) struct RequestWatch(Mutex<Option<(Term, Arc<Watch>)>>);

impl RequestWatch {
    /// Starts a new watch on `namespace`. Call before taking each snapshot.
    pub(crate) fn restart(&self, database: &Database, namespace: &Namespace) {
        let position = database.node.leader_position();
        let position = position.filter(|_| super::replicates_results(database));
        *self.0.lock() = position.map(|(term, _)| {
            let catalog = database.catalog();
            let watch = database.pending_writes.watch(namespace, &catalog);
            (term, Arc::new(watch))
        });
    }

    pub(crate) fn get(&self) -> Option<(Term, Arc<Watch>)> {
        self.0.lock().clone()
    }

    /// Keeps the watch only for as long as `command` needs it, because it holds the documents of
    /// its entries in memory, and every proposal must add to it.
    pub(crate) fn limit_to(&self, command: &WriteCommand) {
        let is_short = command.statements.len() <= SHORT_STATEMENTS_MAX;
        if !command.needs_watch() {
            self.clear();
        } else if is_short
            && command.terms.claims.is_none()
            && let Some((_, watch)) = &*self.0.lock()
        {
            watch.end_with_entry_of(command.statements.len());
        }
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}

impl fmt::Debug for RequestWatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RequestWatch")
    }
}
