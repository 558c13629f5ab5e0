//! The histories of a cluster after a *fork*: a clone or a rollback keeps the cluster's id, but
//! uses the same log indexes for other entries.
//!
//! A member that finds objects of another history records which objects are its own, and continues
//! in a *branch*: a subdirectory with its own manifests, WAL, claims and findings. The history that
//! *continued* stays in the cluster's directory. All histories share the data objects, which are
//! named by their content. A branch can fork again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::{BackupName, Owner, format_time};

pub(crate) const BRANCHES: &str = "branches";
/// The name of the history that is not in a branch.
const CONTINUED: &str = "continued";

/// The record of a branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The position among the records. Members that find a fork at once compete for one number.
    pub number: u32,
    pub name: String,
    /// The branch in which the fork was found, if any.
    pub parent: Option<String>,
    /// The member that found the fork.
    pub member: u64,
    pub found_ms: i64,
    /// The index and fingerprint of an entry by which the other members recognize their branch.
    pub witness: (u64, String),
    /// The parent's backups and segments that end at or before this log index precede the fork.
    pub shared_through: u64,
    /// The object names of this history's later backups and segments outside of its branch.
    pub objects: BTreeSet<String>,
    /// No entry confirmed `shared_through`. The fork may be earlier, so nothing is inherited.
    pub is_unproven: bool,
    /// The object names of backups that are not inherited, but may belong to this history.
    pub doubtful: BTreeSet<String>,
    /// In the first record, the object names of the continued history's later manual backups.
    pub continued: BTreeSet<String>,
    /// The object names of manual backups that may come from a third copy, and are not inherited
    /// even if they precede `shared_through`. No history inherits those in the first record.
    #[serde(default)]
    pub unshared: BTreeSet<String>,
}

impl Fork {
    /// Whether the branch inherits its parent's `object`, which ends at `index`.
    fn shares(&self, object: &str, index: u64) -> bool {
        !self.is_unproven && index <= self.shared_through && !self.unshared.contains(object)
    }
}

/// One history. The default is that of a cluster without forks.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The records of all branches, in order.
    pub forks: Vec<Fork>,
    pub branch: Option<String>,
}

impl History {
    /// The continued history, and then that of each branch.
    pub fn all(forks: &[Fork]) -> impl Iterator<Item = History> {
        let branches = forks.iter().map(|it| Some(it.name.clone()));
        [None].into_iter().chain(branches).map(|branch| History {
            forks: forks.to_vec(),
            branch,
        })
    }

    pub fn name(&self) -> &str {
        self.branch.as_deref().unwrap_or(CONTINUED)
    }

    /// The record of this history's branch.
    pub fn fork(&self) -> Option<&Fork> {
        self.lineage().first().copied()
    }

    /// The prefixes of this history's objects: its own, and then those of its ancestors.
    pub fn prefixes(&self) -> Vec<String> {
        let branches = self
            .lineage()
            .into_iter()
            .map(|it| format!("{BRANCHES}/{}/", it.name));
        branches.chain([String::new()]).collect()
    }

    /// Whether this history includes the backup or segment `object`, which ends at `index` and is
    /// stored under the prefix at position `depth`.
    pub fn includes(&self, depth: usize, object: &str, index: u64) -> bool {
        let lineage = self.lineage();
        let is_other = |fork: &&Fork| lineage.iter().all(|it| it.number != fork.number);
        let is_claimed = self
            .forks
            .iter()
            .filter(is_other)
            .any(|it| it.objects.contains(object));
        // Every history stores its manual backups in the same place, so each needs a claim.
        let is_included = match self.forks.first() {
            Some(first) if is_manual(object) && !first.shares(object, index) => {
                first.continued.contains(object)
            }
            _ => !is_claimed,
        };
        lineage[..depth]
            .iter()
            .rfold(is_included, |is_in_parent, fork| {
                fork.objects.contains(object) || (is_in_parent && fork.shares(object, index))
            })
    }

    /// The log index after which this history shares no object with its parent or its branches.
    pub fn distinct_after(&self) -> u64 {
        let children = self.forks.iter().filter(|it| it.parent == self.branch);
        children
            .chain(self.fork())
            .map(|it| it.shared_through)
            .max()
            .unwrap_or(0)
    }

    /// Whether a backup that this history does not include may still belong to it.
    pub fn may_own(&self, object: &str, index: u64) -> bool {
        // A branch that inherits nothing also claims backups from before its fork, which may be
        // as late as any other fork.
        let precedes = |it: &Fork| index <= it.shared_through;
        let precedes_any = self.forks.iter().any(precedes);
        let may_be_shared = |it: &Fork| {
            it.objects.contains(object) && (precedes(it) || (it.is_unproven && precedes_any))
        };
        self.forks.iter().any(may_be_shared)
            || self.lineage().iter().any(|it| it.doubtful.contains(object))
    }

    /// Whether any history has claimed `object` as its own.
    pub fn is_claimed(&self, object: &str) -> bool {
        let claims = |it: &Fork| it.objects.contains(object) || it.continued.contains(object);
        self.forks.iter().any(claims)
    }

    /// Whether a backup, if it has no fingerprint, may come from either side of a fork.
    pub fn is_disputed(&self, object: &str) -> bool {
        let names = |it: &Fork| it.doubtful.contains(object) || it.continued.contains(object);
        self.forks.iter().any(names)
    }

    pub fn describe(&self) -> String {
        match self.fork() {
            Some(fork) => format!(
                "{} (its member {} found a fork after entry {} at {})",
                fork.name,
                fork.member,
                fork.shared_through,
                format_time(fork.found_ms)
            ),
            None => format!("{CONTINUED} (uploaded first after the fork)"),
        }
    }

    /// The records of this history's branch and of its ancestors, which have lower numbers.
    fn lineage(&self) -> Vec<&Fork> {
        let (mut lineage, mut wanted) = (Vec::new(), self.branch.as_ref());
        for fork in self.forks.iter().rev() {
            if Some(&fork.name) == wanted {
                lineage.push(fork);
                wanted = fork.parent.as_ref();
            }
        }
        lineage
    }
}

/// Whether `object` is the manifest of a manual backup.
pub(crate) fn is_manual(object: &str) -> bool {
    let backup = object.rsplit('/').next().and_then(|it| it.parse().ok());
    backup.is_some_and(|it: BackupName| it.owner == Owner::Manual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unproven_branch_cannot_take_a_backup_that_may_precede_the_fork() {
        let fork = Fork {
            number: 1,
            name: "branch".to_owned(),
            parent: None,
            member: 1,
            found_ms: 0,
            witness: (30, String::new()),
            shared_through: 20,
            objects: ["early", "late"].map(str::to_owned).into(),
            is_unproven: true,
            doubtful: BTreeSet::new(),
            continued: BTreeSet::new(),
            unshared: BTreeSet::new(),
        };
        let mut continued = History {
            forks: vec![fork.clone()],
            branch: None,
        };
        assert!(continued.may_own("early", 20));
        assert!(!continued.may_own("late", 21));
        assert!(!continued.includes(0, "backups/20231114T221320.000Z-5-manual", 5));
        continued.forks.push(Fork {
            number: 2,
            shared_through: 25,
            objects: BTreeSet::new(),
            is_unproven: false,
            ..fork
        });
        assert!(continued.may_own("late", 21));
    }
}
