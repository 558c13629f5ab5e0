//! The state of continuous backup in `cstoreStatus` and on the dashboard.

use node::BackupStatus;
use serde::{Deserialize, Serialize};

/// One member's view. Ages are in seconds, so that they do not depend on the reader's clock.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupReport {
    /// The repository.
    pub location: String,
    /// The age of the newest backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_age_s: Option<u64>,
    /// The last shipped entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shipped_index: Option<u64>,
    /// Its age, which also grows while the cluster is idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shipped_age_s: Option<u64>,
    /// The age of the oldest write that is not known to be shipped; 0 if there is none.
    pub lag_s: u64,
    /// The current failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Whole seconds since a time in milliseconds since the epoch.
pub(crate) fn age_s(since_ms: i64) -> u64 {
    u64::try_from(database::wall_ms().saturating_sub(since_ms) / 1_000).unwrap_or(0)
}

impl From<BackupStatus> for BackupReport {
    fn from(status: BackupStatus) -> Self {
        BackupReport {
            location: status.location,
            backup_age_s: status.backup_ms.map(age_s),
            shipped_index: status.shipped.map(|(index, _)| index),
            shipped_age_s: status.shipped.map(|(_, time_ms)| age_s(time_ms)),
            lag_s: status.unshipped_since_ms.map_or(0, age_s),
            error: status.error,
        }
    }
}
