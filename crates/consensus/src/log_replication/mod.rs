//! Log replication and snapshot installation (Raft §5.3, §5.4.2, §7).

pub(crate) mod follower;
mod leader;
pub(crate) mod progress;
mod snapshot;
