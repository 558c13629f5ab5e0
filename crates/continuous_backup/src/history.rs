//! The histories of a cluster after a *fork*: a clone or a rollback keeps the cluster's id, but
//! uses the same log indexes for other entries.
//!
//! A member that finds objects of another history stops uploading and records which objects are its
//! own. The objects that no such record claims belong to the history that *continued*.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::format_time;

/// The name of the history whose members have not stopped uploading.
pub(crate) const CONTINUED: &str = "continued";

/// The record of a history that stopped at a fork.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The member that found the fork.
    pub member: u64,
    pub found_ms: i64,
    /// The backups and segments that end at or before this log index precede the fork.
    pub shared_through: u64,
    /// The object names of this history's later backups and segments.
    pub objects: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) enum History {
    Stopped { name: String, fork: Fork },
    Continued { forks: Vec<Fork> },
}

impl Fork {
    /// Whether the stopped history includes the backup or segment `object`, which ends at `index`.
    pub fn includes(&self, object: &str, index: u64) -> bool {
        index <= self.shared_through || self.objects.contains(object)
    }
}

impl History {
    pub fn name(&self) -> &str {
        match self {
            History::Stopped { name, .. } => name,
            History::Continued { .. } => CONTINUED,
        }
    }

    /// Whether this history includes the backup or segment `object`, which ends at `index`.
    pub fn includes(&self, object: &str, index: u64) -> bool {
        match self {
            History::Stopped { fork, .. } => fork.includes(object, index),
            History::Continued { forks } => !forks.iter().any(|it| it.objects.contains(object)),
        }
    }

    pub fn describe(&self) -> String {
        match self {
            History::Stopped { name, fork } => format!(
                "{name} (its member {} found a fork after entry {} and stopped uploading at {})",
                fork.member,
                fork.shared_through,
                format_time(fork.found_ms)
            ),
            History::Continued { .. } => format!("{CONTINUED} (uploaded first after the fork)"),
        }
    }
}
