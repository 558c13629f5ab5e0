//! A member that was killed or lost its power does not show less than before: clients would miss what they have read there.

use std::collections::BTreeMap;

use consensus::NodeId;

use crate::view::{CheckResult, Checker, WorldView};

/// How far each member had applied the log, by its machine and id.
#[derive(Default)]
pub(super) struct ShownStates {
    applied: BTreeMap<(usize, NodeId), u64>,
}

impl Checker for ShownStates {
    fn started(&mut self, _: &WorldView<'_>, machine: usize, wiped: bool) -> CheckResult {
        if wiped {
            self.applied.retain(|(at, _), _| *at != machine);
        }
        Ok(())
    }

    fn stepped(&mut self, view: &WorldView<'_>, machine: usize) -> CheckResult {
        let Some(node) = view.machines[machine].data_node() else {
            return Ok(());
        };
        let status = node.status();
        let applied = node.indices().applied;
        let before = self.applied.entry((machine, status.id)).or_default();
        if status.caught_up && applied < *before {
            return Err(format!(
                "member {} shows its state as of {applied}, and had applied {before} before it was started again",
                status.id
            ));
        }
        *before = applied.max(*before);
        Ok(())
    }
}
