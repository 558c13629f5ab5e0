//! Runs merges. A merge holds no lock until it installs its result, and a long one regularly lets
//! its thread do the other background work.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use platform::panics;

use crate::index::{Contents, Index};
use crate::indexes::{Progress, SearchIndexes};
use crate::segments::{Activity, Claim};

/// The time without changes after which segments are merged eagerly.
const QUIET_AFTER: Duration = Duration::from_secs(2);
/// After a failure, only small merges run for this long.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The other work gets a turn after about this many milliseconds of a merge.
const POLLS_PER_TURN: u32 = 16;
/// A merge within that turn is at most this fraction of the size, which bounds the nesting.
const NESTED_SHARE: u64 = 4;
/// A search that adds segments merges them if the background thread has left it more than this.
const SEGMENTS_MAX: usize = 20;
/// The size of such a merge, unless the search waits for a build anyway.
const SEARCH_MERGE_BYTES_MAX: u64 = 8 << 20;

impl SearchIndexes {
    /// Runs one merge of at most `bytes_max`, if one is due.
    pub(crate) fn merge_in_background(
        &self,
        index: &Index,
        now: Duration,
        mut bytes_max: u64,
    ) -> Progress {
        let (activity, has_failed) = {
            let mut schedule = index.merges.lock();
            if std::mem::take(&mut schedule.has_changed) {
                schedule.changed_at = now;
            }
            if schedule.failed_at.is_some_and(|it| now < it + RETRY_AFTER) {
                bytes_max = bytes_max.min(self.store.resident_bytes_max());
            }
            (
                activity(index, now >= schedule.changed_at + QUIET_AFTER),
                schedule.failed_at,
            )
        };
        let Some(claim) = self.claim(index, activity, bytes_max) else {
            return Progress::Idle;
        };
        let bytes: u64 = claim.0.parts().iter().map(|it| it.live_bytes()).sum();
        let (mut polls, applied) = (0, self.host.snapshot().as_of());
        let mut next_turn = now;
        let merged = self.merge(index, &claim, &mut || {
            self.yield_to_writes(applied);
            polls += 1;
            let began = self.host.now();
            if polls % POLLS_PER_TURN != 0 || began < next_turn {
                return self.is_closed();
            }
            let has_failed = self.work_on_all(bytes / NESTED_SHARE).is_err();
            // The merge gets two thirds of the time, or a build would add segments faster than it.
            next_turn = began + self.host.now().saturating_sub(began) * 3;
            has_failed || !self.registry.lock().contains(index)
        });
        match merged {
            Ok(()) => return Progress::Worked,
            Err(error)
                if error.kind() == io::ErrorKind::Interrupted || claim.0.fault().is_some() => {}
            Err(error) => {
                index.merges.lock().failed_at = Some(self.host.now());
                if has_failed.is_none_or(|it| now > it + 6 * RETRY_AFTER) {
                    let index = self.describe(index);
                    self.host.warn(format!(
                        "{index}: cannot merge segments ({error}); will try again"
                    ));
                }
            }
        }
        Progress::Idle
    }

    pub(crate) fn merge_for_search(&self, index: &Index, stop: &dyn Fn() -> bool) {
        let bytes_max = if index.is_exact() {
            SEARCH_MERGE_BYTES_MAX
        } else {
            u64::MAX
        };
        if index
            .contents()
            .segments()
            .is_some_and(|it| it.parts().len() > SEGMENTS_MAX)
            && index.merges.lock().searches_resume_at <= self.host.now()
            && let Some(claim) = self.claim(index, activity(index, false), bytes_max)
            && self
                .merge(index, &claim, &mut || stop() || self.is_closed())
                .is_err()
        {
            // The next search would probably time out too. The background thread reports failures.
            index.merges.lock().searches_resume_at = self.host.now() + RETRY_AFTER;
        }
    }

    fn claim(&self, index: &Index, activity: Activity, bytes_max: u64) -> Option<Claim> {
        // The margin keeps a new segment from being moved to a file at once.
        let resident_bytes_max = 4 * self.store.resident_bytes_max();
        (index.contents().segments()?).claim(activity, bytes_max, resident_bytes_max)
    }

    fn merge(
        &self,
        index: &Index,
        claim: &Claim,
        stop: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        let result = panics::catch(|| {
            let (owner, spare_bytes) = (index.file_name(), self.free_memory_bytes());
            let merged = self
                .store
                .merge(&owner, claim.0.parts(), spare_bytes, stop)?;
            let _work = index.work.lock();
            if let Some(after) = index
                .contents()
                .segments()
                .and_then(|it| it.after_merge(claim, merged))
            {
                index.replace_contents(Contents::Segments(Arc::new(after)));
            }
            Ok(())
        });
        result.unwrap_or_else(|panic| {
            self.fail_after_panic(index, &mut index.work.lock(), &panic);
            Ok(())
        })
    }
}

fn activity(index: &Index, is_quiet: bool) -> Activity {
    match (index.is_exact(), is_quiet) {
        (false, _) => Activity::Building,
        (true, false) => Activity::Changing,
        (true, true) => Activity::Quiet,
    }
}
