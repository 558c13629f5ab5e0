//! Ships the WAL. Every member tracks which entries the repository has, retains the rest in its own
//! WAL, and uploads them once they have waited too long. The leader has the shortest wait, so a
//! follower uploads only if the leader cannot, or lacks entries that the follower has.
//!
//! There is no spool: an outage of the store only lengthens the WAL, within the node's limits.
//! Entries that are truncated from the WAL before being shipped form a gap, after which the
//! scheduler takes a new backup.

use std::sync::Arc;
use std::time::Duration;

use super::context::{Context, Task};
use super::member::View;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::names::SegmentName;
use crate::wal::{Segment, chain};

/// The size limit for the entries of one segment.
const SEGMENT_BYTES: usize = 8 << 20;
/// The number of unshipped entries at which the leader ships without waiting; followers do so at
/// twice as many. Both thresholds are below the number of recent entries that a WAL always keeps,
/// so a fast writer causes no gap on a member with little memory.
const BACKLOG_ENTRIES: u64 = 20_000;

// How long a follower lets a write wait, and the delay before a retry. These and `YIELD_WAIT` are
// in WAL intervals.
const FOLLOWER_WAIT: f64 = 1.25;
const RETRY_WAIT: f64 = 0.25;
/// How long a follower holds back after seeing that another member is uploading the backlog.
const YIELD_WAIT: f64 = 3.0;

pub(crate) struct Shipper {
    context: Arc<Context>,
    /// The log index after which the next listing of segments starts; `None` before the first
    /// listing.
    listed: Option<u64>,
    /// The index of the newest backup when this member started.
    backed_up: u64,
    /// The manifest of the `backed_up` backup, until it has been compared with this member's log.
    uncompared: Option<Manifest>,
    /// The index of an entry that differs between the repository and this member's log. It is
    /// remembered because the entry eventually leaves the WAL and cannot be compared again.
    conflict: Option<u64>,
    not_before: Duration,
    /// Until this time, uploading is left to another member. Ignored while this member is the
    /// leader.
    yields_until: Duration,
    is_failing: bool,
}

impl Shipper {
    pub fn new(context: Arc<Context>) -> Self {
        Shipper {
            context,
            listed: None,
            backed_up: 0,
            uncompared: None,
            conflict: None,
            not_before: Duration::ZERO,
            yields_until: Duration::ZERO,
            is_failing: false,
        }
    }

    /// Uploads a segment if one is due, and returns whether it did. When the member `is_stopping`,
    /// every write is due.
    pub fn step(&mut self, is_stopping: bool) -> bool {
        let context = self.context.clone();
        let view = context.member.view();
        let is_own_history = context.progress.lock().is_own_history;
        let is_wanted = !is_own_history || self.is_failing || self.is_due(&view, is_stopping);
        let now = context.member.now();
        let is_yielding = now < self.yields_until && !view.is_leader;
        let is_allowed = is_stopping || (now >= self.not_before && !is_yielding);
        if !(view.is_ready && is_wanted && is_allowed) {
            return false;
        }
        let outcome = self.ship(is_stopping);
        self.is_failing = outcome.is_err();
        if self.is_failing {
            self.wait(RETRY_WAIT);
        }
        context.report(Task::Shipping, outcome).unwrap_or(false)
    }

    fn wait(&mut self, periods: f64) {
        self.not_before = self.context.member.now() + self.context.periods(periods);
    }

    fn is_due(&self, view: &View, is_stopping: bool) -> bool {
        let (periods, entries) = match (is_stopping, view.is_leader) {
            (true, _) => (0.0, BACKLOG_ENTRIES),
            (false, true) => (1.0, BACKLOG_ENTRIES),
            (false, false) => (FOLLOWER_WAIT, 2 * BACKLOG_ENTRIES),
        };
        let (now, wait) = (self.context.member.now(), self.context.periods(periods));
        let progress = self.context.progress.lock();
        let oldest = progress.timeline.first_write_after(progress.shipped);
        oldest.is_some_and(|it| it.at + wait <= now)
            || view.applied >= progress.shipped + entries
            || view.log_start > progress.shipped
    }

    fn ship(&mut self, is_stopping: bool) -> Result<bool, Error> {
        let context = self.context.clone();
        if let Some(index) = self.conflict {
            return Err(self.other_history(index));
        }
        // Never yield on the first listing: only segments that have appeared since a previous
        // listing show that another member is uploading now.
        let may_yield = self.listed.is_some() && !is_stopping;
        let listed = match self.listed {
            Some(listed) => listed,
            None => self.start()?,
        };
        let mut segments = context.cluster.segments_after(listed)?;
        // Read the view after the listing, so that a leader's log includes every listed entry.
        let view = context.member.view();
        self.compare_histories(&view, &segments)?;
        if let Some(newest) = segments.iter().max_by_key(|it| it.name.last) {
            self.note_segment(&newest.name);
        }
        // The start of the first segment that extends beyond this member's applied index, and so
        // cannot be compared with its log yet.
        let ahead = segments.iter().find(|it| it.name.last > view.applied);
        let ahead = ahead.map(|it| it.name.first);
        segments.retain(|it| it.name.last <= view.applied);

        let (shipped, hole_end) = self.follow(&view, &segments);
        self.listed = Some(shipped);
        let is_behind = ahead.is_some() || view.applied < self.backed_up;
        context.progress.lock().is_own_history |= !is_behind;
        if ahead.is_some_and(|first| first <= shipped + 1) || view.applied < self.backed_up {
            self.wait(RETRY_WAIT);
            return Ok(false);
        }
        if !self.is_due(&view, is_stopping) {
            return Ok(false);
        }
        let outranks = |id| Some(id) == view.leader || id < view.id;
        let mut passed = segments.iter().filter(|it| it.name.last <= shipped);
        if may_yield && !view.is_leader && passed.any(|it| outranks(it.name.member)) {
            self.yields_until = context.member.now() + context.periods(YIELD_WAIT);
            return Ok(false);
        }
        let next = hole_end.or(ahead).unwrap_or(u64::MAX);
        self.upload(&view, shipped + 1, next)
    }

    /// Initializes the shipper from the repository. Returns the log index after which the first
    /// listing of segments starts.
    fn start(&mut self) -> Result<u64, Error> {
        let context = &self.context;
        context.cluster.check_key()?;
        let backups = context.cluster.backups()?;
        self.backed_up = backups.last().map_or(0, |it| it.index);
        self.uncompared = match backups.last().map(|it| context.cluster.manifest(it)) {
            // A corrupt manifest must not stop WAL shipping; retention reports it.
            Some(Err(Error::Altered { .. })) => None,
            manifest => manifest.transpose()?,
        };
        let oldest = backups.first().map_or(0, |it| it.index);
        let (log_start, now) = (context.member.view().log_start, context.member.now());
        let mut progress = context.progress.lock();
        progress.shipped = oldest.max(log_start);
        progress.gap_at = (log_start > oldest).then_some(now);
        Ok(progress.shipped.saturating_sub(1))
    }

    /// Fails if the repository holds another history than this member's log. A cluster that is
    /// rolled back keeps its id but reuses log indexes for other entries, and mixing the two
    /// histories would make a restore silently wrong.
    fn compare_histories(&mut self, view: &View, segments: &[Segment]) -> Result<(), Error> {
        let context = self.context.clone();
        let names = || segments.iter().map(|it| &it.name);
        let newest = names().map(|it| it.last).fold(self.backed_up, u64::max);
        // This is not recorded as a permanent conflict, because this member may be a deposed
        // leader.
        if view.is_leader && newest > view.last {
            return Err(self.other_history(newest));
        }
        let differs = |index, expected: &String| -> Result<bool, Error> {
            Ok(context
                .fingerprint_at(index)?
                .is_some_and(|own| own != *expected))
        };
        let applied = names().filter(|it| it.last <= view.applied);
        if let Some(segment) = applied.max_by_key(|it| it.last)
            && differs(segment.last, &segment.last_entry)?
        {
            self.conflict = Some(segment.last);
        }
        // Compare the newest backup too: in an idle cluster it is ahead of the segments.
        let index = self.backed_up;
        if let Some(manifest) = self.uncompared.as_ref().filter(|_| index <= view.applied) {
            let is_other = match &manifest.last_entry {
                Some(expected) => differs(index, expected)?,
                None => context
                    .member
                    .term_at(index)?
                    .is_some_and(|it| it != manifest.term),
            };
            self.conflict = self.conflict.or(is_other.then_some(index));
            self.uncompared = None;
        }
        self.conflict
            .map_or(Ok(()), |it| Err(self.other_history(it)))
    }

    fn other_history(&self, index: u64) -> Error {
        self.context.progress.lock().is_own_history = false;
        let url = self.context.cluster.url("");
        Error::OtherHistory { url, index }
    }

    /// Advances the shipped position past the entries that are in `segments` or no longer in the
    /// WAL. Returns the new position and, if a gap follows it, the first index of the segment after
    /// the gap.
    fn follow(&self, view: &View, segments: &[Segment]) -> (u64, Option<u64>) {
        let mut progress = self.context.progress.lock();
        let mut found = chain(segments, progress.shipped);
        if found.end < view.log_start {
            progress.gap_at = Some(self.context.member.now());
            found = chain(segments, view.log_start);
        }
        drop(progress);
        self.advance(found.end);
        (found.end, found.beyond.map(|it| it.name.first))
    }

    fn upload(&mut self, view: &View, first: u64, before: u64) -> Result<bool, Error> {
        let context = self.context.clone();
        let time_of = |index| {
            let sampled = context.progress.lock().timeline.time_of(index);
            sampled.unwrap_or_else(|| context.member.wall_ms())
        };
        let mut entries = context.member.entries(first, SEGMENT_BYTES, &time_of)?;
        entries.truncate(usize::try_from(before - first).unwrap_or(usize::MAX));
        if entries.is_empty() {
            self.wait(RETRY_WAIT);
            return Ok(false);
        }
        let name = context.cluster.put_segment(view.id, first, entries)?;
        self.note_segment(&name);
        self.advance(name.last);
        Ok(true)
    }

    fn note_segment(&self, name: &SegmentName) {
        let newest = &mut self.context.progress.lock().newest_segment;
        *newest = Some((name.last, name.last_ms)).max(*newest);
    }

    fn advance(&self, index: u64) {
        let mut progress = self.context.progress.lock();
        assert!(index >= progress.shipped, "shipping never goes back");
        progress.shipped = index;
        progress.timeline.forget_through(index);
        drop(progress);
        // Retain the last shipped entry too, so that it can be compared with the repository after a
        // restart.
        self.context.member.retain_after(index.saturating_sub(1));
    }
}
