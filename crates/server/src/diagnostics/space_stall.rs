//! Detects a follower that can catch up only by deleting its data.
//!
//! A drop frees nothing on a follower that has no room for the entries before it, nor for a snapshot
//! beside its own data. Such a member resyncs ([`node::request_resync`]) once the leader's data would
//! fit in place of its own. Safety does not depend on this estimate: the resync needs a majority.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use database::containment::blocking;
use node::directory::layout::{engine_root, log_dir};
use server_messages::status::MemberStatus;
use state_machine::FEATURE_LEVEL_IDENTITIES;

use super::{Diagnostics, cluster_status};

const PERIOD: Duration = Duration::from_secs(2);
/// Consecutive passes that must find the stall. They outlast the retries of flushes and compactions.
const PASSES: u32 = 10;
/// Each resync doubles them, up to this many times, in case the estimate is wrong.
const DOUBLINGS_MAX: u32 = 8;
/// The preallocated segments of a new WAL.
const NEW_WAL_BYTES: u64 = 48 << 20;

/// The space for a copy of the leader's data, beyond the reserve and a new WAL.
#[derive(Clone, Copy)]
struct Room {
    now: u64,
    after_deletion: u64,
}

/// Returns once this member should resync.
pub(crate) async fn wait(diagnostics: &Arc<Diagnostics>, earlier_resyncs: u32) {
    let node = &diagnostics.node;
    if node.is_witness() {
        // Its log may be the only second copy of the latest writes.
        return std::future::pending().await;
    }
    let mut passes = 0;
    // The applied index, and the most that has arrived of a snapshot since it was reached.
    let mut furthest = (0, None);
    let mut failed_transfers = 0;
    while passes < PASSES << earlier_resyncs.min(DOUBLINGS_MAX) {
        tokio::time::sleep(PERIOD).await;
        let indices = node.indices();
        let progress = (indices.applied, node.incoming_snapshot_bytes());
        let is_applying = indices.applied < indices.commit.min(indices.durable);
        if progress > furthest || is_applying {
            furthest = progress;
            failed_transfers = node.transfers().failed;
            passes = 0;
            continue;
        }
        let status = node.status();
        let is_stalled = status.leader.is_some_and(|leader| leader != status.id)
            && (status.disk_full.is_some() || node.transfers().failed > failed_transfers);
        // The lock is checked last, because a client may take it while the others are asked.
        if is_stalled
            && would_resync_help(diagnostics).await
            && diagnostics.database.fsync_lock().count() == 0
        {
            passes += 1;
        } else {
            passes = 0;
        }
    }
}

async fn would_resync_help(diagnostics: &Arc<Diagnostics>) -> bool {
    let shared = diagnostics.clone();
    let measured = blocking(&diagnostics.database, "a disk measurement", move || {
        room(&shared)
    });
    let Ok(Some(room)) = measured.await else {
        return false;
    };
    let members = cluster_status::collect(diagnostics).await;
    snapshot_bytes(&members, diagnostics.node.status().id.0)
        .is_some_and(|bytes| room.now < bytes && bytes <= room.after_deletion)
}

/// `None` if the space is unknown, or a separate WAL disk would stay full.
fn room(diagnostics: &Diagnostics) -> Option<Room> {
    let node = &diagnostics.node;
    let data_dir = &diagnostics.settings.data_dir;
    let engine = engine_root(data_dir);
    let wal = log_dir(data_dir);
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    let disk = platform::file_system_space(&engine).ok()?;
    let files = node.space();
    let wal_bytes = files.log_bytes + files.log_spare_bytes;
    let mut own_bytes = files.engine_bytes + files.staging_bytes;
    if device(&wal) == device(&engine) {
        own_bytes += wal_bytes;
    } else if platform::file_system_space(&wal).ok()?.available_bytes < NEW_WAL_BYTES {
        return None;
    }
    if device(data_dir) == device(&engine) {
        own_bytes += node.change_history().bytes;
    }
    let kept_bytes = node::reserved_space(disk) + NEW_WAL_BYTES;
    let room_with = |free: u64, freed| free.saturating_add(freed).saturating_sub(kept_bytes);
    Some(Room {
        now: room_with(node.free_disk_bytes(), files.staging_bytes),
        after_deletion: room_with(disk.available_bytes, own_bytes),
    })
}

/// The disk space that the leader's snapshot needs; `None` unless the cluster can do without the data
/// of the member `own_id`.
fn snapshot_bytes(members: &[MemberStatus], own_id: u64) -> Option<u64> {
    let own = members.iter().find(|member| member.id == own_id)?;
    let voters = members.iter().filter(|member| member.voter);
    // A witness does not count: the resync would leave too few copies of the data.
    let mut healthy = voters.clone().filter(|member| {
        !member.witness
            && member.reachable
            && member.disk_full.is_none()
            && member.applied_index > own.applied_index
    });
    // After a mismatch, this member may have the only correct copy.
    let is_disputed = members
        .iter()
        .any(|member| member.checksum_disputed || !member.checksum_mismatches.is_empty());
    // A resync leaves a gap in this member's archive, which its new id would not even report.
    let is_only_archiver = own.archived_index.is_some()
        && !members.iter().any(|member| {
            member.archive_error.is_none()
                && member.disk_full.is_none()
                && member.archived_index > Some(own.applied_index)
        });
    if is_disputed || is_only_archiver || healthy.clone().count() <= voters.count() / 2 {
        return None;
    }
    let leader = healthy.find(|member| member.role == "leader")?;
    let bytes = |name| u64::try_from(leader.space.get_i64(name).ok()?).ok();
    let data_bytes = bytes("engine_table_bytes")? + bytes("memtable_bytes")?;
    // An export is stored both as it arrives and as SSTables.
    let is_export = members
        .iter()
        .any(|member| member.feature_level < FEATURE_LEVEL_IDENTITIES);
    data_bytes.checked_mul(if is_export { 2 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate(change: impl FnOnce(&mut [MemberStatus])) -> Option<u64> {
        let members = [(1, "leader", 90), (2, "follower", 80), (3, "follower", 10)];
        let mut members = members.map(|(id, role, applied_index)| MemberStatus {
            id,
            role: role.to_owned(),
            applied_index,
            voter: true,
            reachable: true,
            feature_level: node::FEATURE_LEVEL,
            space: bson::doc! { "engine_table_bytes": 100_i64, "memtable_bytes": 7_i64 },
            ..MemberStatus::default()
        });
        change(&mut members);
        snapshot_bytes(&members, 3)
    }

    #[test]
    fn a_resync_needs_a_healthy_majority_that_is_ahead() {
        assert_eq!(estimate(|_| {}), Some(107));
        assert_eq!(estimate(|all| all[2].voter = false), Some(107));
        assert_eq!(estimate(|all| all[1].feature_level = 8), Some(214));
        assert_eq!(estimate(|all| all[1].reachable = false), None);
        assert_eq!(estimate(|all| all[1].voter = false), None);
        assert_eq!(estimate(|all| all[1].witness = true), None);
        assert_eq!(estimate(|all| all[1].disk_full = Some(String::new())), None);
        assert_eq!(estimate(|all| all[2].applied_index = 80), None);
        assert_eq!(estimate(|all| all[2].checksum_mismatches = vec![1]), None);
        assert_eq!(estimate(|all| all[0].role.clear()), None);
        assert_eq!(estimate(|all| all[0].space.clear()), None);
    }

    #[test]
    fn an_archiving_member_resyncs_only_if_another_archive_continues() {
        let beside = |archived_index: Option<u64>, error: Option<&str>| {
            estimate(|all| {
                all[2].archived_index = Some(10);
                all[1].archived_index = archived_index;
                all[1].archive_error = error.map(str::to_owned);
            })
        };
        assert_eq!(beside(Some(80), None), Some(107));
        assert_eq!(beside(None, None), None);
        assert_eq!(beside(Some(10), None), None);
        assert_eq!(beside(Some(80), Some("a gap")), None);
    }
}
