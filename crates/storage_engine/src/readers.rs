//! The set of readable versions, which determines what garbage collection must keep.

use crate::Version;

/// The readable versions: a contiguous *window* of every version from `since` on, plus individual
/// older snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readers {
    since: Version,
    /// The versions of the older snapshots, ascending and all below `since`.
    older: Vec<Version>,
}

impl Readers {
    /// The versions from `since` on, and those of `snapshots`.
    pub fn new(since: Version, snapshots: impl IntoIterator<Item = Version>) -> Self {
        let mut older: Vec<Version> = snapshots.into_iter().filter(|it| *it < since).collect();
        older.sort_unstable();
        older.dedup();
        Self { since, older }
    }

    /// The start of the contiguous window of readable versions.
    pub fn since(&self) -> Version {
        self.since
    }

    /// The readable versions before the window, ascending.
    pub(crate) fn older(&self) -> &[Version] {
        &self.older
    }

    /// The oldest readable version.
    pub fn oldest(&self) -> Version {
        self.older.first().copied().unwrap_or(self.since)
    }

    /// Whether this version is readable.
    pub fn contains(&self, version: Version) -> bool {
        self.first_from(version) == version
    }

    /// The oldest readable version that sees a write at `version`. Among the writes to one key for
    /// which this returns the same version, only the newest is visible to any reader.
    pub fn first_from(&self, version: Version) -> Version {
        if version >= self.since {
            return version;
        }
        let at = self.older.partition_point(|older| *older < version);
        self.older.get(at).copied().unwrap_or(self.since)
    }
}
