//! Retention: deletes the objects that no restore within the retention period needs, only in this
//! cluster's directory. The newest backup and the WAL after it are always kept.
//!
//! Any member deletes expired manifests and WAL. A current member's data objects are deleted only
//! by that member, between its backups, so none can disappear while a backup is about to refer to
//! it. An object must also be unreferenced in two consecutive passes, because a manifest upload
//! that timed out may still take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::Part;
use object_storage::Object;

use super::claim;
use super::context::Context;
use crate::error::Error;
use crate::names::{BackupName, member_directory};
use crate::repository::{DATA, data_name, is_object_id, manifest_name};
use crate::wal;

/// The minimum time between two passes, in WAL intervals.
const PASS_WAIT: f64 = 6.0;
/// The data of a manual backup or a removed member counts as abandoned after this long without an
/// upload.
const ABANDONED_MS: i64 = 24 * 3_600_000;

#[derive(Default)]
pub(super) struct Retention {
    /// The backups that the last pass kept.
    passed: Vec<BackupName>,
    /// The data objects that the last pass found unreferenced. The next pass deletes those that
    /// still are.
    marked: BTreeSet<String>,
    not_before: Duration,
}

impl Retention {
    /// Clears the deletion candidates after a failed backup attempt, because the next attempt or a
    /// delayed manifest may refer to its objects.
    pub fn unmark(&mut self) {
        self.marked.clear();
    }

    /// Runs a retention pass if there may be something to delete, and returns whether a pass
    /// completed. `backups` must have been listed after this member's last backup attempt.
    pub fn step(
        &mut self,
        context: &Context,
        backups: &[(BackupName, i64)],
    ) -> Result<bool, Error> {
        let (expired, kept) = backups.split_at(expired_count(context, backups));
        let kept: Vec<_> = kept.iter().map(|(name, _)| *name).collect();
        let is_unchanged = expired.is_empty() && kept == self.passed && self.marked.is_empty();
        let (Some(oldest), Some(newest)) = (kept.first(), kept.last()) else {
            return Ok(false);
        };
        if is_unchanged || context.member.now() < self.not_before {
            return Ok(false);
        }
        self.not_before = context.member.now() + context.periods(PASS_WAIT);

        // Read the manifests of all kept backups first: if one is unreadable, nothing is deleted.
        let cluster = &context.cluster;
        let mut referenced = BTreeSet::new();
        for backup in &kept {
            let manifest = match cluster.manifest(backup) {
                // Another member has deleted this backup as expired; retry with the next listing.
                Err(error) if error.is_not_found() => return Ok(false),
                manifest => manifest?,
            };
            referenced.extend(manifest.objects().map(|it| data_name(backup, &it.id)));
        }
        // Delete the manifests first, so that a listed backup always has its objects and its WAL.
        cluster.delete(expired.iter().map(|(name, _)| manifest_name(name)))?;
        for (name, _) in expired {
            let text = format!("deleted the expired backup {name}");
            context.notices.say(Part::Storage, text);
        }
        let segments = cluster.segments_after(0)?;
        let obsolete = segments.iter().filter(|it| it.name.last < oldest.index);
        cluster.delete(obsolete.map(|it| wal::object_name(&it.name)))?;
        claim::delete_fulfilled(context, *newest)?;

        let mut unreferenced = deletable_objects(context)?;
        unreferenced.retain(|name| !referenced.contains(name));
        cluster.delete(unreferenced.intersection(&self.marked).cloned())?;
        self.marked = &unreferenced - &self.marked;
        self.passed = kept;
        Ok(true)
    }
}

/// The number of expired backups. Of those older than the retention period, the newest is kept,
/// because a restore to the start of the period needs it.
fn expired_count(context: &Context, backups: &[(BackupName, i64)]) -> usize {
    let Some((_, stored_ms)) = backups.last() else {
        return 0;
    };
    // Use the earlier of the local time and the store's time of the newest backup, so that one
    // wrong clock cannot expire backups early.
    let now_ms = context.member.wall_ms().min(*stored_ms);
    let retention_ms = i64::try_from(context.settings.retention.as_millis()).unwrap_or(i64::MAX);
    let start_ms = now_ms.saturating_sub(retention_ms);
    let is_old = |(_, stored_ms): &&(BackupName, i64)| *stored_ms <= start_ms;
    backups.iter().take_while(is_old).count().saturating_sub(1)
}

/// The data objects that this member may delete if they are unreferenced: its own, and the
/// abandoned ones of manual backups and removed members.
fn deletable_objects(context: &Context) -> Result<BTreeSet<String>, Error> {
    let mut directories: BTreeMap<String, Vec<Object>> = BTreeMap::new();
    for object in context.cluster.list(DATA, None)? {
        if let Some((directory, id)) = object.key.split_once('/')
            && is_object_id(id)
        {
            let directory = directory.to_owned();
            directories.entry(directory).or_default().push(object);
        }
    }
    let (view, now_ms) = (context.member.view(), context.member.wall_ms());
    directories.retain(|directory, objects| {
        let is_of = |id: &u64| *directory == member_directory(*id);
        let is_abandoned = |it: &Object| it.modified_ms.saturating_add(ABANDONED_MS) < now_ms;
        is_of(&view.id) || (!view.members.iter().any(is_of) && objects.iter().all(is_abandoned))
    });
    let objects = directories.into_values().flatten();
    Ok(objects.map(|it| format!("{DATA}/{}", it.key)).collect())
}
