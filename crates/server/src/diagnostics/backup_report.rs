//! The state of continuous backup in `cstoreStatus` and on the dashboard.

use node::BackupStatus;
use serde::{Deserialize, Serialize};

/// The state of continuous backup as seen by one member. It holds ages in seconds instead of
/// timestamps, so that it does not depend on the reader's clock.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupReport {
    /// The location of the backup repository.
    pub location: String,
    /// False if the report comes from, or through, a release that does not verify backups.
    pub verifies: bool,
    /// The age of the last point to which a verified backup can be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restorable_age_s: Option<u64>,
    /// The age of the newest backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_age_s: Option<u64>,
    /// The index of the last log entry that was shipped to the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shipped_index: Option<u64>,
    /// The age of the last shipped entry, which also grows while the cluster is idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shipped_age_s: Option<u64>,
    /// The age of the oldest write that is not known to be shipped; 0 if there is none.
    pub lag_s: u64,
    /// Why a part of the retention period before the newest backup cannot be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older_defect: Option<String>,
    /// The error message, while a backup task is failing or a restore would fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The whole seconds elapsed since `since_ms`, which is in milliseconds since the Unix epoch.
pub(crate) fn age_s(since_ms: i64) -> u64 {
    u64::try_from(database::wall_ms().saturating_sub(since_ms) / 1_000).unwrap_or(0)
}

impl From<BackupStatus> for BackupReport {
    fn from(status: BackupStatus) -> Self {
        BackupReport {
            location: status.location,
            verifies: true,
            restorable_age_s: status.restorable_ms.map(age_s),
            backup_age_s: status.backup_ms.map(age_s),
            shipped_index: status.shipped.map(|(index, _)| index),
            shipped_age_s: status.shipped.map(|(_, time_ms)| age_s(time_ms)),
            lag_s: status.unshipped_since_ms.map_or(0, age_s),
            older_defect: status.older_defect,
            error: status.error,
        }
    }
}
