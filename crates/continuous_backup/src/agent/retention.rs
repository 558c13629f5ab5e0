//! Retention: deletes the objects that no restore within the retention period needs, only in this
//! cluster's directory. The last verified backup and everything after it are always kept, and
//! nothing is deleted while a fork is recorded. `policy.rs` defines the period.
//!
//! Any member deletes expired manifests and WAL. A current member's data objects are deleted only
//! by that member, between its backups, so none can disappear while a backup is about to refer to
//! it. An object must also be unreferenced in two consecutive passes, because a manifest upload
//! that timed out may still take effect.
//!
//! A lock of the store only delays deletion. A backup whose manifest is locked stays whole.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::Part;
use object_storage::Object;

use super::claim;
use super::context::Context;
use crate::error::Error;
use crate::names::{BackupName, Owner, member_directory};
use crate::policy::{self, Declaration, RETENTION_OFF};
use crate::repository::{
    ClusterDirectory, DATA, VERIFICATION, data_name, is_object_id, manifest_name,
};
use crate::wal;
use crate::write_once::is_permitted;

/// The minimum time between two passes, in WAL intervals.
const PASS_WAIT: f64 = 6.0;
/// The number of passes per backup interval while expired objects are locked, which can last months.
const LOCKED_PASSES: u32 = 4;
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
    /// The newest backup, if any, when this member last renewed its declaration.
    declared_for: Option<Option<BackupName>>,
    /// The period in force, if it was logged as longer than this member's setting.
    overridden_by: Option<Duration>,
    /// The expired backup that was last logged as locked.
    locked: Option<BackupName>,
}

/// The data objects that some backups need.
#[derive(Default)]
struct References {
    names: BTreeSet<String>,
    /// The data directories of unreadable manifests, which may refer to anything in them.
    unreadable: BTreeMap<String, Error>,
}

impl References {
    /// Returns false if another member has deleted one of the backups since they were listed.
    fn add(&mut self, cluster: &ClusterDirectory, backups: &[BackupName]) -> Result<bool, Error> {
        for backup in backups {
            match cluster.examine(|| cluster.manifest(backup))? {
                Ok(manifest) => self
                    .names
                    .extend(manifest.objects().map(|it| data_name(backup, &it.id))),
                Err(error) if error.is_not_found() => return Ok(false),
                Err(error) => drop(self.unreadable.insert(data_name(backup, ""), error)),
            }
        }
        Ok(true)
    }

    fn may_include(&self, name: &str) -> bool {
        self.names.contains(name) || self.unreadable.keys().any(|it| name.starts_with(it))
    }
}

impl Retention {
    /// Clears the deletion candidates after a failed backup attempt, because the next attempt or a
    /// delayed manifest may refer to its objects.
    pub fn unmark(&mut self) {
        self.marked.clear();
    }

    /// Runs a retention pass if there may be something to delete, and returns whether retention is
    /// up to date. `backups` must have been listed after this member's last backup attempt.
    pub fn step(
        &mut self,
        context: &Context,
        backups: &[(BackupName, i64)],
    ) -> Result<bool, Error> {
        self.declare(context, backups)?;
        let is_off = self.overridden_by.unwrap_or(context.settings.retention) == RETENTION_OFF;
        if is_off || !context.cluster.history().forks.is_empty() {
            self.unmark();
            self.passed.clear();
            return Ok(true);
        }
        if context.member.now() < self.not_before {
            return Ok(false);
        }
        let names: Vec<_> = backups.iter().map(|(name, _)| *name).collect();
        let (expired, kept) = names.split_at(expired_count(context, backups)?);
        let is_unchanged = expired.is_empty() && kept == self.passed && self.marked.is_empty();
        let (Some(oldest), Some(newest)) = (kept.first(), kept.last()) else {
            return Ok(false);
        };
        if is_unchanged {
            return Ok(true);
        }
        self.not_before = context.member.now() + context.periods(PASS_WAIT);

        let cluster = &context.cluster;
        let mut references = References::default();
        if !references.add(cluster, kept)?
            || !cluster.forks()?.is_empty()
            || !context.progress.lock().may_write()
        {
            return Ok(false);
        }
        // Delete the manifests first, so that a listed backup always has its objects and its WAL.
        let locked = self.delete_manifests(context, expired)?;
        if !references.add(cluster, locked)? {
            return Ok(false);
        }
        // Locked objects of these kinds wait for the pass after the next backup.
        delete_wal_before(cluster, locked.first().unwrap_or(oldest).index)?;
        claim::delete_fulfilled(context, *newest)?;
        cluster.prune_revisions(VERIFICATION)?;
        cluster.prune_declarations()?;

        if !self.delete_data(context, &references)? || !locked.is_empty() {
            self.not_before += context.settings.interval / LOCKED_PASSES;
        }
        if let Some((_, error)) = references.unreadable.pop_first() {
            return Err(error);
        }
        self.passed = kept.to_vec();
        Ok(true)
    }

    /// Deletes the manifests of `expired` up to the first locked one, and returns the rest.
    fn delete_manifests<'b>(
        &mut self,
        context: &Context,
        expired: &'b [BackupName],
    ) -> Result<&'b [BackupName], Error> {
        for (position, name) in expired.iter().enumerate() {
            if !is_permitted(context.cluster.delete([manifest_name(name)]))? {
                if self.locked.replace(*name) != Some(*name) {
                    let text =
                        format!("the expired backup {name} is kept until the store's lock ends");
                    context.notices.say(Part::Storage, text);
                }
                return Ok(&expired[position..]);
            }
            let text = format!("deleted the expired backup {name}");
            context.notices.say(Part::Storage, text);
        }
        Ok(&[])
    }

    /// Deletes the marked objects that are still unreferenced, and marks the other unreferenced
    /// ones. Returns false if some are locked; they stay marked.
    fn delete_data(&mut self, context: &Context, references: &References) -> Result<bool, Error> {
        let mut objects = deletable_objects(context)?;
        objects.retain(|it| !references.may_include(&format!("{DATA}/{}", it.key)));
        let unreferenced: BTreeSet<_> = objects.iter().map(|it| it.key.clone()).collect();
        objects.retain(|it| self.marked.contains(&it.key));
        let is_complete = context.cluster.delete_unlocked(DATA, objects)?;
        self.marked = if is_complete {
            &unreferenced - &self.marked
        } else {
            unreferenced
        };
        Ok(is_complete)
    }

    /// Declares this member's retention period, or renews the declaration after a backup.
    fn declare(&mut self, context: &Context, backups: &[(BackupName, i64)]) -> Result<(), Error> {
        let (view, own) = (context.member.view(), context.settings.retention);
        let newest = backups.last().map(|(name, _)| *name);
        if self.declared_for == Some(newest) {
            return Ok(());
        }
        context.cluster.declare(view.id, own)?;
        let declarations = context.cluster.declarations()?;
        let longest = policy::longest(&declarations, now_ms(context, backups));
        let longer = longest.filter(|it| it.period > own);
        if let Some(longer) = longer.filter(|it| Some(it.period) != self.overridden_by) {
            let period = match longer.period {
                RETENTION_OFF => "ever".to_owned(),
                period => format!("{} s", period.as_secs()),
            };
            let text = format!(
                "backups are kept for {period}, as member {} has declared, although backup_retention \
                 is {} s here; see cstore backup --shorten-retention",
                longer.member,
                own.as_secs()
            );
            context.notices.warn(Part::Storage, text);
        }
        (self.declared_for, self.overridden_by) = (Some(newest), longer.map(|it| it.period));
        Ok(())
    }
}

/// Deletes the segments that end before `index`, up to the first locked one.
fn delete_wal_before(cluster: &ClusterDirectory, index: u64) -> Result<(), Error> {
    let segments = cluster.segments_after(0)?;
    let obsolete = segments.iter().filter(|it| it.name.last < index);
    is_permitted(cluster.delete(obsolete.map(|it| wal::object_name(&it.name))))?;
    let predecessors = cluster.predecessors()?;
    let obsolete = predecessors.iter().filter(|it| it.0.last < index);
    let names = obsolete.map(|(segment, entry)| wal::predecessor_name(segment, entry));
    is_permitted(cluster.delete(names)).map(drop)
}

/// The earlier of the local time and the store's time of the newest backup, so that one wrong clock
/// cannot expire backups early.
fn now_ms(context: &Context, backups: &[(BackupName, i64)]) -> i64 {
    let stored_ms = backups.last().map_or(i64::MAX, |(_, stored_ms)| *stored_ms);
    context.member.wall_ms().min(stored_ms)
}

/// The number of expired backups. Of those older than the retention period, the newest usable one
/// is kept, because a restore to the start of the period needs it.
fn expired_count(context: &Context, backups: &[(BackupName, i64)]) -> Result<usize, Error> {
    let own = context.settings.retention;
    let older_than = |period, now_ms| {
        let start_ms = policy::start_ms(period, now_ms);
        &backups[..backups.iter().take_while(|it| it.1 <= start_ms).count()]
    };
    if older_than(own, now_ms(context, backups)).len() < 2 {
        return Ok(0);
    }
    let declarations = context.cluster.declarations()?;
    let findings = context.cluster.findings()?;
    let (cluster, names) = (
        &context.cluster,
        Vec::from_iter(backups.iter().map(|it| it.0)),
    );
    let Some(verified) = cluster.last_attributable(&names, |it| findings.is_verified(it))? else {
        return Ok(0);
    };
    // The period ends at that backup, so backups expire just after a newer one was read in full.
    let now_ms = now_ms(context, &backups[..=verified]);
    let period = policy::longest(&declarations, now_ms).map_or(own, |it| it.period.max(own));
    let old = older_than(period, now_ms);
    let usable = old
        .iter()
        .rposition(|(name, _)| findings.defect(name).is_none());
    let by_age = usable.unwrap_or(old.len().saturating_sub(1));
    let decidable = decidable_count(context, backups, &declarations);
    let count = by_age.min(verified).min(decidable);
    if !cluster.is_unattributable(&names[count])? {
        return Ok(count);
    }
    // A restore prefers an older base to a backup that may be a clone's.
    let base = cluster.last_attributable(&names[..count], |it| findings.defect(it).is_none())?;
    Ok(base.unwrap_or(count))
}

/// The number of backups, oldest first, that this member may expire. A current member without a
/// declaration, as of an earlier release, may have a longer setting. So it alone expires its
/// backups, and those of manual runs and former members directly before them.
fn decidable_count(
    context: &Context,
    backups: &[(BackupName, i64)],
    declarations: &[Declaration],
) -> usize {
    let (view, mut count) = (context.member.view(), 0);
    for (position, (name, _)) in backups.iter().enumerate() {
        if let Owner::Member(id) = name.owner
            && view.members.contains(&id)
        {
            if id != view.id && declarations.iter().all(|it| it.member != id) {
                return count;
            }
            count = position + 1;
        }
    }
    backups.len()
}

/// The data objects that this member may delete if they are unreferenced: its own, and the
/// abandoned ones of manual backups and removed members.
fn deletable_objects(context: &Context) -> Result<Vec<Object>, Error> {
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
    Ok(directories.into_values().flatten().collect())
}
