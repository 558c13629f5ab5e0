//! Random replica set configurations, as `replSetReconfig` stores them in the members' records.

use std::collections::BTreeMap;

use consensus::{MembershipChange, NodeId};
use node::{Configured, NodeStatus, configured_record};

use crate::Random;

/// New priorities for all members, some of them hidden. Consensus may reject the change.
///
/// A wiped member can rejoin only through a leader, so unless `is_intact` holds for every voter, those for which it holds stay
/// electable.
pub(crate) fn draw(
    random: &mut Random,
    status: &NodeStatus,
    is_intact: impl Fn(NodeId) -> bool,
) -> MembershipChange {
    let lacks_voter = !status.membership.voters.iter().all(|id| is_intact(*id));
    let mut members = BTreeMap::new();
    for (position, (id, member)) in (0..).zip(&status.membership.members) {
        let priority =
            [0, 1, 1, 2, 3][random.index(5)].max(u32::from(lacks_voter && is_intact(*id)));
        let priority = if member.witness { 0 } else { priority };
        let configured = Configured {
            id: i32::try_from(id.0).expect("a run has few members"),
            position,
            priority: priority.to_string(),
            election_priority: priority,
            hidden: priority == 0 && !member.witness && random.chance(1, 2),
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
