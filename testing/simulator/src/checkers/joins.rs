//! A member that serves local reads has applied every entry that was committed before it was added.

use std::collections::BTreeMap;

use consensus::{LogIndex, NodeId};

use crate::view::{CheckResult, Checker, WorldView};

#[derive(Default)]
pub(super) struct Joins {
    /// The highest commit index of any member.
    committed: LogIndex,
    /// Its value when each member first appeared in a log.
    committed_before: BTreeMap<NodeId, LogIndex>,
}

impl Checker for Joins {
    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult {
        let Some(node) = view.machines[machine].data_node() else {
            return Ok(());
        };
        let replica = node.replica();
        for id in replica.membership().members.keys() {
            self.committed_before.entry(*id).or_insert(self.committed);
        }
        self.committed = self.committed.max(replica.commit());
        let applied = node.reader().applied_index();
        match self.committed_before.get(&replica.id()) {
            Some(needed) if applied < needed.0 && node.status().caught_up => Err(format!(
                "member {} serves reads as of {applied}, but {needed} was committed before it joined",
                replica.id()
            )),
            _ => Ok(()),
        }
    }
}
