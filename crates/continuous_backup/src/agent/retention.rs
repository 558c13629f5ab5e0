//! Deletes what no restore within the retention period needs, under the cluster's own id only. The
//! newest backup and the WAL after it always stay.
//!
//! Any member deletes expired manifests and WAL. A member's data objects are deleted only by that
//! member, between its backups, so none can disappear while a backup is about to refer to it. An
//! object must also be unreferenced in two passes, because the manifest of an attempt that timed
//! out may still arrive.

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

/// WAL intervals between two passes.
const PASS_WAIT: f64 = 6.0;
/// After this long without an upload, a manual backup or a removed member has stopped writing.
const ABANDONED_MS: i64 = 24 * 3_600_000;

#[derive(Default)]
pub(super) struct Retention {
    /// The backups at the end of the last pass.
    passed: Vec<BackupName>,
    /// The data objects that were unreferenced then.
    marked: BTreeSet<String>,
    not_before: Duration,
}

impl Retention {
    /// Keeps what a failed attempt has stored, for the next attempt or a late manifest.
    pub fn unmark(&mut self) {
        self.marked.clear();
    }

    /// Makes a pass if there may be something to delete. `backups` must be listed after this
    /// member's last attempt. Returns whether it made one.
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

        // Nothing is deleted while a manifest that is to stay is unreadable.
        let cluster = &context.cluster;
        let mut referenced = BTreeSet::new();
        for backup in &kept {
            let manifest = match cluster.manifest(backup) {
                // Another member has expired it; the next listing shows that.
                Err(error) if error.is_not_found() => return Ok(false),
                manifest => manifest?,
            };
            referenced.extend(manifest.objects().map(|it| data_name(backup, &it.id)));
        }
        // Manifests go first, so that a listed backup always has its objects and its WAL.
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

/// The number of backups before the newest one that predates the retention period.
fn expired_count(context: &Context, backups: &[(BackupName, i64)]) -> usize {
    let Some((_, stored_ms)) = backups.last() else {
        return 0;
    };
    // Both clocks must agree that the time has passed, so one wrong clock expires nothing.
    let now_ms = context.member.wall_ms().min(*stored_ms);
    let retention_ms = i64::try_from(context.settings.retention.as_millis()).unwrap_or(i64::MAX);
    let start_ms = now_ms.saturating_sub(retention_ms);
    let is_old = |(_, stored_ms): &&(BackupName, i64)| *stored_ms <= start_ms;
    backups.iter().take_while(is_old).count().saturating_sub(1)
}

/// The data objects of this member, and of writers that are gone.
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
