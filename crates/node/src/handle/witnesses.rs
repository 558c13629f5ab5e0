//! What a member knows of the cluster's witnesses.

use std::collections::BTreeMap;

use consensus::{NodeId, RoleName};
use peer_transport::PeerState;

use crate::handle::Node;
use crate::monitoring::status::NodeStatus;
use crate::monitoring::witness_report::WitnessStatus;

impl Node {
    /// Whether this member is a witness. It then has no data, and [`Node::reader`] is empty.
    pub fn is_witness(&self) -> bool {
        self.parts().context.witness
    }

    /// The last report of each witness, including this member's own. A witness reports once a
    /// second, and is missing if this process has not heard from it.
    pub fn witnesses(&self) -> BTreeMap<NodeId, WitnessStatus> {
        let (status, gauges) = (self.status(), &self.parts().gauges);
        let mut reports = gauges.witness_reports.lock().clone();
        reports.retain(|id, _| status.is_witness(*id));
        let own = gauges.own_witness_report.lock().clone();
        reports.extend(own.map(|own| (status.id, own)));
        for report in reports.values_mut() {
            report.held_for = self.awaited_voters(&status, report.floor_index);
        }
        reports
    }

    fn awaited_voters(&self, status: &NodeStatus, floor_index: u64) -> Vec<NodeId> {
        let (health, lags) = (self.peer_health(), self.peer_lag());
        let commit = self.indices().commit;
        let is_absent = |id| (health.get(&id)).is_some_and(|it| it.state != PeerState::Connected);
        // The report is up to a second old, so a member that makes progress has passed its floor.
        let is_stuck = |id| {
            let at_floor = |lag| lag > 0 && commit.saturating_sub(lag) <= floor_index;
            status.role == RoleName::Leader
                && lags.iter().any(|(peer, lag)| *peer == id && at_floor(*lag))
        };
        let voters = status.membership.data_voters().into_iter();
        voters
            .filter(|id| is_absent(*id) || is_stuck(*id))
            .collect()
    }
}
