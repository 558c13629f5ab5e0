//! The messages of a forced reconfiguration, between the surviving members of a cluster.

use bson::{Binary, RawDocumentBuf};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The sender's cluster.
    pub cluster: [u8; 16],
    pub step: Step,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Step {
    /// Asks only whether the cluster has been replaced.
    Greet,
    /// Asks for a [`Report`].
    Report,
    /// Asks for the log entries after a position.
    Entries { after: Position, bytes_max: u32 },
    /// Asks the receiver to found the new cluster with this replica set configuration.
    Found { config: RawDocumentBuf },
    /// Reserves the receiver for the cluster `successor`. Without a `seat`, it will be fenced.
    Offer {
        successor: [u8; 16],
        founder: u64,
        seat: Option<Seat>,
    },
    /// Ends the reservation for `successor`.
    Withdraw { successor: [u8; 16] },
    /// The founder has durably decided on `successor`.
    Confirm { successor: [u8; 16] },
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    pub answer: Answer,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to any step if the sender's cluster has been replaced by this one.
    Replaced([u8; 16]),
    /// The answer to any step if the receiver belongs to an unrelated cluster.
    Stranger,
    /// The step may succeed later; holds the reason.
    Busy(String),
    Done,
    Report(Report),
    /// Encoded log entries; `None` if the log does not hold the position.
    Entries(Option<Vec<Binary>>),
    /// The new cluster is founded; holds the warning for the client.
    Founded(String),
    /// The error for the client.
    Failed {
        code: i32,
        message: String,
    },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Position {
    pub index: u64,
    pub term: u64,
}

/// A survivor's identity in the new cluster.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Seat {
    pub member: u64,
    pub directory: [u8; 16],
}

/// A survivor's description of itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub member: u64,
    pub term: u64,
    pub has_live_leader: bool,
    pub start: Position,
    pub applied: Position,
    pub last: Position,
    /// The latest membership in its log, encoded as in the WAL.
    pub membership: Binary,
    /// The member record that it announces.
    pub record: String,
}
