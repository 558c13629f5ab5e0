//! A proposal that is registered in the leader's pending writes until its outcome is known, whether
//! or not its client still waits.

use std::sync::Arc;

use node::{Node, ProposalKind, ProposeOutcome};
use tokio::sync::oneshot;
use writes::InFlight;

use crate::Database;

/// A proposal's outcome, and its registration in the pending writes. The registration is sent to
/// the waiting task and dropped there, so that the apply thread does not pay for removing it.
type Settled = (ProposeOutcome, InFlight);

/// An encoded command that is not queued yet.
pub(crate) struct Proposal {
    payload: Arc<[u8]>,
    kind: ProposalKind,
    sender: oneshot::Sender<Settled>,
}

/// The receiver of a [`Proposal`]'s outcome. Must not be dropped before the proposal is queued.
pub(crate) struct Proposed(oneshot::Receiver<Settled>);

impl Proposal {
    pub(crate) fn new(payload: Arc<[u8]>, kind: ProposalKind) -> (Proposal, Proposed) {
        let (sender, receiver) = oneshot::channel();
        let proposal = Proposal {
            payload,
            kind,
            sender,
        };
        (proposal, Proposed(receiver))
    }

    /// Queues the proposal in the node without processing it. Safe to call while the pending writes
    /// are locked.
    pub(crate) fn enqueue(self, node: &Node, mut in_flight: InFlight) {
        let done = move |outcome: ProposeOutcome| {
            in_flight.settle(match &outcome {
                ProposeOutcome::Applied { reply, .. } => Some(reply),
                _ => None,
            });
            // The client may have stopped waiting.
            drop(self.sender.send((outcome, in_flight)));
        };
        node.enqueue(self.payload, self.kind, Box::new(done));
    }
}

impl Proposed {
    /// Lets the node's core process the proposal. Call as soon as the proposal is queued, without
    /// holding any lock.
    pub(crate) fn start(self, database: &Database) -> Outcome {
        database.node.process_enqueued();
        Outcome(self.0)
    }
}

/// Completes when the proposal is applied or rejected.
pub(crate) struct Outcome(oneshot::Receiver<Settled>);

impl Outcome {
    pub(crate) async fn wait(self) -> ProposeOutcome {
        let settled = self.0.await;
        settled.map_or(ProposeOutcome::Unknown, |(outcome, _)| outcome)
    }
}
