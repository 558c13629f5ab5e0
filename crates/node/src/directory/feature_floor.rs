//! The feature floor of a running member (the lowest feature level at which its directory may be
//! opened), and the table format that follows from it.
//!
//! The floor is stored before the engine may write the current format, so that an older release
//! refuses the directory instead of reporting corruption. Apply does not wait for that, because a
//! full disk must not stop reads; the engine's flushes and compactions do.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use consensus::{Membership, SnapshotContent, SnapshotMeta};
use parking_lot::Mutex;
use platform::Disk;
use state_machine::{FEATURE_LEVEL_TABLE_DELTAS, FEATURE_LEVEL_TABLE_FORMAT};
use storage_engine::TableFormat;

use crate::config::NodeConfig;
use crate::directory::identity::Identity;
use crate::error::StartError;
use crate::membership::member_context::feature_level_of;
use crate::notices::{Notices, Part};

/// Stores the floor in the `identity` file. Nothing else writes that file while the member runs.
pub(crate) struct FeatureFloor<D> {
    disk: D,
    data_dir: PathBuf,
    notices: Notices,
    /// The level that this member announces.
    own_level: u32,
    /// The floor that the state in memory needs; 0 until it is first raised.
    required: AtomicU32,
    identity: Mutex<Identity>,
}

impl<D: Disk> FeatureFloor<D> {
    pub fn new(disk: D, config: &NodeConfig, identity: Identity) -> Self {
        FeatureFloor {
            disk,
            data_dir: config.data_dir.clone(),
            notices: config.notices.clone(),
            own_level: config.feature_level,
            required: AtomicU32::new(0),
            identity: Mutex::new(identity),
        }
    }

    /// Raises the floor to at least `level`. A failure to store it is only logged; the next call and
    /// [`FeatureFloor::store`] try again.
    pub fn raise(&self, level: u32) {
        self.required.fetch_max(level, Ordering::AcqRel);
        if let Err(error) = self.store() {
            self.notices.warn(Part::Storage, error.to_string());
        }
    }

    /// Makes the floor durable, if it is not yet. No table may be written unless this succeeds.
    pub fn store(&self) -> io::Result<()> {
        let level = self.required.load(Ordering::Acquire);
        if level == 0 {
            return Ok(());
        }
        let mut identity = self.identity.lock();
        let stored = identity.raise_floor(&self.disk, &self.data_dir, level);
        stored.map_err(|error| {
            let kind = match &error {
                StartError::Io { source, .. } => source.kind(),
                _ => io::ErrorKind::Other,
            };
            io::Error::new(
                kind,
                format!("cannot record feature level {level}: {error}"),
            )
        })
    }

    /// Raises the floor for a state of feature level `level`, and returns the format of its tables.
    /// A member sees a level above its `--hold-feature-level` only after its removal from the
    /// cluster, and does not follow it.
    pub fn raise_for_state(&self, level: u32) -> TableFormat {
        let level = level.min(self.own_level);
        if level < FEATURE_LEVEL_TABLE_FORMAT {
            return TableFormat::Legacy;
        }
        if level > self.required.load(Ordering::Acquire) {
            self.raise(level);
        }
        TableFormat::Current
    }

    /// Whether the floor that precedes any new table admits table format 5.
    pub fn allows_deltas(&self) -> bool {
        self.required.load(Ordering::Acquire).min(self.own_level) >= FEATURE_LEVEL_TABLE_DELTAS
    }

    /// Stores the floor for a received snapshot, and returns the format of its tables.
    pub fn snapshot_format(&self, meta: &SnapshotMeta) -> io::Result<TableFormat> {
        let level = feature_level_of(&meta.membership);
        let format = self.raise_for_state(match meta.content {
            SnapshotContent::Entries { .. } => level,
            SnapshotContent::Files { .. } => level.max(FEATURE_LEVEL_TABLE_FORMAT),
        });
        self.store().map(|()| format)
    }

    /// The format for a state with this committed membership. Raises the floor if necessary.
    pub fn table_format(&self, committed: &Membership) -> TableFormat {
        self.raise_for_state(feature_level_of(committed))
    }
}
