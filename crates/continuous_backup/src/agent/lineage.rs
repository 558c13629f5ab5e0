//! Compares the repository with this member's log, and records a fork if they differ (see
//! `history.rs`). Mixing two histories would make a restore silently wrong, so a member that has
//! found a *conflict* neither uploads nor deletes until the fork is resolved.
//!
//! An object can be compared only while its last entry is in the member's WAL.

use std::collections::BTreeSet;

use super::context::Context;
use crate::error::Error;
use crate::forks::{NAME_DIGITS, record_name};
use crate::history::Fork;
use crate::names::{BackupName, SegmentName};
use crate::wal::{LogObject, Segment};

/// The history to which an object belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Own,
    Foreign,
    Unknown,
}

/// Fails if this member has a conflict, or if one of the objects causes one.
pub(super) fn check(
    context: &Context,
    segments: &[Segment],
    backups: &[BackupName],
) -> Result<(), Error> {
    let mut objects = classify(context, segments, backups)?.into_iter();
    let foreign = objects.find(|(_, origin)| *origin == Origin::Foreign);
    let conflict = &mut context.progress.lock().conflict;
    *conflict = conflict.take().or(foreign.map(|(object, _)| object));
    let conflict = conflict.as_ref();
    conflict.map_or(Ok(()), |it| Err(other_history(context, it.index())))
}

/// Fails if a fork is recorded, unless this member's log shows that it is on the continued side. A
/// member of a stopped history that restarts may no longer have the entries that conflicted.
pub(super) fn check_side(context: &Context, segments: &[Segment]) -> Result<(), Error> {
    let forks = context.cluster.forks()?;
    let is_proof = |(object, origin): &(LogObject, Origin)| {
        let is_claimed = |fork: &Fork| fork.includes(&object.name(), object.index());
        *origin == Origin::Own && !forks.values().any(is_claimed)
    };
    if forks.is_empty() || classify(context, segments, &[])?.iter().any(is_proof) {
        return Ok(());
    }
    Err(forked(context, "unknown"))
}

pub(super) fn other_history(context: &Context, index: u64) -> Error {
    let url = context.cluster.url("");
    Error::OtherHistory { url, index }
}

pub(super) fn forked(context: &Context, own: &str) -> Error {
    let (url, own) = (context.cluster.url(""), own.to_owned());
    Error::Forked { url, own }
}

/// This member's side of a fork.
pub(super) struct StoppedHistory {
    pub name: String,
    fork: Fork,
    /// The backups whose origin is known.
    classified: BTreeSet<String>,
}

impl StoppedHistory {
    /// Finds the point of the fork that `conflict` revealed, and this member's objects after it.
    pub fn survey(context: &Context, conflict: &LogObject) -> Result<Self, Error> {
        let cluster = &context.cluster;
        let objects = classify(context, &cluster.segments_after(0)?, &cluster.backups()?)?;
        let of = |origin| {
            objects
                .iter()
                .filter(move |it| it.1 == origin)
                .map(|it| &it.0)
        };
        let foreign = || of(Origin::Foreign).chain([conflict]);
        let earliest = foreign().min_by_key(|it| it.first()).unwrap_or(conflict);
        let mut limit = match earliest {
            LogObject::Backup(backup) => backup.index,
            LogObject::Segment(segment) => first_difference(context, segment)?,
        };
        limit = foreign().map(LogObject::index).fold(limit, u64::min);
        let ends = objects.iter().map(|(object, _)| object.index());
        let shared_through = ends.filter(|end| *end < limit).max().unwrap_or(0);
        let own = of(Origin::Own).filter(|it| it.index() > shared_through);

        // The members of one history arrive at the same name, and those of another do not.
        let entry = context.fingerprint_at(limit)?.unwrap_or_default();
        let evidence = format!("{} {shared_through} {entry}", earliest.name());
        Ok(StoppedHistory {
            name: cluster.fingerprint(evidence.as_bytes())[..NAME_DIGITS].to_owned(),
            fork: Fork {
                member: context.member.view().id,
                found_ms: context.member.wall_ms(),
                shared_through,
                objects: own.map(LogObject::name).collect(),
            },
            classified: BTreeSet::new(),
        })
    }

    /// Stores the record unless it is up to date. A stopped history can still gain backups: one
    /// that was in progress, and manual ones.
    pub fn record(&mut self, context: &Context) -> Result<(), Error> {
        let cluster = &context.cluster;
        let mut backups = cluster.backups()?;
        backups.retain(|it| it.index > self.fork.shared_through);
        backups.retain(|it| !self.classified.contains(&LogObject::Backup(*it).name()));
        for (object, origin) in classify(context, &[], &backups)? {
            if origin == Origin::Own {
                self.fork.objects.insert(object.name());
            }
            if origin != Origin::Unknown {
                self.classified.insert(object.name());
            }
        }
        let name = record_name(&self.name);
        if let Ok(stored) = cluster.examine(|| cluster.get_record::<Fork>(&name))? {
            if stored.objects.is_superset(&self.fork.objects) {
                return Ok(());
            }
            self.fork.objects.extend(stored.objects);
        }
        cluster.put_record(&name, &self.fork)
    }
}

/// The index of a foreign segment's first entry that is not known to match this member's log.
fn first_difference(context: &Context, segment: &SegmentName) -> Result<u64, Error> {
    let cluster = &context.cluster;
    let entries = cluster.examine(|| cluster.entries(segment))?;
    let mut limit = segment.first;
    for (index, entry) in (segment.first..).zip(entries.unwrap_or_default()) {
        match context.fingerprint_at(index)? {
            Some(own) if own == cluster.entry_fingerprint(&entry) => limit = index + 1,
            Some(_) => break,
            None => {}
        }
    }
    Ok(limit)
}

fn classify(
    context: &Context,
    segments: &[Segment],
    backups: &[BackupName],
) -> Result<Vec<(LogObject, Origin)>, Error> {
    let segments = segments
        .iter()
        .map(|it| LogObject::Segment(it.name.clone()));
    let objects = segments.chain(backups.iter().copied().map(LogObject::Backup));
    // The view is newer than the listing, so a leader's log has every listed entry of its history.
    // But a deposed leader may not know of its successor yet.
    let view = context.member.view();
    let is_ahead = view.is_leader && objects.clone().any(|it| it.index() > view.last);
    let end = is_ahead
        .then(|| context.member.confirmed_end())
        .transpose()?;
    let classified = objects.map(|object| {
        let origin = if end.is_some_and(|end| object.index() > end) {
            Origin::Foreign
        } else if (view.log_start + 1..=view.applied).contains(&object.index()) {
            compare(context, &object)?
        } else {
            Origin::Unknown
        };
        Ok((object, origin))
    });
    classified.collect()
}

fn compare(context: &Context, object: &LogObject) -> Result<Origin, Error> {
    let (cluster, index) = (&context.cluster, object.index());
    let own = context.fingerprint_at(index)?;
    let is_same = match object {
        LogObject::Segment(segment) => own.map(|it| it == segment.last_entry),
        LogObject::Backup(backup) => match cluster.examine(|| cluster.manifest(backup))? {
            Ok(manifest) => match manifest.last_entry {
                Some(expected) => own.map(|it| it == expected),
                None => context.member.term_at(index)?.map(|it| it == manifest.term),
            },
            // A bad manifest must not stop WAL shipping; the verifier reports it.
            Err(_) => None,
        },
    };
    Ok(match is_same {
        Some(true) => Origin::Own,
        Some(false) => Origin::Foreign,
        None => Origin::Unknown,
    })
}
