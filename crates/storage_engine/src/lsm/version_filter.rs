//! Selects the versions of a key that are still visible to a reader.

use crate::Readers;
use crate::engine::Version;

/// Takes the versions of each key, newest first, and keeps the newest one visible to each reader.
pub(crate) struct VersionFilter {
    readers: Readers,
    /// The oldest reader that sees the last version kept. An older version with the same oldest
    /// reader is hidden by that version.
    served: Option<Version>,
}

impl VersionFilter {
    pub fn new(readers: Readers) -> Self {
        Self {
            readers,
            served: None,
        }
    }

    #[inline]
    pub fn next_key(&mut self) {
        self.served = None;
    }

    #[inline]
    pub fn keeps(&mut self, version: Version) -> bool {
        let reader = self.readers.first_from(version);
        self.served.replace(reader) != Some(reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_older_snapshot_keeps_one_version() {
        let mut versions = VersionFilter::new(Readers::new(20, [5, 12]));
        let mut kept = |all: &[Version]| -> Vec<Version> {
            versions.next_key();
            all.iter()
                .copied()
                .filter(|it| versions.keeps(*it))
                .collect()
        };
        assert_eq!(kept(&[22, 21, 19, 13, 12, 6, 4, 3]), [22, 21, 19, 12, 4]);
        assert_eq!(kept(&[3, 1]), [3]);
        assert_eq!(kept(&[21, 21, 20, 19]), [21, 20]);
    }
}
