//! The messages with which a leader makes another process a member of its replica set.

use serde::{Deserialize, Serialize};

/// A process's description of itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct Description {
    pub process: String,
    pub replica_set: String,
    pub cluster: String,
    pub member: u64,
    pub state: State,
    /// The member record that the process will have in its new data directory.
    pub record: String,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Uninitiated, without collections.
    Empty,
    /// Uninitiated, with user data. Holds the name of one of its collections.
    HasData(String),
    /// Starting, initiating or joining.
    Busy,
    /// The process is or was a member. Once removed, it can accept an invitation from the same
    /// cluster.
    Initiated,
    /// The process was not started with `--replSet`.
    Unavailable,
}

#[derive(Serialize, Deserialize)]
pub struct Reach {
    pub peer: String,
    pub process: String,
}

#[derive(Serialize, Deserialize)]
pub struct Invite {
    pub process: String,
    pub cluster: [u8; 16],
    pub member: u64,
    pub directory: [u8; 16],
    /// Whether the process joins as a witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}
