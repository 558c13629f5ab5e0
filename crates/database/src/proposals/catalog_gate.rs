//! Checks a command's expectations (its preconditions on collections) on the leader. This is needed
//! below feature level 9, where log entries cannot carry them for apply to check.
//!
//! A check against the current catalog is valid only if no catalog change is in flight. So a
//! catalog change and a command with expectations are never proposed at the same time. Unlike the
//! check in apply, this check misses a change that an earlier leader proposed, a change whose
//! client has stopped waiting, and the rename that ends `convertToCapped`.
//!
//! At every level, the size of large index definitions is checked in the same way.

use state_machine::{Command, CommandError, FEATURE_LEVEL_IDENTITIES};
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::changes_catalog;
use crate::{Database, definition_size};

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
    /// the error that apply would give at feature level 9, or if an index definition is too large.
    pub(super) async fn enter(
        &self,
        database: &Database,
        command: &Command,
        feature_level: u32,
    ) -> Result<Passage<'_>, CommandError> {
        let checks_expectations = feature_level < FEATURE_LEVEL_IDENTITIES;
        let (is_exclusive, is_shared) = if checks_expectations {
            (changes_catalog(command), command.has_expectations())
        } else {
            (
                definition_size::is_limited(command),
                changes_catalog(command),
            )
        };
        let passage = if is_exclusive {
            Passage {
                _shared: None,
                _exclusive: Some(self.0.write().await),
            }
        } else if is_shared {
            Passage {
                _shared: Some(self.0.read().await),
                _exclusive: None,
            }
        } else {
            return Ok(Passage::default());
        };
        let catalog = database.catalog();
        if checks_expectations {
            command.check_expectations(&catalog)?;
        }
        definition_size::check(command, &catalog)?;
        Ok(passage)
    }
}
