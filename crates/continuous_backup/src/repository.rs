//! The layout of a repository, and typed access to its objects. Each cluster has a directory, named
//! by its id. Objects whose names do not follow this layout are ignored and never deleted.

use std::path::Path;
use std::sync::Arc;

use node::{hex, unhex};
use object_storage::{Location, Object, Options, Store};
use offline_tools::BackupHead;

use crate::envelope::{self, Key};
use crate::error::Error;
use crate::manifest::{DataObject, Manifest};
use crate::names::BackupName;

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const CLAIMS: &str = "claims";
pub(crate) const DATA: &str = "data";
pub(crate) const WAL: &str = "wal";
/// An empty object whose envelope shows which key the cluster's directory uses.
const KEY_CHECK: &str = "key-check";

/// A bucket prefix or a directory with backups.
#[derive(Clone)]
pub struct Repository {
    store: Arc<dyn Store>,
    key: Option<Key>,
}

/// One cluster's directory in a repository. Names are relative to it.
#[derive(Clone)]
pub(crate) struct ClusterDirectory {
    pub repository: Repository,
    pub id: [u8; 16],
}

impl Repository {
    /// Reads the credentials and the key. Makes no request.
    pub fn open(
        location: &Location,
        options: &Options,
        key_file: Option<&Path>,
    ) -> Result<Self, Error> {
        let key = key_file.map(Key::load).transpose()?;
        Ok(Self::new(object_storage::open(location, options)?, key))
    }

    pub(crate) fn new(store: Arc<dyn Store>, key: Option<Key>) -> Self {
        Repository { store, key }
    }

    /// The location, for messages.
    pub fn url(&self) -> String {
        self.store.url("")
    }

    pub(crate) fn cluster(&self, id: [u8; 16]) -> ClusterDirectory {
        let repository = self.clone();
        ClusterDirectory { repository, id }
    }

    /// The clusters that have backups, each with its backups in order. Fails if there are none.
    pub(crate) fn clusters(
        &self,
        only: Option<[u8; 16]>,
    ) -> Result<Vec<(ClusterDirectory, Vec<BackupName>)>, Error> {
        let mut clusters = Vec::new();
        let names = self.store.list_directories("")?;
        for id in names.iter().filter_map(|name| unhex(name)) {
            if only.is_none_or(|only| only == id) {
                let cluster = self.cluster(id);
                let backups = cluster.backups()?;
                clusters.extend((!backups.is_empty()).then_some((cluster, backups)));
            }
        }
        if clusters.is_empty() && self.store.size(KEY_CHECK).is_ok() {
            return Err(Error::ClusterDirectory { url: self.url() });
        }
        if clusters.is_empty() {
            let of = only.map(|id| format!(" of cluster {}", hex(&id)));
            let wanted = format!("complete backup{}", of.unwrap_or_default());
            let url = self.url();
            return Err(Error::NoBackup { url, wanted });
        }
        Ok(clusters)
    }
}

impl ClusterDirectory {
    fn key_of(&self, name: &str) -> String {
        format!("{}/{name}", hex(&self.id))
    }

    fn store(&self) -> &dyn Store {
        &*self.repository.store
    }

    fn key(&self) -> Option<&Key> {
        self.repository.key.as_ref()
    }

    pub fn url(&self, name: &str) -> String {
        self.store().url(self.key_of(name).trim_end_matches('/'))
    }

    pub fn altered(&self, name: &str, reason: &'static str) -> Error {
        let url = self.url(name);
        Error::Altered { url, reason }
    }

    pub fn fingerprint(&self, content: &[u8]) -> String {
        hex(&envelope::fingerprint(self.key(), content))
    }

    /// The stored size of an object with `bytes` bytes of content.
    pub fn stored_bytes(&self, bytes: u64) -> u64 {
        bytes + envelope::overhead(self.key()) as u64
    }

    pub fn put(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let key = self.key_of(name);
        let object = envelope::seal(self.key(), &key, content);
        Ok(self.store().put(&key, object)?)
    }

    /// Creates an object with a conditional PUT. Returns false if it already exists.
    pub fn create(&self, name: &str, content: &[u8]) -> Result<bool, Error> {
        let key = self.key_of(name);
        let object = envelope::seal(self.key(), &key, content);
        Ok(self.store().create(&key, object)?)
    }

    pub fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let key = self.key_of(name);
        envelope::open(self.key(), &key, &self.url(name), self.store().get(&key)?)
    }

    /// The objects below `directory` whose keys sort after `after`. The returned keys and `after`
    /// are relative to `directory`.
    pub fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Error> {
        let directory = self.key_of(directory);
        let after = after.map(|after| format!("{directory}/{after}"));
        let mut objects = self.store().list(&directory, after.as_deref())?;
        for object in &mut objects {
            object.key.drain(..=directory.len());
        }
        Ok(objects)
    }

    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<(), Error> {
        let keys: Vec<_> = names.into_iter().map(|it| self.key_of(&it)).collect();
        if !keys.is_empty() {
            self.store().delete(&keys)?;
        }
        Ok(())
    }

    /// Fails unless the cluster's directory is new or uses this repository's encryption key. A
    /// directory with objects under different keys could not be restored.
    pub fn check_key(&self) -> Result<(), Error> {
        if !self.create(KEY_CHECK, b"")? {
            self.get(KEY_CHECK)?;
        }
        Ok(())
    }

    /// The complete backups in order, each with its completion time by the store's clock.
    pub fn dated_backups(&self) -> Result<Vec<(BackupName, i64)>, Error> {
        let objects = self.list(BACKUPS, None)?.into_iter();
        let parse = |it: Object| Some((it.key.parse().ok()?, it.modified_ms));
        let mut backups: Vec<_> = objects.filter_map(parse).collect();
        backups.sort();
        Ok(backups)
    }

    pub fn backups(&self) -> Result<Vec<BackupName>, Error> {
        Ok(self.dated_backups()?.iter().map(|it| it.0).collect())
    }

    pub fn manifest(&self, backup: &BackupName) -> Result<Manifest, Error> {
        let name = manifest_name(backup);
        let manifest = serde_json::from_slice::<Manifest>(&self.get(&name)?).ok();
        let is_valid = |it: &DataObject| is_object_id(&it.id) && it.bytes <= u32::MAX.into();
        let manifest = manifest.filter(|it| it.objects().all(is_valid));
        manifest.ok_or_else(|| self.altered(&name, "it is not a valid manifest"))
    }

    pub fn head(&self, backup: &BackupName, manifest: &Manifest) -> BackupHead {
        BackupHead {
            cluster_id: self.id,
            index: backup.index,
            term: manifest.term,
            taken_ms: backup.taken_ms,
            replica_set: manifest.replica_set.clone(),
        }
    }

    pub fn data(&self, backup: &BackupName, object: &DataObject) -> Result<Vec<u8>, Error> {
        let name = data_name(backup, &object.id);
        let content = self.get(&name)?;
        if self.fingerprint(&content) != object.id {
            return Err(self.altered(&name, "it differs from the manifest"));
        }
        Ok(content)
    }
}

pub(crate) fn manifest_name(backup: &BackupName) -> String {
    format!("{BACKUPS}/{backup}")
}

pub(crate) fn data_name(backup: &BackupName, id: &str) -> String {
    format!("{DATA}/{}/{id}", backup.data_directory())
}

pub(crate) fn is_object_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}
