//! Sends a witness its entries once per tick while commits do not depend on it.
//!
//! A witness's work is mostly per message and per sync, so fewer and larger appends make it cheap.
//! Entries go out at once if the nearby, reachable data voters form no quorum, or took more than a
//! tick for recent entries. Safety does not depend on this module.

use std::ops::RangeInclusive;

use crate::position::{LogIndex, NodeId};
use crate::replica::Replica;
use crate::roles::Role;

/// A leader's state for batching. Unchanged while the cluster has no witness.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Batching {
    /// The end of the log at the last tick.
    due: LogIndex,
    /// The entries that were due one tick earlier.
    overdue: LogIndex,
}

impl Replica {
    pub(crate) fn tick_witness_batching(&mut self) {
        if self.config.batches_witness_appends
            && self.leader_of_witnesses().is_some()
            && let Role::Leader(leader) = &mut self.role
        {
            leader.batching = Batching {
                due: self.log.last_index(),
                overdue: leader.batching.due,
            };
        }
    }

    /// The entries that wait for the next tick before they are sent to witnesses.
    pub(crate) fn withheld_from_witnesses(&self) -> Option<RangeInclusive<LogIndex>> {
        let leader = self.leader_of_witnesses()?;
        let needed = leader.batching.overdue.max(leader.term_start);
        let is_prompt = |id: NodeId| {
            let is_near = leader.progress.get(&id).is_none_or(|progress| {
                !progress.is_witness
                    && progress.round_trip == 0
                    && progress.is_reachable(&self.config)
            });
            is_near && self.durable_on(leader, id) >= needed
        };
        let withholds =
            self.config.batches_witness_appends && self.memberships.latest().has_quorum(is_prompt);
        withholds.then(|| leader.batching.due.next()..=self.log.last_index())
    }
}
