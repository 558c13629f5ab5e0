//! Fixtures for this crate's unit tests.

use crate::{Runtime, TokioExecutor};
use node::{Membership, NodeId, NodeStatus, RoleName, Term};

/// The status of the only node of a cluster.
pub(crate) fn status(role: RoleName, term: u64, writable: bool) -> NodeStatus {
    NodeStatus {
        cluster_id: [0; 16],
        id: NodeId(1),
        role,
        term: Term(term),
        leader: None,
        writable,
        membership: Membership {
            members: [].into(),
            voters: [NodeId(1)].into(),
            outgoing: None,
            next_node_id: 2,
        },
        feature_level: node::FEATURE_LEVEL,
        settled: true,
        caught_up: true,
        removed: false,
        disk_full: None,
        unhealthy: None,
        healthy_peers: Vec::new(),
        revision: 1,
    }
}

/// The current tokio runtime.
pub(crate) fn runtime() -> Runtime {
    Runtime::new(TokioExecutor::in_background(
        tokio::runtime::Handle::current(),
    ))
}
