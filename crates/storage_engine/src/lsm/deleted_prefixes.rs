//! Prefixes whose keys are all deleted, although tables may still hold them.
//!
//! No key is written under a deleted prefix, so a reader at or after the deletion's version ignores
//! every such key, whatever its own version.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::Slice;
use crate::engine::Version;
use crate::lsm::order::KeyRange;

/// Each prefix, with the version of its deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletedPrefixes {
    versions: BTreeMap<Slice, Version>,
    lengths: BTreeSet<usize>,
}

impl DeletedPrefixes {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Slice, Version)> {
        self.versions
            .iter()
            .map(|(prefix, version)| (prefix.clone(), *version))
    }

    pub fn contains(&self, prefix: &[u8]) -> bool {
        self.versions.contains_key(prefix)
    }

    /// Returns a prefix of `key` that is deleted as of version `as_of`, if there is one.
    #[inline]
    pub fn covering<'k>(&self, key: &'k [u8], as_of: Version) -> Option<&'k [u8]> {
        let mut prefixes = self.lengths.iter().map_while(|length| key.get(..*length));
        prefixes.find(|prefix| self.versions.get(*prefix).is_some_and(|it| *it <= as_of))
    }

    /// The version at which a prefix of `key` was deleted, if any.
    pub fn deleted_at(&self, key: &[u8]) -> Option<Version> {
        let prefixes = self.lengths.iter().map_while(|length| key.get(..*length));
        prefixes
            .filter_map(|prefix| self.versions.get(prefix).copied())
            .min()
    }

    /// False only if no key of the range has a deleted prefix.
    pub fn may_overlap(&self, range: &KeyRange) -> bool {
        let mut later = self
            .versions
            .range::<[u8], _>((Bound::Included(&range.low[..]), Bound::Unbounded));
        later
            .next()
            .is_some_and(|(prefix, _)| range.ends_after(prefix))
            || self.covering(&range.low, Version::MAX).is_some()
    }
}

impl Extend<(Slice, Version)> for DeletedPrefixes {
    fn extend<I: IntoIterator<Item = (Slice, Version)>>(&mut self, deletions: I) {
        for (prefix, version) in deletions {
            self.lengths.insert(prefix.len());
            let known = self.versions.entry(prefix).or_insert(version);
            *known = version.min(*known);
        }
    }
}

impl FromIterator<(Slice, Version)> for DeletedPrefixes {
    fn from_iter<I: IntoIterator<Item = (Slice, Version)>>(deletions: I) -> Self {
        let mut all = Self::default();
        all.extend(deletions);
        all
    }
}
