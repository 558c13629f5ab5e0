//! Random replica set configurations, as `replSetReconfig` stores them in the members' records.

use std::collections::BTreeMap;

use consensus::MembershipChange;
use node::{Configured, NodeStatus, configured_record};

use crate::Random;

/// New priorities for all members, some of them hidden. Consensus may reject the change.
pub(crate) fn draw(random: &mut Random, status: &NodeStatus) -> MembershipChange {
    let mut members = BTreeMap::new();
    for (position, (id, member)) in (0..).zip(&status.membership.members) {
        let priority = [0, 1, 1, 2, 3][random.index(5)];
        let configured = Configured {
            id: i32::try_from(id.0).expect("a run has few members"),
            position,
            priority: priority.to_string(),
            election_priority: priority,
            hidden: priority == 0 && random.chance(1, 2),
            ..Configured::default()
        };
        let record = configured_record(&member.context, &configured, status.is_non_voting(*id));
        members.insert(*id, record);
    }
    MembershipChange::Update {
        members,
        learners: BTreeMap::new(),
    }
}
