//! Metrics of continuous backup, on members that set `--backup-to`.

use super::metric;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::backup_report::age_s;

pub(super) fn write(text: &mut String, diagnostics: &Diagnostics) {
    let Some(status) = diagnostics.node.backup_status() else {
        return;
    };
    let shipped_ms = status.shipped.map(|(_, time_ms)| time_ms);
    for (name, help, value) in [
        (
            "cstore_backup_restorable_timestamp_seconds",
            "Unix time up to which a verified backup and its WAL restore every write; 0 if the member knows of no such backup.",
            u64::try_from(status.restorable_ms.unwrap_or(0) / 1_000).unwrap_or(0),
        ),
        (
            "cstore_backup_age_seconds",
            "Age of the newest backup; the member's uptime if it knows of none.",
            age_s(status.backup_ms.unwrap_or(status.started_ms)),
        ),
        (
            "cstore_backup_interval_seconds",
            "Configured time between backups.",
            status.interval.as_secs(),
        ),
        (
            "cstore_backup_wal_age_seconds",
            "Age of the last shipped entry, which grows while the cluster is idle; the member's uptime if it knows of none.",
            age_s(shipped_ms.unwrap_or(status.started_ms)),
        ),
        (
            "cstore_backup_wal_lag_seconds",
            "Age of the oldest write that is not known to be shipped; 0 if there is none.",
            status.unshipped_since_ms.map_or(0, age_s),
        ),
        (
            "cstore_backup_failing",
            "1 while a backup task fails on this member, the newest backup or its WAL cannot be restored, or the history has forked.",
            u64::from(status.error.is_some()),
        ),
        (
            "cstore_backup_older_defect",
            "1 while a backup or WAL before the newest backup is known to be missing or bad.",
            u64::from(status.older_defect.is_some()),
        ),
    ] {
        metric(text, name, help, "gauge", value);
    }
}
