//! Plans a write without a ReadIndex round: its own log entry confirms the leadership.
//!
//! The snapshot includes everything that this member had committed as the leader of its term. It is
//! linearizable unless a later leader had already been elected. An entry that is appended in the same
//! term after the snapshot was taken, and is then committed, rules that out: a later leader has every
//! committed entry of earlier terms in its log when it is elected (Raft §5.4).
//!
//! So the command is proposed for the snapshot's term only. Anything else that depends on the
//! snapshot, such as a result without a command, first calls [`Unconfirmed::confirm`], unless an
//! entry of the same request is already applied.

use node::Term;
use state_machine::Snapshot;

use crate::{Database, Error, ErrorKind, read_point};

/// The term whose leadership must be confirmed before a result from the snapshot is used, if any.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed(Option<Term>);

impl Unconfirmed {
    /// Returns a snapshot to plan on. It may be stale until it is confirmed.
    pub(super) async fn snapshot(&mut self, database: &Database) -> Result<Snapshot, Error> {
        self.confirm(database).await?;
        let is_primary = database.topology.view().is_primary();
        let Some((term, commit)) = database.node.leader_position().filter(|_| is_primary) else {
            return read_point::leader_snapshot(database).await;
        };
        if database.applied_index() < commit {
            read_point::wait_applied(database, commit).await?;
        }
        self.0 = Some(term);
        Ok(database.local_snapshot())
    }

    /// The term to which the next proposal is restricted.
    pub(super) fn term(&self) -> Option<Term> {
        self.0
    }

    /// Confirms the snapshot with a ReadIndex round, if that is still needed.
    pub(super) async fn confirm(&mut self, database: &Database) -> Result<(), Error> {
        let Some(term) = self.0.take() else {
            return Ok(());
        };
        read_point::leader_snapshot(database).await?;
        if database.node.status().term == term {
            Ok(())
        } else {
            Err(ErrorKind::NotLeader.into())
        }
    }
}

#[cfg(test)]
mod tests;
