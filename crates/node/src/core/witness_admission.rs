//! The checks of a join request that concern witnesses.

use consensus::NodeId;
use peer_transport::JoinReply;
use state_machine::{FEATURE_LEVEL_FIRST, FEATURE_LEVEL_WITNESS};

use super::Core;
use crate::membership::member_context::{MemberContext, is_non_voting};

impl Core {
    /// Checks the role of a new directory, which replaces the member `predecessor`, if any.
    pub(super) fn check_role(
        &self,
        joining: &MemberContext,
        predecessor: Option<NodeId>,
    ) -> Result<(), JoinReply> {
        if let Some(old) = predecessor {
            return self.check_same_role(old, joining);
        }
        if joining.witness {
            self.check_witness_level()?;
            self.check_witness_minority()?;
        }
        Ok(())
    }

    /// A mistyped flag must neither cost the cluster a copy of its data, nor fill a witness's disk.
    pub(super) fn check_same_role(
        &self,
        id: NodeId,
        joining: &MemberContext,
    ) -> Result<(), JoinReply> {
        let (role, flag) = match (self.replica.membership().is_witness(id), joining.witness) {
            (true, false) => ("a witness", "with"),
            (false, true) => ("a data member", "without"),
            _ => return Ok(()),
        };
        let id = id.0;
        let reason = format!(
            "this node would take the place of member {id}, which is {role}; start it {flag} \
             --witness, or run `cstore member remove {id}` first to change its role"
        );
        Err(JoinReply::Refused { reason })
    }

    fn check_witness_level(&self) -> Result<(), JoinReply> {
        let (level, oldest) = self.feature_level();
        if level >= FEATURE_LEVEL_WITNESS {
            return Ok(());
        }
        let reason = format!(
            "a witness requires feature level {FEATURE_LEVEL_WITNESS}, and member {} is at level \
             {level}; upgrade it, or restart it without --hold-feature-level",
            oldest.unwrap_or(self.replica.id()).0
        );
        // The first member of a new cluster announces its level shortly after it starts.
        if level == FEATURE_LEVEL_FIRST {
            return Err(JoinReply::NotNow { reason });
        }
        Err(JoinReply::Refused { reason })
    }

    /// Consensus would admit any learner, and refuse only its promotion, which no caller sees.
    fn check_witness_minority(&self) -> Result<(), JoinReply> {
        let membership = self.replica.membership();
        let ids = membership.members.keys();
        let (witnesses, data_members): (Vec<NodeId>, Vec<NodeId>) = ids
            .filter(|id| !is_non_voting(membership, **id))
            .partition(|id| membership.is_witness(**id));
        if witnesses.len() < data_members.len() {
            return Ok(());
        }
        let reason = format!(
            "witnesses alone would form a majority ({} of {} voters); add a data member first",
            witnesses.len() + 1,
            witnesses.len() + 1 + data_members.len()
        );
        // Retryable: the members of a new cluster start in any order.
        Err(JoinReply::NotNow { reason })
    }
}
