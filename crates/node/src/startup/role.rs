//! Decides whether a node starts as a data member or as a witness, and sizes a witness.
//!
//! A directory keeps its role for the life of its member id. The check precedes every other step of
//! startup, so a wrong flag changes no file and never starts a repair.

use std::path::Path;

use consensus::{Membership, NodeId};
use platform::Disk;
use state_machine::FEATURE_LEVEL_WITNESS;

use crate::config::{COMMAND_BYTES_MAX, NodeConfig, StartMode};
use crate::directory::identity::{self, Identity};
use crate::error::StartError;
use crate::notices::Part;
use crate::startup::{invitation, repair};

/// The memtable and the block cache of a witness, whose engine holds one small record.
const ENGINE_BYTES: u64 = 256 << 10;
/// Startup reads whole segments into memory, so those of a witness are smaller.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Each takes less than 1 KiB of memory, however many entries it has. Together they hold 128 GiB.
const SEGMENTS_MAX: u64 = 16_384;
/// Above what a leader has in flight to it, so that a burst of commits drops no append.
const UNAPPLIED_BYTES: usize = 8 << 20;
/// It serves a log fetch in batches of half this size, each of which is copied several times.
const INFLIGHT_BYTES: usize = 2 << 20;
/// On a smaller disk, the reserve is less than its usual size.
const DISK_BYTES_ADVISED: u64 = 512 << 20;
/// The last segment is discarded only once the next entry is stored. So the disk must hold two of
/// the largest entries, besides the preallocated segments and the reserve.
const DISK_BYTES_MIN: u64 = 256 << 20;
const _: () = assert!(DISK_BYTES_MIN >= 4 * COMMAND_BYTES_MAX as u64);
/// How every release up to level 10 refuses the guard line in a witness's join request.
const OLDER_LEADER_REFUSAL: &str = "this node at level 0;";

/// Whether the next start on `data_dir` is that of a witness, whatever the flags. Changes nothing.
pub fn is_witness_directory<D: Disk>(disk: &D, data_dir: &Path) -> Result<bool, StartError> {
    Ok(recorded_role(disk, data_dir)? == Some(true))
}

/// The settings with which a node runs on the directory that it has locked.
pub(crate) fn settle<D: Disk>(disk: &D, config: &NodeConfig) -> Result<NodeConfig, StartError> {
    let witness = recorded_role(disk, &config.data_dir)?.unwrap_or(config.witness);
    if witness != config.witness && config.start_mode != StartMode::ReplicaSet {
        return Err(StartError::WrongRole {
            path: config.data_dir.clone(),
            is_witness: witness,
        });
    }
    let mut config = NodeConfig {
        witness,
        ..config.clone()
    };
    if witness {
        check_witness(&config)?;
        size_witness(&mut config);
    }
    Ok(config)
}

/// Fails if the cluster knows this member in the other role.
pub(crate) fn check_record(
    config: &NodeConfig,
    id: NodeId,
    membership: &Membership,
) -> Result<(), StartError> {
    match membership.members.get(&id) {
        Some(member) if member.witness != config.witness => Err(StartError::Identity {
            path: config.data_dir.join(identity::FILE),
            what: "it disagrees with the membership on whether this member is a witness".to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Replaces the misleading reason for which an older leader refuses a witness.
pub(crate) fn explain_refusal(config: &NodeConfig, reason: String) -> String {
    if !config.witness || !reason.contains(OLDER_LEADER_REFUSAL) {
        return reason;
    }
    format!(
        "a witness requires feature level {FEATURE_LEVEL_WITNESS} on every member, and the leader \
         runs an older release; finish the upgrade first (`cstore status --json` shows the levels)"
    )
}

/// Whether the directory is that of a witness; `None` if it is new or has lost its identity.
fn recorded_role<D: Disk>(disk: &D, data_dir: &Path) -> Result<Option<bool>, StartError> {
    // In the order in which startup acts on the files.
    if let Some(witness) = invitation::is_of_witness(disk, data_dir)? {
        return Ok(Some(witness));
    }
    if let Some(witness) = repair::is_of_witness(disk, data_dir)? {
        return Ok(Some(witness));
    }
    match Identity::read(disk, data_dir) {
        // The leader refuses the repair if it would change the member's role.
        Err(error) if error.damage().is_some() => Ok(None),
        identity => Ok(identity?.map(|it| it.witness)),
    }
}

fn check_witness(config: &NodeConfig) -> Result<(), StartError> {
    let why = if config.non_voting {
        "its purpose is to vote; remove --learner"
    } else if config.feature_level < FEATURE_LEVEL_WITNESS {
        "it requires feature level 11; remove --hold-feature-level"
    } else {
        return Ok(());
    };
    Err(StartError::InvalidWitness { why })
}

const _: () = assert!(FEATURE_LEVEL_WITNESS == 11);

/// Refuses a new witness on a disk that is too small, and warns of one that is small. An existing
/// witness starts on any disk, because it may have the only copy of acknowledged writes.
pub(crate) fn check_disk<D: Disk>(disk: &D, config: &NodeConfig) -> Result<(), StartError> {
    if !config.witness {
        return Ok(());
    }
    // Some file systems report no size.
    let total_bytes = disk.space(&config.data_dir).map_or(0, |it| it.total_bytes);
    if (1..DISK_BYTES_MIN).contains(&total_bytes)
        && recorded_role(disk, &config.data_dir)?.is_none()
    {
        return Err(StartError::InvalidWitness {
            why: "its disk is too small for its WAL; give it at least 1 GiB",
        });
    }
    if (1..DISK_BYTES_ADVISED).contains(&total_bytes) {
        let sentence = format!(
            "the witness's disk has only {} MiB, which a burst of writes can fill; give it at \
             least 1 GiB",
            total_bytes >> 20
        );
        config.notices.warn(Part::Storage, sentence);
    }
    Ok(())
}

fn size_witness(config: &mut NodeConfig) {
    config.priority = 0;
    // Both need a state to start from, and the data members provide them.
    config.archive_dir = None;
    config.continuous_backup = false;
    config.memtable_bytes = config.memtable_bytes.min(ENGINE_BYTES);
    config.cache_bytes = config.cache_bytes.min(ENGINE_BYTES);
    config.log_segment_bytes = config.log_segment_bytes.min(SEGMENT_BYTES);
    config.log_bytes_read_at_start = config.log_bytes_read_at_start.min(SEGMENT_BYTES);
    // The usual limit only lets an older release start, which never opens this directory.
    config.log_held_segments_max = SEGMENTS_MAX;
    config.queues.unapplied_bytes = config.queues.unapplied_bytes.min(UNAPPLIED_BYTES);
    config.queues.inflight_bytes = config.queues.inflight_bytes.min(INFLIGHT_BYTES);
    // The rare member that fetches from a witness is served from the WAL.
    config.queues.entry_cache_bytes = 0;
}
