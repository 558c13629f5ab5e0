//! Versioned keys in memory, for the engines of tests and simulations. Panics when a caller breaks
//! the contract of [`crate::Engine`], where the real engine would return wrong data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::lsm::BULK_VERSION;
use crate::{Batch, Readers, Slice, Version};

type Versions = BTreeMap<Version, Option<Slice>>;

/// An ordered map from keys to their versions. Versions that no reader can see are dropped when
/// their key is next written.
#[derive(Debug, Default)]
pub struct VersionedMap {
    keys: BTreeMap<Vec<u8>, Versions>,
    last_version: Option<Version>,
    readers: Readers,
    /// See [`VersionedMap::set_restart_version`].
    restart_version: Option<Version>,
    deleted_prefixes: BTreeMap<Vec<u8>, Version>,
    prefix_lengths: BTreeSet<usize>,
}

impl VersionedMap {
    /// The version of the last write.
    pub fn last_version(&self) -> Option<Version> {
        self.last_version
    }

    /// See [`crate::Engine::get`].
    pub fn get(&self, key: &[u8], as_of: Version) -> Option<Slice> {
        self.check_readable(as_of);
        visible(self.keys.get(key)?, as_of).cloned()
    }

    /// See [`crate::Engine::written_at`].
    pub fn written_at(&self, key: &[u8], as_of: Version) -> Option<Version> {
        self.check_readable(as_of);
        let (version, value) = self.keys.get(key)?.range(..=as_of).next_back()?;
        (value.is_some() && *version > BULK_VERSION).then_some(*version)
    }

    /// See [`crate::Engine::range`].
    pub fn range<'a>(
        &'a self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        as_of: Version,
    ) -> impl DoubleEndedIterator<Item = (Slice, Slice)> + use<'a> {
        self.check_readable(as_of);
        let keys = (!is_empty_range(from, to)).then(|| self.keys.range::<[u8], _>((from, to)));
        let keys = keys.into_iter().flatten();
        keys.filter_map(move |(key, versions)| {
            let value = visible(versions, as_of)?.clone();
            Some((Slice::from(key.as_slice()), value))
        })
    }

    /// See [`crate::Engine::write`].
    pub fn write(&mut self, version: Version, batch: &Batch) {
        self.advance(version);
        for (key, value) in batch {
            let mut prefixes = self.prefix_lengths.iter().filter_map(|len| key.get(..*len));
            assert!(
                !prefixes.any(|prefix| self.deleted_prefixes.contains_key(prefix)),
                "{key:?} is written under a deleted prefix"
            );
            let versions = self.keys.entry(key.clone()).or_default();
            versions.insert(version, value.as_deref().map(Slice::from));
            prune(versions, &self.readers, self.restart_version);
        }
    }

    /// See [`crate::Engine::delete_prefix`].
    pub fn delete_prefix(&mut self, version: Version, prefix: &[u8]) {
        self.advance(version);
        let bounds = (Bound::Included(prefix), Bound::Unbounded);
        let keys = self.keys.range_mut::<[u8], _>(bounds);
        for (key, versions) in keys.take_while(|(key, _)| key.starts_with(prefix)) {
            assert!(
                !matches!(versions.insert(version, None), Some(Some(_))),
                "{key:?} is written at the version that deletes its prefix"
            );
            prune(versions, &self.readers, self.restart_version);
        }
        self.prefix_lengths.insert(prefix.len());
        let deleted = self.deleted_prefixes.entry(prefix.to_vec());
        deleted.or_insert(version);
    }

    /// See [`crate::Engine::set_readers`].
    pub fn set_readers(&mut self, readers: Readers) {
        for version in older_than(&readers, self.readers.since()) {
            assert!(
                self.readers.contains(version),
                "version {version} is declared again after its release"
            );
        }
        self.readers = readers;
    }

    /// Retains every version from `version` on, regardless of readers, because a simulated restart
    /// may roll back to any of them.
    pub fn set_restart_version(&mut self, version: Version) {
        self.restart_version = Some(version);
    }

    /// Discards everything after `durable`, as a crash does. Replay makes the later versions
    /// readable again; older ones that were released stay unreadable.
    pub fn roll_back(&mut self, durable: Option<Version>) {
        self.last_version = durable;
        let durable = durable.unwrap_or(0);
        self.keys.retain(|_, versions| {
            versions.split_off(&(durable + 1));
            !versions.is_empty()
        });
        self.deleted_prefixes.retain(|_, at| *at <= durable);
        let since = self.readers.since().min(durable);
        self.readers = Readers::new(since, older_than(&self.readers, since));
    }

    fn advance(&mut self, version: Version) {
        assert!(self.last_version <= Some(version), "versions never go back");
        self.last_version = Some(version);
    }

    fn check_readable(&self, as_of: Version) {
        assert!(
            self.readers.contains(as_of),
            "version {as_of} is read, but the readers are {:?}",
            self.readers
        );
    }
}

/// The readable versions below `end`.
fn older_than(readers: &Readers, end: Version) -> impl Iterator<Item = Version> {
    let next = |version: &Version| Some(readers.first_from(version.checked_add(1)?));
    std::iter::successors(Some(readers.oldest()), next).take_while(move |version| *version < end)
}

fn visible(versions: &Versions, as_of: Version) -> Option<&Slice> {
    versions.range(..=as_of).next_back()?.1.as_ref()
}

/// Drops the versions that no reader can see: of those that become visible to the same reader
/// first, only the newest is kept.
fn prune(versions: &mut Versions, readers: &Readers, restart_version: Option<Version>) {
    let end = readers.since().min(restart_version.unwrap_or(Version::MAX));
    let mut newer = None;
    let mut hidden = Vec::new();
    for (version, _) in versions.range(..=end).rev() {
        let reader = Some(readers.first_from(*version));
        if std::mem::replace(&mut newer, reader) == reader {
            hidden.push(*version);
        }
    }
    for version in hidden {
        versions.remove(&version);
    }
}

/// Whether the bounds are empty or inverted, on which `BTreeMap::range` can panic.
fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => {
            a >= b
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(map: &mut VersionedMap, version: Version) {
        map.write(version, &[(b"ab".to_vec(), Some(vec![version as u8]))]);
    }

    #[test]
    fn only_versions_that_a_reader_or_a_restart_sees_are_kept() {
        let mut map = VersionedMap::default();
        (1..=8).for_each(|version| put(&mut map, version));
        map.set_restart_version(6);
        map.set_readers(Readers::new(8, [2]));
        map.delete_prefix(9, b"a");
        assert!(map.keys[&b"ab"[..]].keys().eq(&[2, 6, 7, 8, 9]));
        assert_eq!(map.get(b"ab", 9), None);
        map.roll_back(Some(6));
        put(&mut map, 7);
        assert_eq!(map.readers, Readers::new(6, [2]));
        assert_eq!(map.get(b"ab", 2).unwrap().to_vec(), [2]);
    }

    #[test]
    #[should_panic(expected = "under a deleted prefix")]
    fn a_write_under_a_deleted_prefix_panics() {
        let mut map = VersionedMap::default();
        map.delete_prefix(1, b"a");
        put(&mut map, 2);
    }

    #[test]
    #[should_panic(expected = "version 3 is declared again")]
    fn declaring_a_released_version_readable_again_panics() {
        let mut map = VersionedMap::default();
        map.set_readers(Readers::new(8, [2]));
        map.set_readers(Readers::new(9, [2, 3]));
    }
}
