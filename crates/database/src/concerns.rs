//! Read and write concerns.

use bson::Timestamp;
use node::TagCounts;

/// Which state an operation reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadConcern {
    /// The read concern level. `None` means linearizable on the leader, and local on a follower.
    pub level: Option<ReadLevel>,
    /// Whether a follower may serve the read.
    pub allows_follower: bool,
    /// `afterClusterTime`: the read must see all writes up to this cluster time.
    pub after_time: Option<Timestamp>,
    /// `atClusterTime`: the cluster time at which a [`ReadLevel::Snapshot`] read is served.
    pub at_time: Option<Timestamp>,
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadLevel {
    /// Reads this member's applied state.
    Local,
    /// The same as `Local`.
    Available,
    /// Reads like `Linearizable`, but does not make a transaction strictly serializable.
    Majority,
    /// At a read index that the leader has confirmed. Makes a transaction strictly serializable.
    Linearizable,
    /// Reads at one cluster time, which the reply reports.
    Snapshot,
}

/// The `w` of a write concern. Every acknowledged write is also majority-committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acknowledgement {
    /// `w: "majority"`, the default.
    Majority,
    /// This many members.
    Members(i64),
    /// A write concern mode, by name.
    Tagged(String),
    /// Members that cover the given number of distinct values of each tag.
    Tags(TagCounts),
}

/// The name of the built-in write concern mode that waits for a majority to confirm a write's
/// outcome. A mode that the cluster defines under this name takes precedence.
pub const VERIFIED: &str = "verified";

impl Acknowledgement {
    /// Whether it names the mode [`VERIFIED`].
    pub fn is_verified(&self) -> bool {
        matches!(self, Acknowledgement::Tagged(name) if name == VERIFIED)
    }
}

/// `writeConcern`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteConcern {
    /// Which members must have applied the write.
    pub w: Acknowledgement,
    /// How long to wait for them.
    pub timeout_ms: Option<u64>,
}

impl Default for WriteConcern {
    fn default() -> Self {
        WriteConcern {
            w: Acknowledgement::Majority,
            timeout_ms: None,
        }
    }
}
