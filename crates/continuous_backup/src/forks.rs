//! Reads the records of forks (see `history.rs`), and resolves a fork in favor of one history.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::history::{Fork, History};
use crate::names::BackupName;
use crate::repository::{ClusterDirectory, FORKS, Repository, VERIFICATION, manifest_name};
use crate::wal::{LogObject, object_name};

/// The length of a stopped history's name, in hexadecimal digits.
pub(crate) const NAME_DIGITS: usize = 8;

/// The objects to delete so that one history remains.
pub struct Resolution {
    cluster: ClusterDirectory,
    /// The backups of the other histories.
    pub backups: Vec<BackupName>,
    /// The object names of their WAL segments.
    pub segments: Vec<String>,
}

impl Repository {
    /// Plans to keep only the history chosen by [`Repository::with_history`]. Deletes nothing.
    pub fn resolve_fork(&self, cluster: Option<[u8; 16]>) -> Result<Resolution, Error> {
        let (cluster, mut backups) = self.only_cluster(self.clusters(cluster)?)?;
        let segments = cluster.segments_after(0)?;
        let Some(kept) = cluster.chosen_history()?.history else {
            let (url, wanted) = (self.url(), "fork".to_owned());
            return Err(Error::NoBackup { url, wanted });
        };
        backups.retain(|it| !kept.includes(&manifest_name(it), it.index));
        let segments = segments.iter().filter_map(|it| {
            Some(object_name(&it.name)).filter(|name| !kept.includes(name, it.name.last))
        });
        Ok(Resolution {
            cluster,
            backups,
            segments: segments.collect(),
        })
    }
}

impl Resolution {
    /// Deletes the other histories. Retention later deletes the data objects of their backups.
    pub fn apply(self) -> Result<(), Error> {
        let cluster = self.cluster;
        cluster.delete(self.backups.iter().map(manifest_name))?;
        cluster.delete(self.segments)?;
        // Its position in the WAL may be that of a deleted history.
        cluster.delete([VERIFICATION.to_owned()])?;
        // The records go last, so that an interrupted resolution can be repeated.
        cluster.delete(cluster.fork_names()?.iter().map(|it| record_name(it)))
    }
}

pub(crate) fn record_name(history: &str) -> String {
    format!("{FORKS}/{history}")
}

impl ClusterDirectory {
    /// The names of the histories that stopped at a fork.
    pub fn fork_names(&self) -> Result<Vec<String>, Error> {
        let is_name =
            |key: &String| key.len() == NAME_DIGITS && key.bytes().all(|it| it.is_ascii_hexdigit());
        let keys = self.list(FORKS, None)?.into_iter().map(|it| it.key);
        Ok(keys.filter(is_name).collect())
    }

    pub fn forks(&self) -> Result<BTreeMap<String, Fork>, Error> {
        let read = |name: String| self.get_record(&record_name(&name)).map(|it| (name, it));
        self.fork_names()?.into_iter().map(read).collect()
    }

    /// A view of this directory for each history, or only for the chosen one. Without a fork, the
    /// result is the directory itself.
    pub fn histories(&self) -> Result<Vec<ClusterDirectory>, Error> {
        let (forks, chosen) = (self.forks()?, &self.repository.chosen_history);
        if forks.is_empty() && chosen.is_none() {
            return Ok(vec![self.clone()]);
        }
        let continued = self.has_continued(&forks)?.then(|| History::Continued {
            forks: forks.values().cloned().collect(),
        });
        let stopped = |(name, fork)| History::Stopped { name, fork };
        let mut all: Vec<_> = forks.into_iter().map(stopped).chain(continued).collect();
        if let Some(chosen) = chosen {
            all.retain(|it| it.name() == chosen);
            if all.is_empty() {
                let (url, name) = (self.url(""), chosen.clone());
                return Err(Error::NoHistory { url, name });
            }
        }
        Ok(all.into_iter().map(|it| self.restricted_to(it)).collect())
    }

    /// Whether an object belongs to no stopped history. If both sides upload at once, both stop.
    fn has_continued(&self, forks: &BTreeMap<String, Fork>) -> Result<bool, Error> {
        let Some(shared) = forks.values().map(|it| it.shared_through).max() else {
            return Ok(false);
        };
        let segments = self.segments_after(shared)?.into_iter();
        let backups = self.backups()?.into_iter().map(LogObject::Backup);
        let mut objects = backups.chain(segments.map(|it| LogObject::Segment(it.name)));
        Ok(objects.any(|object| {
            !forks
                .values()
                .any(|it| it.includes(&object.name(), object.index()))
        }))
    }

    /// The view of the only or chosen history. Nothing in a repository shows which side of a fork
    /// is the clone, so this never guesses.
    pub fn chosen_history(&self) -> Result<ClusterDirectory, Error> {
        match <[_; 1]>::try_from(self.histories()?) {
            Ok([only]) => Ok(only),
            Err(all) => {
                let histories = all.iter().filter_map(|it| it.history.as_deref());
                let histories: Vec<_> = histories.map(History::describe).collect();
                let (url, histories) = (self.url(""), histories.join(" or "));
                Err(Error::SeveralHistories { url, histories })
            }
        }
    }
}
