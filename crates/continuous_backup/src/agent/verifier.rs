//! Reads the repository back, one object at a time and within the rate limit:
//!
//! - every new WAL segment;
//! - the whole newest backup, including the objects that it shares with earlier ones;
//! - after that, the older backup that was read least recently, with its WAL;
//! - in between, a *spot check* of the newest backup, which soon finds a fault of many objects.
//!
//! A bad segment is replaced from this member's WAL. Everything else needs a new backup.
//!
//! The member that takes the backups does the reading, and stores its findings for the others. One
//! of them takes over if there is work and the findings stop changing, and resumes from them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use cold_sort::ColdSort;
use node::Part;

use super::context::Context;
use super::rate_limit::RateLimit;
use crate::error::Error;
use crate::findings::{Defect, Findings, Verdict};
use crate::manifest::{DataObject, Manifest};
use crate::names::{BackupName, Owner, SegmentName};
use crate::repository::{Suspects, data_name};
use crate::wal::{SEGMENT_BYTES, Segment, chain};

// In WAL intervals: the time between spot checks, and the wait before the first and each further
// member takes over.
const SPOT_PERIOD: f64 = 60.0;
const TAKEOVER_WAIT: f64 = 15.0;
/// That wait if no member has read yet, as when the uploader runs an earlier release.
const FIRST_READER_WAIT: f64 = 3.0;
/// The newest backup is read again after two backup intervals, or after this long.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(48 * 3_600);
/// What a request costs of the rate limit besides its bytes, so that requests are bounded too.
const REQUEST_BYTES: u64 = 64 << 10;

/// A recent listing of the cluster's directory, sorted.
#[derive(Default)]
pub(super) struct Listing {
    pub backups: Vec<BackupName>,
    /// The segments after the last verified backup, or else after the newest one.
    pub segments: Vec<Segment>,
}

pub(super) enum Step {
    Idle,
    Read,
    /// More of the WAL has been read.
    Advanced,
    /// A listed segment does not exist.
    Missing,
    /// The result changes what can be restored.
    Concluded,
}

#[derive(Clone)]
enum Check {
    /// Queues a backup's objects, except those of another backup that has just been read.
    Begin(BackupName, Option<BackupName>),
    /// Reads the next object in the order of ids, and records that position.
    Data(BackupName, DataObject),
    /// Reads an object out of turn.
    Sample(BackupName, DataObject),
    /// Reached only if all of the backup's objects were intact.
    End(BackupName),
    Spot(BackupName),
    /// Reads a bad object of a backup again, which may have been replaced.
    Retry(BackupName, Option<DataObject>),
    Segment(SegmentName),
}

#[derive(Default)]
pub(super) struct Verifier {
    pub findings: Findings,
    /// The findings that this member last read from the repository.
    stored: Option<Findings>,
    is_active: bool,
    /// Whether this member took the last scheduled backup.
    is_uploader: bool,
    /// Since when there has been work but no change of the findings.
    stalled_since: Option<Duration>,
    queue: VecDeque<Check>,
    is_queue_next: bool,
    limit: RateLimit,
    next_spot: Duration,
    spot_checks: usize,
}

impl Verifier {
    /// Adopts another member's new findings, or stores this member's.
    pub fn exchange(&mut self, context: &Context) -> Result<(), Error> {
        let view = context.member.view();
        let stored = context.cluster.findings()?;
        let is_news = match self.stored.replace(stored.clone()) {
            Some(before) => before != stored && stored.member.is_some_and(|id| id != view.id),
            None => stored.member.is_some(),
        };
        if is_news {
            (self.findings, self.stalled_since) = (stored.clone(), None);
            self.is_active = self.is_uploader;
            self.queue.clear();
        }
        // The uploader answers even the news, or else the other member would keep reading too.
        if self.is_active && (is_news || self.findings != stored) {
            self.findings.member = Some(view.id);
            context.cluster.store_findings(&self.findings)?;
        }
        Ok(())
    }

    /// Makes sure that a segment is still to be read.
    pub fn rewind(&mut self, segment: &SegmentName) {
        if self.is_active {
            self.findings.wal_through = self.findings.wal_through.min(segment.last - 1);
        }
    }

    /// Decides whether this member does the reading. `listing` must be newer than the findings.
    pub fn take_turn(&mut self, context: &Context, listing: &Listing) {
        let (view, now) = (context.member.view(), context.member.now());
        let has_work =
            self.next_backup(context, listing).is_some() || self.next_segment(listing).is_some();
        self.stalled_since = has_work.then(|| self.stalled_since.unwrap_or(now));
        let rank = view.members.iter().filter(|id| **id <= view.id).count();
        let wait = self
            .findings
            .member
            .map_or(FIRST_READER_WAIT, |_| TAKEOVER_WAIT);
        let wait = context.periods(wait * rank as f64);
        let scheduled = listing.backups.iter().rfind(|it| it.owner != Owner::Manual);
        self.is_uploader = scheduled.is_some_and(|it| it.owner == Owner::Member(view.id));
        self.is_active = self.is_uploader
            || self.findings.member == Some(view.id)
            || self.stalled_since.is_some_and(|since| since + wait <= now);
        if self.is_active {
            let is_listed = |it: &BackupName| listing.backups.binary_search(it).is_ok();
            self.findings.backups.retain(|it, _| is_listed(it));
            self.findings.gaps.retain(|it, _| is_listed(it));
            self.findings.partial.take_if(|it| !is_listed(&it.0));
        } else {
            self.queue.clear();
        }
    }

    /// Makes the next check, if the rate limit allows. After an error, it is made again.
    pub fn step(&mut self, context: &Context, listing: &Listing) -> Result<Step, Error> {
        if !self.is_active || !self.limit.delay(context).is_zero() {
            return Ok(Step::Idle);
        }
        if self.queue.is_empty() {
            self.plan(context, listing);
        }
        // Alternate, so that neither a large backup nor a busy WAL starves the other.
        self.is_queue_next = !self.is_queue_next && !self.queue.is_empty();
        if !self.is_queue_next
            && let Some(segment) = self.next_segment(listing)
        {
            // Two members may have shipped up to the same entry, and a restore uses either segment.
            let mut step = Step::Advanced;
            for twin in listing
                .segments
                .iter()
                .filter(|it| it.name.last == segment.last)
            {
                match self.read_segment(context, listing, &twin.name)? {
                    Step::Read => {}
                    other => step = other,
                }
            }
            self.findings.wal_through = segment.last;
            return Ok(step);
        }
        let Some(check) = self.queue.pop_front() else {
            return Ok(Step::Idle);
        };
        let step = self.run(context, listing, check.clone());
        step.inspect_err(|_| self.queue.push_front(check))
    }

    fn next_segment<'a>(&self, listing: &'a Listing) -> Option<&'a SegmentName> {
        let names = listing.segments.iter().map(|it| &it.name);
        let unread = names.filter(|it| it.last > self.findings.wal_through);
        unread.min_by_key(|it| it.last)
    }

    /// The newest backup if its verdict is stale, or else the newest unread one that is after the
    /// last verified one.
    fn next_backup(&self, context: &Context, listing: &Listing) -> Option<BackupName> {
        let (newest, verdicts) = (listing.backups.last()?, &self.findings.backups);
        let age =
            |it: &Verdict| Duration::from_millis(context.member.wall_ms().abs_diff(it.read_ms));
        let age_max = VERDICT_AGE_MAX.min(2 * context.settings.interval);
        if verdicts.get(newest).is_some_and(|it| age(it) > age_max) {
            return Some(*newest);
        }
        let usable = listing
            .backups
            .iter()
            .rfind(|it| self.findings.defect(it).is_none());
        usable.filter(|it| !verdicts.contains_key(it)).copied()
    }

    fn plan(&mut self, context: &Context, listing: &Listing) {
        let now = context.member.now();
        let next = self.next_backup(context, listing);
        if let Some((backup, _)) = self.findings.partial
            && Some(backup) != next
        {
            self.queue.push_back(Check::Begin(backup, None));
        } else if let Some(backup) = next {
            self.queue.push_back(Check::Begin(backup, None));
            self.queue_retries();
            let older = listing.backups.iter().filter(|it| **it < backup);
            let read_ms = |it: &&BackupName| self.findings.backups.get(it).map(|it| it.read_ms);
            let older = older.min_by_key(read_ms);
            self.queue
                .extend(older.map(|it| Check::Begin(*it, Some(backup))));
        } else if now >= self.next_spot {
            let verified = listing
                .backups
                .iter()
                .rfind(|it| self.findings.is_verified(it));
            self.queue.extend(verified.copied().map(Check::Spot));
            self.queue_retries();
        } else {
            return;
        }
        self.next_spot = now + context.periods(SPOT_PERIOD);
    }

    fn queue_retries(&mut self) {
        for (backup, verdict) in &self.findings.backups {
            let retry = |it: &Defect| Check::Retry(*backup, it.object.clone());
            self.queue.extend(verdict.defect.as_ref().map(retry));
        }
        let segments = self.findings.bad_segments.keys().cloned();
        self.queue.extend(segments.map(Check::Segment));
    }

    fn run(&mut self, context: &Context, listing: &Listing, check: Check) -> Result<Step, Error> {
        let cluster = &context.cluster;
        let is_in_turn = matches!(check, Check::Data(..));
        match check {
            Check::Begin(backup, _) | Check::Spot(backup) => {
                self.limit.charge(context, REQUEST_BYTES);
                let manifest = match cluster.examine(|| cluster.manifest(&backup))? {
                    Ok(manifest) => manifest,
                    Err(error) => return self.reject(context, backup, None, &error),
                };
                let checks = match check {
                    Check::Begin(_, read) => {
                        self.whole(context, listing, backup, &manifest, read)?
                    }
                    _ => self.spot(context, listing, backup, &manifest)?,
                };
                self.queue = checks.into_iter().chain(self.queue.drain(..)).collect();
            }
            Check::Data(backup, object) | Check::Sample(backup, object) => {
                self.limit.charge(context, REQUEST_BYTES + object.bytes);
                if let Err(error) = cluster.examine(|| cluster.data(&backup, &object))? {
                    return self.reject(context, backup, Some(object), &error);
                }
                if is_in_turn {
                    self.findings.partial = Some((backup, object.id));
                }
            }
            Check::End(backup) => return Ok(self.conclude(context, backup, None)),
            Check::Retry(backup, object) => {
                let bytes = object.as_ref().map_or(0, |it| it.bytes);
                self.limit.charge(context, REQUEST_BYTES + bytes);
                let is_intact = match &object {
                    Some(object) => cluster.data(&backup, object).is_ok(),
                    None => cluster.manifest(&backup).is_ok(),
                };
                if is_intact && self.findings.defect(&backup).is_some() {
                    self.findings.backups.remove(&backup);
                    return Ok(Step::Concluded);
                }
            }
            Check::Segment(segment) => return self.read_segment(context, listing, &segment),
        }
        Ok(Step::Read)
    }

    /// The checks of a backup, without the objects of `read`, and of its WAL up to the next backup.
    fn whole(
        &mut self,
        context: &Context,
        listing: &Listing,
        backup: BackupName,
        manifest: &Manifest,
        read: Option<BackupName>,
    ) -> Result<Vec<Check>, Error> {
        let mut seen = BTreeSet::new();
        if let Some(read) = read
            && let Ok(manifest) = context.cluster.manifest(&read)
        {
            seen.extend(manifest.objects().map(|it| data_name(&read, &it.id)));
        }
        let mut objects: Vec<_> = manifest.objects().cloned().collect();
        objects.retain(|it| seen.insert(data_name(&backup, &it.id)));
        objects.cold_sort_by(|a, b| a.id.cmp(&b.id));
        if let Some((_, last)) = self.findings.partial.as_ref().filter(|it| it.0 == backup) {
            objects.retain(|it| it.id > *last);
        }
        // Start with the objects that are known to be bad, which may save reading the others.
        let defects = self
            .findings
            .backups
            .values()
            .filter_map(|it| it.defect.as_ref());
        let bad: BTreeSet<_> = defects
            .filter_map(|it| Some(&it.object.as_ref()?.id))
            .collect();
        let suspects = objects.iter().filter(|it| bad.contains(&it.id));
        let mut checks: Vec<_> = suspects
            .map(|it| Check::Sample(backup, it.clone()))
            .collect();

        let next = listing.backups.iter().find(|it| **it > backup);
        let through = next.map_or(self.findings.wal_through, |it| it.index);
        let mut segments = context.cluster.segments_after(backup.index)?;
        // A manual backup may predate continuous backup, and then has no WAL.
        let chain = chain(&segments, backup.index);
        let has_gap = chain.beyond.is_some() && next.is_some_and(|it| chain.end < it.index);
        if has_gap && backup.owner != Owner::Manual {
            self.findings.gaps.insert(backup, chain.end);
        } else {
            self.findings.gaps.remove(&backup);
        }
        segments.retain(|it| it.name.first <= through);
        let data = objects.into_iter().map(|it| Check::Data(backup, it));
        let wal = segments.into_iter().map(|it| Check::Segment(it.name));
        checks.extend(data.chain([Check::End(backup)]).chain(wal));
        Ok(checks)
    }

    /// The checks of one segment and one data object: a missing one, or else the next in turn.
    fn spot(
        &mut self,
        context: &Context,
        listing: &Listing,
        backup: BackupName,
        manifest: &Manifest,
    ) -> Result<Vec<Check>, Error> {
        let stored = context
            .cluster
            .stored_objects(&backup, &Suspects::default())?;
        let turn = |count: usize| self.spot_checks % count.max(1);
        let missing = manifest.objects().find(|it| !stored.has(it));
        let object = missing.or_else(|| manifest.objects().nth(turn(manifest.objects().count())));
        let data = object.map(|it| Check::Sample(backup, it.clone()));
        let segment = listing.segments.get(turn(listing.segments.len()));
        let wal = segment.map(|it| Check::Segment(it.name.clone()));
        self.spot_checks += 1;
        Ok(data.into_iter().chain(wal).collect())
    }

    fn reject(
        &mut self,
        context: &Context,
        backup: BackupName,
        object: Option<DataObject>,
        error: &Error,
    ) -> Result<Step, Error> {
        let has_expired = !context.cluster.backups()?.contains(&backup);
        self.queue.clear();
        if has_expired {
            return Ok(Step::Concluded);
        }
        if self.findings.defect(&backup).is_none() {
            let text = format!("backup {backup} cannot be restored: {error}");
            context.notices.warn(Part::Storage, text);
        }
        // Older backups may share the object, or the cause. They count again once they are reread.
        let verdicts = &mut self.findings.backups;
        verdicts.retain(|name, verdict| *name > backup || verdict.defect.is_some());
        let error = error.to_string();
        Ok(self.conclude(context, backup, Some(Defect { object, error })))
    }

    fn conclude(&mut self, context: &Context, backup: BackupName, defect: Option<Defect>) -> Step {
        self.findings.partial = None;
        let read_ms = context.member.wall_ms();
        self.findings
            .backups
            .insert(backup, Verdict { read_ms, defect });
        Step::Concluded
    }

    fn read_segment(
        &mut self,
        context: &Context,
        listing: &Listing,
        segment: &SegmentName,
    ) -> Result<Step, Error> {
        // No restore gets past a bad segment. Skipping the rest until the next backup bounds the
        // findings when the whole WAL is unreadable.
        let backup = listing.backups.iter().rfind(|it| it.index < segment.last);
        let blocker = self
            .findings
            .bad_segment_after(backup.map_or(0, |it| it.index));
        if blocker.is_some_and(|(bad, _)| bad < segment) {
            return Ok(Step::Read);
        }
        let cluster = &context.cluster;
        let read = || cluster.examine(|| cluster.entries(segment));
        let mut outcome = read()?;
        if let Err(error) = &outcome
            && !error.is_not_found()
            && replace(context, segment)?
        {
            let text = format!("{error}; uploaded it again");
            context.notices.warn(Part::Storage, text);
            outcome = read()?;
        }
        let sizes = outcome
            .as_ref()
            .map(|all| all.iter().map(|it| it.payload.len()));
        let bytes = sizes.map_or(0, Iterator::sum::<usize>);
        self.limit.charge(context, REQUEST_BYTES + bytes as u64);
        let bad = &mut self.findings.bad_segments;
        let count = bad.len();
        let is_missing = outcome.as_ref().is_err_and(Error::is_not_found);
        // A missing segment has expired, or is a gap that the monitor finds.
        if let Err(error) = outcome
            && !error.is_not_found()
        {
            if bad.insert(segment.clone(), error.to_string()).is_none() {
                let text = format!("{error}; this WAL segment cannot be replaced");
                context.notices.warn(Part::Storage, text);
            }
        } else if bad.remove(segment).is_some() {
            // The segments after it were skipped.
            self.findings.wal_through = self.findings.wal_through.min(segment.last);
        }
        Ok(
            if is_missing && listing.segments.iter().any(|it| it.name == *segment) {
                Step::Missing
            } else if bad.len() == count {
                Step::Read
            } else {
                Step::Concluded
            },
        )
    }
}

/// Overwrites a segment from this member's WAL. Returns false if the WAL lacks its entries.
fn replace(context: &Context, segment: &SegmentName) -> Result<bool, Error> {
    if context.fingerprint_at(segment.last)?.as_ref() != Some(&segment.last_entry) {
        return Ok(false);
    }
    let (mut entries, count) = (Vec::new(), (segment.last + 1 - segment.first) as usize);
    while entries.len() < count {
        let next = segment.first + entries.len() as u64;
        let more = context
            .member
            .entries(next, SEGMENT_BYTES, &|_| segment.last_ms)?;
        if more.is_empty() {
            return Ok(false);
        }
        entries.extend(more);
    }
    entries.truncate(count);
    let cluster = &context.cluster;
    // A store may forbid overwriting. The segment then stays bad, and a new backup follows.
    Ok(cluster
        .examine(|| cluster.write_segment(segment, entries.clone()))?
        .is_ok())
}
