//! Runs a linearizable read on the leader while its ReadIndex round is still in flight.
//!
//! Within the read's scope, the snapshot includes everything that this member had committed as the
//! leader of its term, so the round can only show whether it still led; see
//! [`node::Node::leader_position`]. Nothing that was read, an error included, may reach the client
//! before [`Confirmation::holds`] returns true. If it returns false, the caller discards the result
//! and reads through [`crate::read_point`].

use node::{ReadError, Term};
use state_machine::Snapshot;
use tokio::sync::oneshot;

use crate::cluster_time::is_reached;
use crate::read_point::{ReadScope, current_snapshot};
use crate::{Database, OperationContext, ReadLevel};

/// A ReadIndex round in flight.
#[must_use = "the snapshot may be stale"]
pub struct Confirmation {
    term: Term,
    round: oneshot::Receiver<Result<u64, ReadError>>,
}

/// Starts the round and takes a snapshot. `None` if the read needs no round, or would have to wait
/// for something else.
pub fn begin(
    context: &OperationContext<'_>,
    scope: ReadScope<'_>,
) -> Option<(Snapshot, Confirmation)> {
    let (database, concern) = (context.database, context.read_concern);
    let node = &database.node;
    let needs_round = matches!(
        concern.level,
        None | Some(ReadLevel::Majority | ReadLevel::Linearizable)
    );
    if !needs_round
        || context.transaction.is_some()
        || node.read_index_alone().is_some()
        || !database.topology.view().is_primary()
    {
        return None;
    }
    let (term, commit) = node.leader_position()?;
    let applied = node.reader().applied_index();
    let is_ahead = |time| !is_reached(database, time, applied);
    if concern.after_time.is_some_and(is_ahead) {
        return None;
    }
    let snapshot = current_snapshot(database, scope, commit)?;
    let (sender, round) = oneshot::channel();
    node.confirm_leader(Box::new(move |result| {
        // The read may have been abandoned.
        sender.send(result).ok();
    }));
    Some((snapshot, Confirmation { term, round }))
}

impl Confirmation {
    /// Waits for the round, and returns whether the snapshot is linearizable.
    pub async fn holds(self, database: &Database) -> bool {
        matches!(self.round.await, Ok(Ok(_))) && database.node.status().term == self.term
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use super::*;
    use crate::Uninterrupted;
    use crate::tests_cluster::{Members, depose, insert, with_cluster};

    fn begin_on(members: &Members, member: usize) -> Option<(Snapshot, Confirmation)> {
        begin(
            &OperationContext::new(&members.all[member].database, &Uninterrupted),
            ReadScope::Everything,
        )
    }

    #[test]
    fn the_leader_has_its_snapshot_before_a_follower_replies() {
        with_cluster(|members| {
            let database = members.all[0].database.clone();
            members.heartbeats = 0;
            let (snapshot, confirmation) = begin_on(members, 0).expect("it leads");
            assert_eq!(
                (snapshot.as_of(), members.heartbeats),
                (database.node.indices().commit, 0)
            );
            assert_eq!(
                members.drive(pin!(confirmation.holds(&database))),
                Poll::Ready(true)
            );
            assert!(members.heartbeats > 0);
            assert!(begin_on(members, 1).is_none());
        });
    }

    #[test]
    fn the_snapshot_of_a_deposed_leader_is_not_confirmed() {
        with_cluster(|members| {
            let successor = depose(members);
            assert_eq!(members.write(successor, insert(2)), 1);
            let database = members.all[0].database.clone();
            let (_, confirmation) = begin_on(members, 0).expect("it believes that it leads");
            let mut holds = pin!(confirmation.holds(&database));
            assert!(members.drive(holds.as_mut()).is_pending());
            members.isolated = None;
            members.tick_until(|it| (!it.all[0].node.status().writable).then_some(()));
            assert_eq!(members.drive(holds), Poll::Ready(false));
        });
    }

    #[test]
    fn a_read_index_from_a_later_term_does_not_confirm_the_snapshot() {
        with_cluster(|members| {
            let database = members.all[0].database.clone();
            let term = database.node.status().term;
            depose(members);
            members.isolated = None;
            members.tick_until(|it| {
                let status = it.all[0].node.status();
                (status.term > term && status.leader.is_some()).then_some(())
            });
            // The core took the request only after it had stepped down.
            let (sender, round) = oneshot::channel();
            assert!(sender.send(Ok(0)).is_ok());
            let holds = pin!(Confirmation { term, round }.holds(&database));
            assert_eq!(members.drive(holds), Poll::Ready(false));
        });
    }
}
