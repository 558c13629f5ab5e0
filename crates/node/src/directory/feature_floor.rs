//! The feature floor of a running member (the lowest feature level at which its directory may be
//! opened), and the table format that follows from it.
//!
//! The floor is stored before the engine may write the current format, so that an older release
//! refuses the directory instead of reporting corruption.

use std::path::PathBuf;

use consensus::{Membership, SnapshotContent, SnapshotMeta};
use parking_lot::Mutex;
use platform::Disk;
use storage_engine::TableFormat;

use crate::config::{FEATURE_LEVEL_TABLE_FORMAT, NodeConfig};
use crate::directory::identity::Identity;
use crate::membership::member_context::feature_level_of;
use crate::notices::{Notices, Part};

/// Stores the floor in the `identity` file. Nothing else writes that file while the member runs.
pub(crate) struct FeatureFloor<D> {
    disk: D,
    data_dir: PathBuf,
    notices: Notices,
    /// The level that this member announces.
    own_level: u32,
    identity: Mutex<Identity>,
}

impl<D: Disk> FeatureFloor<D> {
    pub fn new(disk: D, config: &NodeConfig, identity: Identity) -> Self {
        FeatureFloor {
            disk,
            data_dir: config.data_dir.clone(),
            notices: config.notices.clone(),
            own_level: config.feature_level,
            identity: Mutex::new(identity),
        }
    }

    /// Raises the stored floor to at least `level`, and returns whether that succeeded. A full disk
    /// must not stop the node, so a failure is only logged; the next call tries again.
    pub fn raise(&self, level: u32) -> bool {
        let mut identity = self.identity.lock();
        let stored = identity.raise_floor(&self.disk, &self.data_dir, level);
        if let Err(error) = &stored {
            let sentence = format!("cannot record feature level {level}: {error}");
            self.notices.warn(Part::Storage, sentence);
        }
        stored.is_ok()
    }

    /// Raises the floor to the level of the current table format; call it once the cluster has
    /// reached that level. A member with a lower `--hold-feature-level` can see that level only
    /// after its removal from the cluster, and keeps its floor.
    pub fn raise_for_tables(&self) -> bool {
        self.own_level >= FEATURE_LEVEL_TABLE_FORMAT && self.raise(FEATURE_LEVEL_TABLE_FORMAT)
    }

    /// The format for a received snapshot. Raises the floor if necessary.
    pub fn snapshot_format(&self, meta: &SnapshotMeta) -> TableFormat {
        match meta.content {
            SnapshotContent::Entries { .. } => self.table_format(&meta.membership),
            SnapshotContent::Files { .. } if self.raise_for_tables() => TableFormat::Current,
            SnapshotContent::Files { .. } => TableFormat::Legacy,
        }
    }

    /// The format for a state with this committed membership. Raises the floor if necessary.
    pub fn table_format(&self, committed: &Membership) -> TableFormat {
        if feature_level_of(committed) >= FEATURE_LEVEL_TABLE_FORMAT && self.raise_for_tables() {
            TableFormat::Current
        } else {
            TableFormat::Legacy
        }
    }
}
