//! The speed, space and integrity of the members' storage.

use server::checkup::Disk;

use crate::cli::doctor::findings::Findings;
use crate::cli::doctor::findings::Severity::{Critical, Warning};
use crate::cli::doctor::survey::Survey;
use crate::cli::status::{bytes_text, period};

/// A third of the default election timeout.
const SYNC_MS_MAX: u64 = 50;
/// Fewer syncs are averaged as if there were this many, so that one outlier is no finding.
const SYNCS_MIN: u64 = 10;
/// Twice a member's reserve. Below it, the member gives up old versions and WAL.
const FREE_BYTES_MIN: u64 = 256 << 20;
const HELD_BYTES_MIN: i64 = 16 << 20;
/// A younger cursor is unlikely to be what holds the space: a backup holds it too.
const CURSOR_AGE_S_MIN: u64 = 30;

pub(super) fn syncs(survey: &Survey, findings: &mut Findings) {
    for (member, facts) in findings.examined(survey) {
        let total_ms = facts.sync_micros / 1_000;
        if total_ms / facts.syncs.max(SYNCS_MIN) > SYNC_MS_MAX {
            let mean_ms = total_ms / facts.syncs.max(1);
            let message = format!("recent WAL syncs took {mean_ms} ms on average");
            let remedy = "use a faster disk, or give the WAL its own with --log-dir";
            findings.add(Warning, "slow_syncs", Some(member), &message, remedy);
        }
    }
}

pub(super) fn disk(survey: &Survey, findings: &mut Findings) {
    let remedy = "grow the volume, or delete data; `cstore status` shows what uses the space";
    for member in findings.reachable(survey) {
        // The check of witnesses has the remedy for a full one.
        if let Some(cause) = member.disk_full.as_ref().filter(|_| !member.witness) {
            let message = format!("the disk is full ({cause})");
            findings.add(Critical, "disk_full", Some(member), &message, remedy);
        }
    }
    for (member, facts) in findings.examined(survey) {
        if facts.data_disk.is_none() {
            findings.cannot_check(Some(member), "its file system reports no size");
        }
        for (name, disk) in [("data", facts.data_disk), ("WAL", facts.wal_disk)] {
            if let Some(state) = disk.and_then(filling)
                && member.disk_full.is_none()
            {
                let message = format!("the {name} disk {state}");
                findings.add(Warning, "disk_filling", Some(member), &message, remedy);
            }
        }
    }
}

/// Describes a disk that nears its reserve, or meets the condition of the alert `CstoreDiskNearlyFull`.
fn filling(disk: Disk) -> Option<String> {
    let percent = (100 * u128::from(disk.free_bytes)).checked_div(disk.bytes.into())?;
    let state = format!(
        "has {} free ({percent}%)",
        bytes_text(disk.free_bytes.cast_signed())
    );
    let growth = disk.growth_bytes_per_hour.filter(|growth| *growth > 0);
    match growth.map(|growth| disk.free_bytes as f64 / growth as f64) {
        Some(hours) if hours < 24.0 && percent < 40 => {
            let left = period((hours * 3_600.0) as u64);
            Some(format!("{state}, and will be full in about {left}"))
        }
        _ if percent < 50 && disk.free_bytes < FREE_BYTES_MIN => Some(state),
        _ => (percent < 10).then_some(state),
    }
}

pub(super) fn cursors(survey: &Survey, findings: &mut Findings) {
    for (member, facts) in findings.examined(survey) {
        let held = member.space.engine_snapshot_bytes;
        if let Some(cursor) = &facts.oldest_cursor
            && cursor.age_s >= CURSOR_AGE_S_MIN
            && held >= HELD_BYTES_MIN.max(member.space.engine_live_bytes / 10)
        {
            let message = format!(
                "open snapshots hold {} of old versions; the oldest cursor, on {:?}, is {} old",
                bytes_text(held),
                cursor.namespace,
                period(cursor.age_s)
            );
            // Applications choose these names, and an administrator will paste the command.
            let (database, collection) = cursor.namespace.split_once('.').unwrap_or_default();
            let [database, collection] = [database, collection].map(serde_json::Value::from);
            let remedy = format!(
                "close it in the application, or run on {}: db.getSiblingDB({database})\
                 .runCommand({{killCursors: {collection}, cursors: [NumberLong(\"{}\")]}})",
                member.listen, cursor.id
            );
            findings.add(
                Warning,
                "cursor_holds_space",
                Some(member),
                &message,
                &remedy,
            );
        }
    }
}

pub(super) fn integrity(survey: &Survey, findings: &mut Findings) {
    for member in findings.reachable(survey) {
        if member.checksum_disputed || !member.checksum_mismatches.is_empty() {
            let message = "the data differs from another member's";
            let remedy =
                "start the members that are down, and see docs/operations/recovery.md#divergence";
            findings.add(Critical, "checksum_mismatch", Some(member), message, remedy);
        }
        if member.space.diverged_copies > 0 {
            let message = "was resynced after it diverged, and may have served wrong data";
            let remedy = "test its memory and disk, then delete damaged-* in its data directory";
            findings.add(Critical, "diverged", Some(member), message, remedy);
        } else if member.space.damaged_bytes > 0 {
            let message = "corrupt files were quarantined";
            let remedy = "check the disk, then delete damaged-* in the data and WAL directories";
            findings.add(Warning, "quarantined_files", Some(member), message, remedy);
        }
    }
}
