//! Checks a command's expectations (its preconditions on collections) on the leader. This is needed
//! below feature level 9, where log entries cannot carry them for apply to check.
//!
//! A check against the current catalog is valid only if no catalog change is in flight. So a
//! catalog change and a command with expectations are never proposed at the same time. Unlike the
//! check in apply, this check misses a change that an earlier leader proposed, a change whose
//! client has stopped waiting, and the rename that ends `convertToCapped`.

use state_machine::{Command, CommandError, FEATURE_LEVEL_IDENTITIES};
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::changes_catalog;
use crate::Database;

#[derive(Default)]
pub(crate) struct CatalogGate(RwLock<()>);

/// The guard of the `CatalogGate`, held until the outcome of the proposal is known.
#[derive(Default)]
pub(super) struct Passage<'a> {
    _shared: Option<RwLockReadGuard<'a, ()>>,
    _exclusive: Option<RwLockWriteGuard<'a, ()>>,
}

impl CatalogGate {
    /// Waits for conflicting proposals to finish, and checks the command's expectations. Fails with
    /// the error that apply would give at feature level 9.
    pub(super) async fn enter(
        &self,
        database: &Database,
        command: &Command,
        feature_level: u32,
    ) -> Result<Passage<'_>, CommandError> {
        if feature_level >= FEATURE_LEVEL_IDENTITIES {
            return Ok(Passage::default());
        }
        let passage = if changes_catalog(command) {
            Passage {
                _shared: None,
                _exclusive: Some(self.0.write().await),
            }
        } else if command.has_expectations() {
            Passage {
                _shared: Some(self.0.read().await),
                _exclusive: None,
            }
        } else {
            return Ok(Passage::default());
        };
        command.check_expectations(&database.catalog())?;
        Ok(passage)
    }
}
