//! One member's status in `cstoreStatus`. The same type is serialized and deserialized, so a new
//! field is declared only once.
//!
//! Other versions ignore unknown fields, so fields may be added but must never change their
//! meaning.

use std::collections::BTreeMap;

use bson::{Document, Timestamp};
use serde::{Deserialize, Serialize};

use super::backup_report::BackupReport;

/// A member's own report, its membership record, and whether it is reachable.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberStatus {
    /// Its id in the membership.
    pub id: u64,
    /// `leader`, `follower`, `candidate`, `learner`, or `unknown` if it is unreachable.
    pub role: String,
    /// Whether it is a voter in the newest configuration.
    pub voter: bool,
    /// It votes only until the current membership change completes.
    pub leaving: bool,
    /// It is a permanent non-voting member, as opposed to a learner that waits for promotion.
    pub non_voting: bool,
    /// It is not listed to drivers.
    pub hidden: bool,
    pub tags: BTreeMap<String, String>,
    /// It has not caught up since it started or is in maintenance mode, and serves no local reads.
    pub recovering: bool,
    /// Its last measured round trip to the leader; absent on the leader, and where unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// When it was elected, in milliseconds since the Unix epoch; only on the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elected_ms: Option<i64>,
    /// Its election priority.
    pub priority: u32,
    /// The newest feature level that it supports.
    pub feature_level: u32,
    /// Its `--hold-feature-level`, if its program supports a higher level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_feature_level: Option<u32>,
    pub pid: u32,
    /// The client address it advertises.
    pub listen: String,
    /// The address that other members dial.
    pub peer_listen: String,
    /// The address of its admin port.
    pub admin_listen: String,
    /// The server version.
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
    /// The planning time of its last applied write, in milliseconds since the Unix epoch; absent if
    /// unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_ms: Option<i64>,
    /// Bytes received so far of an incoming snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_bytes: Option<u64>,
    /// The snapshots that it is sending or receiving.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<Transfer>,
    /// Bytes by part of the memory budget, with `budget` and `resident`.
    #[serde(skip_serializing_if = "Document::is_empty")]
    pub memory: Document,
    /// The last archived log index, if archiving is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived_index: Option<u64>,
    /// Why archiving fails, or which entries the archive lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_error: Option<String>,
    /// Its view of continuous backup, if that is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupReport>,
    /// The component that ran out of space, while its disk is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_full: Option<String>,
    /// The members whose checksum of the applied writes differs from its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checksum_mismatches: Vec<u64>,
    /// Its disk usage, as named numbers.
    #[serde(skip_serializing_if = "Document::is_empty")]
    pub space: Document,
    /// Whether it responded. If not, all self-reported fields are empty or zero.
    pub reachable: bool,
    /// The highest last index of any member, minus its applied index.
    pub lag_entries: Option<u64>,
    /// How much older its last applied write is than the newest that any member has applied.
    pub lag_seconds: Option<f64>,
    /// Why the status request failed.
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

    /// The fields that the requesting member fills in; a response omits them.
    pub(crate) const OF_THE_ASKER: [&str; 4] = ["reachable", "lag_entries", "lag_seconds", "error"];
}
