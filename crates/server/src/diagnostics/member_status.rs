//! One member as `cstoreStatus` shows it: written and read as this type, so that a number which is
//! added stands here once.
//!
//! Members of other versions read what they know. Fields are added, never given another meaning.

use std::collections::BTreeMap;

use bson::{Document, Timestamp};
use serde::{Deserialize, Serialize};

/// What a member says of itself, what the membership says of it, and whether it answers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberStatus {
    /// Its id in the membership.
    pub id: u64,
    /// `leader`, `follower`, `candidate`, `learner`, or `unknown` where it does not answer.
    pub role: String,
    /// Whether its vote counts from now on.
    pub voter: bool,
    /// It votes until the change of the members that is under way is finished, and is no member
    /// afterwards.
    pub leaving: bool,
    /// It is a permanent non-voting member, as opposed to a learner that waits for promotion.
    pub non_voting: bool,
    /// It is not listed to drivers.
    pub hidden: bool,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// It has not caught up since it started, and serves no local reads.
    pub recovering: bool,
    /// Its last measured round trip to the leader; absent on the leader, and where unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// Its election priority.
    pub priority: u32,
    /// The newest formats it reads.
    pub feature_level: u32,
    /// Its `--hold-feature-level`, if its program supports a higher level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_feature_level: Option<u32>,
    /// Its process.
    pub pid: u32,
    /// The client address it advertises.
    pub listen: String,
    /// The address that other members dial.
    pub peer_listen: String,
    /// The address of health and metrics.
    pub admin_listen: String,
    /// The version of its program.
    pub version: String,
    /// Seconds since its process started.
    pub uptime_s: u64,
    /// The last entry in its log.
    pub last_index: u64,
    /// The last entry that it knows to be committed.
    pub commit_index: u64,
    /// The last entry that it has applied.
    pub applied_index: u64,
    /// The cluster time of that entry, as seconds and increment. Released versions omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_time: Option<(u32, u32)>,
    /// The last entry that it has on disk.
    pub durable_index: u64,
    /// When the last write was planned that it has applied, milliseconds since 1970; absent where it
    /// does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_ms: Option<i64>,
    /// Bytes of a snapshot that have come, while one is on its way to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_bytes: Option<u64>,
    /// The snapshots that it is sending or receiving.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<Transfer>,
    /// Bytes by part of the memory budget, with `budget` and `resident`.
    #[serde(skip_serializing_if = "Document::is_empty")]
    pub memory: Document,
    /// Up to where it has archived the log, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived_index: Option<u64>,
    /// Why its archive falls behind, or what that lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_error: Option<String>,
    /// What found no free space, while its disk is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_full: Option<String>,
    /// The members whose checksum of the applied writes differs from its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checksum_mismatches: Vec<u64>,
    /// Where its bytes are, as named numbers.
    #[serde(skip_serializing_if = "Document::is_empty")]
    pub space: Document,
    /// Whether it has answered. If not, all that only it could tell is empty or zero.
    pub reachable: bool,
    /// Entries between the newest that any member has and what it has applied.
    pub lag_entries: Option<u64>,
    /// How much older its last applied write is than the newest that any member has applied.
    pub lag_seconds: Option<f64>,
    /// Why it has not answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A snapshot transfer; see [`node::TransferStatus`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transfer {
    pub outgoing: bool,
    pub member: u64,
    pub bytes: u64,
    pub percent: Option<u64>,
    pub seconds_left: Option<u64>,
}

impl From<node::TransferStatus> for Transfer {
    fn from(status: node::TransferStatus) -> Self {
        Transfer {
            outgoing: status.is_outgoing,
            member: status.peer.0,
            bytes: status.bytes,
            percent: status.percent,
            seconds_left: status.seconds_left,
        }
    }
}

impl MemberStatus {
    /// The cluster time of the last entry that it has applied.
    pub(crate) fn optime(&self) -> Timestamp {
        match self.applied_time {
            Some((time, increment)) => Timestamp { time, increment },
            None => state_machine::timestamp_of(self.applied_index),
        }
    }

    /// The fields that a member cannot say of itself: who asks adds them.
    pub(crate) const OF_THE_ASKER: [&str; 4] = ["reachable", "lag_entries", "lag_seconds", "error"];
}
